//! Blocking commands. They wait on the member of their client, and nothing about them is replicated.
//!
//! Each attempt is an ordinary write or read, so a new leader returns the same element to a retry. The timeout
//! of the command counts only between attempts.
//!
//! Commands that take an element wait in [`Lines`], so that they do not all try at once.
//!
//! An unfit member closes the connection of a command that waits, but not during a pop. The leader may have that pop
//! already, and its element would be lost.
//!
//! # Caveats
//!
//! - The order of the line holds on one member, and a new command does not wait for it.
//! - If the member dies after a pop is committed, the client does not get the element.

use std::{future::pending, io, time::Duration};

use bytes::Bytes;
use common::{Error, types::CollectionKind};
use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use raftnoded_state::hub::Guard;
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    commands::replicas,
    context::Context,
    fetch::run_alone,
    lines::{Lines, Ticket},
    outcome::{Outcome, aborted, dismissed},
    pubsub::deliver,
};
use crate::redis::{
    commands::{Awaited, Draft},
    reply::Reply,
};

/// The longest pause of WAIT between two questions to the other members.
const MAX_POLL: Duration = Duration::from_millis(200);

/// Why a command stops waiting.
#[derive(PartialEq, Eq)]
enum Woken {
    Changed,
    TimedOut,
}

fn is_nothing(reply: &Reply) -> bool {
    matches!(reply, Reply::Null | Reply::NullArray)
}

/// A command such as BLPOP or XREAD, which waits until its keys have something.
pub(super) struct BlockingCommand<'a> {
    lines: &'a Lines,
    awaited: Awaited,
    /// The steps of one attempt.
    draft: Draft,
    deadline: Option<Instant>,
}

impl<'a> BlockingCommand<'a> {
    /// Starts the timeout of a command.
    pub(super) fn new(lines: &'a Lines, awaited: Awaited, draft: Draft) -> Self {
        let deadline = awaited
            .timeout
            .and_then(|timeout| Instant::now().checked_add(timeout));
        Self {
            lines,
            awaited,
            draft,
            deadline,
        }
    }

    /// Repeats the command until it has a result, or its time is up.
    pub(super) async fn run(self, context: &mut Context<'_>) -> Outcome<Reply> {
        let only_reads =
            matches!(self.awaited.kind, CollectionKind::Stream) && self.awaited.group.is_none();
        if !only_reads {
            return self.await_element(context).await;
        }

        // A reader takes nothing, so an unfit member may send it away at any moment.
        let service = context.service();
        let stay = context.session.origin.stay();
        let reading = Box::pin(self.await_items(context));
        service
            .fitness()
            .wait(stay, reading)
            .await
            .map_err(dismissed)?
    }

    /// Waits in the lines of the keys, and tries to take an element whenever one may be there.
    async fn await_element(self, context: &mut Context<'_>) -> Outcome<Reply> {
        let Self {
            lines,
            awaited,
            draft,
            deadline,
        } = self;
        let service = context.service();
        let namespace = context.session.settings.namespace.clone();

        let mut reply = pop(context, draft.clone()).await?;
        if !is_nothing(&reply) {
            return Ok(reply);
        }

        let name = |key: &Bytes| {
            (
                namespace.clone(),
                awaited.kind.as_str(),
                Bytes::copy_from_slice(key),
                awaited.group.as_deref().map(Bytes::copy_from_slice),
            )
        };
        let ticket = lines.enter(awaited.keys.iter().map(name).collect());

        let mut woken = Woken::Changed;
        while woken != Woken::TimedOut {
            let mut is_due = ticket.take_call();
            let mut guards = Vec::new();
            for name @ (_, _, key, group) in ticket.led() {
                // Guard the key before counting its elements, so that no change in between is missed.
                guards.push(service.hub()?.guard(&namespace, key.clone()));
                let available = match group {
                    // All consumers of a group that is gone get an error.
                    Some(group) => service
                        .stale_backlog(&namespace, key, group)
                        .unwrap_or(u64::MAX),
                    None => service.stale_length(&namespace, key, awaited.kind),
                };
                if let Some(others) = available.checked_sub(1) {
                    ticket.call(name, others);
                    is_due = true;
                }
            }

            if is_due {
                reply = pop(context, draft.clone()).await?;
                if !is_nothing(&reply) {
                    return Ok(reply);
                }
            }
            woken = await_change(context, guards, &ticket, deadline).await?;
        }
        Ok(Reply::NullArray)
    }

