//! The Redis protocol. Clients of Redis can use the cluster, and no acknowledged write is lost.
//!
//! - [`request`] and [`reply`]: the bytes of the protocol.
//! - [`commands`]: one function for each command. [`outcome`] has its failures.
//! - [`connection`]: reads the commands of a client, and checks its token. [`session`] has its state, and
//!   [`link`] its socket.
//! - [`batch`], [`transaction`] and [`keyspace`]: run the commands of one connection.
//! - [`waiting`] and [`messages`]: blocking commands, and subscriptions.
//! - [`script`]: runs Lua scripts on the leader.
//! - [`pipeline`]: runs the batches of all connections together. Each token has one, in its [`backend`].
//!
//! A connection reads all complete commands, runs them, and sends the replies. Commands that arrive in
//! between are the next batch, so batches grow with the load.
//!
//! # Caveats
//!
//! - A database is a namespace: `--redis-databases` names the first ones.
//! - A hash is a JSON object of strings, which HTTP and `raftctl` read and write, unless it is large.
//! - If the member that has the connection dies, the client does not know whether its last command ran.

mod backend;
mod batch;
mod commands;
mod connection;
mod expiry;
mod keyspace;
mod link;
mod messages;
mod outcome;
mod pipeline;
mod reply;
mod request;
mod script;
mod session;
mod transaction;
mod waiting;

use std::{io, sync::Arc, time::Duration};

use common::transport::Socket;
use tokio::io::AsyncWriteExt;
use tokio_util::sync::CancellationToken;

use super::Gateway;
use crate::{
    process::connections::{Capacity, PendingLogin},
    service::{Identity, Visit, budget::Account},
};
use backend::{Backend, Backends};
use commands::Cursors;
use connection::Connection;
use outcome::{Failed, Outcome, existing};
use script::Scripts;
use session::{Origin, Session};
use waiting::Lines;

/// How long a command may take, for example while there is no leader.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The memory that an argument can need as a step, as a result and in a reply, without its bytes.
const ARGUMENT_BYTES: usize = 400;

/// Serves connections.
pub(super) struct Server {
    gateway: Arc<Gateway>,
    backends: Backends,
    cursors: Arc<Cursors>,
    lines: Lines,
    /// The namespaces of the databases 0, 1, 2, ...
    databases: Arc<[String]>,
}

impl Server {
    pub(super) fn new(gateway: Arc<Gateway>, databases: Vec<String>) -> Self {
        let (cursors, databases) = (Arc::new(Cursors::new()), Arc::from(databases));
        let scripts = Scripts::new(Arc::clone(&cursors), Arc::clone(&databases));
        gateway
            .service
            .run_scripts_with(Box::new(move |supervisor| scripts.interpreter(supervisor)));
        Self {
            backends: Backends::new(&gateway.client(Identity::Cluster)),
            gateway,
            cursors,
            lines: Lines::default(),
            databases,
        }
    }

    /// Serves one connection until it ends, or until `stopping` is cancelled and the commands that were
    /// read have their replies.
    pub(super) async fn serve(
        &self,
        mut socket: Socket,
        capacity: Capacity,
        pending_login: PendingLogin,
        (visit, account): (&Visit, &Account),
        stopping: CancellationToken,
    ) -> io::Result<()> {
        if capacity == Capacity::Exceeded {
            socket
                .write_all(b"-ERR max number of clients reached\r\n")
                .await?;
            return socket.shutdown().await;
        }
        let mut connection = Connection::new(self, socket, pending_login, visit, account, stopping);
        connection.serve().await?;
        connection.link.close().await
    }

    fn session(&self, id: i64, socket: &Socket) -> Session {
        Session::new(&self.gateway, &self.databases, Origin::new(id, socket))
    }
}
