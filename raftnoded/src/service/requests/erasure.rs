//! Asks all members how far they have removed erased values from their files.
//!
//! A member asks for its client, who may lack the right to monitor the others, or a route to them.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use common::types::{Member, ScrubStatus};
use futures::future::join_all;
use tokio::sync::Mutex;

use crate::service::{census::Census, context::replica::Replica};

/// How long a member may take to reply.
const TIMEOUT: Duration = Duration::from_secs(2);

/// All clients share the answers for this time.
const SHARED_FOR: Duration = Duration::from_millis(150);

/// A member that lacks an older entry, and gets no snapshot, is stuck.
const MAX_BEHIND: Duration = Duration::from_secs(30);

/// Collects the progress of an erasure.
pub(crate) struct ErasureSurvey {
    replica: Arc<Replica>,
    census: Arc<Census>,
    /// The last answers, and when they arrived.
    last: Mutex<Option<(Instant, Vec<ScrubStatus>)>>,
}

impl ErasureSurvey {
    pub(crate) fn new(replica: &Arc<Replica>, census: &Arc<Census>) -> Arc<Self> {
        Arc::new(Self {
            replica: Arc::clone(replica),
            census: Arc::clone(census),
            last: Mutex::default(),
        })
    }

    /// Returns the progress of each member, also of learners.
    pub(crate) async fn progress(&self) -> Vec<ScrubStatus> {
        let mut last = self.last.lock().await;
        if let Some((_, answers)) = last.as_ref().filter(|(at, _)| at.elapsed() < SHARED_FOR) {
            return answers.clone();
        }
        let asked = self
            .replica
            .consensus
            .members()
            .into_iter()
            .map(|member| async move {
                let mut status = match member.id == self.replica.consensus.node_id() {
                    true => self.replica.raft.eraser().erase_status(),
                    false => self.progress_of(&member).await,
                };
                status.member = member.name;
                status
            });
        let answers = join_all(asked).await;
        *last = Some((Instant::now(), answers.clone()));
        answers
    }

    async fn progress_of(&self, member: &Member) -> ScrubStatus {
        let timeout = TIMEOUT + self.replica.consensus.allowance();
        let report = self.census.status_of(member, timeout).await;
        let mut status = ScrubStatus::default();
        let Some(report) = report else {
            status.problem =
                Some("it does not respond; start it, or remove it and wipe its disk".to_owned());
            return status;
        };
        let mut lags = self.replica.raft.replication().lags().into_iter();
        let is_stuck = report.status.transfers.is_empty()
            && lags.any(|lag| lag.id == member.id && lag.behind > MAX_BEHIND);
        let stuck = is_stuck.then(|| "it is far behind; see `raftctl status`".to_owned());
        status.scrubbed = report.details.scrubbed;
        status.stage = report.details.scrub_stage;
        status.problem = report.details.scrub_problem.or(stuck);
        status
    }
}
