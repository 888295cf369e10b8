//! The verdict on whether this member is fit to keep clients that wait.
//!
//! A client that waits sends nothing, so it cannot notice a sick member. Each such wait therefore runs through
//! [`Fitness::wait`], in every protocol. The protocol only turns the [`Dismissal`] into its way to say "go elsewhere".
//!
//! An ordinary write is not such a wait. A member that is cut off cannot tell whether the others work. If they do not,
//! a reconnect would not help, and the client would lose the outcome of its write.
//!
//! Ending a wait is not always enough. Behind a load balancer, a client retries on the same connection, and a pool sends
//! its next write on an idle one. So an unfit member also *sheds* connections, unless it knows that no member works.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use common::{Client, Error};
use parking_lot::Mutex;
use raftnoded_base::process::deadline;
use tokio::{sync::watch, time::sleep};

use super::context::{
    lifecycle::Lifecycle,
    replica::{BELOW_BASE_LEVEL, Replica},
};

/// The pause between two verdicts, and the shorter one while clients wait for the member to start.
const JUDGE_EVERY: Duration = Duration::from_millis(100);
const JUDGE_START_EVERY: Duration = Duration::from_millis(20);

/// A longer gap between two verdicts means that the process has stood still.
const PAUSE: Duration = JUDGE_EVERY.saturating_mul(5);

/// Why a member is unfit. The text follows its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unfit {
    #[error("is starting, and has not caught up with a leader yet")]
    Starting,
    #[error("{}", BELOW_BASE_LEVEL)]
    BelowBaseLevel,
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
            Self::Starting | Self::BelowBaseLevel => Duration::from_secs(2),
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

/// Keeps a member from taking its own pause for a fault.
///
/// After a pause, all that it knows is old, and the news waits in its sockets. So a member that was fit gets some time to
/// run before it is judged again. Further pauses do not extend that time.
#[derive(Default)]
struct Respite {
    judged_at: Option<Instant>,
    was_fit: bool,
    left: Duration,
}

impl Respite {
    /// Returns the verdict that counts. A respite lasts for `length`.
    fn filter(&mut self, verdict: Option<Unfit>, length: Duration, now: Instant) -> Option<Unfit> {
        let gap = self
            .judged_at
            .replace(now)
            .map_or(Duration::ZERO, |before| now - before);
        self.left = if gap > PAUSE && self.was_fit {
            length
        } else {
            self.left.saturating_sub(gap.min(PAUSE))
        };
        self.was_fit = verdict.is_none();
        verdict.filter(|_| self.left.is_zero())
    }
}

/// The state that is kept between verdicts.
#[derive(Default)]
struct Record {
    /// When the state last had everything that was committed. Consensus forgets that when the member changes its role.
    current_at: Option<Instant>,
    respite: Respite,
}

/// Judges this member, and ends the waits of its clients.
pub(crate) struct Fitness {
    lifecycle: Arc<Lifecycle>,
    verdict: watch::Sender<Option<Unfit>>,
    sheds: watch::Sender<bool>,
    record: Mutex<Record>,
    /// Whether the connection for writes has failed its last check.
    cannot_forward: AtomicBool,
}

impl Fitness {
    pub(crate) fn new(lifecycle: &Arc<Lifecycle>) -> Self {
        Self {
            lifecycle: Arc::clone(lifecycle),
            verdict: watch::Sender::new(Some(Unfit::Starting)),
            sheds: watch::Sender::new(false),
            record: Mutex::default(),
            cannot_forward: AtomicBool::new(false),
        }
    }

