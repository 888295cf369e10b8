//! The entrance to the log for all commands.
//!
//! Every member must be able to apply every entry, even if some members run an older release. So each command has a
//! feature level. If the cluster has that level, the command goes straight to the [batcher](crate::core::batching).
//! Otherwise the [`Upgrade`] delays or rejects it.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use raftnoded_state::state_machine::{self, Interpreter, Reply, Upkeep};

use super::upgrade::Upgrade;
use crate::{
    core::{batching::LateAnswer, consensus::Consensus},
    types::errors::ProposeError,
};

/// Proposes the commands that the feature level allows.
pub struct Proposals {
    consensus: Arc<Consensus>,
    upgrade: Arc<Upgrade>,
}

impl Proposals {
    pub(crate) fn new(consensus: &Arc<Consensus>, upgrade: &Arc<Upgrade>) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            upgrade: Arc::clone(upgrade),
        })
    }

    /// Replicates a step of the leader's upkeep, and waits up to 10 s for its result.
    pub async fn propose_step(&self, step: Upkeep) -> Result<Reply, ProposeError> {
        let until = Instant::now() + Duration::from_secs(10);
        self.propose(step.encode(), until).await
    }

    /// Replicates a command and returns the result of applying it.
    pub async fn propose(&self, command: Vec<u8>, until: Instant) -> Result<Reply, ProposeError> {
        self.propose_with(command, None, until, drop).await
    }

    /// Like [`propose`](Self::propose), with an `interpreter` if the command has scripts.
    ///
    /// If the wait ends while the command is on its way to the log, `late` gets the receiver of its answer.
    pub async fn propose_with(
        &self,
        command: Vec<u8>,
        interpreter: Option<Box<dyn Interpreter>>,
        until: Instant,
        late: impl FnOnce(LateAnswer),
    ) -> Result<Reply, ProposeError> {
        let required_level = state_machine::level_of(&command);
        if !self.upgrade.is_at_level(required_level) {
            // This case is rare. Its future is boxed to keep the future of every request small.
            return Box::pin(self.upgrade.propose_during_upgrade(
                command,
                interpreter,
                until,
                late,
            ))
            .await;
        }

        self.consensus
            .batcher()
            .propose_with(command, interpreter, until, late)
            .await
    }
}