    /// Readers take nothing away, so each one watches its keys.
    async fn await_items(self, context: &mut Context<'_>) -> Outcome<Reply> {
        let Self {
            lines,
            awaited,
            mut draft,
            deadline,
        } = self;
        let service = context.service();
        let namespace = context.session.settings.namespace.clone();

        // Replace each `$` by the last id of its stream, so that all attempts read from the same position.
        for (id, key) in awaited.latest {
            match run_alone(context, Draft::last_id(draft.argument(key).clone())).await? {
                Reply::Bytes(last) => *draft.argument(id) = last,
                error => return Ok(error),
            }
        }

        let mut ticket = None;
        loop {
            let hub = service.hub()?;
            let guards = awaited
                .keys
                .iter()
                .map(|key| hub.guard(&namespace, Bytes::copy_from_slice(key)));
            let guards = guards.collect();
            let reply = run_alone(context, draft.clone()).await?;

            // A key of another type has no items for a command that already waits.
            if !(is_nothing(&reply) || (ticket.is_some() && reply.is_wrong_type())) {
                return Ok(reply);
            }

            let ticket = ticket.get_or_insert_with(|| lines.enter(Vec::new()));
            if await_change(context, guards, ticket, deadline).await? == Woken::TimedOut {
                return Ok(Reply::NullArray);
            }
        }
    }
}

/// Makes an attempt that may take an element. Without a leader it is not sent, so the client can still be sent away.
async fn pop(context: &mut Context<'_>, draft: Draft) -> Outcome<Reply> {
    context.await_leader().await?;
    // The command may have waited in the socket of a member that hung.
    if context.link.closed().now_or_never().is_some() {
        return Err(aborted("a blocked client has left").into());
    }
    run_alone(context, draft).await
}

/// Runs WAIT. It asks the other members only if the client wants more than a majority.
pub(super) async fn await_replicas(
    context: &mut Context<'_>,
    lines: &Lines,
    wanted: i64,
    timeout: Option<Duration>,
) -> Outcome<Reply> {
    let mut count = replicas(&context.session);
    if wanted <= count {
        return Ok(Reply::Integer(count));
    }

    let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
    let service = context.service();
    let counting = async {
        let revision = service.current_hub().await?.published();
        let mut pause = Duration::from_millis(1);
        loop {
            let others = service.census().survey(|_| true).await?;
            let reports = others.iter().filter_map(|other| other.report.as_ref());
            let current = reports.filter(|report| report.status.applied >= revision);
            count = count.max(current.count() as i64);
            if count >= wanted {
                return Ok::<_, Error>(());
            }
            sleep(pause).await;
            pause = MAX_POLL.min(2 * pause);
        }
    };

    let ticket = lines.enter(Vec::new());
    let mut failure = None;
    let counting = async {
        failure = counting.await.err();
        ticket.wake();
        pending().await
    };

    // Only the count is cancelled, because the other branch may be writing a message.
    tokio::select! {
        woken = await_change(context, Vec::new(), &ticket, deadline) => woken?,
        never = counting => never,
    };
    failure.map_or(Ok(Reply::Integer(count)), |error| Err(error.into()))
}

/// Waits for a change or the timeout, and delivers messages. Fails if the client disconnects or the member is unfit.
async fn await_change(
    context: &mut Context<'_>,
    guards: Vec<Guard>,
    ticket: &Ticket<'_>,
    deadline: Option<Instant>,
) -> io::Result<Woken> {
    let mut changes: FuturesUnordered<_> = guards.into_iter().map(Guard::changed).collect();
    let (service, stay) = (context.service(), context.session.origin.stay());

    let woken = loop {
        let timed_out = async {
            match deadline {
                Some(deadline) => sleep_until(deadline).await,
                None => pending().await,
            }
        };
        let woken = async {
            tokio::select! {
                biased;
                () = timed_out => Woken::TimedOut,
                Some(()) = changes.next() => Woken::Changed,
                () = ticket.woken() => Woken::Changed,
            }
        };
        tokio::select! {
            biased;
            closed = context.link.closed() => return closed.and(Err(aborted("a blocked client has left"))),
            woken = service.fitness().wait(stay, woken) => break woken.map_err(dismissed)?,
            due = context.session.await_message() => due?,
        }
        deliver(context).await?;
    };
    context.link.usage.resume();
    Ok(woken)
}
