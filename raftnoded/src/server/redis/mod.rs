//! The Redis protocol. Clients of Redis can use the cluster, and no acknowledged write is lost.
//!
//! [`redis`](crate::redis) says what each command means. This folder decides when commands run, and which ones share a
//! request. A SET or a GET takes this path:
//!
//! 1. The [`connection`] parses all complete commands that the [`link`] has received.
//! 2. [`commands`] drafts each one, and [`steps`] adds its steps to the [`batch`].
//! 3. [`fetch`] submits the steps to the [`pipeline`], which sends them together with those of other connections.
//! 4. The batch makes a reply from the results of each command, and the link sends the replies.
//!
//! Commands that arrive in between are the next batch, so batches grow with the load.
//!
//! Each module imports only those below it.
//!
//! | layer | job |
//! | --- | --- |
//! | [`connection`] | Reads the commands of one client, and plans each. |
//! | [`login`] | Checks the token of a client in a closed cluster. |
//! | [`shedding`] | Closes an idle connection when the member becomes unfit. |
//! | [`dispatch`] | Hands a command that cannot join a batch to one of the layers below. |
//! | [`listing`] | Runs SCAN and KEYS. |
//! | [`keyspace`] | Runs other commands about whole databases. |
//! | [`blocking`] | Runs commands that wait, such as BLPOP. |
//! | [`lines`] | Keeps the blocked commands of all connections in order. |
//! | [`pubsub`] | Changes subscriptions, and delivers messages. |
//! | [`transaction`] | Runs EXEC and MSET, each in one log entry. |
//! | [`batch`] | Collects commands, and writes their replies in order. |
//! | [`fetch`] | Gets the results of a batch, and handles requests that end early. |
//! | [`large_read`] | Repeats a read whose result was too large. |
//! | [`shrink`] | Runs a large removal in parts. |
//! | [`watch`] | Runs WATCH, and checks the watched keys. |
//! | [`direct`] | Sends steps in a request that no other connection shares. |
//! | [`steps`] | Turns a command into steps, and their results into its reply. |
//! | [`context`] | Gives a command the socket, session and rights of its connection. |
//! | [`commands`] | Decides how a command continues, and answers those that need only the session. |
//! | [`session`] | Has the state that a client changes with commands. |
//! | [`watched`] | Has the watched keys of a session. |
//! | [`subscriptions`] | Has the topics of a session. |
//! | [`sources`] | Adds the messages of the cluster itself to subscriptions. |
//! | [`sentinel`] | Answers as a Redis Sentinel, and announces failovers. |
//! | [`roles`] | Chooses the master and the replica, and decides which role a client expects. |
//! | [`origin`] | Has the id and the addresses of a connection. |
//! | [`link`] | Reads and writes the socket, and counts its buffers. |
//! | [`backend`] | Keeps a client and pipelines for each token in use. |
//! | [`pipeline`] | Combines the steps of all connections into requests. |
//! | [`outcome`] | Defines how a command fails. |
//! | [`limits`] | Has the sizes and times that several layers share. |
//!
//! # Caveats
//!
//! If the member that has the connection dies, the client does not know whether its last command ran.

mod backend;
mod batch;
mod blocking;
mod commands;
mod connection;
mod context;
mod direct;
mod dispatch;
mod fetch;
mod keyspace;
mod large_read;
mod limits;
mod lines;
mod link;
mod listing;
mod login;
mod origin;
mod outcome;
mod pipeline;
mod pubsub;
mod roles;
mod sentinel;
mod session;
mod shedding;
mod shrink;
mod sources;
mod steps;
mod subscriptions;
mod transaction;
mod watch;
mod watched;

use std::{io, sync::Arc};

use common::transport::Socket;
use raftnoded_base::process::{connections::Capacity, tasks};
use tokio::io::AsyncWriteExt;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::Gateway;
use crate::{
    server::peer::Newcomer,
    service::{Identity, budget::Usage},
};
use backend::Backends;
use connection::Connection;
use context::Context;
use dispatch::Dispatcher;
use link::Link;
use login::Login;
use origin::Origin;
use sentinel::Sentinel;
use session::Session;

/// Serves connections.
pub(super) struct Server {
    gateway: Arc<Gateway>,
    backends: Backends,
    dispatcher: Dispatcher,
    sentinel: Arc<Sentinel>,
    _announcing: AbortOnDropHandle<()>,
}

impl Server {
    pub(super) fn new(gateway: Arc<Gateway>) -> Self {
        let client = gateway.client(Identity::Cluster);
        let service = Arc::downgrade(&gateway.service);
        let backends = Backends::new(&client, service.clone());
        let announce = sentinel::announce_failovers;

        Self {
            backends,
            gateway,
            dispatcher: Dispatcher::new(),
            sentinel: Arc::default(),
            _announcing: tasks::restarting("announcing failovers", &service, announce),
        }
    }

    /// Serves one connection until it ends, or until `stopping` is cancelled and the commands that were
    /// read have their replies.
    pub(super) async fn serve(
        &self,
        mut socket: Socket,
        newcomer: Newcomer<'_>,
        stopping: CancellationToken,
    ) -> io::Result<()> {
        if newcomer.capacity == Capacity::Exceeded {
            socket
                .write_all(b"-ERR max number of clients reached\r\n")
                .await?;
            return socket.shutdown().await;
        }

        let mut connection = self.connect(socket, newcomer, stopping);
        connection.serve().await?;
        connection.close().await
    }

    /// Assembles the parts of a connection.
    fn connect<'a>(
        &'a self,
        socket: Socket,
        newcomer: Newcomer<'a>,
        stopping: CancellationToken,
    ) -> Connection<'a> {
        let caller = newcomer.caller;
        let needs_login = self.gateway.service.keys().is_some() || caller.refusal().is_some();
        let origin = Origin::new(newcomer.visit.id as i64, &socket);
        let session = Session::new(&self.gateway, &self.sentinel, origin);

        // A client that has not logged in may not fill a backlog.
        let mut link = Link::new(socket, Usage::new(newcomer.account.clone()));
        link.reads_ahead = !needs_login;

        let context = Context::new(&self.gateway, &self.backends, link, session, stopping);
        let login = Login::new(caller, newcomer.visit, newcomer.pending_login, needs_login);
        Connection::new(context, login, &self.dispatcher, newcomer.visit)
    }
}
