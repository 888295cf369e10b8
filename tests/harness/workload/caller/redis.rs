//! Redis commands with the types of the Rust client.

use std::time::Duration;

use ::redis::{
    AsyncConnectionConfig, Cmd, FromRedisValue, RedisConnectionInfo, RedisError,
    aio::MultiplexedConnection, cmd, pipe,
};
use bytes::Bytes;
use common::{
    Error,
    transport::{self, Credentials},
    types::{
        Command, Comparison, Delete, DeleteReply, GetReply, IncrementReply, Operation, Operator,
        Outcome, Put, PutReply, Query, QueryReply, Target, Txn, TxnReply, TxnResult,
    },
};

use super::{TIMEOUT, http::entry};
use crate::harness::cluster::credentials;

/// Time to wait for a reply. A member replies within 5 seconds.
const REPLY_TIMEOUT: Duration = Duration::from_secs(6);

/// A value, or `None` for a missing key.
type Value = Option<Vec<u8>>;

/// A client for one member. Reconnects after an error.
pub(super) struct Redis {
    address: String,
    /// The connection and its database, which is a namespace.
    connection: Option<(MultiplexedConnection, String)>,
}

fn error(error: RedisError) -> Error {
    let reason = error.to_string();
    if error.is_io_error() {
        return Error::OutcomeUnknown { reason };
    }
    let errors = error.into_server_errors();
    let first = errors.as_deref().and_then(|errors| errors.first());
    match first.map(|(_, error)| error.code()) {
        Some("LOADING") => Error::NoLeader { reason },
        Some("OOM") => Error::ReadOnly { reason },
        // A pipeline that reads can lose values.
        Some("UNKNOWN" | "TRYAGAIN") => Error::OutcomeUnknown { reason },
        _ => Error::Invalid { message: reason },
    }
}

/// Connects and selects a namespace.
async fn open(address: &str, namespace: &str) -> Result<MultiplexedConnection, RedisError> {
    let credentials = credentials(address);
    let socket = transport::connect(address, credentials.as_ref()).await?;
    let mut info = RedisConnectionInfo::default();
    if let Some(token) = credentials.as_ref().and_then(Credentials::token) {
        info = info.set_password(token.reveal());
    }
    let config = AsyncConnectionConfig::new().set_response_timeout(Some(REPLY_TIMEOUT));
    let (mut connection, driver) =
        MultiplexedConnection::new_with_config(&info, socket, config).await?;
    tokio::spawn(driver);
    let () = cmd("SELECT")
        .arg(namespace)
        .query_async(&mut connection)
        .await?;
    Ok(connection)
}

/// Returns whether the comparison holds for this value.
fn holds(comparison: &Comparison, found: &Value) -> bool {
    match &comparison.target {
        Target::Value(Operator::Equal, value) => found.as_deref() == Some(value),
        Target::Exists(exists) => found.is_some() == *exists,
        target => unreachable!("no Redis client compares {target:?}"),
    }
}

fn stored(previous: Option<common::types::Entry>) -> PutReply {
    PutReply {
        revision: 0,
        version: 0,
        namespace_created: false,
        previous,
    }
}

fn found(key: &Bytes, value: Value) -> Option<common::types::Entry> {
    value.map(|value| entry(key, value.into(), 0))
}

impl Redis {
    pub(super) fn new(address: &str) -> Self {
        Self {
            address: address.to_owned(),
            connection: None,
        }
    }

    /// Returns a connection that has selected a namespace.
    async fn connection(&mut self, namespace: &str) -> Result<MultiplexedConnection, Error> {
        if let Some((connection, selected)) = &self.connection
            && selected == namespace
        {
            return Ok(connection.clone());
        }
        // No command was sent yet, except SELECT.
        let unreachable = |reason| Error::Unreachable { reason };
        let opened = tokio::time::timeout(TIMEOUT, open(&self.address, namespace)).await;
        let connection = opened
            .map_err(|_| unreachable("the handshake timed out".to_owned()))?
            .map_err(|error| unreachable(error.to_string()))?;
        self.connection = Some((connection.clone(), namespace.to_owned()));
        Ok(connection)
    }

    fn check<T>(&mut self, result: Result<T, RedisError>) -> Result<T, Error> {
        result.map_err(|failed| {
            // A late reply would belong to another command.
            self.connection = None;
            error(failed)
        })
    }

    async fn send<T: FromRedisValue>(
        &mut self,
        namespace: &str,
        command: &Cmd,
    ) -> Result<T, Error> {
        let mut connection = self.connection(namespace).await?;
        let result = command.query_async(&mut connection).await;
        self.check(result)
    }

