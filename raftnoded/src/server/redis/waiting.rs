//! Blocking commands. They wait on the member of their client, and nothing about them is replicated.
//!
//! Each attempt is an ordinary write or read, so a new leader returns the same element to a retry. The timeout
//! of the command counts only between attempts.
//!
//! Pops wait in a line for each key, and consumers in one for each group. Only the first one watches the key. It calls as many others as the key has
//! elements, so one push costs one attempt on each member, however many clients wait.
//!
//! An unfit member closes the connection of a command that waits, but not during a pop. The leader may have that pop
//! already, and its element would be lost.
//!
//! # Caveats
//!
//! - The order of the line holds on one member, and a new command does not wait for it.
//! - If the member dies after a pop is committed, the client does not get the element.

use std::{
    collections::{BTreeMap, HashMap},
    future::pending,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use common::{Error, types::CollectionKind};
use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use raftnoded_state::hub::Guard;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, sleep_until},
};

use super::{
    Outcome,
    attend::{aborted, dismissed},
    commands::replicas,
    connection::Connection,
};
use crate::redis::{
    commands::{Awaited, Draft},
    reply::Reply,
};

/// The longest pause of WAIT between two questions to the other members.
const MAX_POLL: Duration = Duration::from_millis(200);

/// A namespace, the name of a type, a key, and a consumer group.
type Name = (String, &'static str, Bytes, Option<Bytes>);

#[derive(Default)]
struct Waiter {
    wake: Notify,
    /// Whether an element may be there for it.
    is_called: AtomicBool,
}

/// The commands that wait on this member.
#[derive(Default)]
pub(super) struct Lines {
    lines: Mutex<HashMap<Name, BTreeMap<u64, Arc<Waiter>>>>,
    next: AtomicU64,
    blocked: AtomicUsize,
}

impl Lines {
    /// Returns the number of blocked clients.
    pub(super) fn blocked(&self) -> usize {
        self.blocked.load(Relaxed)
    }

    fn enter(&self, names: Vec<Name>) -> Place<'_> {
        let (id, waiter) = (self.next.fetch_add(1, Relaxed), Arc::<Waiter>::default());
        let mut lines = self.lines.lock();
        for name in &names {
            lines
                .entry(name.clone())
                .or_default()
                .insert(id, Arc::clone(&waiter));
        }
        self.blocked.fetch_add(1, Relaxed);
        Place {
            lines: self,
            names,
            id,
            waiter,
        }
    }
}

/// The place of a command in the lines of its keys.
struct Place<'a> {
    lines: &'a Lines,
    names: Vec<Name>,
    id: u64,
    waiter: Arc<Waiter>,
}

impl Place<'_> {
    /// Returns the lines in which it is the first.
    fn led(&self) -> Vec<&Name> {
        let lines = self.lines.lines.lock();
        let first = |name: &Name| lines.get(name).and_then(|line| line.keys().next().copied());
        self.names
            .iter()
            .filter(|name| first(name) == Some(self.id))
            .collect()
    }

    /// Calls the commands behind it.
    fn call(&self, name: &Name, count: u64) {
        let lines = self.lines.lines.lock();
        let behind = lines
            .get(name)
            .into_iter()
            .flat_map(BTreeMap::values)
            .skip(1);
        for waiter in behind.take(usize::try_from(count).unwrap_or(usize::MAX)) {
            waiter.is_called.store(true, Relaxed);
            waiter.wake.notify_one();
        }
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut lines = self.lines.lines.lock();
        for name in &self.names {
            let Some(line) = lines.get_mut(name) else {
                continue;
            };
            line.remove(&self.id);
            match line.first_key_value() {
                Some((next, waiter)) if *next > self.id => waiter.wake.notify_one(),
                Some(_) => {}
                None => drop(lines.remove(name)),
            }
        }
        self.lines.blocked.fetch_sub(1, Relaxed);
    }
}

/// Why a command stops waiting.
#[derive(PartialEq, Eq)]
enum Woken {
    Changed,
    TimedOut,
}

fn is_nothing(reply: &Reply) -> bool {
    matches!(reply, Reply::Null | Reply::NullArray)
}

