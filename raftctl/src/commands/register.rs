//! `raftctl register`: keeps a key stored while a command runs.
//!
//! Only the first write replaces a value, so two processes with one key do not fight over it. The key is removed
//! through its lease, so the key of a successor stays.

use std::{cell::Cell, future::pending, pin::pin, time::Duration};

use bytes::Bytes;
use common::{
    Client, Error, Rejection,
    types::{LeaseId, Lifetime, Put},
};
use futures::future::maybe_done;
use tokio::time::timeout;

use super::{Invocation, program::ProgramArgs};
use crate::{
    args::{KeyArgs, bytes, parse_duration, parse_lease_ttl},
    coordination::tenure::{Kind, Tenure},
    mistakes::{grant::Need, typo},
    output::{Failure, Output, Value, text::quote},
    system::child::supervisor::{self, Wake},
    waiting::follow::Outage,
};

/// The pause before a failed request is repeated, and between two writes of the key.
const PAUSE: Duration = Duration::from_millis(250);

/// How long the removal of the key may delay the stop. In an outage, the command needs the time more.
const HEAD_START: Duration = Duration::from_secs(1);

const DETAILS: &str = "\
Stores the key, runs CMD, and removes the key when CMD exits. At SIGTERM, raftctl removes the key \
first and then forwards the signal, so that no client finds a service that is stopping. \
raftctl exits with the exit code of CMD. If raftctl is killed, CMD ends and the key expires.

An outage never stops CMD. If the key expires or is deleted, raftctl stores it again. If somebody \
else overwrites it, that value stays.

Without CMD, raftctl keeps the key until Ctrl-C. Plain output: REVISION, LEASE.";

/// The arguments of `raftctl register`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    #[command(flatten)]
    at: KeyArgs,
    /// Value, such as the address of the service
    #[arg(required_unless_present = "text", allow_negative_numbers = true, value_parser = bytes())]
    value: Option<Bytes>,
    /// The value, which may be any text
    #[arg(long = "value", conflicts_with = "value", allow_hyphen_values = true, value_parser = bytes())]
    text: Option<Bytes>,
    /// Expire the key if it is not renewed for this long
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_lease_ttl)]
    ttl: Duration,
    /// Time between the removal of the key and SIGTERM, for clients that cache addresses
    #[arg(long, value_name = "DURATION", requires = "command", value_parser = parse_duration)]
    stop_delay: Option<Duration>,
    #[command(flatten)]
    program: ProgramArgs,
    /// Command to run, after --
    #[arg(last = true, value_name = "CMD", value_parser = bytes())]
    command: Vec<Bytes>,
}

impl Args {
    /// Returns the key that a grant must cover.
    pub(crate) fn need(&self) -> Need<'_> {
        Need::write(&self.at.namespace, &self.at.key)
    }
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let (mut supervisor, client) = args.program.begin(invocation).await?;

    let tenure = Tenure {
        kind: Kind::Registration,
        name: &args.at.key,
        ttl: args.ttl,
    };

    let grant = async { Ok(client.grant_lease(args.ttl).await?.id) };
    let lease = supervisor.prepare(grant).await?;
    let registration = Registration {
        args,
        value: args.value.clone().or(args.text.clone()).unwrap_or_default(),
        lease: Cell::new(lease),
        client,
        output: &invocation.output,
    };

    // Store the key, and renew the lease during that write. Without a command, keep the key until a signal arrives.
    let store = async {
        tokio::select! {
            stored = registration.store() => stored?,
            never = registration.renew() => never,
        }
        match args.command[..] {
            [] => {
                invocation.output.note(format!(
                    "keeping key {} until Ctrl-C; to run a command, write it after --",
                    quote(&args.at.key)
                ));
                registration.keep().await
            }
            _ => Ok(supervisor::command(&args.command)),
        }
    };

    // Start the command. If a step fails or a signal arrives first, remove the key.
    let command = supervisor.prepare(store).await;
    let mut child = match command.and_then(|it| supervisor.start(it)) {
        Ok(child) => child,
        Err(failure) => {
            tenure
                .release(registration.remove(), supervisor.signals.next())
                .await;
            return Err(failure);
        }
    };

    // Keep the key until the command exits or a signal asks to stop. `request` is that signal.
    let Wake::End(mut request) = supervisor.wait(&mut child, registration.keep()).await;

    // Remove the key first, so that no client finds a service that is stopping. Further signals belong to the command,
    // so they do not cancel the removal.
    let mut removal = pin!(maybe_done(
        tenure.release(registration.remove(), pending::<()>())
    ));
    let _ = timeout(HEAD_START, &mut removal).await;

    // Stop the command. A removal that is still in progress continues at the same time.
    let stop = async {
        // A second request ends the delay, and replaces the first.
        if let Some(delay) = args.stop_delay
            && let Wake::End(second) = supervisor.wait(&mut child, tokio::time::sleep(delay)).await
        {
            request = second.or(request);
        }
        supervisor.stop(&mut child, request, pending()).await
    };
    tokio::join!(stop, removal).0.result()
}

