//! One request, from its first attempt to its reply. [`retry`](super::retry) decides what follows an error.

use std::{
    future::{Future, pending},
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};

use tarpc::{client::RpcError, context};

use super::{
    Client,
    link::Link,
    retry::{Kind, Outlook, Retries},
};
use crate::{
    error::{Error, format_duration},
    protocol::Since,
    transport::{OversizedMessage, context_until},
    types::GetRevision,
};

/// The shortest time for an attempt that can be repeated at another member. A member that hangs must
/// not use up the whole timeout.
const MIN_ATTEMPT: Duration = Duration::from_secs(1);

/// The longest time for the first two such attempts.
const MAX_ATTEMPT: Duration = Duration::from_secs(5);

/// How often the time for an attempt may double.
const MAX_DOUBLINGS: u8 = 5;

/// A member gives up at most this long before the end of an attempt, so that its error arrives in time.
const REPLY_MARGIN: Duration = Duration::from_millis(100);

/// A read may take longer than an attempt, as long as its member answers a probe after each such pause, and within it.
const PROBE: Duration = Duration::from_millis(MAX_ATTEMPT.as_millis() as u64 / 2);

/// How often a client inside a member checks that its attempt waits for the current leader.
const LEADER_CHECK: Duration = Duration::from_millis(10);

/// How often a client outside a member checks that its read waits for the current leader.
const READ_CHECK: Duration = Duration::from_millis(500);

impl Client {
    fn is_withdrawn(&self) -> bool {
        self.is_withdrawn
            .as_ref()
            .is_some_and(|it| it.load(Relaxed))
    }

    /// Repeats `attempt` until it has a reply, an error that a retry does not fix, or no time left.
    pub(super) async fn call<T, F, Fut>(
        &self,
        deadline: Instant,
        kind: Kind,
        attempt: F,
    ) -> Result<T, Error>
    where
        F: Fn(Link, context::Context) -> Fut,
        Fut: Future<Output = Result<Result<T, Error>, RpcError>>,
    {
        let stale = matches!(kind, Kind::Read(consistency) if consistency.is_stale());
        // Members whose state was too old for this read.
        let mut too_old = Vec::new();
        let mut retries = Retries::new(kind);
        // The cluster of the last attempt.
        let mut restored_at = 0;
        // How many attempts in a row have used up their time.
        let mut timeouts = 0_u8;
        loop {
            let routed = match self.router.current(stale, &too_old) {
                Some(link) => Ok(link),
                None => {
                    let searching = self.router.link(stale, &too_old);
                    match tokio::time::timeout_at(deadline.into(), searching).await {
                        Ok(routed) => routed,
                        Err(_) => return Err(self.not_sent(retries.give_up())),
                    }
                }
            };
            let error = match routed {
                Err(error) => error,
                // Without time for a reply, the outcome of a write would be unknown.
                Ok(_) if Instant::now() >= deadline => {
                    return Err(self.not_sent(retries.give_up()));
                }
                Ok(_) if !retries.is_in_doubt() && self.is_withdrawn() => {
                    return Err(self.not_sent(retries.give_up()));
                }
                // The backup may lack the first reply, although others have seen the write.
                Ok(link)
                    if retries.is_in_doubt()
                        && kind == Kind::Once
                        && link.restored_at != restored_at =>
                {
                    let reason =
                        "an attempt was interrupted, then the cluster was restored".to_owned();
                    return Err(Error::OutcomeUnknown { reason });
                }
                Ok(link) => {
                    restored_at = link.restored_at;
                    let replies = link.replies();
                    let until = self.attempt_until(kind, deadline, timeouts);
                    let result = tokio::select! {
                        biased;
                        result = attempt(link.clone(), context_until(until)) => result,
                        () = self.hopeless(&link, kind, until) => Err(RpcError::DeadlineExceeded),
                    };
                    if !matches!(result, Ok(Ok(_))) {
                        let is_late = Instant::now() + REPLY_MARGIN >= until;
                        // A member that reports the timeout itself does not hang, so that counts twice.
                        let count = 1 + u8::from(result.is_ok());
                        timeouts = timeouts.saturating_add(count) * u8::from(is_late);
                    }
                    match result {
                        Err(RpcError::Send(error)) => unsendable(&*error),
                        Ok(reply) => {
                            link.count_reply();
                            match reply {
                                Ok(reply) => return Ok(reply),
                                Err(error @ Error::Unauthenticated { .. }) => {
                                    // Boxed to keep the request's future small.
                                    if Box::pin(self.router.replace_token(&link, deadline)).await {
                                        continue;
                                    }
                                    error
                                }
                                Err(error) => {
                                    let error = self.with_own_timeout(error);
                                    self.follow(&link, &error);
                                    if matches!(error, Error::TooStale { .. }) {
                                        avoid(&mut too_old, &link);
                                    }
                                    error
                                }
                            }
                        }
                        Err(broken) => {
                            let late = matches!(broken, RpcError::DeadlineExceeded);
                            if !late || link.replies() == replies {
                                self.router.forget(&link, late);
                            }
                            let is_over =
                                late && matches!(kind, Kind::Read(_)) && Instant::now() >= deadline;
                            // The error before says more than that the time is up.
                            if is_over && retries.has_retried() {
                                return Err(self.not_sent(retries.give_up()));
                            }
                            self.interrupted(kind, &broken)
                        }
                    }
                }
            };
            let outlook = Outlook {
                time_left: deadline.saturating_duration_since(Instant::now()),
                is_relay: self.router.config.relay,
                reports_locks: self.reports_locks,
                has_other_member: stale && too_old.len() < self.router.addresses().len(),
            };
            let pause = retries
                .next(error, outlook)
                .map_err(|error| self.final_error(error))?;
            tokio::time::sleep(pause).await;
        }
    }