impl Connection<'_> {
    /// Repeats a command until it has a result, or its time is up.
    pub(super) async fn block(&mut self, awaited: Awaited, draft: Draft) -> Outcome<Reply> {
        let deadline = awaited
            .timeout
            .and_then(|it| Instant::now().checked_add(it));
        match awaited.kind {
            CollectionKind::Stream if awaited.group.is_none() => {
                let (service, stay) = (&self.server.gateway.service, self.session.origin.stay());
                let reading = Box::pin(self.await_items(awaited, draft, deadline));
                service
                    .fitness()
                    .wait(stay, reading)
                    .await
                    .map_err(dismissed)?
            }
            _ => self.await_element(awaited, draft, deadline).await,
        }
    }

    async fn await_element(
        &mut self,
        awaited: Awaited,
        draft: Draft,
        deadline: Option<Instant>,
    ) -> Outcome<Reply> {
        let service = &self.server.gateway.service;
        let namespace = self.session.settings.namespace.clone();
        let mut reply = self.pop(draft.clone()).await?;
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
        let place = self
            .server
            .lines
            .enter(awaited.keys.iter().map(name).collect());
        let mut woken = Woken::Changed;
        while woken != Woken::TimedOut {
            let mut is_due = place.waiter.is_called.swap(false, Relaxed);
            let mut guards = Vec::new();
            for name @ (_, _, key, group) in place.led() {
                // First the guard: the state may change in between.
                guards.push(service.hub()?.guard(&namespace, key.clone()));
                let available = match group {
                    // All consumers of a group that is gone get an error.
                    Some(group) => service
                        .stale_backlog(&namespace, key, group)
                        .unwrap_or(u64::MAX),
                    None => service.stale_length(&namespace, key, awaited.kind),
                };
                if let Some(others) = available.checked_sub(1) {
                    place.call(name, others);
                    is_due = true;
                }
            }
            if is_due {
                reply = self.pop(draft.clone()).await?;
                if !is_nothing(&reply) {
                    return Ok(reply);
                }
            }
            woken = self.sleep(guards, &place, deadline).await?;
        }
        Ok(Reply::NullArray)
    }

    /// Makes an attempt that may take an element. Without a leader it is not sent, so the client can still be sent away.
    async fn pop(&mut self, draft: Draft) -> Outcome<Reply> {
        self.await_leader().await?;
        // The command may have waited in the socket of a member that hung.
        if self.link.closed().now_or_never().is_some() {
            return Err(aborted("a blocked client has left").into());
        }
        self.run_alone(draft).await
    }

    /// Readers take nothing away, so each one watches its keys.
    async fn await_items(
        &mut self,
        awaited: Awaited,
        mut draft: Draft,
        deadline: Option<Instant>,
    ) -> Outcome<Reply> {
        let service = &self.server.gateway.service;
        let namespace = self.session.settings.namespace.clone();
        for (id, key) in awaited.latest {
            match self
                .run_alone(Draft::last_id(draft.argument(key).clone()))
                .await?
            {
                Reply::Bytes(last) => *draft.argument(id) = last,
                error => return Ok(error),
            }
        }
        let mut place = None;
        loop {
            let hub = service.hub()?;
            let guards = awaited
                .keys
                .iter()
                .map(|key| hub.guard(&namespace, Bytes::copy_from_slice(key)));
            let guards = guards.collect();
            let reply = self.run_alone(draft.clone()).await?;
            // A key of another type has no items for a command that already waits.
            if !(is_nothing(&reply) || (place.is_some() && reply.is_wrong_type())) {
                return Ok(reply);
            }
            let place = place.get_or_insert_with(|| self.server.lines.enter(Vec::new()));
            if self.sleep(guards, place, deadline).await? == Woken::TimedOut {
                return Ok(Reply::NullArray);
            }
        }
    }

    /// Runs WAIT. It asks the other members only if the client wants more than a majority.
    pub(super) async fn await_replicas(
        &mut self,
        wanted: i64,
        timeout: Option<Duration>,
    ) -> Outcome<Reply> {
        let (server, mut count) = (self.server, replicas(&self.session));
        if wanted <= count {
            return Ok(Reply::Integer(count));
        }
        let deadline = timeout.and_then(|it| Instant::now().checked_add(it));
        let service = &server.gateway.service;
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
        let place = server.lines.enter(Vec::new());
        let mut failure = None;
        let counting = async {
            failure = counting.await.err();
            place.waiter.wake.notify_one();
            pending().await
        };
        // Only the count is cancelled, because the sleep may be writing a message.
        tokio::select! {
            woken = self.sleep(Vec::new(), &place, deadline) => woken?,
            never = counting => never,
        };
        failure.map_or(Ok(Reply::Integer(count)), |error| Err(error.into()))
    }

    /// Waits for a change or the timeout, and delivers messages. Fails if the client disconnects or the member is unfit.
    async fn sleep(
        &mut self,
        guards: Vec<Guard>,
        place: &Place<'_>,
        deadline: Option<Instant>,
    ) -> io::Result<Woken> {
        let mut changes: FuturesUnordered<_> = guards.into_iter().map(Guard::changed).collect();
        let (service, stay) = (&self.server.gateway.service, self.session.origin.stay());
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
                    () = place.waiter.wake.notified() => Woken::Changed,
                }
            };
            tokio::select! {
                biased;
                closed = self.link.closed() => return closed.and(Err(aborted("a blocked client has left"))),
                woken = service.fitness().wait(stay, woken) => break woken.map_err(dismissed)?,
                due = self.session.await_message() => due?,
            }
            self.deliver().await?;
        };
        self.link.usage.resume();
        Ok(woken)
    }
}
