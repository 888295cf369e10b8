//! Reads of collections that exceed the limit of an ordinary reply. No frame could hold them, so the member of the
//! client runs them.

use common::{
    Error,
    protocol::{ReadSteps, Step, StepResult, StepsReply},
    types::Consistency,
};
use raftnoded_base::{engine::Reader, limits::Scale};
use raftnoded_state::state_machine::{self, StoreError};

use super::read::{Read, ReadView, Reading};
use crate::service::{Call, Service, access::Permit, rules::AnyQuery};

#[derive(Clone)]
struct LargeRead {
    read: ReadSteps,
    scale: Scale,
}

impl Read for LargeRead {
    type Reply = StepsReply;

    fn rules(&self) -> &dyn AnyQuery {
        &self.read
    }

    async fn run(&self, reading: &Reading<'_>) -> Result<StepsReply, Error> {
        let reply = reading.on_thread(self, || reading.view()).await?;
        if !reply.has_expired && !reading.is_date_outdated()? {
            return Ok(reply);
        }
        drop(reply);
        reading.hide_expired().await?;
        Ok(reading.on_thread(self, || reading.view()).await?)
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

impl Service {
    /// Runs steps that only read, on one state. They return up to
    /// [`max_local_reply`](raftnoded_base::limits::max_local_reply), and the caller reserves that memory.
    pub(crate) async fn read_large_steps(
        &self,
        call: &Call,
        steps: Vec<Step>,
    ) -> Result<Vec<StepResult>, Error> {
        let request = LargeRead {
            read: ReadSteps(steps),
            scale: self.bounds().scale,
        };
        let reply = self.read_locally(call, Consistency::Linearizable, &request);
        Ok(reply.await?.results)
    }
}
