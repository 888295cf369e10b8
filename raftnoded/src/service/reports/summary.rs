//! What Redis clients can ask about a member and a database. It comes from the state of this member, and needs no right.

use std::sync::Arc;

use common::{
    Error,
    protocol::{CacheInfo, Notified},
};
use raftnoded_state::state_machine;

use super::clients::{Clients, Traffic};
use crate::service::{context::replica::Replica, jobs::quota::LatestUsage};

/// The figures of `INFO` that are not in the status.
pub(crate) struct Summary {
    pub(crate) traffic: Traffic,
    pub(crate) peak_memory: u64,
    /// The database, if it is a cache.
    pub(crate) cache: Option<CacheInfo>,
    /// The counts of all caches together.
    pub(crate) caches: CacheInfo,
    pub(crate) notified: Notified,
}

impl Summary {
    pub(crate) fn collect(
        clients: &Clients,
        usage: &LatestUsage,
        replica: Option<&Arc<Replica>>,
        namespace: &str,
    ) -> Result<Self, Error> {
        let mut summary = Self {
            traffic: clients.traffic(),
            peak_memory: 0,
            cache: None,
            caches: usage.get().caches,
            notified: Notified::default(),
        };
        if let Some(replica) = replica {
            summary.peak_memory = replica.consensus.free_space().memory().peak();
            summary.cache = state_machine::describe_cache(&*replica.engine, namespace)?;
            summary.notified = state_machine::notified(&*replica.engine, namespace)?;
        }
        Ok(summary)
    }
}
