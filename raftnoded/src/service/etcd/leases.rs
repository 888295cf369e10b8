//! Reads of leases.

use std::sync::Arc;

use common::{
    Error,
    protocol::etcd::LeaseId,
    types::{Consistency, OperationKind},
};
use raftnoded_base::engine::Reader;
use raftnoded_state::state_machine::{
    Author, KeyRange, StoreError,
    etcd::{self, LeaseState},
};

use crate::service::{
    access::{
        need::Need,
        permit::{Permit, Permits},
    },
    context::call::Call,
    requests::read::{Read, ReadView, Reading, Reads},
    rules::{AnyQuery, Footprint, Label, Plan, QueryPayload, QueryRules},
};

/// A read of the leases in a namespace that a user may see, at a time of the cluster.
#[derive(Clone)]
struct ReadLeases<F> {
    namespace: String,
    plan: Plan<'static>,
    read: F,
}

impl<F: Sync> QueryPayload for ReadLeases<F> {
    const RULES: QueryRules<Self> = QueryRules {
        limits: |_| Ok(()),
        // The reply has only what the user may see.
        rights: |_, _| Ok(()),
        parts: |_| 0,
        plan: |leases| leases.plan,
        activity: |leases| {
            Label::query(OperationKind::Read, Footprint::Namespace(&leases.namespace))
        },
    };
}

impl<T, F> Read for ReadLeases<F>
where
    T: Send + 'static,
    F: Fn(&dyn Reader, (&str, Author), u64) -> Result<T, StoreError>,
    F: Clone + Send + Sync + 'static,
{
    type Reply = T;

    fn rules(&self) -> &dyn AnyQuery {
        self
    }

    async fn run(&self, reading: &Reading<'_>) -> Result<T, Error> {
        Ok(reading.on_thread(self, || reading.view()).await?)
    }

    fn reply(&self, state: &dyn Reader, view: &ReadView, permit: &Permit) -> Result<T, StoreError> {
        // A user that may read all keys sees their leases anyway. CoreDNS asks for the TTL of each.
        let user = match permit.reads_all(&self.namespace) {
            true => Author::default(),
            false => permit.author(),
        };
        (self.read)(state, (&self.namespace, user), view.now)
    }
}

/// Reads the leases of etcd clients.
pub(crate) struct Leases {
    permits: Arc<Permits>,
    reads: Arc<Reads>,
}

impl Leases {
    pub(crate) fn new(permits: &Arc<Permits>, reads: &Arc<Reads>) -> Arc<Self> {
        Arc::new(Self {
            permits: Arc::clone(permits),
            reads: Arc::clone(reads),
        })
    }

    /// Returns a lease, unless it has ended.
    ///
    /// # Errors
    /// [`Error::Forbidden`] if the sender may not see the lease, or one of its keys.
    pub(crate) async fn describe(
        &self,
        call: &Call,
        namespace: &str,
        id: LeaseId,
        with_keys: bool,
    ) -> Result<Option<LeaseState>, Error> {
        let request = ReadLeases {
            namespace: namespace.to_owned(),
            plan: Plan::Lookup,
            read: move |state: &dyn Reader, viewer: (&str, Author), now| {
                etcd::describe_lease(state, viewer, id, with_keys, now)
            },
        };
        let reading = self
            .reads
            .read_locally(call, Consistency::Linearizable, &request);
        let lease = reading.await?;
        let permit = self.permits.permit(call.sender, Need::Token).await?;
        for key in lease.iter().flat_map(|lease| &lease.keys) {
            permit.require(&Need::Keys(namespace, &KeyRange::of_key(key)))?;
        }
        Ok(lease)
    }

    /// Returns the ids of the leases that the sender may see.
    pub(crate) async fn list(&self, call: &Call, namespace: &str) -> Result<Vec<LeaseId>, Error> {
        let request = ReadLeases {
            namespace: namespace.to_owned(),
            plan: Plan::Scan,
            read: |state: &dyn Reader, viewer: (&str, Author), _| etcd::leases(state, viewer),
        };
        self.reads
            .read_locally(call, Consistency::Linearizable, &request)
            .await
    }
}
