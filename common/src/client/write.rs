//! Sends writes, so that each is applied at most once.
//!
//! A write goes through three steps:
//!
//! 1. [`Client::apply`] takes a [`Tag`] from the client's [sessions](super::session).
//! 2. [`Client::send`] puts the tag and the command into a request.
//! 3. [`Client::call`] repeats that request until the leader replies.
//!
//! Suppose that the leader applies an increment, and fails before it replies. The client sends the increment to the
//! next leader with the same tag. The state machine knows the tag, so it returns the first reply and changes nothing.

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
    protocol::{Command, Outcome, Payload, Requeue, Retry, Run, Step},
    types::{FeatureLevel, OpenSession, Rejection, Tag, WriteCommand},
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
        C::reply(self.apply(&command.into_request()).await?)
    }

    /// Raises the feature level of the cluster, and returns the level that it has then. After that, no
    /// member can go back to a release without this level. It is safe to repeat.
    ///
    /// # Errors
    /// [`Error::UpgradeBlocked`] or [`Error::UpgradeRequired`] unless all members run and support the
    /// level. See [`Client::write`], too.
    pub async fn finish_upgrade(&self, level: FeatureLevel) -> Result<FeatureLevel, Error> {
        self.write(level).await
    }

    /// Applies any command. See [`Client::write`].
    ///
    /// # Errors
    /// See [`Client::write`].
    pub async fn apply(&self, command: &Command) -> Result<Outcome, Error> {
        let deadline = Instant::now() + self.write_timeout();

        // A command that is safe to repeat needs no tag.
        if command.retry() == Retry::Idempotent {
            return self.send(deadline, Kind::Idempotent, None, command).await;
        }

        let sessions = match &self.writes {
            Writes::Sessions(sessions) => sessions,
            // The caller has chosen the tag, or has turned tags off. A relay leaves the retries to its own client.
            Writes::Tagged(tag) => {
                let kind = match tag {
                    Some(_) if !self.router.config.relay => Kind::Once,
                    _ => Kind::Write,
                };
                return self.send(deadline, kind, *tag, command).await;
            }
        };

        // Each round takes a new tag. So a round may only follow if the previous one has certainly had no effect.
        loop {
            let ticket = match sessions.take() {
                Some(ticket) => ticket,
                // Boxed to keep the request's future small.
                None => Box::pin(self.new_ticket(sessions, deadline)).await?,
            };

            let restored_at = self.router.restored_at();
            let sent = self
                .send(deadline, Kind::Once, Some(ticket.tag), command)
                .await;

            match sent {
                // An attempt has lost its reply, and the retry was refused before it reached the log, as in a full
                // cluster. There is time left to find out what became of that attempt.
                Err(unknown @ Error::OutcomeUnknown { .. }) if Instant::now() < deadline => {
                    // Boxed to keep the request's future small.
                    match Box::pin(self.settle(deadline, ticket.tag, command)).await {
                        // A restored cluster cannot tell what happened after its backup.
                        _ if self.router.restored_at() != restored_at => return Err(unknown),
                        Ok(Some(outcome)) => return Ok(outcome),
                        // The write was not applied, so the next round sends it again.
                        Ok(None) => {}
                        Err(_) => return Err(unknown),
                    }
                }

                // The cluster has refused the tag. Nothing was applied: after a lost reply, the next two errors would
                // have become `OutcomeUnknown`.
                Err(Error::Rejected(Rejection::SessionExpired { session }))
                    if Instant::now() < deadline =>
                {
                    sessions.discard(session);
                }
                Err(Error::Rejected(Rejection::SessionRequired))
                    if Instant::now() + MAX_BACKOFF < deadline =>
                {
                    // The cluster stores too many replies. If the tag was a random id, the next round uses a session.
                    // A write that already had a session returns its ticket and waits, because each acknowledged write
                    // makes room.
                    if let Tag::Session { .. } = ticket.tag {
                        drop(ticket);
                        tokio::time::sleep(MAX_BACKOFF).await;
                    }
                }

                result => return result,
            }
        }
    }

    /// Finds out whether a write was applied, by sending an empty write with the same tag.
    ///
    /// Returns the reply if the write was applied. Otherwise it returns `None`, and the write never will be applied,
    /// because the empty one has taken its tag.
    async fn settle(
        &self,
        deadline: Instant,
        tag: Tag,
        command: &Command,
    ) -> Result<Option<Outcome>, Error> {
        // `Requeue` only marks the other steps of a run, so this run changes nothing.
        let empty = Command::Run(Run {
            steps: vec![Step::Requeue(Requeue)],
            ..Run::default()
        });
        let send = |command| self.send(deadline, Kind::Once, Some(tag), command);

        match send(&empty).await {
            // The write has the tag. So a retry of it gets the stored reply.
            Err(Error::Rejected(Rejection::TagReused)) => send(command).await.map(Some),
            sent => sent.map(|_| None),
        }
    }

    /// Returns how long a write may take. That of a [patient](Client::patient) client has no limit.
    fn write_timeout(&self) -> Duration {
        let is_patient = self.is_withdrawn.is_some();
        if is_patient { FOREVER } else { self.timeout }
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
                // Only the opening is in doubt. The caller's write was not sent, so report an error without effect.
                Err(Error::OutcomeUnknown { reason }) => Err(Error::NoLeader { reason }),
                Err(error) => Err(error),
            }
        });

        let opened = tokio::time::timeout_at(deadline.into(), opening).await;
        opened.unwrap_or_else(|_| Err(self.not_sent(None)))
    }

    /// Sends a command until it has an outcome. All attempts have the same tag.
    async fn send(
        &self,
        deadline: Instant,
        kind: Kind,
        tag: Option<Tag>,
        command: &Command,
    ) -> Result<Outcome, Error> {
        debug_assert!(
            kind != Kind::Once || tag.is_some(),
            "only a tag makes the retry of a write return its first reply"
        );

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

        // A large change takes many log entries, and may outlast its request. Wait for its end in that case. A relay
        // leaves the wait to its own client.
        let revision = match sent.await {
            Err(Error::InProgress { revision }) if !self.router.config.relay => revision,
            result => return result,
        };

        // Boxed to keep the request's future small.
        Box::pin(self.await_job(revision)).await
    }
}
