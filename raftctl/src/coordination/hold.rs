//! Shared by `lock` and `elect`: joins a queue, and leaves it at the end.

use std::{
    pin::pin,
    time::{Duration, Instant},
};

use bytes::Bytes;
use common::{Client, Error, Rejection, client::Contender};
use futures::FutureExt;

use super::tenure::{Kind, RELEASE_TIMEOUT, Tenure};
use crate::{
    mistakes::typo,
    output::{
        Exit, Failure, Output, Record, Tone, Value, command, hint,
        text::{exact, quote},
    },
    system::{
        child::{
            GRACE,
            supervisor::{self, Supervisor, Wake},
        },
        signals::Signals,
    },
    waiting::follow::Outage,
};

/// The pause before a failed request is repeated.
const PAUSE: Duration = Duration::from_millis(100);

/// The time before the end of a lease that SIGKILL needs to take effect, unless the TTL is short.
const KILL_TIME: Duration = Duration::from_millis(200);

/// How long the release of a lost name may delay the exit. The cluster may be out of reach.
const LOST_RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// The code of the failure for a name that is no longer held.
const LOST: &str = "lease_lost";

/// A name that only one process holds at a time.
pub(crate) struct Claim<'a> {
    pub(crate) output: &'a Output,
    pub(crate) kind: Kind,
    pub(crate) namespace: &'a str,
    pub(crate) name: &'a str,
    pub(crate) ttl: Duration,
}

