//! Repeats the read of a collection that was too large for the [`pipeline`](super::pipeline).
//!
//! Few reads are that large, so only the second attempt waits for its memory. It fills the pool of results on most
//! members, so such reads take turns.

use common::{
    Rejection,
    protocol::{Lookup, Step, StepResult},
};

use super::{Outcome, TIMEOUT, connection::Connection};
use crate::{
    limits::max_local_reply,
    service::{Call, budget::Use},
};

impl Connection<'_> {
    /// Returns whether a step has this result only because it returns too much for the pipeline.
    pub(super) fn is_large_read(&self, step: &Step, result: &StepResult) -> bool {
        let (Step::Lookup(step), StepResult::Rejected(Rejection::ReplyTooLarge { size, .. })) =
            (step, result)
        else {
            return false;
        };
        // Bitmaps have a limit of their own.
        !matches!(step.operation, Lookup::Bits(_))
            && *size <= max_local_reply(self.session.bounds.scale)
    }

    /// Runs such a step, and counts its result for the connection.
    pub(super) async fn read_large(&mut self, step: Step) -> Outcome<StepResult> {
        let most = max_local_reply(self.session.bounds.scale);
        let _reserved = self.expect(most as usize).await?;
        let (service, call) = (
            &self.server.gateway.service,
            Call::new(self.sender, TIMEOUT),
        );
        let result = self.attend(service.read_large_step(&call, step)).await??;
        self.link.usage.resume();
        self.link.usage.hold(Use::Results, result.size() as usize);
        Ok(result)
    }
}
