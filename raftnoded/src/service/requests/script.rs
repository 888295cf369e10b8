//! The checks in a rehearsal. The leader learns the calls of a script, and the net effect of a request, only then.

use std::sync::Arc;

use common::{Error, protocol::Step};
use raftnoded_base::process::memory;
use raftnoded_state::{
    hub::Hub,
    state_machine::{Interpreter, KeyRange, NetEffect},
};

use super::{admission::NetAdmission, cache_reads::CacheReads};
use crate::{
    redis::{
        commands::Limits,
        databases::Databases,
        expiry::Calendar,
        script::{Scripts, Supervisor},
    },
    service::{
        access::{
            need::Need,
            permit::{Permit, Permits},
        },
        context::{replica::Replica, settings::Settings},
        limits::{Bounds, check_name},
        rules,
    },
};

/// Checks the calls of the scripts in one request, and its net effect. It runs on another thread.
struct Checks {
    bounds: Bounds,
    settings: Arc<Settings>,
    replica: Arc<Replica>,
    permits: Arc<Permits>,
    cache_reads: Arc<CacheReads>,
    permit: Permit,
    admission: NetAdmission,
}

impl Supervisor for Checks {
    fn user(&self) -> u64 {
        self.permit.author().user
    }

    fn databases(&self) -> Databases {
        self.settings.databases().of_user(self.permit.databases())
    }

    fn free_memory(&self) -> u64 {
        let free = self.replica.consensus.free_space().memory().free();
        free.min(memory::mappable())
    }

    fn limits(&self) -> &dyn Limits {
        &self.bounds
    }

    fn hub(&self) -> Option<&Hub> {
        Some(&self.replica.hub)
    }

    fn calendar(&self) -> Calendar {
        self.replica.calendar()
    }

    /// The log entry has the access revision of the permit, so a later change of the rights repeats the script.
    fn check(&mut self, step: &Step) -> Result<(), Error> {
        self.replica.check_level(step.since().level)?;
        self.permits
            .check_permit(&self.permit, &Need::Steps(std::slice::from_ref(step)))?;

        let cost = rules::of_step(step).cost(&mut |_| {});
        self.cache_reads.note_scripted(step);
        self.admission
            .add(self.replica.consensus.free_space(), cost)
    }

    fn admit(&mut self, effect: NetEffect) -> Result<(), Error> {
        let space = self.replica.consensus.free_space();
        self.admission.admit(space, effect)
    }

    fn forget(&mut self) {
        self.admission.forget();
    }

    fn check_listing(&self, namespace: &str, prefix: &[u8]) -> Result<(), Error> {
        self.permits.check_permit(
            &self.permit,
            &Need::Keys(namespace, &KeyRange::with_prefix(prefix)),
        )
    }

    fn check_name(&self, namespace: &str) -> Result<(), Error> {
        check_name(namespace)
    }
}

/// Creates the interpreters that rehearse requests.
pub(crate) struct Rehearsals {
    settings: Arc<Settings>,
    replica: Arc<Replica>,
    scripts: Arc<Scripts>,
    permits: Arc<Permits>,
    cache_reads: Arc<CacheReads>,
}

impl Rehearsals {
    pub(crate) fn new(
        settings: &Arc<Settings>,
        replica: &Arc<Replica>,
        scripts: &Arc<Scripts>,
        permits: &Arc<Permits>,
        cache_reads: &Arc<CacheReads>,
    ) -> Arc<Self> {
        Arc::new(Self {
            settings: Arc::clone(settings),
            replica: Arc::clone(replica),
            scripts: Arc::clone(scripts),
            permits: Arc::clone(permits),
            cache_reads: Arc::clone(cache_reads),
        })
    }

    /// Returns the interpreter that rehearses one request.
    pub(super) fn interpreter(
        &self,
        permit: &Permit,
        admission: NetAdmission,
    ) -> Box<dyn Interpreter> {
        self.scripts.interpreter(Box::new(Checks {
            bounds: self.settings.bounds(),
            settings: Arc::clone(&self.settings),
            replica: Arc::clone(&self.replica),
            permits: Arc::clone(&self.permits),
            cache_reads: Arc::clone(&self.cache_reads),
            permit: permit.clone(),
            admission,
        }))
    }
}
