//! What a command runs with: the socket, the session and the rights of one connection.
//!
//! The layers that run commands get a [`Context`], and keep their other state to themselves. They wait for a request
//! with [`Context::attend`], so that the connection notices a client that leaves.
//!
//! # Clients that leave
//!
//! A write has no timeout, because most programs take an error other than a lost connection for fatal. Instead it is
//! withdrawn when its client leaves. Otherwise a worker that has given up would still take a job.
//!
//! A client that has only closed its sending side looks the same, and expects its commands to run. So they are withdrawn
//! only if the cluster is stalled, or takes longer than [`TIMEOUT`].

use std::{io, pin::pin, sync::Arc};

use common::protocol::StepResult;
use raftnoded_base::process::patience::Patience;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::{
    backend::{Backend, Backends},
    limits::{CHECK_EVERY, TIMEOUT},
    link::Link,
    outcome::{Outcome, aborted, dismissed},
    session::Session,
};
use crate::{
    redis::{commands::results_size, reply::Reply},
    server::Gateway,
    service::{
        Identity, Service, TakenJobs, Unfit,
        budget::{Purpose, Reserved, Use},
    },
};

/// The parts of a connection that all kinds of commands use.
///
/// The link, the session and the jobs are visible, so that a command can borrow one while it changes another.
pub(super) struct Context<'a> {
    gateway: &'a Gateway,
    backends: &'a Backends,
    sender: Identity,
    /// Has the rights of `sender`.
    backend: Arc<Backend>,
    pub(super) link: Link,
    pub(super) session: Session,
    pub(super) jobs: TakenJobs,
    /// Cancelled when the member stops.
    stopping: CancellationToken,
    /// Tells [`attend`](Self::attend) that a request takes long.
    patience: Patience,
}

impl<'a> Context<'a> {
    /// Creates a context with all rights. In a closed cluster, the [login](super::login) keeps commands away from it
    /// until the client has shown its rights.
    pub(super) fn new(
        gateway: &'a Gateway,
        backends: &'a Backends,
        link: Link,
        session: Session,
        stopping: CancellationToken,
    ) -> Self {
        Self {
            gateway,
            backends,
            sender: Identity::Cluster,
            backend: Arc::clone(&backends.cluster),
            link,
            session,
            jobs: TakenJobs::default(),
            stopping,
            patience: Patience::new(CHECK_EVERY),
        }
    }

    pub(super) fn service(&self) -> &'a Arc<Service> {
        &self.gateway.service
    }

    /// Returns the identity whose rights the commands have.
    pub(super) fn sender(&self) -> Identity {
        self.sender
    }

    /// Returns the backend with the rights of the sender.
    pub(super) fn backend(&self) -> &Arc<Backend> {
        &self.backend
    }

    /// Returns the backend with all rights, for requests that the member makes in its own name.
    pub(super) fn cluster_backend(&self) -> &'a Arc<Backend> {
        &self.backends.cluster
    }

    /// Returns the token that is cancelled when the member stops.
    pub(super) fn stopping(&self) -> &CancellationToken {
        &self.stopping
    }

    /// Gives all later commands the rights and the databases of a sender.
    pub(super) fn act_as(&mut self, sender: Identity) {
        self.sender = sender;
        let client = self.gateway.client(sender);
        self.backend = self.backends.get(sender, &client);

        let service = self.service();
        self.session
            .log_in(service.accounts().of(sender).as_deref());
    }

    /// Waits for a request. Fails and drops it if the client has left, or the member stops.
    pub(super) async fn attend<T>(&mut self, request: impl Future<Output = T>) -> io::Result<T> {
        let mut request = pin!(request);

        // Most requests end soon, and never pay for watching the socket.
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
        let service = self.service();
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

    /// Waits until the member knows the settings of the cluster, and gives the connection its databases.
    ///
    /// Only a read times out. After a failed SELECT or MULTI, the next commands would do something else.
    pub(super) async fn await_databases(&mut self, is_read: bool) -> Outcome<()> {
        let settings = self.service().settings();
        if is_read {
            let deadline = Instant::now() + TIMEOUT;
            self.attend(settings.known_by(deadline.into_std()))
                .await??;
        } else {
            self.attend(settings.known()).await?;
        }

        self.session.bounds = settings.bounds();
        self.act_as(self.sender);
        Ok(())
    }

    /// Returns when a request is no longer worth waiting for, with the reason.
    async fn abandoned(&mut self) -> io::Error {
        let (service, link) = (self.service(), &mut self.link);
        let left = async {
            // The client may wait for the replies to its earlier commands.
            if let Err(error) = link.send().await {
                return error;
            }
            if let Err(error) = link.hung_up(CHECK_EVERY).await {
                return error;
            }

            // The client may have closed only its sending side, so give the request time to end.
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

    /// Runs long work on another thread.
    pub(super) async fn offload<T: Send + 'static>(
        &mut self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let done = self.link.usage.account().offload(work).await;
        done.map_err(io::Error::other)
    }

    /// Writes a reply in the current protocol of the session.
    pub(super) async fn reply(&mut self, reply: Reply) -> io::Result<()> {
        self.link.reply(reply, self.session.settings.version).await
    }

    /// Counts the memory that the session keeps between commands.
    pub(super) fn hold_session(&mut self) {
        self.link.usage.hold(Use::Session, self.session.memory());
    }

    /// Counts the memory of the results that wait for their replies.
    pub(super) fn hold_results<'r>(&mut self, results: impl IntoIterator<Item = &'r StepResult>) {
        self.link.usage.hold(Use::Results, results_size(results));
    }

    /// Waits until there is memory for a reply of up to `bytes` from outside the pipeline. The caller reports
    /// the actual size before it drops the result.
    pub(super) async fn reserve(&mut self, bytes: usize) -> Outcome<Reserved> {
        if bytes == 0 && !self.link.usage.is_charged() {
            return Ok(Reserved::default());
        }

        loop {
            self.link.room().await?;
            // No deadline, because Redis clients do not retry.
            let account = self.link.usage.account();
            let reserved = account.reserve(Purpose::Results, bytes).await;
            if self.link.usage.has_room() {
                return Ok(reserved);
            }
        }
    }
}
