//! The rules for the calls of a script. The leader knows them only while the script runs.

use std::sync::Arc;

use common::{Error, protocol::Step};

use super::{
    Service,
    access::{Need, Permit},
    check_name, commands,
};
use crate::{
    process::memory,
    redis::{
        commands::Limits,
        script::{Scripts, Supervisor},
    },
    state_machine::{Interpreter, KeyRange},
    watch::Hub,
};

/// Checks the calls of the scripts in one request.
struct Rules {
    service: Arc<Service>,
    permit: Permit,
    /// The bytes that the calls so far may add.
    growth: u64,
}

impl Supervisor for Rules {
    fn user(&self) -> u64 {
        self.permit.author().user
    }

    fn free_memory(&self) -> u64 {
        let replica = self.service.replica();
        let free = replica.map_or(0, |it| it.consensus.free_space().memory().free());
        free.min(memory::mappable())
    }

    fn limits(&self) -> &dyn Limits {
        self.service.bounds()
    }

    fn hub(&self) -> Option<&Hub> {
        self.service.hub().ok()
    }

    /// The log entry has the access revision of the permit, so a later change of the rights repeats the script.
    fn check(&mut self, step: &Step) -> Result<(), Error> {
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

    fn check_listing(&self, namespace: &str, prefix: &[u8]) -> Result<(), Error> {
        self.service.check_permit(
            &self.permit,
            &Need::Keys(namespace, &KeyRange::with_prefix(prefix)),
        )
    }

    fn check_name(&self, namespace: &str) -> Result<(), Error> {
        check_name(namespace)
    }
}

impl Service {
    /// Returns the state that the scripts on this member share.
    pub(crate) fn scripts(&self) -> &Scripts {
        &self.scripts
    }

    pub(super) fn interpreter(&self, permit: &Permit) -> Result<Box<dyn Interpreter>, Error> {
        Ok(self.scripts.interpreter(Box::new(Rules {
            service: self.own.upgrade().ok_or(Error::ShuttingDown)?,
            permit: permit.clone(),
            growth: 0,
        })))
    }
}
