//! The clients of the workloads.
//!
//! - A pinned client uses one member only. It has no session unless it needs one, and never retries on
//!   its own. It sees every error, and the replies of an isolated member.
//! - A roaming client is the client library, which retries.
//! - HTTP, Redis and etcd clients use one member only. Redis clients see no revisions: theirs are 0.

mod etcd;
mod http;
mod redis;

use std::time::Duration;

use common::{
    Client, Error, Rejection,
    types::{Consistency, OpenSession, ReadQuery, Tag, WatchReply, WatchRequest, WriteCommand},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::harness::{
    cluster::{Direct, Http, client_config, rpc_result, within},
    grpc::Grpc,
};
use redis::Redis;

/// Timeout of the clients that use one member.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);

/// Timeout of roaming clients, including retries.
const ROAMING_TIMEOUT: Duration = Duration::from_secs(5);

/// TTL of the sessions of pinned clients. Longer than any fault.
const SESSION_TTL: Duration = Duration::from_secs(120);

/// A client.
pub(crate) struct Caller {
    /// The number of the client in the histories.
    pub(super) id: u32,
    /// Determines the choices of the client.
    pub(super) rng: StdRng,
    transport: Transport,
}

enum Transport {
    Pinned {
        address: String,
        connection: Option<Direct>,
        session: Option<Session>,
    },
    Roaming(Client),
    /// A connection to one member. The client retries with an idempotency key.
    Http(Http),
    /// A connection to one member. The client never retries a write.
    Redis(Redis),
    /// The same with gRPC.
    Etcd(Grpc),
}

/// A session with the number of its next write.
#[derive(Clone, Copy)]
struct Session {
    id: u64,
    next: u64,
}

impl Caller {
    /// Creates a client for one member.
    pub(crate) fn pinned(id: u32, address: &str, seed: u64) -> Self {
        let transport = Transport::Pinned {
            address: address.to_owned(),
            connection: None,
            session: None,
        };
        Self::new(id, seed, transport)
    }

    /// Creates a client that knows all members.
    pub(super) fn roaming(id: u32, addresses: &[String], seed: u64) -> Self {
        let mut config = client_config(addresses);
        config.timeout = ROAMING_TIMEOUT;
        Self::new(id, seed, Transport::Roaming(Client::new(config)))
    }

    /// Creates an HTTP client for one member.
    pub(super) fn http(id: u32, address: &str, seed: u64) -> Self {
        Self::new(id, seed, Transport::Http(Http::new(address)))
    }

    /// Creates a Redis client for one member.
    pub(super) fn redis(id: u32, address: &str, seed: u64) -> Self {
        Self::new(id, seed, Transport::Redis(Redis::new(address)))
    }

    /// Creates an etcd client for one member.
    pub(super) fn etcd(id: u32, address: &str, seed: u64) -> Self {
        Self::new(
            id,
            seed,
            Transport::Etcd(Grpc::new(address).with_timeout(TIMEOUT)),
        )
    }

    /// Returns the connection of an etcd client.
    pub(super) fn grpc(&self) -> &Grpc {
        let Transport::Etcd(client) = &self.transport else {
            unreachable!("only an etcd client has gRPC");
        };
        client
    }

    /// Returns whether replies have revisions, and the client can list keys.
    pub(super) fn sees_revisions(&self) -> bool {
        !matches!(self.transport, Transport::Redis(_))
    }

    /// Returns whether a write can return the previous value.
    pub(super) fn sees_previous(&self) -> bool {
        !matches!(self.transport, Transport::Http(_))
    }

    fn new(id: u32, seed: u64, transport: Transport) -> Self {
        let rng = StdRng::seed_from_u64(seed);
        Self { id, rng, transport }
    }

    /// Creates another pinned client that shares the connection.
    pub(super) async fn twin(&mut self, id: u32) -> Result<Self, Error> {
        let connection = Some(self.connection().await?);
        let Transport::Pinned { address, .. } = &self.transport else {
            unreachable!("only a pinned client has one connection");
        };
        let transport = Transport::Pinned {
            address: address.clone(),
            connection,
            session: None,
        };
        Ok(Self::new(id, u64::from(id), transport))
    }

    /// Returns the client library of a roaming client.
    pub(super) fn client(&self) -> Option<Client> {
        match &self.transport {
            Transport::Roaming(client) => Some(client.clone()),
            _ => None,
        }
    }

    /// Returns the connection of a pinned client, and connects if necessary.
    pub(super) async fn connection(&mut self) -> Result<Direct, Error> {
        let Transport::Pinned {
            address,
            connection,
            ..
        } = &mut self.transport
        else {
            unreachable!("only a pinned client has one connection");
        };
        if let Some(direct) = connection {
            return Ok(direct.clone());
        }
        // The request was not sent yet.
        let unreachable = |reason: String| Error::Unreachable { reason };
        let opened = tokio::time::timeout(TIMEOUT, Direct::open(address, false)).await;
        let direct = opened
            .map_err(|_| unreachable("the handshake timed out".to_owned()))?
            .map_err(|error| unreachable(error.to_string()))?;
        Ok(connection.insert(direct.with_timeout(TIMEOUT)).clone())
    }

    /// Drops the connection or session if the result says that it cannot be used any more.
    fn invalidate<T>(&mut self, result: Result<T, Error>) -> Result<T, Error> {
        if let Transport::Pinned {
            connection,
            session,
            ..
        } = &mut self.transport
        {
            match &result {
                Err(Error::OutcomeUnknown { .. }) => *connection = None,
                Err(Error::Rejected(Rejection::SessionExpired { .. })) => *session = None,
                _ => {}
            }
        }
        result
    }

    /// Returns the tag for a new write that the caller may retry. `None` for a roaming client, which
    /// retries on its own, and for Redis and etcd clients, which cannot retry.
    pub(super) async fn tag(&mut self) -> Result<Option<Tag>, Error> {
        let known = match &self.transport {
            Transport::Roaming(_) | Transport::Redis(_) | Transport::Etcd(_) => return Ok(None),
            Transport::Http(_) => return Ok(Some(Tag::Once(self.rng.random()))),
            Transport::Pinned { session, .. } => *session,
        };
        let now = match known {
            Some(session) => session,
            None => {
                let direct = self.connection().await?;
                let open = OpenSession { ttl: SESSION_TTL };
                let opened = direct.write(None, open).await;
                let id = match self.invalidate(opened) {
                    // An unused session expires. The write itself was not sent.
                    Err(Error::OutcomeUnknown { reason }) => Err(Error::NoLeader { reason }),
                    opened => opened,
                }?;
                Session { id, next: 1 }
            }
        };
        if let Transport::Pinned { session, .. } = &mut self.transport {
            *session = Some(Session {
                next: now.next + 1,
                ..now
            });
        }
        Ok(Some(Tag::Session {
            session: now.id,
            seq: now.next,
            // There is one write at a time, so all earlier writes are finished.
            first_unacked: now.next,
        }))
    }

    /// Requests changes from the member of a pinned client. A roaming client watches with its
    /// [client](Self::client) instead.
    pub(crate) async fn watch(&mut self, request: WatchRequest) -> Result<WatchReply, Error> {
        let direct = self.connection().await?;
        let result = direct.data.watch(within(TIMEOUT), None, request).await;
        self.invalidate(rpc_result(result))
    }

    /// Sends a command. `tag` comes from [`Caller::tag`].
    pub(super) async fn write<C: WriteCommand>(
        &mut self,
        tag: Option<Tag>,
        command: C,
    ) -> Result<C::Reply, Error> {
        match &mut self.transport {
            Transport::Roaming(client) => client.write(command).await,
            Transport::Http(http) => {
                let outcome = http.write(tag, command.into()).await?;
                Ok(C::reply(outcome).expect("reply to the command"))
            }
            Transport::Redis(redis) => {
                let outcome = redis.write(command.into()).await?;
                Ok(C::reply(outcome).expect("reply to the command"))
            }
            Transport::Etcd(client) => {
                let outcome = etcd::write(client, command.into()).await?;
                Ok(C::reply(outcome).expect("reply to the command"))
            }
            Transport::Pinned { .. } => {
                let written = self.connection().await?.write(tag, command).await;
                self.invalidate(written)
            }
        }
    }

    /// Runs a linearizable query.
    pub(crate) async fn read<Q: ReadQuery>(&mut self, query: Q) -> Result<Q::Reply, Error> {
        match &mut self.transport {
            Transport::Roaming(client) => client.read(query, Consistency::Linearizable).await,
            Transport::Http(http) => {
                let reply = http.read(query.into()).await?;
                Ok(Q::reply(reply).expect("reply to the query"))
            }
            Transport::Redis(redis) => {
                let reply = redis.read(query.into()).await?;
                Ok(Q::reply(reply).expect("reply to the query"))
            }
            Transport::Etcd(client) => {
                let reply = etcd::read(client, query.into()).await?;
                Ok(Q::reply(reply).expect("reply to the query"))
            }
            Transport::Pinned { .. } => {
                let direct = self.connection().await?;
                let reply = direct.read(query, Consistency::Linearizable).await;
                self.invalidate(reply)
            }
        }
    }
}
