//! One request, from its first attempt to its reply.
//!
//! [`Client::call`] is the loop that all reads and writes share. Each round has three steps:
//!
//! 1. The [router](super::route) returns a connection to the leader, or searches for one.
//! 2. The request is sent. The attempt ends with a reply, a broken connection, or a member that hangs.
//! 3. After an error, [`retry`](super::retry) decides whether another round follows, and when.
//!
//! For example, a put reaches a former leader, which replies with `NotLeader` and names its successor. The router notes
//! that name. The second round starts without a pause, and its search tries the successor first.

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
    types::{GetRevision, Revision},
};

/// The shortest time for an attempt that can be repeated at another member. A member that hangs must
/// not use up the whole timeout.
const MIN_ATTEMPT: Duration = Duration::from_secs(1);

/// The longest time for such an attempt, before that time starts to double.
const MAX_ATTEMPT: Duration = Duration::from_secs(5);

/// How often the time for an attempt may double.
const MAX_DOUBLINGS: u8 = 5;

/// A member gives up at most this long before the end of an attempt, so that its error arrives in time.
const REPLY_MARGIN: Duration = Duration::from_millis(100);

/// The pause between two probes of a member that runs a long read, and the time that the member has to answer each.
const PROBE: Duration = Duration::from_millis(MAX_ATTEMPT.as_millis() as u64 / 2);

/// How often a client inside a member checks that its attempt waits for the current leader.
const LEADER_CHECK: Duration = Duration::from_millis(10);

/// How often a client outside a member checks that its read waits for the current leader.
const READ_CHECK: Duration = Duration::from_millis(500);

impl Client {
    /// Repeats `attempt` until it has a reply, an error that a retry does not fix, or no time left.
    ///
    /// The outer error of an attempt is that of the connection, and the inner one is the member's reply.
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
        let mut retries = Retries::new(kind);
        // The members whose state was too old for this read.
        let mut too_old = Vec::new();
        // The cluster of the previous attempt.
        let mut restored_at = 0;
        // See `count_timeouts`.
        let mut timeouts = 0;