    /// Returns when to give up an attempt and start another one.
    ///
    /// One timeout suggests a member that hangs. Two suggest a write that needs more time, such as a script that runs
    /// into its limit. Each further attempt gets twice the time, or the leader would repeat that work forever.
    fn attempt_until(&self, kind: Kind, deadline: Instant, timeouts: u8) -> Instant {
        let limit = match kind {
            _ if self.router.config.relay => return deadline,
            // A retry of a long read would start from the beginning.
            Kind::Write | Kind::Read(_) => return deadline,
            Kind::Once | Kind::Idempotent => (self.timeout / 3).clamp(MIN_ATTEMPT, MAX_ATTEMPT),
        };
        let doublings = timeouts.saturating_sub(1).min(MAX_DOUBLINGS);
        deadline.min(Instant::now() + (limit + self.router.allowance()) * (1 << doublings))
    }

    /// Returns when another member leads, or this one hangs. A read would use up its timeout at a former leader that
    /// hangs, and the commands of all Redis clients would wait behind an attempt.
    async fn hopeless(&self, link: &Link, kind: Kind, until: Instant) {
        let pause = match (&self.router.local, kind) {
            (_, Kind::Write) => return pending().await,
            (Some(local), _) if link.leads() && local.address() != link.address() => LEADER_CHECK,
            (None, Kind::Read(_)) if !self.router.config.relay => READ_CHECK,
            _ => return self.hangs(link, kind, until).await,
        };
        // Nearly all attempts end before this, and so they set only one timer.
        tokio::time::sleep(pause).await;
        let deposed = async {
            while !self.router.is_deposed(link) {
                tokio::time::sleep(pause).await;
            }
        };
        tokio::select! {
            biased;
            () = deposed => {}
            () = self.hangs(link, kind, until) => {}
        }
    }

