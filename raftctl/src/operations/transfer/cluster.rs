//! Sends one transaction, as the simplest command that can express it.

use std::sync::Arc;

use common::{
    Client, Error, Rejection,
    protocol::{Run, Step, StepResult, TypedPut},
    types::{
        Comparison, Condition, Consistency, Delete, Entry, Get, GetMany, Lifetime, LoadFilter,
        PutReply, Revision, Target,
    },
};

use super::etcd;
use crate::formats::read::leases::Leases;

/// The namespace that a writer changes.
#[derive(Clone, Default)]
pub(crate) struct Destination {
    pub(crate) namespace: String,
    /// Whether it is for etcd clients. It then has no TTLs, but larger values.
    pub(crate) is_etcd: bool,
    /// The leases of etcd that the keys may name.
    pub(crate) leases: Arc<Leases>,
}

impl Destination {
    /// Names a namespace that is not for etcd clients.
    pub(crate) fn new(namespace: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            ..Self::default()
        }
    }
}

/// Steps that take effect together, unless a comparison or the condition of a put fails.
#[derive(Clone, Debug, Default)]
pub(crate) struct Transaction {
    pub(super) compare: Vec<Comparison>,
    pub(super) steps: Vec<Step>,
}

/// The reply to a transaction that has held.
pub(crate) struct Committed {
    pub(super) revision: Revision,
    /// The results of the steps. Those of deletes, and of the puts of etcd, may be missing.
    pub(super) results: Vec<StepResult>,
}

/// The requests of a writer. Its tests have a cluster that fails at each of them.
pub(crate) trait Cluster {
    /// Sends a transaction. Returns `None` if it does not hold.
    async fn commit(
        &self,
        transaction: Transaction,
        destination: &Destination,
    ) -> Result<Option<Committed>, Error>;

    /// Reads the first of some keys, and at least one.
    async fn read_first(&self, keys: Vec<Get>) -> Result<Vec<Option<Entry>>, Error>;

    async fn load_filter(&self, load: LoadFilter) -> Result<PutReply, Error>;
}

impl Cluster for Client {
    async fn commit(
        &self,
        transaction: Transaction,
        destination: &Destination,
    ) -> Result<Option<Committed>, Error> {
        if !transaction.has_only_values() {
            return run(self, transaction).await;
        }
        let (compare, delete, puts) = transaction.into_values();

        // Only `--leases` gives keys a lease, and that has no comparisons and no deletes.
        let has_lease = |typed: &TypedPut| matches!(typed.put.lifetime, Lifetime::Lease(_));
        if puts.iter().any(has_lease) {
            return etcd::put_all(self, &puts, destination).await;
        }

        // The largest value fits into a put, but not into a transaction.
        if let ([], None, [only]) = (&compare[..], &delete, &puts[..]) {
            return match self.put_typed(only.clone()).await {
                Ok(reply) => Ok(Some(Committed::of_puts(reply.revision, vec![reply]))),
                Err(Error::Rejected(Rejection::ConditionFailed { .. })) => Ok(None),
                Err(Error::TooLarge { .. }) if destination.is_etcd => {
                    etcd::put_all(self, &puts, destination).await
                }
                Err(error) => Err(error),
            };
        }

        let changed = self.change_all(compare, delete, puts).await?;
        Ok(changed.map(|(revision, replies)| Committed::of_puts(revision, replies)))
    }

    async fn read_first(&self, keys: Vec<Get>) -> Result<Vec<Option<Entry>>, Error> {
        let reply = self
            .read(GetMany { keys }, Consistency::Linearizable)
            .await?;
        Ok(reply.entries)
    }

    async fn load_filter(&self, load: LoadFilter) -> Result<PutReply, Error> {
        self.write(load).await
    }
}

/// Sends a transaction as a run. That would continue after a failed condition, so it gets comparisons instead.
async fn run(client: &Client, transaction: Transaction) -> Result<Option<Committed>, Error> {
    let Transaction {
        mut compare,
        mut steps,
    } = transaction;
    for step in &mut steps {
        if let Step::Put(put) | Step::PutTyped(TypedPut { put, .. }) = step
            && let Some(condition) = put.condition.take()
        {
            debug_assert_eq!(condition, Condition::Absent);
            compare.push(Comparison {
                namespace: put.namespace.clone(),
                key: put.key.clone(),
                target: Target::Exists(false),
            });
        }
    }

    let run = Run {
        compare,
        steps,
        all_or_none: true,
    };
    let reply = client.write(run).await?;
    let revision = reply.revision;
    Ok(reply.results.map(|results| Committed { revision, results }))
}

impl Transaction {
    /// Returns whether it has only puts, after at most one delete.
    fn has_only_values(&self) -> bool {
        let puts = match &self.steps[..] {
            [Step::Delete(_), rest @ ..] => rest,
            all => all,
        };
        puts.iter()
            .all(|step| matches!(step, Step::Put(_) | Step::PutTyped(_)))
    }

    fn into_values(self) -> (Vec<Comparison>, Option<Delete>, Vec<TypedPut>) {
        let (mut delete, mut puts) = (None, Vec::with_capacity(self.steps.len()));
        for step in self.steps {
            match step {
                Step::Delete(only) => delete = Some(only),
                Step::PutTyped(typed) => puts.push(typed),
                Step::Put(put) => puts.push(TypedPut {
                    put,
                    value_type: None,
                }),
                _ => {}
            }
        }
        (self.compare, delete, puts)
    }
}

impl Committed {
    pub(super) fn of_puts(revision: Revision, replies: Vec<PutReply>) -> Self {
        let results = replies.into_iter().map(StepResult::Put).collect();
        Self { revision, results }
    }

    /// Returns the error of each step that has changed nothing.
    pub(super) fn refusals(&self) -> impl Iterator<Item = Error> {
        self.results.iter().filter_map(|result| match result {
            StepResult::Rejected(rejection) => Some(rejection.clone().into()),
            StepResult::Failed(fault) => Some(cannot_load(fault)),
            _ => None,
        })
    }

    pub(super) fn has_created_namespace(&self) -> bool {
        let mut results = self.results.iter();
        results.any(|result| matches!(result, StepResult::Put(put) if put.namespace_created))
    }
}

/// Returns the error for a collection that cannot be completed.
pub(super) fn cannot_load(reason: impl std::fmt::Display) -> Error {
    let message = format!("the collection cannot be loaded: {reason}");
    Error::Invalid { message }
}
