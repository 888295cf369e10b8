//! The rules for a rehearsal. The leader learns the calls of a script, and the net effect of a request, only then.

use std::sync::Arc;

use common::{
    Error,
    protocol::{Feature, Step},
    types::Grant,
};

use super::{
    Service,
    access::{Need, Permit},
    check_name,
    rules::{self, Cost},
};
use crate::{
    process::memory,
    raft::Claim,
    redis::{
        commands::Limits,
        expiry::Calendar,
        script::{Scripts, Supervisor},
    },
    state_machine::{Interpreter, KeyRange, NetEffect},
    watch::Hub,
};

/// The growth that a rehearsal may try, although the process has no memory for it.
const MIN_SCRATCH: u64 = 2 << 20;

/// Checks the calls of the scripts in one request, and its net effect.
struct Rules {
    service: Arc<Service>,
    permit: Permit,
    /// The cost of the steps that are not admitted yet.
    pending: Cost,
    /// The growth of the steps that are admitted.
    admitted: u64,
    /// Whether it only stores values. It then gets no reserve for new ones of the same size.
    must_shrink: bool,
}

impl Supervisor for Rules {
    fn user(&self) -> u64 {
        self.permit.author().user
    }

    fn grants(&self) -> Vec<Grant> {
        self.permit.sender().grants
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

    fn calendar(&self) -> Calendar {
        self.service.calendar()
    }

    /// The log entry has the access revision of the permit, so a later change of the rights repeats the script.
    fn check(&mut self, step: &Step) -> Result<(), Error> {
        self.service.check_level(step.since().level)?;
        self.service
            .check_permit(&self.permit, &Need::Steps(std::slice::from_ref(step)))?;
        let cost = rules::of_step(step).cost(&mut |_| {});
        self.pending = Cost::of_all([self.pending, cost].into_iter());
        // The scratch state takes memory, too.
        let Some(growth) = self.pending.growth.filter(|it| *it > MIN_SCRATCH) else {
            return Ok(());
        };
        let space = self.service.replica()?.consensus.free_space();
        match growth > space.memory().free() {
            true => space.admit(growth, Claim::Data),
            false => Ok(()),
        }
    }

    fn admit(&mut self, effect: NetEffect) -> Result<(), Error> {
        let Cost { growth, claim, .. } = std::mem::replace(&mut self.pending, Cost::NO_GROWTH);
        let Some(growth) = growth else {
            return Ok(());
        };
        let space = self.service.replica()?.consensus.free_space();
        let (bytes, claim) = match u64::try_from(effect.growth) {
            Err(_) => return space.accepts(Claim::Control),
            Ok(net) if (net == 0 && !self.must_shrink) || effect.has_taken => (net, Claim::Work),
            Ok(_) => (growth, claim),
        };
        space.admit(self.admitted + bytes, claim)?;
        self.admitted += bytes;
        Ok(())
    }

    fn forget(&mut self) {
        self.pending = Cost::NO_GROWTH;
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

    /// Returns the date of the cluster, for the commands of Redis.
    pub(crate) fn calendar(&self) -> Calendar {
        self.replica
            .get()
            .map_or_else(Calendar::default, |it| Calendar {
                date: it.consensus.date().clone(),
                stores_dates: it.consensus.has(Feature::Dates),
            })
    }

    /// Returns the interpreter for a request. `unadmitted` is the cost of its own steps, unless they have their room.
    pub(super) fn interpreter(
        &self,
        permit: &Permit,
        unadmitted: Option<Cost>,
    ) -> Result<Box<dyn Interpreter>, Error> {
        Ok(self.scripts.interpreter(Box::new(Rules {
            service: self.own.upgrade().ok_or(Error::ShuttingDown)?,
            permit: permit.clone(),
            pending: unadmitted.unwrap_or(Cost::NO_GROWTH),
            admitted: 0,
            must_shrink: unadmitted.is_some_and(|it| !it.removes),
        })))
    }
}