impl Claim<'_> {
    pub(crate) fn title(&self) -> String {
        self.tenure().title()
    }

    fn tenure(&self) -> Tenure<'_> {
        Tenure {
            kind: self.kind,
            name: self.name.as_bytes(),
            ttl: self.ttl,
        }
    }

    /// Waits until the name is held, at most `wait` if another process holds it. A signal ends the
    /// command.
    ///
    /// # Errors
    /// If the wait times out, the lease is lost, or the cluster rejects the request.
    async fn acquire(
        &self,
        client: &Client,
        value: Bytes,
        wait: Option<Duration>,
        signals: &mut Signals,
    ) -> Result<Contender, Failure> {
        let began = Instant::now();
        loop {
            let contender = self.enqueue(client, value.clone(), signals).await?;
            let left = wait.map(|wait| wait.saturating_sub(began.elapsed()));
            let held = tokio::select! {
                held = self.wait_for_turn(&contender, left) => held,
                caught = signals.next() => Err(caught.into()),
            };
            let Err(failure) = held else {
                return Ok(contender);
            };

            // A flush removes the key of a waiter, but not its lease. Nobody has sent that waiter away, so it queues again.
            let has_expired = contender.expires_within(Duration::ZERO).now_or_never();
            let has_lost_only_key = failure.code() == LOST
                && has_expired.is_none()
                && client.keep_alive_lease(contender.lease()).await.is_ok();
            self.release(contender, signals).await;
            if !has_lost_only_key {
                return Err(failure);
            }
        }
    }

    /// Enters the queue.
    async fn enqueue(
        &self,
        client: &Client,
        value: Bytes,
        signals: &mut Signals,
    ) -> Result<Contender, Failure> {
        let lock = client.namespace(self.namespace).lock(self.name.to_owned());
        // A command is stopped long before the lease ends. Frequent renewals leave the rest of the TTL for an outage.
        let lock = lock.ttl(self.ttl).renew_every(self.ttl / 10);
        let enqueue = lock.value(value).enqueue();
        tokio::pin!(enqueue);
        let contender = tokio::select! {
            contender = &mut enqueue => contender?,
            caught = signals.next() => {
                // The place may be taken already.
                if let Ok(Ok(contender)) = tokio::time::timeout(RELEASE_TIMEOUT, enqueue).await {
                    self.release(contender, signals).await;
                }
                return Err(caught.into());
            }
        };
        if contender.created_namespace() {
            typo::note_created(self.namespace, self.output);
        }

        Ok(contender)
    }

    async fn wait_for_turn(
        &self,
        contender: &Contender,
        wait: Option<Duration>,
    ) -> Result<(), Failure> {
        let mut outage = Outage::new("waiting", self.output);
        let holder = async || contender.holder().await;
        let holder = self.retry(contender, &mut outage, holder).await?;
        if holder.key == *contender.key() {
            return Ok(());
        }
        let process = match holder.lease.filter(|_| holder.version == 0) {
            Some(lease) => format!("lease {lease}, whose key was deleted"),
            None => quote(&holder.value),
        };
        let token = holder.create_revision;
        let held_by = format!("{} is held by {process} (token {token})", self.title());
        if wait != Some(Duration::ZERO) {
            self.output.note(format!("waiting: {held_by}"));
        }
        let held = async || contender.held().await;
        let held = self.retry(contender, &mut outage, held);
        match tokio::time::timeout(wait.unwrap_or(Duration::MAX), held).await {
            Ok(held) => held,
            Err(_) => Err(Failure::new(Exit::PRECONDITION, "held", held_by)),
        }
    }

    /// Repeats a request until the cluster responds.
    async fn retry<T>(
        &self,
        contender: &Contender,
        outage: &mut Outage<'_>,
        request: impl AsyncFn() -> Result<T, Error>,
    ) -> Result<T, Failure> {
        let reply = async {
            loop {
                match request().await {
                    Err(error) if error.is_retryable() => {
                        outage.note(&error);
                        tokio::time::sleep(PAUSE).await;
                    }
                    reply => {
                        outage.over();
                        return reply;
                    }
                }
            }
        };
        let reply = tokio::select! {
            reply = reply => reply,
            () = contender.lost() => return Err(self.lost()),
        };
        reply.map_err(|error| match error {
            Error::Rejected(Rejection::LeaseNotFound { .. }) => self.lost(),
            error => error.into(),
        })
    }

    async fn release(&self, contender: Contender, signals: &mut Signals) {
        self.tenure()
            .release(contender.release(), signals.next())
            .await;
    }

    /// Returns the failure if the lease has expired.
    fn lost(&self) -> Failure {
        let (title, ttl) = (self.title(), exact(self.ttl));
        let message = format!(
            "{title} was lost: its lease of {ttl} was not renewed in time, or its key was removed by a delete, a revocation or a restore"
        );
        Failure::new(Exit::ERROR, LOST, message).with_hint(hint![
            "a longer --ttl outlasts a longer outage; ",
            command("status"),
            " shows the cluster"
        ])
    }

    /// Returns the token, key and value of the holder, if there is one.
    pub(crate) fn record(&self, holder: Option<(u64, &Bytes, &Bytes)>) -> Record {
        Record::new()
            .json("namespace", self.namespace)
            .json("name", self.name)
            .field("token", holder.map(|(token, ..)| Value::Id(token)))
            .field("key", holder.map(|(_, key, _)| key))
            .field("value", holder.map(|(.., value)| value))
            .tone(Tone::Accent)
    }

    /// Waits for the name, and holds it while a command runs. Without one, prints the holder, and holds the name
    /// until a signal arrives.
    ///
    /// # Errors
    /// Those of [`Claim::acquire`] and [`Claim::run`].
    pub(crate) async fn hold(
        &self,
        client: &Client,
        value: &Bytes,
        wait: Option<Duration>,
        command: &[Bytes],
        supervisor: &mut Supervisor<'_>,
    ) -> Result<(), Failure> {
        let contender = self
            .acquire(client, value.clone(), wait, &mut supervisor.signals)
            .await?;
        let idle = async || {
            self.output
                .print(&self.record(Some((contender.token(), contender.key(), value))))?;
            self.output.flush()?;
            self.output.note(format!(
                "{} is held until Ctrl-C; to run a command, write it after --",
                self.title()
            ));
            contender.lost().await;
            Err(self.lost())
        };
        let ended = match command {
            [] => supervisor.prepare(idle()).await,
            _ => self.run(&contender, command, supervisor).await,
        };
        if ended.as_ref().is_err_and(|failure| failure.code() == LOST) {
            // If only the key was lost, the next holder waits for the lease. A failure is no news after a loss.
            let _ = tokio::time::timeout(LOST_RELEASE_TIMEOUT, contender.release()).await;
        } else {
            self.release(contender, &mut supervisor.signals).await;
        }
        ended
    }

    /// Runs a command. Nothing that it has started runs afterwards, or after the end of the lease.
    ///
    /// # Errors
    /// The exit code of the command, or the loss of the name.
    async fn run(
        &self,
        contender: &Contender,
        words: &[Bytes],
        supervisor: &mut Supervisor<'_>,
    ) -> Result<(), Failure> {
        let mut command = supervisor::command(words);
        command
            .env("RAFTNODE_FENCING_TOKEN", contender.token().to_string())
            .env(
                "RAFTNODE_LOCK_KEY",
                &*String::from_utf8_lossy(contender.key()),
            )
            .env("RAFTNODE_LOCK_NAMESPACE", self.namespace)
            .env("RAFTNODE_LOCK_NAME", self.name);
        let mut child = supervisor.start(command)?;

        // Both margins count back from the end of the lease. The command is asked to stop at `stop_margin`, and killed
        // at `kill_margin`.
        let kill_margin = KILL_TIME.min(self.ttl / 20);
        // A short TTL is mostly needed for renewals, so the grace time gets at most a quarter of it instead of half.
        let share = if self.ttl >= 2 * GRACE { 2 } else { 4 };
        let stop_margin = supervisor.grace.min(self.ttl / share) + kill_margin;

        // Wait until the command exits, a signal asks it to stop (`request`), or the lease is lost or about to expire.
        let lost = async {
            tokio::select! {
                () = contender.lost() => {}
                () = contender.expires_within(stop_margin) => {}
            }
        };
        let mut lost = pin!(lost.fuse());
        let (request, mut is_lost) = match supervisor.wait(&mut child, &mut lost).await {
            Wake::End(request) => (request, false),
            Wake::Event(()) => (None, true),
        };

        // Stop the command. Losing the lease now starts the grace time. That counts as a failure only after a signal,
        // because otherwise the command has already exited. If `lost` has fired before, it never fires again.
        let hurry = async {
            lost.await;
            is_lost = request.is_some();
        };
        let exit = tokio::select! {
            biased;
            exit = supervisor.stop(&mut child, request, hurry) => Some(exit),
            () = contender.expires_within(kill_margin) => None,
        };
        if exit.is_none() {
            child.kill_all().await;
        }

        // Report a loss or a kill at the end of the lease instead of the exit code.
        exit.filter(|_| !is_lost)
            .ok_or_else(|| self.lost())?
            .result()
    }
}
