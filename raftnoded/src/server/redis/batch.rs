//! Collects the commands that one connection has sent together, and writes their replies in order.
//!
//! Each command is planned as steps, and a [`Call`] that makes its reply from their results. Some commands know their
//! reply at once. The batch for `SET a 1`, `PING` and `MGET a b` is:
//!
//! ```text
//! steps:    put a, get a, get b
//! replies:  Waiting (1 step), Ready (PONG), Waiting (2 steps)
//! ends:     1, 3
//! ```
//!
//! [`Batch::finish`] goes through the replies, and a [`Fetcher`] gets the results that they wait for.
//!
//! # Invariants
//!
//! Each command gets one reply, in the order of the commands.

use std::{io, mem};

use futures::future::join_all;

use super::{
    context::Context,
    fetch::Fetcher,
    limits::MAX_BYTES,
    outcome::Failed,
    steps::{Pending, answer},
};
use crate::{
    redis::{
        commands::{Call, Results, Steps},
        reply::{Reply, Version},
    },
    service::budget::Use,
};

/// Commands with their replies in order.
#[derive(Default)]
pub(super) struct Batch {
    /// The MSETs before all other commands. Each stores all its keys or none.
    stores: Vec<(Version, Call, Steps)>,
    steps: Steps,
    /// Each has the version of the protocol at its command, because HELLO can change it.
    replies: Vec<(Version, Pending)>,
    /// The position after the last step of each command.
    ends: Vec<usize>,
    /// The size of the replies that are known already.
    ready_bytes: usize,
}

impl Batch {
    /// Creates a batch with room for commands of one step each.
    pub(super) fn with_capacity(commands: usize) -> Self {
        Self {
            steps: Steps::with_capacity(commands),
            replies: Vec::with_capacity(commands),
            ends: Vec::with_capacity(commands),
            ..Self::default()
        }
    }

    pub(super) fn steps(&self) -> &Steps {
        &self.steps
    }

    /// Returns the steps, so that those of the next command can be added. [`push`](Self::push) must follow.
    pub(super) fn steps_mut(&mut self) -> &mut Steps {
        &mut self.steps
    }

    /// Adds a command after its steps were added.
    pub(super) fn push(&mut self, version: Version, pending: Pending) {
        match &pending {
            Pending::Ready(reply) => self.ready_bytes += reply.size(),
            Pending::Waiting(_) => self.ends.push(self.steps.len()),
        }
        self.replies.push((version, pending));
    }

    /// Adds an MSET that fits in a transaction. The batch must have no other commands.
    pub(super) fn push_store(&mut self, version: Version, call: Call, steps: Steps) {
        debug_assert!(
            self.has_only_stores(),
            "an MSET would pass earlier commands"
        );
        self.stores.push((version, call, steps));
    }

    pub(super) fn has_only_stores(&self) -> bool {
        self.replies.is_empty()
    }

    /// Returns whether the replies that are known already should be sent.
    pub(super) fn is_full(&self) -> bool {
        self.ready_bytes > MAX_BYTES
    }

    /// Runs the steps, and writes the replies. The batch is empty afterwards.
    pub(super) async fn finish(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let batch = mem::take(self);
        if !batch.stores.is_empty() {
            // Boxed to keep the connection's future small.
            Box::pin(store_all(context, batch.stores)).await?;
        }

        let mut fetcher = Fetcher::new(batch.steps, batch.ends);
        let mut next_step = 0;
        // After a failure, no more steps run. Each command that needs results gets the same error.
        let mut failure: Option<Reply> = None;

        for (version, pending) in batch.replies {
            let reply = match (pending, &failure) {
                (Pending::Ready(reply), _) => reply,
                (Pending::Waiting(_), Some(failure)) => failure.clone(),
                (Pending::Waiting(call), None) => {
                    let command = next_step..next_step + call.steps;
                    next_step = command.end;

                    // Usually the request for an earlier command has brought these results, too.
                    let fetched = match fetcher.has_plain_results(&command) {
                        true => Ok(None),
                        false => fetcher.fetch_or_refuse(context, command).await,
                    };

                    match fetched {
                        Ok(None) => answer(context, call, fetcher.results()).await?,
                        Ok(Some(refusal)) => refusal,
                        Err(Failed::Reply(reply)) => failure.insert(reply).clone(),
                        Err(Failed::Connection(error)) => return Err(error),
                    }
                }
            };

            // Count the reply before releasing the results. Otherwise the connection would lose its overdraft in
            // between.
            context.link.usage.hold(Use::Reply, reply.size());
            if fetcher.results().0.is_empty() {
                context.link.usage.hold(Use::Results, 0);
            }
            context.link.reply(reply, version).await?;
        }

        context.link.usage.hold(Use::Reply, 0);
        context.link.usage.hold(Use::Results, 0);
        Ok(())
    }
}

/// Runs MSETs in order, and writes their replies. They share requests.
async fn store_all(
    context: &mut Context<'_>,
    stores: Vec<(Version, Call, Steps)>,
) -> io::Result<()> {
    let (backend, id) = (context.backend().clone(), context.session.origin.id);
    let pipeline = backend.pipeline_for(&context.session.settings.namespace);

    // Submit all before waiting for the first.
    let queued = stores.into_iter().map(|(version, call, steps)| {
        let bytes = steps.size(0..steps.len());
        let stored = pipeline.store(id, steps.into_vec(), bytes);
        async move { (version, call, stored.await) }
    });

    for (version, call, stored) in context.attend(join_all(queued.collect::<Vec<_>>())).await? {
        let reply = match stored {
            Ok(results) => answer(context, call, &mut Results(results.into())).await?,
            Err(error) => Reply::from(&error),
        };
        context.link.reply(reply, version).await?;
    }

    context.link.usage.resume();
    Ok(())
}
