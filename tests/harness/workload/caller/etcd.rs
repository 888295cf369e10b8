//! Calls of etcd's API with the types of the Rust client. They ignore the namespace.

use common::{
    Error,
    types::{
        Command, Condition, Current, DeleteReply, Entry, GetReply, Operation, Outcome, Put,
        PutReply, Query, QueryReply, Rejection, Target, TxnReply, TxnResult,
    },
};

use crate::harness::grpc::{
    Failed, Grpc,
    messages::{self as etcd, Compare, Pair, Ran, Range},
};

fn error(failed: Failed) -> Error {
    let reason = failed.text().to_owned();
    match (&failed, reason.trim_start_matches("etcdserver: ")) {
        (Failed::Unsent(_), _) => Error::Unreachable { reason },
        (Failed::Cut(_), _) | (_, "request timed out" | "context deadline exceeded") => {
            Error::OutcomeUnknown { reason }
        }
        (_, "no leader" | "server stopped" | "too many requests") => Error::NoLeader { reason },
        (_, text) if text.ends_with("try another one") => Error::NoLeader { reason },
        (_, "mvcc: database space exceeded") => Error::ReadOnly { reason },
        _ => Error::Invalid { message: reason },
    }
}

fn entry(pair: Pair) -> Entry {
    super::http::entry(&pair.key, pair.value, pair.revision.cast_unsigned())
}

fn stored(revision: i64, previous: Option<Pair>) -> PutReply {
    PutReply {
        revision: revision.cast_unsigned(),
        version: 0,
        namespace_created: false,
        previous: previous.map(entry),
    }
}

/// Puts a value if a comparison holds. Otherwise it returns the key, too.
async fn swap(client: &Grpc, compare: Compare, put: &Put) -> Result<(Ran, Option<Entry>), Error> {
    let txn = etcd::Txn {
        compare: vec![compare],
        then: vec![etcd::Put::new(put.key.clone(), put.value.clone()).into()],
        otherwise: vec![Range::key(put.key.clone()).into()],
    };
    let mut ran = client.call(txn).await.map_err(error)?;
    let page = ran.answers.pop().expect("answer").page;
    Ok((ran, page.and_then(|mut it| it.pairs.pop()).map(entry)))
}

async fn put(client: &Grpc, put: Put) -> Result<PutReply, Error> {
    let revision = match put.condition {
        None => {
            let request = etcd::Put {
                previous: put.previous,
                ..etcd::Put::new(put.key, put.value)
            };
            let reply = client.call(request).await.map_err(error)?;
            return Ok(stored(reply.header.revision, reply.previous));
        }
        Some(Condition::Absent) => 0,
        Some(Condition::Revision(revision)) => revision.cast_signed(),
        Some(other) => unreachable!("no etcd client sends {other:?}"),
    };
    match swap(
        client,
        Compare::key(put.key.clone()).has_revision(revision),
        &put,
    )
    .await?
    {
        (ran, _) if ran.succeeded => Ok(stored(ran.header.revision, None)),
        (_, found) => Err(Error::Rejected(Rejection::ConditionFailed {
            namespace: put.namespace,
            key: put.key,
            current: found.map(
                |Entry {
                     version, revision, ..
                 }| Current { version, revision },
            ),
        })),
    }
}

pub(super) async fn write(client: &Grpc, command: Command) -> Result<Outcome, Error> {
    match command {
        Command::Put(request) => put(client, request).await.map(Outcome::Put),
        Command::Delete(delete) => {
            let request = etcd::Delete {
                previous: delete.previous,
                ..etcd::Delete::key(delete.keys[0].clone())
            };
            let reply = client.call(request).await.map_err(error)?;
            Ok(Outcome::Deleted(DeleteReply {
                revision: reply.header.revision.cast_unsigned(),
                deleted: reply.count.cast_unsigned(),
                previous: reply.previous.into_iter().map(entry).collect(),
            }))
        }
        Command::Txn(txn) => {
            let ([comparison], [Operation::Put(put)]) = (&txn.compare[..], &txn.then[..]) else {
                unreachable!("an etcd client only swaps");
            };
            let compare = Compare::key(comparison.key.clone());
            let compare = match &comparison.target {
                Target::Value(_, value) => compare.has_value(value.clone()),
                _ => compare.has_revision(0),
            };
            let (ran, found) = swap(client, compare, put).await?;
            Ok(Outcome::Txn(TxnReply {
                succeeded: ran.succeeded,
                revision: ran.header.revision.cast_unsigned(),
                results: vec![TxnResult::Get(found)],
            }))
        }
        command => unreachable!("no etcd client sends {command:?}"),
    }
}

pub(super) async fn read(client: &Grpc, query: Query) -> Result<QueryReply, Error> {
    let Query::Get(get) = query else {
        unreachable!("no etcd client sends {query:?}");
    };
    let mut page = client.call(Range::key(get.key)).await.map_err(error)?;
    Ok(QueryReply::Entry(GetReply {
        revision: page.header.revision.cast_unsigned(),
        entry: page.pairs.pop().map(entry),
        staleness: None,
    }))
}
