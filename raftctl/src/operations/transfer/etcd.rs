//! Writes to an etcd namespace like an etcd client, whose values may be larger and have leases.

use std::collections::HashSet;

use bytes::Bytes;
use common::{
    Client, Error,
    protocol::{
        Command, Outcome, TypedPut,
        etcd::{self, Action, Operation},
    },
    types::{Condition, Consistency, DescribeNamespace, Lifetime, Operator, Put, Revision},
};
use futures::{StreamExt, TryStreamExt, stream};

use super::cluster::{Committed, Destination};

/// The number of leases that are granted at a time.
const PARALLEL: usize = 32;

/// Returns the revision that created a namespace, if it is for etcd clients.
pub(crate) async fn created(namespace: &str, client: &Client) -> Result<Option<Revision>, Error> {
    let mut consistency = Consistency::Linearizable;
    let tenants = match client.etcd_tenants(consistency).await {
        // The import itself waits for a leader.
        Err(error) if error.is_retryable() => {
            consistency = Consistency::Stale { max_age: None };
            client.etcd_tenants(consistency).await?
        }
        tenants => tenants?,
    };
    let Some(name) = tenants.namespaces.into_iter().find(|it| it == namespace) else {
        return Ok(None);
    };
    let info = client.read(DescribeNamespace { name }, consistency).await?;
    Ok(Some(info.create_revision))
}

fn lease(put: &Put) -> Option<etcd::LeaseId> {
    match put.lifetime {
        Lifetime::Lease(id) => Some(id.cast_signed()),
        _ => None,
    }
}

/// Returns the test for the condition of a put. A missing key has revision 0.
fn test(put: &Put) -> Option<(etcd::Keys, etcd::Test)> {
    let revision = match put.condition? {
        Condition::Revision(revision) => revision,
        _ => 0,
    };
    let test = etcd::Test {
        field: etcd::Field::Revision,
        operator: Operator::Equal,
        number: revision.cast_signed(),
        bytes: Bytes::new(),
    };
    Some((etcd::Keys::one(put.key.clone()), test))
}

/// Stores all values or none. Returns `None` if a condition fails.
pub(super) async fn put_all(
    client: &Client,
    puts: &[TypedPut],
    Destination {
        namespace, leases, ..
    }: &Destination,
) -> Result<Option<Committed>, Error> {
    let puts = puts.iter().map(|typed| &typed.put);
    let submit = async |action| {
        let namespace = namespace.to_owned();
        match client
            .apply(&Command::Etcd(etcd::Write { namespace, action }))
            .await?
        {
            Outcome::Etcd(reply) => Ok(reply),
            _ => Err(Error::Internal {
                message: "the reply belongs to another request".to_owned(),
            }),
        }
    };

    // A lease keeps its id, so its owner can renew it. One that exists stays as it is.
    let needed: HashSet<_> = puts
        .clone()
        .filter_map(|put| leases.get_key_value(&lease(put)?))
        .collect();
    let grants = stream::iter(needed).map(|(&id, &ttl)| submit(Action::Grant { id, ttl }));
    grants
        .buffer_unordered(PARALLEL)
        .try_collect::<Vec<_>>()
        .await?;

    let branch = etcd::Branch {
        compare: puts.clone().filter_map(test).collect(),
        then: puts.len() as u32,
        otherwise: 0,
    };
    let puts = puts.map(|put| {
        Operation::Put(etcd::Put {
            key: put.key.clone(),
            value: Some(put.value.clone()),
            lease: Some(lease(put).unwrap_or(0)),
            previous: false,
        })
    });

    let operations = [Operation::Branch(branch)].into_iter().chain(puts);
    let reply = submit(Action::Txn(etcd::Txn(operations.collect()))).await?;
    let has_held = reply.answers.len() > 1;
    Ok(has_held.then(|| Committed::of_puts(reply.revision, Vec::new())))
}
