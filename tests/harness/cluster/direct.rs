//! A connection to one member.
//!
//! Unlike the client library, it never switches to the leader. It shows that followers forward
//! requests, and what a single member has applied.

use std::{
    io,
    time::{Duration, Instant},
};

use bytes::Bytes;
use common::{
    Error,
    protocol::DataClient,
    transport::{
        Connection, Credentials, Hello, HelloReply, MAX_HANDSHAKE_BYTES, MAX_REPLY_BYTES, Service,
        Welcome, connect, exchange, framed, reframe,
    },
    types::{
        Consistency, Count, CountReply, Delete, DeleteReply, Get, GetReply, List, ListReply, Put,
        PutReply, ReadQuery, Tag, WriteCommand,
    },
};
use tarpc::{client, context};

use super::credentials;

/// Default timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A connection to one member's data service.
#[derive(Clone)]
pub(crate) struct Direct {
    pub(crate) data: DataClient,
    /// The reply to the handshake.
    pub(crate) welcome: Welcome,
    timeout: Duration,
}

/// Returns a context with this timeout.
pub(crate) fn within(timeout: Duration) -> context::Context {
    let mut context = context::current();
    context.deadline = Instant::now() + timeout;
    context
}

impl Direct {
    /// Connects and performs the handshake. With `follow_leader`, a follower returns `NotLeader`
    /// instead of forwarding.
    pub(crate) async fn open(address: &str, follow_leader: bool) -> io::Result<Self> {
        Self::open_as(address, credentials(address).as_ref(), follow_leader).await
    }

    /// The same with other credentials.
    pub(crate) async fn open_as(
        address: &str,
        credentials: Option<&Credentials>,
        follow_leader: bool,
    ) -> io::Result<Self> {
        let hello = Hello::new(Service::Data, follow_leader);
        let (connection, reply) = greet_as(address, credentials, hello).await?;
        let HelloReply::Welcome(welcome) = reply else {
            return Err(io::Error::other(format!("{reply:?}")));
        };
        let connection = reframe(connection, MAX_REPLY_BYTES);
        Ok(Self {
            data: DataClient::new(client::Config::default(), connection).spawn(),
            welcome,
            timeout: TIMEOUT,
        })
    }

    /// Returns the same connection with another timeout.
    pub(crate) fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    pub(crate) async fn write<C: WriteCommand>(
        &self,
        tag: Option<Tag>,
        command: C,
    ) -> Result<C::Reply, Error> {
        let context = within(self.timeout);
        let outcome = rpc_result(self.data.write(context, None, tag, command.into()).await)?;
        Ok(C::reply(outcome).expect("reply to the command"))
    }

    pub(crate) async fn read<Q: ReadQuery>(
        &self,
        query: Q,
        consistency: Consistency,
    ) -> Result<Q::Reply, Error> {
        let context = within(self.timeout);
        let reply = rpc_result(
            self.data
                .read(context, None, consistency, query.into())
                .await,
        )?;
        Ok(Q::reply(reply).expect("reply to the query"))
    }

    pub(crate) async fn put(
        &self,
        namespace: &str,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<PutReply, Error> {
        self.write(None, Put::new(namespace, key, value)).await
    }

    pub(crate) async fn get(
        &self,
        namespace: &str,
        key: impl Into<Bytes>,
        consistency: Consistency,
    ) -> Result<GetReply, Error> {
        self.read(Get::new(namespace, key), consistency).await
    }

    pub(crate) async fn delete(&self, namespace: &str, key: &str) -> Result<DeleteReply, Error> {
        let keys = vec![Bytes::copy_from_slice(key.as_bytes())];
        self.write(None, Delete::new(namespace, keys)).await
    }

    pub(crate) async fn list(&self, list: List) -> Result<ListReply, Error> {
        self.read(list, Consistency::Linearizable).await
    }

    pub(crate) async fn count(
        &self,
        namespace: &str,
        consistency: Consistency,
    ) -> Result<CountReply, Error> {
        let count = Count {
            namespace: namespace.to_owned(),
            prefix: Bytes::new(),
        };
        self.read(count, consistency).await
    }
}

/// Converts a broken connection to `OutcomeUnknown`, as the client library does.
pub(crate) fn rpc_result<T>(
    result: Result<Result<T, Error>, client::RpcError>,
) -> Result<T, Error> {
    result.unwrap_or_else(|broken| {
        Err(Error::OutcomeUnknown {
            reason: format!("no reply: {broken}"),
        })
    })
}

/// Sends a handshake and returns the reply.
pub(crate) async fn greet(
    address: &str,
    hello: Hello,
) -> io::Result<(Connection<HelloReply, Hello>, HelloReply)> {
    greet_as(address, credentials(address).as_ref(), hello).await
}

/// The same with other credentials.
pub(crate) async fn greet_as(
    address: &str,
    credentials: Option<&Credentials>,
    mut hello: Hello,
) -> io::Result<(Connection<HelloReply, Hello>, HelloReply)> {
    let exchanged = tokio::time::timeout(Duration::from_secs(10), async {
        hello.token = credentials.and_then(Credentials::token).cloned();
        let socket = connect(address, credentials).await?;
        let mut connection: Connection<HelloReply, Hello> = framed(socket, MAX_HANDSHAKE_BYTES);
        let reply = exchange(&mut connection, hello).await?;
        Ok((connection, reply))
    });
    exchanged
        .await
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}
