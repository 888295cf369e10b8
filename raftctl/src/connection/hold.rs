//! Shared by `lock` and `elect`: joins a queue, and leaves it at the end.

use std::time::Duration;

use bytes::Bytes;
use common::{Client, Error, Rejection, client::Contender};

use super::{follow::Outage, typo};
use crate::{
    output::{
        self, Exit, Failure, Output, Record, Tone, Value,
        text::{exact, quote},
    },
    system::signals::Signals,
};

/// How long a release may delay the exit. The lease expires anyway.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

/// The pause before a failed request is repeated.
const PAUSE: Duration = Duration::from_millis(100);

/// A name that only one process holds at a time.
pub(crate) struct Claim<'a> {
    pub(crate) output: &'a Output,
    /// "lock" or "election".
    pub(crate) what: &'static str,
    pub(crate) namespace: &'a str,
    pub(crate) name: &'a str,
    pub(crate) ttl: Duration,
}

impl Claim<'_> {
    pub(crate) fn title(&self) -> String {
        format!("{} {}", self.what, quote(self.name))
    }

    /// Waits until the name is held, at most `wait` if another process holds it. A signal ends the
    /// command.
    ///
    /// # Errors
    /// If the wait times out, the lease is lost, or the cluster rejects the request.
    pub(crate) async fn acquire(
        &self,
        client: &Client,
        value: Bytes,
        wait: Option<Duration>,
        signals: &mut Signals,
    ) -> Result<Contender, Failure> {
        let lock = client.namespace(self.namespace).lock(self.name.to_owned());
        let enqueue = lock.ttl(self.ttl).value(value).enqueue();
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
            typo::note_created(self.namespace, client, self.output).await;
        }
        let held = tokio::select! {
            held = self.wait_for_turn(&contender, wait) => held,
            caught = signals.next() => Err(caught.into()),
        };
        if let Err(failure) = held {
            self.release(contender, signals).await;
            return Err(failure);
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
        let (value, token) = (quote(&holder.value), holder.create_revision);
        let held_by = format!("{} is held by {value} (token {token})", self.title());
        if wait != Some(Duration::ZERO) {
            self.output.note(&format!("waiting: {held_by}"));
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

    /// Gives up the place, unless that takes too long or another signal arrives.
    pub(crate) async fn release(&self, contender: Contender, signals: &mut Signals) {
        let problem = tokio::select! {
            released = tokio::time::timeout(RELEASE_TIMEOUT, contender.release()) => match released {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error.to_string(),
                Err(_) => "the cluster does not respond".to_owned(),
            },
            _ = signals.next() => "interrupted".to_owned(),
        };
        let (title, ttl) = (self.title(), exact(self.ttl));
        output::warning(&format!(
            "{title} was not released ({problem}); it expires within {ttl}"
        ));
    }

    /// Returns the failure if the lease has expired.
    pub(crate) fn lost(&self) -> Failure {
        let (title, ttl) = (self.title(), exact(self.ttl));
        let message = format!(
            "{title} was lost: its lease was not renewed for {ttl}, or was removed by a revocation or a restore"
        );
        Failure::new(Exit::ERROR, "lease_lost", message).with_hint(
            "a longer --ttl outlasts a longer outage; `raftctl status` shows the cluster",
        )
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

    /// Prints the holder, and holds the name until a signal arrives.
    ///
    /// # Errors
    /// Always: the signal, or that the lease is lost.
    pub(crate) async fn hold(
        &self,
        contender: Contender,
        value: &Bytes,
        signals: &mut Signals,
    ) -> Result<(), Failure> {
        let record = self.record(Some((contender.token(), contender.key(), value)));
        let printed = self
            .output
            .print(&record)
            .and_then(|()| self.output.flush());
        if let Err(failure) = printed {
            self.release(contender, signals).await;
            return Err(failure);
        }
        let caught = tokio::select! {
            caught = signals.next() => caught,
            () = contender.lost() => return Err(self.lost()),
        };
        self.release(contender, signals).await;
        Err(caught.into())
    }
}