        loop {
            // Find a connection. Usually one is open, and then no timer is needed.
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

            // Make one attempt. A success returns from here, and a failure becomes `error`.
            let error = match routed {
                Err(error) => error,
                Ok(link) => {
                    self.check_sendable(&link, kind, deadline, restored_at, &mut retries)?;
                    restored_at = link.restored_at;

                    let replies_before = link.replies();
                    let until = self.attempt_until(kind, deadline, timeouts);
                    let result = tokio::select! {
                        biased;
                        result = attempt(link.clone(), context_until(until)) => result,
                        () = self.hopeless(&link, kind, until) => Err(RpcError::DeadlineExceeded),
                    };

                    let has_replied = result.is_ok();
                    if has_replied {
                        link.count_reply();
                    }
                    if !matches!(result, Ok(Ok(_))) {
                        timeouts = count_timeouts(timeouts, until, has_replied);
                    }

                    match result {
                        Ok(Ok(reply)) => return Ok(reply),

                        // The token may have been rotated. Try again at once if there is a new one.
                        Ok(Err(error @ Error::Unauthenticated { .. })) => {
                            // Boxed to keep the request's future small.
                            if Box::pin(self.router.replace_token(&link, deadline)).await {
                                continue;
                            }
                            error
                        }
                        Ok(Err(error)) => {
                            self.reroute(&link, &error, &mut too_old);
                            self.with_own_timeout(error)
                        }

                        Err(RpcError::Send(error)) => unsendable(&*error),
                        Err(broken) => {
                            // Keep the connection if only this request is slow, and others have had replies on it.
                            let is_late = matches!(broken, RpcError::DeadlineExceeded);
                            if !is_late || link.replies() == replies_before {
                                self.router.forget(&link, is_late);
                            }

                            // If a read is out of time, return its previous error: it is more useful than a timeout.
                            let is_read = matches!(kind, Kind::Read(_));
                            let is_over = is_late && is_read && Instant::now() >= deadline;
                            if is_over && retries.has_retried() {
                                return Err(self.not_sent(retries.give_up()));
                            }
                            self.interrupted(kind, &broken)
                        }
                    }
                }
            };

            // End the request with this error, or pause before the next round.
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

    /// Fails with the error of the request if no further attempt may be sent. `restored_at` names the cluster of the
    /// previous attempt.
    #[inline(always)]
    fn check_sendable(
        &self,
        link: &Link,
        kind: Kind,
        deadline: Instant,
        restored_at: Revision,
        retries: &mut Retries,
    ) -> Result<(), Error> {
        // Send nothing without time for a reply, or the outcome of a write would be unknown.
        if Instant::now() >= deadline {
            return Err(self.not_sent(retries.give_up()));
        }

        // The caller can withdraw a write, but only while no attempt may have been applied.
        if !retries.is_in_doubt() && self.is_withdrawn() {
            return Err(self.not_sent(retries.give_up()));
        }

        // A restored cluster may lack the write and its tag, although others have seen the write. A retry would then
        // apply it a second time.
        if retries.is_in_doubt() && kind == Kind::Once && link.restored_at != restored_at {
            let reason = "an attempt was interrupted, then the cluster was restored".to_owned();
            return Err(Error::OutcomeUnknown { reason });
        }
        Ok(())
    }

    /// Returns whether the caller of a [patient](Client::patient) client no longer wants its write.
    fn is_withdrawn(&self) -> bool {
        let flag = self.is_withdrawn.as_ref();
        flag.is_some_and(|flag| flag.load(Relaxed))
    }

    /// Returns when to give up an attempt and start another one.
    ///
    /// One timeout suggests a member that hangs. Two suggest a write that needs more time, such as a script that runs
    /// into its limit. Each further attempt gets twice the time, or the leader would repeat that work forever.
    fn attempt_until(&self, kind: Kind, deadline: Instant, timeouts: u8) -> Instant {
        let limit = match kind {
            // A relay makes only one attempt.
            _ if self.router.config.relay => return deadline,
            // A write without a tag cannot be repeated, and the retry of a long read would start from the beginning.
            Kind::Write | Kind::Read(_) => return deadline,
            Kind::Once | Kind::Idempotent => (self.timeout / 3).clamp(MIN_ATTEMPT, MAX_ATTEMPT),
        };

        let doublings = timeouts.saturating_sub(1).min(MAX_DOUBLINGS);
        deadline.min(Instant::now() + (limit + self.router.allowance()) * (1 << doublings))
    }

    /// Completes once an attempt is no longer worth the wait, because another member leads or this one hangs.
    ///
    /// Without this, a read would use up its timeout at a former leader that hangs. Inside a member, the commands of
    /// all Redis clients would wait behind that attempt.
    async fn hopeless(&self, link: &Link, kind: Kind, until: Instant) {
        // Choose how often to check who leads. A write without a tag is never given up, because it cannot be repeated.
        let pause = match (&self.router.local, kind) {
            (_, Kind::Write) => return pending().await,
            (Some(local), _) if link.leads() && local.address() != link.address() => LEADER_CHECK,
            (None, Kind::Read(_)) if !self.router.config.relay => READ_CHECK,
            _ => return self.hangs(link, kind, until).await,
        };

        // Wait once before the checks begin. Nearly all attempts end sooner, and so they set only this timer.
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

    /// Completes once the member that runs a long read fails a probe. It never completes for other requests.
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
                // The member is alive if it serves the probe, is busy, or refuses it for a lasting reason.
                Ok(Ok(_) | Err(Error::Overloaded { .. })) => {}
                Ok(Err(error)) if !error.is_retryable() => {}
                Ok(Err(_)) | Err(_) => return,
            }
        }
    }

    /// Puts the client's own timeout into an error. The member names a shorter one if it has forwarded the request.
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
        match last {
            Some(last) => self.final_error(last),
            None => Error::DeadlineExceeded {
                timeout: self.timeout,
            },
        }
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

    /// Returns the error of an attempt without a reply. A read has simply failed, but a write may have been applied.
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

    /// Chooses where the next attempt goes, by the error that a member has returned.
    fn reroute(&self, link: &Link, error: &Error, too_old: &mut Vec<String>) {
        match error {
            Error::NotLeader { leader } => self.router.follow(link, leader.as_ref()),
            // The member returns this error until it is gone, so ask the others for the next leader.
            Error::ShuttingDown => {
                let is_silent = false;
                self.router.forget(link, is_silent);
            }
            // The member may be cut off from the others, which may have elected another leader. So try it last.
            Error::NoLeader { .. } | Error::OutcomeUnknown { .. } if !self.router.config.relay => {
                let is_silent = true;
                self.router.forget(link, is_silent);
            }
            Error::TooStale { .. } => avoid(too_old, link),
            _ => {}
        }
    }
}

/// Returns the new count of timeouts in a row, after an attempt has failed. That attempt had time `until`.
///
/// A timeout that the member reports itself counts twice. The member does not hang then, so the request needs more
/// time.
fn count_timeouts(before: u8, until: Instant, has_replied: bool) -> u8 {
    let is_timeout = Instant::now() + REPLY_MARGIN >= until;
    if !is_timeout {
        return 0;
    }
    before.saturating_add(if has_replied { 2 } else { 1 })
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
        Some(found) => {
            Error::too_large("request", found.size, found.limit, Error::MAX_VALUE_SETTING)
        }
        None => Error::Invalid {
            message: format!("the request cannot be encoded: {error}"),
        },
    }
}
