//! The verdict on whether this member is fit to keep clients that wait.
//!
//! A client that waits sends nothing, so it cannot notice a sick member. Each such wait therefore runs through
//! [`Service::wait`], in every protocol. The protocol only turns the [`Dismissal`] into its way to say "go elsewhere".
//!
//! An ordinary write is not such a wait. A member that is cut off cannot tell whether the others work. If they do not,
//! a reconnect would not help, and the client would lose the outcome of its write.

use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use common::Error;
use parking_lot::Mutex;
use tokio::{sync::watch, time::sleep};

use super::Service;
use crate::process::deadline;

/// The pause between two verdicts, and the shorter one while clients wait for the member to start.
const JUDGE_EVERY: Duration = Duration::from_millis(100);
const JUDGE_START_EVERY: Duration = Duration::from_millis(20);

/// Why a member is unfit. The text follows its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unfit {
    #[error("is starting, and has not caught up with a leader yet")]
    Starting,
    #[error("is more than 2 s behind its leader")]
    Behind,
    #[error("has not heard from a leader with a majority for longer than an election takes")]
    CutOff,
    #[error("cannot connect to the leader; check the firewall and the network")]
    CannotForward,
    #[error("is stopping")]
    Stopping,
}

impl Unfit {
    /// Returns how long a new client may stay anyway.
    ///
    /// Its request may still succeed, because a member that lags can forward writes. A client without another member
    /// also must not retry in a tight loop.
    fn grace(self) -> Duration {
        match self {
            // A cluster that restarts as a whole needs an election.
            Self::Starting => Duration::from_secs(2),
            Self::Behind | Self::CutOff | Self::CannotForward | Self::Stopping => {
                Duration::from_millis(500)
            }
        }
    }
}

/// The time of a call, a stream or a connection at this member. All its waits share it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stay {
    pub(crate) since: Instant,
    /// When the client stops waiting, if it has told that.
    pub(crate) deadline: Option<Instant>,
}

impl Stay {
    /// Returns a stay that begins now.
    pub(crate) fn until(deadline: Option<Instant>) -> Self {
        let since = Instant::now();
        Self { since, deadline }
    }

    /// Returns when it ends under a verdict, and why.
    fn end(self, verdict: Option<Unfit>) -> Option<(Instant, Dismissal)> {
        let unfit = verdict.map(|it| (self.since + it.grace(), Dismissal::Unfit(it)));
        let late = self
            .deadline
            .map(|at| (at, Dismissal::Deadline(at - self.since)));
        unfit.into_iter().chain(late).min_by_key(|(at, _)| *at)
    }
}

/// Why a client may not wait any longer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dismissal {
    Unfit(Unfit),
    /// Its timeout has passed.
    Deadline(Duration),
}

impl From<Dismissal> for Error {
    fn from(dismissal: Dismissal) -> Self {
        match dismissal {
            Dismissal::Unfit(Unfit::Stopping) => Self::ShuttingDown,
            Dismissal::Unfit(unfit) => Self::NoLeader {
                reason: format!("this member {unfit}"),
            },
            Dismissal::Deadline(timeout) => Self::DeadlineExceeded { timeout },
        }
    }
}

pub(super) struct Fitness {
    verdict: watch::Sender<Option<Unfit>>,
    /// When the state last had everything that was committed. Consensus forgets that when the member changes its role.
    current_at: Mutex<Option<Instant>>,
}

impl Default for Fitness {
    fn default() -> Self {
        Self {
            verdict: watch::Sender::new(Some(Unfit::Starting)),
            current_at: Mutex::default(),
        }
    }
}

impl Service {
    /// Waits for `work` on behalf of a client. Drops it if the member is unfit, or at the deadline of the client.
    pub(crate) async fn wait<T>(
        &self,
        stay: Stay,
        work: impl Future<Output = T>,
    ) -> Result<T, Dismissal> {
        // A stream that always has a message must end, too.
        let end = stay.end(*self.fitness.verdict.borrow());
        if let Some((_, dismissal)) = end.filter(|(at, _)| *at <= Instant::now()) {
            return Err(dismissal);
        }
        tokio::select! {
            biased;
            done = work => Ok(done),
            dismissal = self.dismissal(stay) => Err(dismissal),
        }
    }

    async fn dismissal(&self, stay: Stay) -> Dismissal {
        let mut verdict = self.fitness.verdict.subscribe();
        loop {
            let end = stay.end(*verdict.borrow_and_update());
            let ended = async {
                let (at, dismissal) = end?;
                deadline::passed(at).await;
                Some(dismissal)
            };
            tokio::select! {
                biased;
                // The sender is in `self`.
                _ = verdict.changed() => {}
                Some(dismissal) = ended => return dismissal,
            }
        }
    }

    /// Waits until this member is fit. Only [`Service::wait`] ends that otherwise.
    pub(crate) async fn fit(&self) {
        if self.unfit().is_some() {
            let mut verdict = self.fitness.verdict.subscribe();
            let _ = verdict.wait_for(Option::is_none).await;
        }
    }

    /// Returns why this member is unfit, if it is.
    pub(crate) fn unfit(&self) -> Option<Unfit> {
        let verdict = *self.fitness.verdict.borrow();
        // It may have just recovered.
        verdict.and_then(|_| self.judge())
    }

    /// Keeps the verdict up to date.
    pub async fn judge_regularly(self: Arc<Self>) {
        loop {
            let is_starting = self.judge() == Some(Unfit::Starting);
            sleep(if is_starting {
                JUDGE_START_EVERY
            } else {
                JUDGE_EVERY
            })
            .await;
        }
    }

    /// Publishes a new verdict, and returns it.
    pub(super) fn judge(&self) -> Option<Unfit> {
        let mut current_at = self.fitness.current_at.lock();
        let verdict = self.examine(&mut current_at);
        self.fitness.verdict.send_if_modified(|known| {
            let before = std::mem::replace(known, verdict);
            match (before, verdict) {
                _ if before == verdict => return false,
                (Some(Unfit::Starting), None) | (_, Some(Unfit::Stopping)) => {}
                (_, Some(unfit)) => {
                    tracing::warn!("sending waiting clients away: this member {unfit}")
                }
                (_, None) => tracing::info!("keeping waiting clients again"),
            }
            true
        });
        verdict
    }

    fn examine(&self, current_at: &mut Option<Instant>) -> Option<Unfit> {
        if self.requests.is_closed() {
            return Some(Unfit::Stopping);
        }
        let replica = self.replica.get();
        let Some(replica) = replica.filter(|_| self.ready.load(Ordering::Acquire)) else {
            return Some(Unfit::Starting);
        };
        let (consensus, now) = (&replica.consensus, Instant::now());
        let age = consensus.state_age();
        *current_at = age.and_then(|age| now.checked_sub(age)).max(*current_at);
        let (leader, unreachable) = (consensus.view().leader, consensus.unreachable_voters());
        match *current_at {
            None => Some(Unfit::Starting),
            Some(_) if leader.is_some() && consensus.is_behind() => Some(Unfit::Behind),
            Some(at) if now - at > consensus.longest_failover() => Some(Unfit::CutOff),
            Some(_) => {
                let is_unreachable = unreachable.iter().any(|(id, _)| Some(*id) == leader);
                is_unreachable.then_some(Unfit::CannotForward)
            }
        }
    }
}