    /// Returns when the member that runs a long read no longer serves others.
    async fn hangs(&self, link: &Link, kind: Kind, until: Instant) {
        let consistency = match kind {
            Kind::Read(consistency) if until > Instant::now() + MAX_ATTEMPT => consistency,
            _ => return pending().await,
        };
        loop {
            tokio::time::sleep(PROBE).await;
            let context = context_until(Instant::now() + PROBE);
            let probe = link
                .data
                .read(context, self.on_behalf_of, consistency, GetRevision.into());
            // Boxed to keep the request's future small.
            match Box::pin(probe).await {
                Ok(Ok(_) | Err(Error::Overloaded { .. })) => {}
                Ok(Err(error)) if !error.is_retryable() => {}
                Ok(Err(_)) | Err(_) => return,
            }
        }
    }

    /// Replaces the timeout in an error: a member that forwards gives the leader less time.
    fn with_own_timeout(&self, error: Error) -> Error {
        match error {
            Error::DeadlineExceeded { .. } => Error::DeadlineExceeded {
                timeout: self.timeout,
            },
            error => error,
        }
    }

    /// Returns the error of a request that was not sent before its time was up.
    pub(super) fn not_sent(&self, last: Option<Error>) -> Error {
        let timeout = self.timeout;
        last.map_or(Error::DeadlineExceeded { timeout }, |last| {
            self.final_error(last)
        })
    }

    /// Returns the error to end with when there is no time for another attempt.
    fn final_error(&self, last: Error) -> Error {
        match last {
            Error::NotLeader { .. } => Error::NoLeader {
                reason: format!("no member led with a majority {}", self.within()),
            },
            other => other,
        }
    }

    /// Returns the error of an attempt without a reply.
    fn interrupted(&self, kind: Kind, error: &RpcError) -> Error {
        let timeout = self.timeout;
        match (kind, error) {
            (Kind::Read(_), RpcError::DeadlineExceeded) => Error::DeadlineExceeded { timeout },
            (Kind::Read(_), error) => Error::Unreachable {
                reason: error.to_string(),
            },
            (_, RpcError::DeadlineExceeded) => Error::OutcomeUnknown {
                reason: format!("no answer {}", self.within()),
            },
            (_, error) => Error::OutcomeUnknown {
                reason: format!("the connection to the member broke ({error})"),
            },
        }
    }

    /// Returns the timeout in words. A member that forwards does not know the user's.
    fn within(&self) -> String {
        match self.router.config.relay {
            true => "in time".to_owned(),
            false => format!("within {}", format_duration(self.timeout)),
        }
    }

    /// Routes further requests by a member's error.
    fn follow(&self, link: &Link, error: &Error) {
        match error {
            Error::NotLeader { leader } => self.router.follow(link, leader.as_ref()),
            // It returns this error until it is gone. The others know the next leader.
            Error::ShuttingDown => self.router.forget(link, false),
            // It is cut off from the others, which may have elected another leader.
            Error::NoLeader { .. } | Error::OutcomeUnknown { .. } if !self.router.config.relay => {
                self.router.forget(link, true);
            }
            _ => {}
        }
    }
}

/// Fails if a member lacks the protocol version of a request.
pub(super) fn require(link: &Link, since: Since) -> Result<(), Error> {
    if since.protocol > link.protocol() {
        let reason = format!("the member at {} runs an older release", link.address());
        return Err(Error::UpgradeRequired { reason });
    }
    Ok(())
}

/// Moves a member to the end of those that a read tries.
fn avoid(too_old: &mut Vec<String>, link: &Link) {
    too_old.retain(|address| address != link.address());
    too_old.push(link.address().to_owned());
}

/// Returns why a request was not sent.
fn unsendable(error: &(dyn std::error::Error + 'static)) -> Error {
    let oversized = error
        .downcast_ref::<std::io::Error>()
        .and_then(std::io::Error::get_ref)
        .and_then(|inner| inner.downcast_ref::<OversizedMessage>());
    match oversized {
        // The server derives the limit from this setting.
        Some(found) => Error::too_large("request", found.size, found.limit, "--max-value-bytes"),
        None => Error::Invalid {
            message: format!("the request cannot be encoded: {error}"),
        },
    }
}