    /// Runs commands as a transaction. Returns `None` if a watched key has changed.
    async fn execute(
        &mut self,
        namespace: &str,
        commands: impl Iterator<Item = Cmd>,
    ) -> Result<Option<Vec<Value>>, Error> {
        // The library's own transactions hide the error of EXEC.
        let mut pipeline = pipe();
        pipeline.cmd("MULTI").ignore();
        for command in commands {
            pipeline.add_command(command).ignore();
        }
        pipeline.cmd("EXEC");
        let mut connection = self.connection(namespace).await?;
        let result = pipeline.query_async(&mut connection).await;
        let (results,): (Option<Vec<Value>>,) = self.check(result)?;
        Ok(results)
    }

    pub(super) async fn read(&mut self, query: Query) -> Result<QueryReply, Error> {
        let Query::Get(get) = query else {
            unreachable!("no Redis client sends {query:?}");
        };
        let value = self.send(&get.namespace, &Cmd::get(&get.key[..])).await?;
        Ok(QueryReply::Entry(GetReply {
            revision: 0,
            entry: found(&get.key, value),
            staleness: None,
        }))
    }

    pub(super) async fn write(&mut self, command: Command) -> Result<Outcome, Error> {
        match command {
            Command::Put(put) => self.put(put).await.map(Outcome::Put),
            Command::Delete(delete) => self.delete(delete).await.map(Outcome::Deleted),
            Command::Txn(txn) => self.txn(txn).await.map(Outcome::Txn),
            Command::Increment(add) => {
                let command = Cmd::incr(&add.key[..], add.by);
                let value = self.send(&add.namespace, &command).await?;
                Ok(Outcome::Incremented(IncrementReply {
                    value,
                    revision: 0,
                    version: 0,
                    namespace_created: false,
                }))
            }
            command => unreachable!("no Redis client sends {command:?}"),
        }
    }

    async fn put(&mut self, put: Put) -> Result<PutReply, Error> {
        assert!(put.condition.is_none(), "Redis clients use transactions");
        let mut command = Cmd::set(&put.key[..], &put.value[..]);
        if put.previous {
            let previous = self.send(&put.namespace, command.arg("GET")).await?;
            return Ok(stored(found(&put.key, previous)));
        }
        let () = self.send(&put.namespace, &command).await?;
        Ok(stored(None))
    }

    async fn delete(&mut self, delete: Delete) -> Result<DeleteReply, Error> {
        let [key] = &delete.keys[..] else {
            unreachable!("Redis clients delete one key at a time");
        };
        let command = Cmd::get_del(&key[..]);
        let previous = found(key, self.send(&delete.namespace, &command).await?);
        Ok(DeleteReply {
            revision: 0,
            deleted: previous.iter().count() as u64,
            previous: previous.into_iter().collect(),
        })
    }

    async fn txn(&mut self, txn: Txn) -> Result<TxnReply, Error> {
        let operations = txn.then.iter().chain(&txn.otherwise);
        let mut namespaces = operations.map(|operation| match operation {
            Operation::Put(put) => &put.namespace,
            Operation::Get(get) => &get.namespace,
            operation => unreachable!("no Redis client runs {operation:?}"),
        });
        let namespace = namespaces.next().expect("operation").clone();
        let keys: Vec<&[u8]> = txn.compare.iter().map(|it| &it.key[..]).collect();
        loop {
            if !keys.is_empty() {
                let () = self.send(&namespace, cmd("WATCH").arg(&keys)).await?;
                let values: Vec<Value> = self.send(&namespace, cmd("MGET").arg(&keys)).await?;
                let compared = || txn.compare.iter().zip(&values);
                if !compared().all(|(comparison, value)| holds(comparison, value)) {
                    let () = self.send(&namespace, &cmd("UNWATCH")).await?;
                    let results = txn.otherwise.iter().map(|operation| {
                        let Operation::Get(get) = operation else {
                            unreachable!("no Redis client runs {operation:?}");
                        };
                        let (_, value) = compared()
                            .find(|(comparison, _)| comparison.key == get.key)
                            .expect("key was compared");
                        TxnResult::Get(found(&get.key, value.clone()))
                    });
                    return Ok(TxnReply {
                        succeeded: false,
                        revision: 0,
                        results: results.collect(),
                    });
                }
            }
            let commands = txn.then.iter().map(|operation| match operation {
                // With GET, the reply is a value as well.
                Operation::Put(put) => Cmd::set(&put.key[..], &put.value[..]).arg("GET").to_owned(),
                Operation::Get(get) => Cmd::get(&get.key[..]),
                operation => unreachable!("no Redis client runs {operation:?}"),
            });
            let Some(values) = self.execute(&namespace, commands).await? else {
                continue;
            };
            let results = txn.then.iter().zip(values);
            let results = results.map(|(operation, value)| match operation {
                Operation::Get(get) => TxnResult::Get(found(&get.key, value)),
                _ => TxnResult::Put(stored(None)),
            });
            return Ok(TxnReply {
                succeeded: true,
                revision: 0,
                results: results.collect(),
            });
        }
    }
}
