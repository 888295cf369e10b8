//! Writes to an etcd namespace like an etcd client, whose values may be larger and have leases.

use std::collections::HashSet;

use bytes::Bytes;
use common::{
    Client, Error,
    protocol::{
        Command, Outcome,
        etcd::{self, Action, Operation},
    },
    types::{Consistency, DescribeNamespace, Lifetime, Operator, Revision},
};
use futures::{StreamExt, TryStreamExt, stream};

use crate::formats::{Item, read::leases::Leases};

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

pub(super) fn lease(item: &Item) -> Option<etcd::LeaseId> {
    match item.lifetime {
        Lifetime::Lease(id) => Some(id.cast_signed()),
        _ => None,
    }
}

/// Stores all values or none. Returns `None` if a key exists and `must_be_new`.
pub(super) async fn put_all(
    client: &Client,
    namespace: &str,
    items: &[Item],
    leases: &Leases,
    must_be_new: bool,
) -> Result<Option<Revision>, Error> {
    let submit = async |action| {
        let namespace = namespace.to_owned();
        match client
            .submit(&Command::Etcd(etcd::Write { namespace, action }))
            .await?
        {
            Outcome::Etcd(reply) => Ok(reply),
            _ => Err(Error::Internal {
                message: "the reply belongs to another request".to_owned(),
            }),
        }
    };
    // A lease keeps its id, so its owner can renew it. One that exists stays as it is.
    let needed: HashSet<_> = items
        .iter()
        .filter_map(|it| leases.get_key_value(&lease(it)?))
        .collect();
    let grants = stream::iter(needed).map(|(&id, &ttl)| submit(Action::Grant { id, ttl }));
    grants
        .buffer_unordered(PARALLEL)
        .try_collect::<Vec<_>>()
        .await?;
    let is_absent = etcd::Test {
        field: etcd::Field::Version,
        operator: Operator::Equal,
        number: 0,
        bytes: Bytes::new(),
    };
    let new = items.iter().filter(|_| must_be_new);
    let branch = etcd::Branch {
        compare: new
            .map(|it| (etcd::Keys::one(it.key.clone()), is_absent.clone()))
            .collect(),
        then: items.len() as u32,
        otherwise: 0,
    };
    let puts = items.iter().map(|item| {
        Operation::Put(etcd::Put {
            key: item.key.clone(),
            value: Some(item.value.clone()),
            lease: Some(lease(item).unwrap_or(0)),
            previous: false,
        })
    });
    let operations = [Operation::Branch(branch)].into_iter().chain(puts);
    let reply = submit(Action::Txn(etcd::Txn(operations.collect()))).await?;
    Ok((reply.answers.len() > 1).then_some(reply.revision))
}
