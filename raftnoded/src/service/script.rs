//! The rules for the calls of a script. The leader knows them only while the script runs.

use std::sync::Arc;

use common::{Error, protocol::Step};

use super::{
    Service,
    access::{Need, Permit},
    commands,
};
use crate::{
    process::memory,
    state_machine::{Interpreter, KeyRange},
};

/// Creates the interpreter for a request.
pub(crate) type Interpreters = Box<dyn Fn(Supervisor) -> Box<dyn Interpreter> + Send + Sync>;

/// Checks the calls of the scripts in one request.
pub(crate) struct Supervisor {
    pub(crate) service: Arc<Service>,
    permit: Permit,
    /// The bytes that the calls so far may add.
    growth: u64,
}

impl Supervisor {
    /// Returns the id of the user. Users share no interpreter.
    pub(crate) fn user(&self) -> u64 {
        self.permit.author().user
    }

    /// Returns the memory that the process has left.
    pub(crate) fn free_memory(&self) -> u64 {
        let replica = self.service.replica();
        let free = replica.map_or(0, |it| it.consensus.free_space().memory().free());
        free.min(memory::mappable())
    }

    /// Checks the rights for a step, and that the cluster has its feature and room for it.
    ///
    /// The log entry has the access revision of the permit, so a later change of the rights repeats the script.
    pub(crate) fn check(&mut self, step: &Step) -> Result<(), Error> {
        self.service.check_level(step.since().level)?;
        self.service
            .check_permit(&self.permit, &Need::Steps(std::slice::from_ref(step)))?;
        if let Some(growth) = commands::of_step(step).cost(&mut |_| {}).growth {
            let space = self.service.replica()?.consensus.free_space();
            space.accepts(false)?;
            drop(space.memory().reserve(self.growth + growth)?);
            self.growth += growth;
        }
        Ok(())
    }

    /// Checks the right to list the keys with a prefix.
    pub(crate) fn check_listing(&self, namespace: &str, prefix: &[u8]) -> Result<(), Error> {
        self.service.check_permit(
            &self.permit,
            &Need::Keys(namespace, &KeyRange::with_prefix(prefix)),
        )
    }
}

impl Service {
    /// Lets the member run scripts. The interpreter belongs to the Redis protocol, which is a layer above.
    pub(crate) fn run_scripts_with(self: &Arc<Self>, interpreters: Interpreters) {
        let _ = self.interpreters.set((Arc::downgrade(self), interpreters));
    }

    pub(super) fn interpreter(&self, permit: &Permit) -> Result<Box<dyn Interpreter>, Error> {
        let (service, interpreters) = self.interpreters.get().ok_or(Error::ShuttingDown)?;
        Ok(interpreters(Supervisor {
            service: service.upgrade().ok_or(Error::ShuttingDown)?,
            permit: permit.clone(),
            growth: 0,
        }))
    }
}
