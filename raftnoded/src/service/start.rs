//! The startup stages of a member. Errors and the status name the current one.

use common::{
    compat::WAITS_FOR_DISK,
    types::{Problem, ProblemCode},
};

use super::Service;

/// A stage of the start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The member has no cluster yet.
    FindingCluster,
    /// It opens its log and its state.
    Loading,
    /// It repairs its state. The text has the cause and the progress.
    Repairing(String),
    /// Its disk has no room for the files that it must write.
    WaitingForSpace,
}

impl Service {
    /// Notes the stage of the start.
    pub fn set_stage(&self, stage: Stage) {
        *self.stage.lock() = stage;
    }

    /// Says why the member has no state yet. A secured member cannot check a token without one, so this is all that
    /// `health` learns from it.
    pub(super) fn why_not_started(&self) -> String {
        let reason = match *self.stage.lock() {
            Stage::FindingCluster if self.is_joining() => {
                "has no cluster yet: it is waiting to join one"
            }
            Stage::FindingCluster => {
                "is waiting for the other members of --peers to form the cluster"
            }
            Stage::Loading => "is starting, and reads its data",
            Stage::Repairing(_) => "repairs its damaged state from the other members",
            Stage::WaitingForSpace => WAITS_FOR_DISK,
        };
        format!("{} {reason}", self.node.name)
    }

    /// Returns what delays the start, if the operator should know.
    pub(super) fn start_problem(&self) -> Option<Problem> {
        match &*self.stage.lock() {
            Stage::FindingCluster | Stage::Loading => None,
            Stage::Repairing(progress) => Some(Problem::new(ProblemCode::Repairing, progress)),
            Stage::WaitingForSpace => Some(Problem::new(ProblemCode::WaitsForDisk, WAITS_FOR_DISK)),
        }
    }
}
