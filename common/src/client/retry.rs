//! Decides after each failed attempt whether to try again, and when.
//!
//! An attempt of a write may be applied although its reply is lost. From then on the write is in *doubt*. Only the state
//! machine can end that, because it repeats its first reply. Any other error must not tell the caller that nothing has
//! happened.
//!
//! This file reads no clock, and sends nothing.

use std::time::Duration;

use crate::{error::Error, types::Consistency};

/// The first pause before a retry. It doubles each time up to [`MAX_BACKOFF`].
pub(super) const MIN_BACKOFF: Duration = Duration::from_millis(2);

/// The longest pause before a retry.
pub(super) const MAX_BACKOFF: Duration = Duration::from_millis(100);

/// The kind of a request, by what a retry of it would do.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A write that must not be repeated after a lost reply. It has no tag, or the client is a relay.
    Write,
    /// A write with a tag. A retry returns the first reply.
    Once,
    /// A write whose retry has the same effect as one attempt.
    Idempotent,
    /// A read, which changes nothing.
    Read(Consistency),
}

/// The state of a request between its attempts.
pub(super) struct Retries {
    kind: Kind,
    backoff: Duration,
    /// The error of the previous attempt.
    last: Option<Error>,
    /// Why an earlier attempt of this write may have been applied, if it may.
    doubt: Option<Error>,
}

/// The facts about the client that a decision needs.
#[derive(Clone, Copy)]
pub(super) struct Outlook {
    pub(super) time_left: Duration,
    /// Whether it forwards for another client, which does the retries.
    pub(super) is_relay: bool,
    /// Whether its caller wants to hear of a locked key instead of waiting.
    pub(super) reports_locks: bool,
    /// Whether there is a member that was not too stale for this read.
    pub(super) has_other_member: bool,
}

impl Retries {
    pub(super) fn new(kind: Kind) -> Self {
        Self {
            kind,
            backoff: MIN_BACKOFF,
            last: None,
            doubt: None,
        }
    }

    pub(super) fn is_in_doubt(&self) -> bool {
        self.doubt.is_some()
    }

    pub(super) fn has_retried(&self) -> bool {
        self.last.is_some()
    }

    /// Returns the error of a request that ends between two attempts, or `None` if no attempt has failed.
    pub(super) fn give_up(&mut self) -> Option<Error> {
        self.doubt.take().or(self.last.take())
    }

    /// Takes the error of an attempt. Returns the pause before the next one, or the error of the request.
    pub(super) fn next(&mut self, error: Error, outlook: Outlook) -> Result<Duration, Error> {
        debug_assert!(
            self.kind != Kind::Write || !self.is_in_doubt(),
            "a write that could apply twice ends at its first lost reply"
        );

        let error = self.check_retryable(error, outlook)?;
        if outlook.is_relay {
            return Err(error);
        }

        let pause = self.pause_after(&error, outlook);
        // Give up if the pause would outlast the request. Compare durations: a member may request a pause so long that
        // adding it to an instant would overflow.
        if pause >= outlook.time_left {
            return Err(self.doubt.take().unwrap_or(error));
        }

        self.backoff = MAX_BACKOFF.min(self.backoff * 2);
        self.last = Some(error);
        Ok(pause)
    }

    /// Passes an error on if another attempt is safe and may help. Otherwise it fails with the error of the request.
    fn check_retryable(&mut self, error: Error, outlook: Outlook) -> Result<Error, Error> {
        let was_locked = matches!(self.last, Some(Error::Locked { .. }));

        match error {
            // The reply is lost, so the write is now in doubt. A retry is safe, and can end the doubt.
            Error::OutcomeUnknown { .. } if self.kind != Kind::Write => {
                self.doubt = Some(error.clone());
                Ok(error)
            }

            // The caller waits for the lock itself. A doubt is more important, so it is reported instead.
            Error::Locked { .. } if outlook.reports_locks => {
                Err(self.doubt.take().unwrap_or(error))
            }

            // The last attempt had too little time to find the lock again. Report the lock, which is the real cause.
            Error::NoLeader { .. } | Error::DeadlineExceeded { .. }
                if was_locked && outlook.time_left <= MAX_BACKOFF =>
            {
                Err(self.give_up().unwrap_or(error))
            }

            // This attempt was refused, which says nothing about the earlier one. So the outcome stays unknown.
            _ if self.is_in_doubt() && error.is_attempt_error() => {
                let reason = format!("an attempt was interrupted, then: {error}");
                Err(Error::OutcomeUnknown { reason })
            }

            // An attempt of such a write gets all the remaining time, so none is left for another.
            Error::DeadlineExceeded { .. } if self.kind == Kind::Write => Err(error),

            _ if error.is_retryable() => Ok(error),
            _ => Err(error),
        }
    }

    /// Returns how long to wait before the next attempt.
    fn pause_after(&self, error: &Error, outlook: Outlook) -> Duration {
        match error {
            Error::Overloaded { retry_after, .. } => self.backoff.max(*retry_after),
            // The next attempt goes to another member, so it need not wait.
            Error::TooStale { .. } if outlook.has_other_member => Duration::ZERO,
            // The same holds here, but only once: members that name each other must not cause a busy loop.
            Error::NotLeader { leader: Some(_) } | Error::ShuttingDown if !self.has_retried() => {
                Duration::ZERO
            }
            _ => self.backoff,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EARLY: Outlook = Outlook {
        time_left: Duration::from_secs(5),
        is_relay: false,
        reports_locks: false,
        has_other_member: false,
    };
    const LATE: Outlook = Outlook {
        time_left: Duration::ZERO,
        ..EARLY
    };

    fn unknown() -> Error {
        Error::OutcomeUnknown {
            reason: "no answer".to_owned(),
        }
    }

    #[test]
    fn the_pause_doubles_up_to_its_limit() {
        let mut retries = Retries::new(Kind::Once);
        let pauses = [(); 8].map(|()| {
            retries
                .next(Error::ShuttingDown, EARLY)
                .unwrap()
                .as_millis()
        });
        assert_eq!(pauses, [0, 4, 8, 16, 32, 64, 100, 100]);
    }

    #[test]
    fn a_write_that_could_apply_twice_is_not_repeated_after_a_lost_reply() {
        assert_eq!(
            Retries::new(Kind::Once).next(unknown(), EARLY),
            Ok(MIN_BACKOFF)
        );
        assert_eq!(
            Retries::new(Kind::Write).next(unknown(), EARLY),
            Err(unknown())
        );
    }

    #[test]
    fn a_write_in_doubt_never_seems_to_have_failed() {
        let full = Error::ReadOnly {
            reason: "full".to_owned(),
        };
        let impatient = Outlook {
            reports_locks: true,
            ..EARLY
        };
        for (error, outlook) in [
            (full, EARLY),
            (Error::ShuttingDown, LATE),
            (Error::Locked { revision: 1 }, impatient),
        ] {
            let mut retries = Retries::new(Kind::Once);
            retries.next(unknown(), EARLY).unwrap();
            let result = retries.next(error, outlook);
            assert!(
                matches!(result, Err(Error::OutcomeUnknown { .. })),
                "{result:?}"
            );
        }
    }

    #[test]
    fn a_timeout_does_not_hide_the_lock_that_has_caused_it() {
        let locked = Error::Locked { revision: 1 };
        let mut retries = Retries::new(Kind::Once);
        retries.next(locked.clone(), EARLY).unwrap();
        let timeout = Error::DeadlineExceeded {
            timeout: MAX_BACKOFF,
        };
        assert_eq!(retries.next(timeout, LATE), Err(locked));
    }
}
