//! The startup and shutdown state of a member.
//!
//! The ports open first, so clients get a reply at once. But there is no [`Replica`] until the member has found its
//! cluster and opened its data. Until then, errors and the status name the [`Stage`]. At the end, the member *drains*:
//! it rejects new requests, and waits for running ones.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use common::{
    Error,
    types::{Problem, ProblemCode, Role},
};
use parking_lot::Mutex;
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

use super::replica::Replica;

const WAITS_FOR_DISK: &str = "waits for disk space to start";

/// A stage of the start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The member has no cluster yet.
    FindingCluster,
    /// It opens its log and its state.
    Loading,
    /// It repairs its state or its log. The text has the cause and the progress.
    Repairing(String),
    /// Its disk has no room for the files that it must write.
    WaitingForSpace,
}

/// The stage of a member, and its running requests.
pub struct Lifecycle {
    name: String,
    started: Instant,
    stage: Mutex<Stage>,
    /// Whether the member waits to join an existing cluster.
    joining: AtomicBool,
    replica: OnceLock<Arc<Replica>>,
    ready: AtomicBool,
    /// Running requests. It is closed when the member starts to drain.
    requests: TaskTracker,
    /// Cancelled when the member starts to drain.
    stopping: CancellationToken,
}

impl Lifecycle {
    pub(crate) fn new(name: String) -> Self {
        Self {
            name,
            started: Instant::now(),
            stage: Mutex::new(Stage::FindingCluster),
            joining: AtomicBool::new(false),
            replica: OnceLock::new(),
            ready: AtomicBool::new(false),
            requests: TaskTracker::new(),
            stopping: CancellationToken::new(),
        }
    }

    pub(crate) fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// Sets the replica. Later calls change nothing.
    pub(crate) fn join(&self, replica: &Arc<Replica>) {
        let _ = self.replica.set(Arc::clone(replica));
    }

    /// Returns the replica, once there is one.
    pub(crate) fn joined(&self) -> Option<&Arc<Replica>> {
        self.replica.get()
    }

    /// Returns the replica, or why there is none yet.
    pub(crate) fn replica(&self) -> Result<&Arc<Replica>, Error> {
        self.replica.get().ok_or_else(|| self.not_started())
    }

    /// Returns the error for a request that needs a replica, while there is none.
    pub(crate) fn not_started(&self) -> Error {
        Error::NoLeader {
            reason: self.why_not_started(),
        }
    }

    /// Returns the error for a write, a read or a watch while there is no replica. `limits` is the result of checking
    /// the request's limits.
    ///
    /// The order is that of a member that has joined: a stop comes first, and then the limits.
    #[cold]
    pub(crate) fn refusal(&self, limits: Result<(), Error>) -> Error {
        if self.is_closed() {
            return Error::ShuttingDown;
        }
        limits.err().unwrap_or_else(|| self.not_started())
    }

    /// Notes the stage of the start.
    pub fn set_stage(&self, stage: Stage) {
        *self.stage.lock() = stage;
    }

    /// Says why the member has no state yet. A secured member cannot check a token without one, so this is all that
    /// `health` learns from it. The text therefore has the code of a problem that needs the operator.
    fn why_not_started(&self) -> String {
        let reason = match *self.stage.lock() {
            Stage::FindingCluster if self.is_joining() => {
                "has no cluster yet: it is waiting to join one"
            }
            Stage::FindingCluster => {
                "is waiting for the other members of --peers to form the cluster"
            }
            Stage::Loading => "is starting, and reads its data",
            Stage::Repairing(_) => "repairs its damaged state from the other members",
            Stage::WaitingForSpace => {
                let code = ProblemCode::WaitsForDisk.tag();
                return format!("{} {WAITS_FOR_DISK} {code}", self.name);
            }
        };
        format!("{} {reason}", self.name)
    }

    /// Returns what delays the start, if the operator should know.
    pub(crate) fn start_problem(&self) -> Option<Problem> {
        match &*self.stage.lock() {
            Stage::FindingCluster | Stage::Loading => None,
            Stage::Repairing(progress) => Some(Problem::new(ProblemCode::Repairing, progress)),
            Stage::WaitingForSpace => Some(Problem::new(ProblemCode::WaitsForDisk, WAITS_FOR_DISK)),
        }
    }

    /// Notes that the member waits to join an existing cluster.
    pub fn set_joining(&self) {
        self.joining.store(true, Ordering::Release);
    }

    fn is_joining(&self) -> bool {
        self.joining.load(Ordering::Acquire)
    }

    /// Notes that the member has read its data.
    pub fn set_ready(&self) {
        self.ready.store(true, Ordering::Release);
    }

    pub(crate) fn role(&self) -> Role {
        if self.requests.is_closed() {
            return Role::Stopping;
        }
        match self.replica.get() {
            None if self.is_joining() => Role::Joining,
            None => Role::Forming,
            Some(replica) => replica.consensus.view().role,
        }
    }

    /// Returns the replica if this member leads.
    pub(crate) fn leading(&self) -> Option<&Arc<Replica>> {
        self.replica
            .get()
            .filter(|replica| replica.consensus.leads())
    }

    /// Returns whether the member has read its data.
    pub(crate) fn is_ready(&self) -> bool {
        self.ready.load(Ordering::Acquire)
    }

    /// Starts a request, unless the member is stopping. It runs until the result is dropped.
    pub(crate) fn begin_request(&self) -> Result<TaskTrackerToken, Error> {
        // Take the token before the check, so that a drain either waits for this request or rejects it.
        let admitted = self.requests.token();
        match self.requests.is_closed() {
            true => Err(Error::ShuttingDown),
            false => Ok(admitted),
        }
    }

    /// Rejects new requests from now on.
    pub(crate) fn close(&self) {
        self.requests.close();
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.requests.is_closed()
    }

    /// Tells running requests to end, and waits for them, at most for `timeout`.
    pub(crate) async fn end_requests(&self, timeout: Duration) {
        self.stopping.cancel();
        let _ = tokio::time::timeout(timeout, self.requests.wait()).await;
    }

    /// Returns the token that [`end_requests`](Self::end_requests) cancels.
    pub(crate) fn stopping(&self) -> &CancellationToken {
        &self.stopping
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::service::limits::invalid;

    #[test]
    fn a_refusal_names_the_stop_then_the_limits_then_the_stage() {
        let lifecycle = Lifecycle::new("a".to_owned());
        lifecycle.set_stage(Stage::Loading);

        let reason = "a is starting, and reads its data".to_owned();
        assert_eq!(lifecycle.refusal(Ok(())), Error::NoLeader { reason });
        assert_eq!(lifecycle.refusal(Err(invalid("bad"))), invalid("bad"));

        lifecycle.close();
        assert_eq!(lifecycle.refusal(Err(invalid("bad"))), Error::ShuttingDown);
    }

    #[tokio::test(start_paused = true)]
    async fn a_drain_rejects_new_requests_and_waits_for_running_ones() {
        let lifecycle = Lifecycle::new("a".to_owned());
        let running = lifecycle.begin_request().unwrap();

        lifecycle.close();
        assert_eq!(lifecycle.begin_request().err(), Some(Error::ShuttingDown));

        let mut draining = Box::pin(lifecycle.end_requests(Duration::from_secs(60)));
        assert_eq!(draining.as_mut().now_or_never(), None);
        assert!(lifecycle.stopping().is_cancelled());

        drop(running);
        assert_eq!(draining.now_or_never(), Some(()));
    }
}
