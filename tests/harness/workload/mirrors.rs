//! Mirrors of an etcd namespace: a list plus the events up to a progress notification equals the list at that revision.
//!
//! A mirror moves from member to member, and resumes its watch there. [`Groups`] adds changes of several keys to those of
//! the registers.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
};

use bytes::Bytes;
use parking_lot::Mutex;
use rand::RngExt;
use tokio::{task::JoinSet, time::sleep};

use super::{Caller, Checked, PAUSE, TIMEOUT, Workload};
use crate::harness::grpc::{Failed, Grpc, messages::*};

/// The number of keys that appear and vanish together.
const GROUP: usize = 3;

/// The number of comparisons after which a mirror moves to the next member.
const STAY: usize = 10;

/// Writes groups of keys with a lease. Each expires, is revoked, or is deleted by its prefix.
#[derive(Default)]
pub(super) struct Groups(AtomicI64);

impl Groups {
    async fn write(&self, client: &Grpc, choice: u32) -> Result<(), Failed> {
        let id = self.0.fetch_add(1, Ordering::Relaxed) + 1;
        client.call(Grant { id, ttl: 2 }).await?;
        let put = |number| Put::new(format!("g{id}/{number}"), "v").with_lease(id);
        let revision = client
            .call(Txn::of((0..GROUP).map(put)))
            .await?
            .header
            .revision;
        match choice {
            0 => client
                .call(Compact {
                    revision: revision - 200,
                })
                .await
                .map(drop),
            1..5 => client.call(Revoke { id }).await.map(drop),
            5..9 => client
                .call(Delete::prefix(&format!("g{id}/")))
                .await
                .map(drop),
            _ => client.call(KeepAlive { id }).await.map(drop),
        }
    }
}

impl Workload for Groups {
    async fn work(&self, caller: &mut Caller) -> bool {
        let choice = caller.rng.random_range(0..15);
        self.write(caller.grpc(), choice).await.is_ok()
    }
}

/// The keys at a revision.
#[derive(Default, PartialEq)]
struct State {
    revision: i64,
    pairs: BTreeMap<Bytes, Pair>,
}

impl State {
    async fn list(client: &Grpc, revision: i64) -> Result<Self, Failed> {
        let (all, mut pairs) = (Range::prefix(""), BTreeMap::new());
        let add = |page: Page| pairs.extend(page.pairs.into_iter().map(|it| (it.key.clone(), it)));
        let revision = client
            .pages(
                Range {
                    limit: 7,
                    revision,
                    ..all
                },
                add,
            )
            .await?;
        Ok(Self { revision, pairs })
    }

    /// Applies the events of one revision.
    fn apply(&mut self, events: &[Event]) -> Result<(), String> {
        let before = std::mem::replace(&mut self.revision, events[0].pair.revision);
        if self.revision <= before {
            return Err(format!("{events:?} follows revision {before}"));
        }
        for Event {
            is_delete,
            pair,
            previous,
        } in events
        {
            let replaced = match is_delete {
                true => self.pairs.remove(&pair.key),
                false => self.pairs.insert(pair.key.clone(), pair.clone()),
            };
            if replaced != *previous {
                return Err(format!(
                    "{pair:?} replaces {replaced:?}, but names {previous:?}"
                ));
            }
        }
        let mut groups = events.chunk_by(|a, b| {
            a.pair.key.split_last().map(|it| it.1) == b.pair.key.split_last().map(|it| it.1)
        });
        match groups.find(|it| it[0].pair.key.starts_with(b"g") && it.len() != GROUP) {
            Some(part) => Err(format!("only a part of a group changes: {part:?}")),
            None => Ok(()),
        }
    }
}

/// Follows one member for a while. The state is `None` if the mirror must list the keys again.
async fn follow(
    client: &Grpc,
    state: &mut Option<State>,
    checked: &Mutex<Checked>,
) -> Result<(), Failed> {
    let own = match state {
        Some(own) => own,
        None => state.insert(State::list(client, 0).await?),
    };
    let watch = Watch {
        start: own.revision + 1,
        previous: true,
        ..Watch::prefix("")
    };
    let mut stream = client.watch(watch).await?;
    for _ in 0..STAY {
        sleep(PAUSE).await;
        stream.send(WatchRequest::PROGRESS);
        let mut notice = stream.next().await?;
        while !notice.events.is_empty() {
            checked.lock().changes += notice.events.len();
            let revisions = notice
                .events
                .chunk_by(|a, b| a.pair.revision == b.pair.revision);
            checked
                .lock()
                .violations
                .extend(revisions.filter_map(|it| own.apply(it).err()));
            notice = stream.next().await?;
        }
        if notice.canceled {
            *state = None;
            return Ok(());
        }
        let before = std::mem::replace(&mut own.revision, notice.header.revision);
        let listed = State::list(client, own.revision).await?;
        let checked = &mut checked.lock();
        checked.calls += 1;
        if own.revision < before || listed != *own {
            let (revision, listed, own) = (own.revision, listed.pairs, &own.pairs);
            let difference = format!(
                "after {before}, revision {revision} lists {listed:?}, but the events give {own:?}"
            );
            checked.violations.push(difference);
        }
    }
    Ok(())
}

/// One mirror for each member.
pub(super) struct Mirrors {
    checked: Arc<Mutex<Checked>>,
    tasks: JoinSet<()>,
}

impl Mirrors {
    pub(super) fn start(addresses: &[String]) -> Self {
        let clients = addresses
            .iter()
            .map(|it| Grpc::new(it).with_timeout(TIMEOUT));
        let (clients, checked) = (Vec::from_iter(clients), Arc::default());
        let mirror = |first| {
            let (clients, checked) = (clients.clone(), Arc::clone(&checked));
            async move {
                let mut state = None;
                for next in first.. {
                    let client: &Grpc = &clients[next % clients.len()];
                    if follow(client, &mut state, &checked).await.is_err() {
                        sleep(PAUSE).await;
                    }
                }
            }
        };
        let tasks = (0..clients.len()).map(mirror).collect();
        Self { checked, tasks }
    }

    /// Ends the mirrors, and returns what they have found.
    pub(super) async fn finish(mut self) -> Checked {
        self.tasks.abort_all();
        while let Some(ended) = self.tasks.join_next().await {
            let panic = ended.err().filter(|it| it.is_panic());
            self.checked
                .lock()
                .violations
                .extend(panic.map(|it| it.to_string()));
        }
        let mut checked = std::mem::take(&mut *self.checked.lock());
        if checked.calls < STAY || checked.changes == 0 {
            checked
                .violations
                .push("the mirrors have compared almost nothing".to_owned());
        }
        checked
    }
}
