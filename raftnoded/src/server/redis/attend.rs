//! Waits for the cluster on behalf of a client, and notices when that client leaves.
//!
//! A write has no timeout, because most programs take an error other than a lost connection for fatal. Instead it is
//! withdrawn when its client leaves. Otherwise a worker that has given up would still take a job.
//!
//! # Caveats
//!
//! A client that has only closed its sending side looks the same, and expects its commands to run. So they are withdrawn
//! only if the cluster is stalled, or takes longer than [`TIMEOUT`].

use std::{io, pin::pin, time::Duration};

use common::Error;
use tokio::time::{Instant, sleep};

use super::{TIMEOUT, connection::Connection};
use crate::service::{Dismissal, Unfit};

/// How often a request checks for a client that has left. Most requests end before that.
pub(super) const CHECK_EVERY: Duration = Duration::from_millis(20);

/// Returns the error that ends a connection without a reply.
pub(super) fn aborted(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, reason)
}

/// Returns the error that sends a waiting client to another member. Every library reconnects after it.
pub(super) fn dismissed(dismissal: Dismissal) -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, Error::from(dismissal))
}

impl Connection<'_> {
    /// Waits for a request. Fails and drops it if the client has left, or the member stops.
    pub(super) async fn attend<T>(&mut self, request: impl Future<Output = T>) -> io::Result<T> {
        let mut request = pin!(request);
        if let Some(result) = self.patience.wait(request.as_mut()).await {
            return Ok(result);
        }
        tokio::select! {
            biased;
            result = request => Ok(result),
            // Boxed to keep the connection's future small.
            error = Box::pin(self.abandoned()) => Err(error),
        }
    }

    /// Waits until a write can reach a leader. Fails if the client has left, or must leave.
    pub(super) async fn await_leader(&mut self) -> io::Result<()> {
        let service = &self.server.gateway.service;
        let in_contact = async {
            while service.is_stalled() || service.fitness().unfit() == Some(Unfit::CannotForward) {
                sleep(CHECK_EVERY).await;
            }
        };
        let in_contact = service
            .fitness()
            .wait(self.session.origin.stay(), in_contact);
        self.attend(in_contact).await?.map_err(dismissed)
    }

    async fn abandoned(&mut self) -> io::Error {
        let (service, link) = (&self.server.gateway.service, &mut self.link);
        let left = async {
            // The client may wait for the replies to its earlier commands.
            if let Err(error) = link.send().await {
                return error;
            }
            if let Err(error) = link.hung_up(CHECK_EVERY).await {
                return error;
            }
            let began = Instant::now();
            while !service.is_stalled() && began.elapsed() < TIMEOUT {
                sleep(CHECK_EVERY).await;
            }
            aborted("the client has left while its command waited")
        };
        let stopped = async {
            self.stopping.cancelled().await;
            sleep(TIMEOUT).await;
        };
        tokio::select! {
            error = left => error,
            () = stopped => aborted("the member stops"),
        }
    }
}