    /// Waits for `work` on behalf of a client. Drops it if the member is unfit, or at the deadline of the client.
    pub(crate) async fn wait<T>(
        &self,
        stay: Stay,
        work: impl Future<Output = T>,
    ) -> Result<T, Dismissal> {
        // A stream that always has a message must end, too.
        let end = stay.end(*self.verdict.borrow());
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
        let mut verdict = self.verdict.subscribe();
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

    /// Waits until this member is fit. Only [`Fitness::wait`] ends that otherwise.
    pub(crate) async fn fit(&self) {
        if self.unfit().is_some() {
            let mut verdict = self.verdict.subscribe();
            let _ = verdict.wait_for(Option::is_none).await;
        }
    }

    /// Waits until the state has had everything that was committed, for the first time since the start.
    pub(crate) async fn caught_up(&self) {
        let has_caught_up =
            |verdict: &Option<Unfit>| !matches!(verdict, Some(Unfit::Starting | Unfit::Stopping));

        // The sender is in `self`.
        let _ = self.verdict.subscribe().wait_for(has_caught_up).await;
    }

    /// Returns why this member is unfit, if it is.
    pub(crate) fn unfit(&self) -> Option<Unfit> {
        let verdict = *self.verdict.borrow();
        // It may have just recovered.
        verdict.and_then(|_| self.judge())
    }

    /// Returns whether clients should replace their connections to this member.
    pub(crate) fn sheds_connections(&self) -> bool {
        *self.sheds.borrow()
    }

    /// Waits until [`Self::sheds_connections`] has this value.
    pub(crate) async fn await_shedding(&self, sheds: bool) {
        // The sender is in `self`.
        let _ = self.sheds.subscribe().wait_for(|now| *now == sheds).await;
    }

    /// Checks the connection on which `client` forwards writes, while new connections to the leader fail.
    pub(crate) async fn check_forwarding(self: Arc<Self>, client: Client) {
        loop {
            sleep(JUDGE_EVERY).await;
            let Some(raft) = self.lifecycle.joined().map(|replica| &replica.raft) else {
                continue;
            };
            let fails = raft.links().doubts_link_to_leader()
                && !client
                    .with_timeout(raft.consensus().timeouts().commit())
                    .reaches_leader()
                    .await;
            self.cannot_forward.store(fails, Ordering::Relaxed);
        }
    }

    /// Keeps the verdict up to date.
    pub async fn judge_regularly(self: Arc<Self>) {
        loop {
            let is_starting = matches!(self.judge(), Some(Unfit::Starting | Unfit::BelowBaseLevel));
            sleep(if is_starting {
                JUDGE_START_EVERY
            } else {
                JUDGE_EVERY
            })
            .await;
        }
    }

    /// Publishes a new verdict, and returns it.
    pub(crate) fn judge(&self) -> Option<Unfit> {
        let mut record = self.record.lock();
        let verdict = self.examine(&mut record);
        let is_sick = matches!(
            verdict,
            Some(Unfit::Behind | Unfit::CutOff | Unfit::CannotForward)
        );
        let sheds = is_sick
            && self
                .lifecycle
                .joined()
                .is_some_and(|replica| !replica.raft.links().is_majority_down());
        // This comes first, so that a client retries its wait on a new connection.
        self.sheds
            .send_if_modified(|known| std::mem::replace(known, sheds) != sheds);
        self.verdict.send_if_modified(|known| {
            let before = std::mem::replace(known, verdict);
            match (before, verdict) {
                _ if before == verdict => return false,
                // Each new cluster is below the base level for a moment.
                (Some(Unfit::Starting | Unfit::BelowBaseLevel), None)
                | (_, Some(Unfit::BelowBaseLevel | Unfit::Stopping)) => {}
                (_, Some(unfit)) => {
                    tracing::warn!("sending waiting clients away: this member {unfit}")
                }
                (_, None) => tracing::info!("keeping waiting clients again"),
            }
            true
        });
        verdict
    }

    fn examine(&self, record: &mut Record) -> Option<Unfit> {
        if self.lifecycle.is_closed() {
            return Some(Unfit::Stopping);
        }
        let replica = self.lifecycle.joined();
        let Some(replica) = replica.filter(|_| self.lifecycle.is_ready()) else {
            return Some(Unfit::Starting);
        };
        let Replica {
            raft, consensus, ..
        } = &**replica;
        let now = Instant::now();
        let age = raft.contact().state_age();
        record.current_at = age
            .and_then(|age| now.checked_sub(age))
            .max(record.current_at);
        let leader = consensus.view().leader;
        let unreachable = raft.links().unreachable_voters();
        let failover = consensus.timeouts().failover();
        let verdict = match record.current_at {
            None => Some(Unfit::Starting),
            Some(_) if !replica.has_base_level() => Some(Unfit::BelowBaseLevel),
            Some(_) if leader.is_some() && raft.contact().is_behind() => Some(Unfit::Behind),
            Some(at) if now - at > failover => Some(Unfit::CutOff),
            Some(_) => {
                let is_unreachable = unreachable.iter().any(|(id, _)| Some(*id) == leader);
                let has_failed = self.cannot_forward.load(Ordering::Relaxed);
                (is_unreachable && has_failed).then_some(Unfit::CannotForward)
            }
        };
        record.respite.filter(verdict, failover, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_member_that_stops_sends_its_waiting_clients_away() {
        let lifecycle = Arc::new(Lifecycle::new("a".to_owned()));
        let fitness = Fitness::new(&lifecycle);
        assert_eq!(fitness.unfit(), Some(Unfit::Starting));

        lifecycle.close();
        assert_eq!(fitness.judge(), Some(Unfit::Stopping));

        let waiting = fitness.wait(Stay::until(None), std::future::pending::<()>());
        assert_eq!(waiting.await, Err(Dismissal::Unfit(Unfit::Stopping)));
    }

    #[test]
    fn pauses_delay_a_verdict_but_do_not_prevent_it() {
        let mut respite = Respite::default();
        let mut now = Instant::now();
        let mut is_unfit_after = |gap, verdict| {
            now += gap;
            respite.filter(verdict, 2 * PAUSE, now).is_some()
        };
        let cut_off = Some(Unfit::CutOff);
        assert!(!is_unfit_after(JUDGE_EVERY, None));
        assert!(is_unfit_after(JUDGE_EVERY, cut_off));
        assert!(is_unfit_after(9 * PAUSE, cut_off));
        assert!(!is_unfit_after(JUDGE_EVERY, None));
        let verdicts = [9 * PAUSE; 3].map(|gap| is_unfit_after(gap, cut_off));
        assert_eq!(verdicts, [false, false, true]);
    }
}
