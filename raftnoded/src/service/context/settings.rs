//! The settings of the cluster, as this member knows them.
//!
//! A value in the state comes first. The flags of this member stand in for a missing one: until the member has
//! stored them, and while the cluster is below level 6. Only the flags from before that level count, because a new flag at
//! one member must not hide the data of a running cluster.
//!
//! The state of a member that starts may be old or empty. So its settings count as *known* only after it has caught up
//! once. Until then, it must neither refuse a request for its size, nor choose the namespace of a Redis database.

use std::{sync::Arc, time::Instant};

use common::{
    Error,
    types::{ClusterSettings, Problem, ProblemCode},
};
use parking_lot::{RwLock, RwLockReadGuard};
use raftnoded_base::engine::{EngineError, Reader};
use raftnoded_state::state_machine;
use tokio::sync::SetOnce;
use tokio_util::sync::CancellationToken;

use super::{lifecycle::Lifecycle, node::LocalNode};
use crate::{redis::databases::Databases, service::limits::Bounds};

/// Reads the settings from the state, and caches them until its access revision changes.
pub(crate) struct Settings {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    cached: RwLock<Cached>,
    known: SetOnce<()>,
}

struct Cached {
    /// The access revision of the state that was read.
    access: u64,
    stored: ClusterSettings,
    flags: ClusterSettings,
    /// The stored values, or else the flags.
    values: ClusterSettings,
    /// Cancelled when requests may become larger.
    outgrown: CancellationToken,
}

impl Settings {
    pub(crate) fn new(node: &Arc<LocalNode>, lifecycle: &Arc<Lifecycle>) -> Arc<Self> {
        // A state with the access revision 0 has no settings.
        let cached = Cached {
            access: 0,
            stored: ClusterSettings::default(),
            flags: node.config.lasting.options.shared(),
            values: node.config.lasting.options.shared(),
            outgrown: CancellationToken::new(),
        };

        Arc::new(Self {
            node: Arc::clone(node),
            lifecycle: Arc::clone(lifecycle),
            cached: RwLock::new(cached),
            known: SetOnce::new(),
        })
    }

    /// Returns the limits of requests.
    pub(crate) fn bounds(&self) -> Bounds {
        self.bounds_with(&self.current().values)
    }

    /// Returns the Redis databases of a client that is no user.
    pub(crate) fn databases(&self) -> Databases {
        Databases::new(self.current().values.redis_databases())
    }

    /// Returns whether a write creates its namespace.
    pub(crate) fn creates_namespaces(&self) -> bool {
        self.current().values.auto_create_namespaces()
    }

    /// Returns a token that is cancelled when [`Bounds::max_run_bytes`] grows.
    pub(crate) fn outgrown(&self) -> CancellationToken {
        self.current().outgrown.child_token()
    }

    /// Returns a notice for each setting of this start that the cluster has overruled.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let in_force = self.current().values.clone().or_defaults().options();
        let given = self.node.config.shared.options().into_iter();
        let overruled = given.filter(|option| !in_force.contains(option));

        let notice = |(option, value)| {
            let name = &self.node.name;
            let message = format!(
                "{name}: {option} {value} is ignored, because the cluster has another value"
            );
            let remedy = format!(
                "remove the setting, or apply it with `raftctl settings set {option} {value}`"
            );
            Problem::new(ProblemCode::SettingIgnored, message).with_remedy(remedy)
        };
        overruled.map(notice).collect()
    }

    /// Returns a number that changes with the settings, and with the users and their rights.
    pub(crate) fn revision(&self) -> u64 {
        self.current().access
    }

    /// Returns the flags that count.
    pub(crate) fn flags(&self) -> ClusterSettings {
        self.cached.read().flags.clone()
    }

    /// Disregards the flags, because this member has joined a cluster that has its own settings.
    pub(crate) fn drop_flags(&self) {
        let mut cached = self.cached.write();
        cached.flags = ClusterSettings::default();
        self.update(&mut cached);
    }

    /// Notes that this member has caught up.
    pub(crate) fn set_known(&self) {
        let _ = self.known.set(());
    }

    pub(crate) fn are_known(&self) -> bool {
        self.known.initialized()
    }

    /// Waits until the settings are known.
    pub(crate) async fn known(&self) {
        self.known.wait().await;
    }

    /// Like [`known`](Self::known), but fails at a deadline.
    pub(crate) async fn known_by(&self, deadline: Instant) -> Result<(), Error> {
        let waiting = tokio::time::timeout_at(deadline.into(), self.known());
        if waiting.await.is_ok() {
            return Ok(());
        }

        self.lifecycle.replica()?;
        let reason = format!(
            "{} has not caught up with a leader since its start",
            self.node.name
        );
        Err(Error::NoLeader { reason })
    }

    fn bounds_with(&self, values: &ClusterSettings) -> Bounds {
        Bounds {
            max_value_bytes: values.max_value_bytes() as usize,
            ..self.node.bounds
        }
    }

    fn current(&self) -> RwLockReadGuard<'_, Cached> {
        let cached = self.cached.read();
        let Some(replica) = self.lifecycle.joined() else {
            return cached;
        };
        if cached.access == replica.consensus.access_revision() {
            return cached;
        }
        drop(cached);

        // A state is unreadable while it is replaced, or if it is damaged. The last values then stay.
        if let Err(error) = self.load(&*replica.engine.snapshot()) {
            tracing::debug!(%error, "cannot read the settings of the cluster");
        }
        self.cached.read()
    }

    fn load(&self, state: &dyn Reader) -> Result<(), EngineError> {
        let access = state_machine::access_revision(state)?;
        let stored = state_machine::cluster_settings(state)?;

        // Another thread may have read a later state.
        let mut cached = self.cached.write();
        if access > cached.access {
            (cached.access, cached.stored) = (access, stored);
            self.update(&mut cached);
        }
        Ok(())
    }

    /// Derives the values from the stored ones and the flags.
    fn update(&self, cached: &mut Cached) {
        let values = cached.stored.clone().or(cached.flags.clone());
        let largest_request = |values| self.bounds_with(values).max_run_bytes();
        if largest_request(&values) > largest_request(&cached.values) {
            std::mem::take(&mut cached.outgrown).cancel();
        }
        cached.values = values;
    }
}
