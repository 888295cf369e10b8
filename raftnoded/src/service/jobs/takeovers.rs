//! Tells the operator that a spare has taken over, and when no spare is ready.
//!
//! The membership has the last takeover. So it is reported by the leader that completes it, whichever one has begun it.

use std::{sync::Arc, time::Duration};

use common::{
    json,
    types::{Member, Problem, ProblemCode, Takeover},
};
use futures::future;

use crate::service::{access::audit::AuditLog, context::replica::Replica};

/// How long a takeover is a notice.
const NOTICE_FOR: Duration = Duration::from_secs(24 * 3600);

/// Writes each takeover to the log and to the audit log.
pub(crate) struct TakeoverLog {
    replica: Arc<Replica>,
    audit: Arc<AuditLog>,
}

impl TakeoverLog {
    pub(crate) fn new(replica: &Arc<Replica>, audit: &Arc<AuditLog>) -> Arc<Self> {
        Arc::new(Self {
            replica: Arc::clone(replica),
            audit: Arc::clone(audit),
        })
    }

    /// Follows the membership. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        let consensus = &self.replica.consensus;
        let mut seen = consensus.takeover();
        loop {
            // The wait begins before the look at the membership, so that no change falls between the two.
            let looking = async {
                // An earlier takeover shows again when the member that the last one has replaced is removed.
                let is_new = |latest: &Takeover| seen.is_none_or(|seen| seen.at_ms < latest.at_ms);
                if let Some(takeover) = consensus.takeover().filter(is_new) {
                    seen = Some(takeover);
                    if consensus.leads() {
                        self.record(takeover);
                    }
                }
            };
            future::join(consensus.membership_changed(), looking).await;
        }
    }

    fn record(&self, takeover: Takeover) {
        let [of, by] = names(&self.replica.consensus.members(), takeover);
        let ready_spares = self.replica.raft.requests().ready_spares().len();
        tracing::warn!(of, by, ready_spares, "a spare has taken over");
        self.audit
            .record_own("take over", format!("{} by {}", takeover.of, takeover.by));
    }
}

/// Returns the notices about spares. Only the leader knows whether one is ready.
pub(in crate::service) fn problems(replica: &Replica) -> Vec<Problem> {
    let consensus = &replica.consensus;
    let mut problems = Vec::new();

    let age = |takeover: &Takeover| {
        Duration::from_millis(consensus.date().millis().saturating_sub(takeover.at_ms))
    };
    if let Some(takeover) = consensus
        .takeover()
        .filter(|takeover| age(takeover) < NOTICE_FOR)
    {
        let [of, by] = names(&consensus.members(), takeover);
        let ago = json::time::rounded(Duration::from_secs(age(&takeover).as_secs()));
        let message = format!("the spare {by} took the vote of {of} {ago} ago");
        problems.push(Problem::new(ProblemCode::SpareTookOver, message));
    }

    if !consensus.spares().is_empty() && replica.raft.requests().ready_spares().is_empty() {
        let message = "no spare is left that could take over";
        problems.push(Problem::new(ProblemCode::NoSpareReady, message));
    }
    problems
}

/// Returns the names of the old and the new voter. The new one may have been removed since.
fn names(members: &[Member], takeover: Takeover) -> [String; 2] {
    [takeover.of, takeover.by].map(|id| {
        let member = members.iter().find(|member| member.id == id);
        member.map_or_else(|| format!("member {id}"), |member| member.name.clone())
    })
}