struct Registration<'a> {
    args: &'a Args,
    value: Bytes,
    lease: Cell<LeaseId>,
    client: Client,
    output: &'a Output,
}

impl Registration<'_> {
    /// Writes the key for the first time. A predecessor may have left it behind.
    async fn store(&self) -> Result<(), Failure> {
        let KeyArgs { namespace, key } = &self.args.at;
        let put = Put {
            lifetime: Lifetime::Lease(self.lease.get()),
            ..Put::new(namespace, key.clone(), self.value.clone())
        };
        let reply = self.client.write(put).await?;
        if reply.namespace_created {
            typo::note_created(namespace, self.output);
        }
        if reply.version > 1 {
            self.output
                .note(format!("replaced the value of key {}", quote(key)));
        }
        // Otherwise, stdout belongs to the command.
        if self.args.command.is_empty() {
            let record = self
                .args
                .at
                .record()
                .field("revision", Value::Id(reply.revision));
            self.output
                .done(&record.field("lease", Value::Id(self.lease.get())))?;
        }
        self.output.flush()
    }

    async fn keep(&self) -> ! {
        tokio::select! {
            never = self.renew() => never,
            never = self.repair() => never,
        }
    }

    /// Keeps the current lease alive.
    async fn renew(&self) -> ! {
        let every = self.args.ttl / 3;
        let client = self.client.with_timeout(every);
        let mut outage = Outage::new("renewing the registration", self.output);
        loop {
            tokio::time::sleep(every).await;
            loop {
                match client.keep_alive_lease(self.lease.get()).await {
                    // `repair` replaces a lost lease.
                    Ok(_) | Err(Error::Rejected(Rejection::LeaseNotFound { .. })) => break,
                    Err(error) => outage.note(&error),
                }
                tokio::time::sleep(PAUSE).await;
            }
            outage.over();
        }
    }

    /// Writes the key whenever it is missing.
    async fn repair(&self) -> ! {
        let KeyArgs { namespace, key } = &self.args.at;
        let space = self.client.namespace(namespace);
        let put = || {
            space
                .put(key.clone(), self.value.clone())
                .lease(self.lease.get())
                .if_absent()
        };
        let mut outage = Outage::new("the registration", self.output);

        loop {
            space.wait_until_missing(key.clone()).await;

            // If the lease is gone too, store the key under a new one.
            let stored = async {
                match put().await {
                    Err(Error::Rejected(Rejection::LeaseNotFound { .. })) => {
                        self.lease
                            .set(self.client.grant_lease(self.args.ttl).await?.id);
                        put().await
                    }
                    stored => stored,
                }
            };

            match stored.await {
                Ok(_) => {
                    outage.over();
                    self.output
                        .note(format!("key {} was gone, and is stored again", quote(key)));
                }
                // The key exists again. Keep its value, because it may belong to another process.
                Err(Error::Rejected(Rejection::ConditionFailed { .. })) => {}
                Err(error) => outage.note(&error),
            }

            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn remove(self) -> Result<(), Error> {
        match self.client.revoke_lease(self.lease.get()).await {
            Ok(_) | Err(Error::Rejected(Rejection::LeaseNotFound { .. })) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
