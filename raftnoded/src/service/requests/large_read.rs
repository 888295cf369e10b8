//! Reads that exceed the limit of an ordinary reply. No frame could hold them, so the member of the
//! client runs them.

use common::{
    Error,
    protocol::{ReadSteps, Step, StepsReply},
};
use raftnoded_base::{engine::Reader, limits::Scale};
use raftnoded_state::state_machine::{self, StoreError};

use super::read::{Read, ReadView, Reading};
use crate::service::{access::permit::Permit, rules::AnyQuery};

/// Steps that only read, on one state.
#[derive(Clone)]
pub(crate) struct LargeRead {
    read: ReadSteps,
    scale: Scale,
}

impl Read for LargeRead {
    type Reply = StepsReply;

    fn rules(&self) -> &dyn AnyQuery {
        &self.read
    }

    async fn run(&self, reading: &Reading<'_>) -> Result<StepsReply, Error> {
        let mut reply = reading.on_thread(self, || reading.view()).await?;
        if reply.has_expired || reading.is_date_outdated()? {
            drop(reply);
            reading.hide_expired().await?;
            reply = reading.on_thread(self, || reading.view()).await?;
        }

        let cache_reads = &reading.resources.cache_reads;
        cache_reads.note_steps(&self.read.0, &reply.results);
        Ok(reply)
    }

    fn reply(
        &self,
        state: &dyn Reader,
        view: &ReadView,
        _: &Permit,
    ) -> Result<StepsReply, StoreError> {
        state_machine::read_large(state, &self.read.0, self.scale, view.now)
    }
}

impl LargeRead {
    pub(crate) fn new(steps: Vec<Step>, scale: Scale) -> Self {
        Self {
            read: ReadSteps(steps),
            scale,
        }
    }
}
