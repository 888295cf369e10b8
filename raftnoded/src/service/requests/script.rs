//! The checks in a rehearsal. The leader learns the calls of a script, and the net effect of a request, only then.

use std::sync::Arc;

use common::{
    Error,
    protocol::{Feature, Step},
    types::Grant,
};
use raftnoded_base::process::memory;
use raftnoded_state::{
    hub::Hub,
    state_machine::{Interpreter, KeyRange, NetEffect},
};

use super::admission::NetAdmission;
use crate::{
    redis::{
        commands::Limits,
        expiry::Calendar,
        script::{Scripts, Supervisor},
    },
    service::{
        Service,
        access::{Need, Permit},
        check_name, rules,
    },
};

/// Checks the calls of the scripts in one request, and its net effect.
struct Checks {
    service: Arc<Service>,
    permit: Permit,
    admission: NetAdmission,
}

impl Supervisor for Checks {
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
        let replica = self.service.replica()?;
        self.service.cache_reads.note_scripted(replica, step);
        self.admission.add(replica.consensus.free_space(), cost)
    }

    fn admit(&mut self, effect: NetEffect) -> Result<(), Error> {
        let space = self.service.replica()?.consensus.free_space();
        self.admission.admit(space, effect)
    }

    fn forget(&mut self) {
        self.admission.forget();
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
        self.lifecycle
            .joined()
            .map_or_else(Calendar::default, |it| Calendar {
                date: it.consensus.date().clone(),
                stores_dates: it.consensus.has(Feature::Dates),
            })
    }

    /// Returns the interpreter that rehearses a request.
    pub(crate) fn interpreter(
        &self,
        permit: &Permit,
        admission: NetAdmission,
    ) -> Result<Box<dyn Interpreter>, Error> {
        Ok(self.scripts.interpreter(Box::new(Checks {
            service: self.own.upgrade().ok_or(Error::ShuttingDown)?,
            permit: permit.clone(),
            admission,
        })))
    }
}
