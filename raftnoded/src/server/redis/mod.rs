//! The Redis protocol. Clients of Redis can use the cluster, and no acknowledged write is lost.
//!
//! - [`commands`]: decides how each command continues. [`outcome`] has its failures, and [`redis`](crate::redis) its
//!   meaning.
//! - [`connection`]: reads the commands of a client, and checks its token. [`session`] has its state, and
//!   [`link`] its socket.
//! - [`batch`], [`transaction`] and [`keyspace`]: run the commands of one connection.
//! - [`attend`]: withdraws the commands of a client that has left. [`shedding`] sends an idle one away.
//! - [`waiting`] and [`messages`]: blocking commands, and subscriptions. [`sources`] adds the messages of the cluster
//!   itself, such as those of [`sentinel`]. [`roles`] says which members that names.
//! - [`pipeline`]: runs the batches of all connections together. Each token has one, in its [`backend`].
//!
//! A connection reads all complete commands, runs them, and sends the replies. Commands that arrive in
//! between are the next batch, so batches grow with the load.
//!
//! # Caveats
//!
//! If the member that has the connection dies, the client does not know whether its last command ran.

mod attend;
mod backend;
mod batch;
mod commands;
mod connection;
mod keyspace;
mod large_read;
mod link;
mod messages;
mod outcome;
mod pipeline;
mod roles;
mod sentinel;
mod session;
mod shedding;
mod shrink;
mod sources;
mod transaction;
mod waiting;

use std::{io, sync::Arc, time::Duration};

use common::transport::Socket;
use raftnoded_base::process::{connections::Capacity, tasks};
use tokio::{io::AsyncWriteExt, sync::Semaphore};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::Gateway;
use crate::{server::peer::Newcomer, service::Identity};
use backend::{Backend, Backends};
use connection::Connection;
use outcome::{Failed, Outcome, existing};
use sentinel::Sentinel;
use waiting::Lines;

/// How long a read may take, for example while there is no leader. A write waits for as long as its client does.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The memory that an argument can need as a step, as a result and in a reply, without its bytes.
const ARGUMENT_BYTES: usize = 400;

/// Serves connections.
pub(super) struct Server {
    gateway: Arc<Gateway>,
    backends: Backends,
    /// Limits the bookmarks that are on their way to the log.
    bookmarks: Arc<Semaphore>,
    lines: Lines,
    sentinel: Arc<Sentinel>,
    _announcing: AbortOnDropHandle<()>,
}

impl Server {
    pub(super) fn new(gateway: Arc<Gateway>) -> Self {
        let client = gateway.client(Identity::Cluster);
        let service = Arc::downgrade(&gateway.service);
        let backends = Backends::new(&client, service.clone());
        let sentinel = Arc::<Sentinel>::default();
        let announce = move |it| Sentinel::announce_failovers(it, service.clone());
        Self {
            backends,
            gateway,
            bookmarks: Arc::new(Semaphore::new(pipeline::MAX_STEPS)),
            lines: Lines::default(),
            _announcing: tasks::restarting("announcing failovers", &sentinel, announce),
            sentinel,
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
        let mut connection = Connection::new(self, socket, newcomer, stopping);
        connection.serve().await?;
        connection.link.close().await
    }
}
