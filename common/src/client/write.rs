//! Sends writes.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    Client, Writes,
    call::require,
    retry::{Kind, MAX_BACKOFF},
    session::{Sessions, Ticket},
};
use crate::{
    error::Error,
    protocol::{Command, Outcome, Payload, Requeue, Retry, Run, Step, mismatch},
    types::{self, FeatureLevel, OpenSession, Rejection, Tag, WriteCommand},
};

/// The timeout of a write that has none.
const FOREVER: Duration = Duration::from_secs(365 * 24 * 3600);

impl Client {
    /// Applies a command and returns its reply.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the command changed nothing, [`Error::OutcomeUnknown`] if its reply was
    /// lost, or why it was not sent.
    pub async fn write<C: WriteCommand>(&self, command: C) -> Result<C::Reply, Error> {
        let outcome = self.submit(&Command::from(command)).await?;
        outcome
            .into_public()
            .and_then(C::reply)
            .ok_or_else(mismatch)
    }

    /// Applies any command. See [`Client::write`].
    ///
    /// # Errors
    /// See [`Client::write`].
    pub async fn apply(&self, command: &types::Command) -> Result<types::Outcome, Error> {
        let outcome = self.submit(&command.clone().into()).await?;
        outcome.into_public().ok_or_else(mismatch)
    }

    /// Raises the feature level of the cluster, and returns the level that it has then. After that, no
    /// member can go back to a release without this level. It is safe to repeat.
    ///
    /// # Errors
    /// [`Error::UpgradeBlocked`] or [`Error::UpgradeRequired`] unless all members run and support the
    /// level. See [`Client::write`], too.
    pub async fn finish_upgrade(&self, level: FeatureLevel) -> Result<FeatureLevel, Error> {
        self.request(level).await
    }

    /// Like [`Client::write`], for the payload of any command. Only `raftnoded` and `raftctl` may use it.
    #[doc(hidden)]
    pub async fn request<P: Payload<Command>>(&self, payload: P) -> Result<P::Reply, Error> {
        let command = payload.into_request();
        P::reply(self.submit(&command).await?)
    }

    /// See [`Client::apply`]. Only `raftnoded` may use it.
    #[doc(hidden)]
    pub async fn submit(&self, command: &Command) -> Result<Outcome, Error> {
        let deadline = Instant::now() + self.write_timeout();
        let sessions = match &self.writes {
            _ if command.retry() == Retry::Idempotent => {
                return self.send(deadline, Kind::Idempotent, None, command).await;
            }
            Writes::Tagged(tag) => {
                let kind = match tag {
                    Some(_) if !self.router.config.relay => Kind::Once,
                    _ => Kind::Write,
                };
                return self.send(deadline, kind, *tag, command).await;
            }
            Writes::Sessions(sessions) => sessions,
        };
        loop {
            let ticket = match sessions.take() {
                Some(ticket) => ticket,
                // Boxed to keep the request's future small.
                None => Box::pin(self.new_ticket(sessions, deadline)).await?,
            };
            let cluster = self.router.restored_at();
            let sent = self
                .send(deadline, Kind::Once, Some(ticket.tag), command)
                .await;
            match sent {
                // A retry was refused before it reached the log, as by a full cluster.
                Err(unknown @ Error::OutcomeUnknown { .. }) if Instant::now() < deadline => {
                    // Boxed to keep the request's future small.
                    match Box::pin(self.settle(deadline, ticket.tag, command)).await {
                        _ if self.router.restored_at() != cluster => return Err(unknown),
                        Ok(Some(outcome)) => return Ok(outcome),
                        Ok(None) => {}
                        Err(_) => return Err(unknown),
                    }
                }
                // Only the first attempt returns these errors: nothing was applied.
                Err(Error::Rejected(Rejection::SessionExpired { session }))
                    if Instant::now() < deadline =>
                {
                    sessions.discard(session);
                }
                Err(Error::Rejected(Rejection::SessionRequired))
                    if Instant::now() + MAX_BACKOFF < deadline =>
                {
                    // Sessions have room again when other writes are acknowledged.
                    if let Tag::Session { .. } = ticket.tag {
                        drop(ticket);
                        tokio::time::sleep(MAX_BACKOFF).await;
                    }
                }
                result => return result,
            }
        }
    }

    /// Finds out whether a write was applied, and returns its reply if so. Otherwise it never will be, because an empty
    /// write has taken its tag.
    async fn settle(
        &self,
        deadline: Instant,
        tag: Tag,
        command: &Command,
    ) -> Result<Option<Outcome>, Error> {
        let empty = Command::Run(Run {
            steps: vec![Step::Requeue(Requeue)],
            ..Run::default()
        });
        let send = |command| self.send(deadline, Kind::Once, Some(tag), command);
        match send(&empty).await {
            Err(Error::Rejected(Rejection::TagReused)) => send(command).await.map(Some),
            sent => sent.map(|_| None),
        }
    }

    fn write_timeout(&self) -> Duration {
        self.is_withdrawn.as_ref().map_or(self.timeout, |_| FOREVER)
    }

    /// Returns a tag for a write that fits into no open session.
    async fn new_ticket(
        &self,
        sessions: &Arc<Sessions>,
        deadline: Instant,
    ) -> Result<Ticket, Error> {
        let opening = sessions.ticket(self.write_timeout(), |ttl| async move {
            let open = Command::OpenSession(OpenSession { ttl });
            match self.send(deadline, Kind::Idempotent, None, &open).await {
                Ok(outcome) => <OpenSession as Payload<Command>>::reply(outcome),
                // The write itself was not sent.
                Err(Error::OutcomeUnknown { reason }) => Err(Error::NoLeader { reason }),
                Err(error) => Err(error),
            }
        });
        let opened = tokio::time::timeout_at(deadline.into(), opening).await;
        opened.unwrap_or_else(|_| Err(self.not_sent(None)))
    }

    async fn send(
        &self,
        deadline: Instant,
        kind: Kind,
        tag: Option<Tag>,
        command: &Command,
    ) -> Result<Outcome, Error> {
        let sent = self.call(deadline, kind, |link, context| {
            let command = command.clone();
            async move {
                if let Err(error) = require(&link, command.since()) {
                    return Ok(Err(error));
                }
                let write = link.data.write(context, self.on_behalf_of, tag, command);
                write.await
            }
        });
        let revision = match sent.await {
            Err(Error::InProgress { revision }) if !self.router.config.relay => revision,
            result => return result,
        };
        // Boxed to keep the request's future small.
        Box::pin(self.await_job(revision)).await
    }
}
