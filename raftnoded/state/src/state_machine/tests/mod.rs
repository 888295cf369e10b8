//! Random commands against a plain model, and damage of every kind, on every engine.

mod actions;
mod basics;
mod bitmaps;
mod bloom;
mod budget;
mod caches;
mod collections;
mod cost;
mod damage;
mod databases;
mod dates;
mod erase;
mod etcd;
mod folders;
mod groups;
mod history;
mod invariants;
mod kept;
mod large_change;
mod level;
mod live;
mod model;
mod moments;
mod moves;
mod outages;
mod proposal;
mod queues;
mod random;
mod recent;
mod rehearsal;
mod released;
mod reports;
mod retention;
mod schedule;
mod settings;
mod shrinking;
mod snapshot;
mod value_types;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use common::token::TokenId;
use common::{
    BloomFilter, HyperLogLog,
    protocol::{Command, Outcome, Run, RunReply, Step, StepResult},
    snapshot::{Part, SNAPSHOT_VERSION},
    types::*,
};
use raftnoded_base::engine::testing::{TestEngine, engines};
use raftnoded_base::engine::{Batch, Engine, EngineError, Reader, Slice, Writes};

use super::{
    Event, LargeChange,
    apply::retry,
    layout::{
        keys, namespace,
        record::{self, scan},
        time,
    },
    *,
};

const CLUSTER: u128 = 0x0123_4567_89ab_cdef_0011_2233_4455_6677;

/// The limit of edited values.
const MAX_VALUE_BYTES: u64 = 400;

/// A log entry.
#[derive(Debug, Clone, PartialEq)]
struct Request {
    now: u64,
    tag: Option<Tag>,
    create_namespaces: bool,
    author: Author,
    work: Work,
}

#[derive(Debug, Clone, PartialEq)]
enum Work {
    Command(Command),
    Upkeep(Upkeep),
}

impl Request {
    fn new(now: u64, work: Work) -> Self {
        Self {
            now,
            tag: None,
            create_namespaces: true,
            author: Author::default(),
            work,
        }
    }

    fn policy(&self) -> Policy {
        Policy {
            create_namespaces: self.create_namespaces,
            max_value_bytes: MAX_VALUE_BYTES,
            room: None,
            scale: raftnoded_base::limits::Scale::SMALL,
        }
    }

    fn decoded(&self) -> Proposal {
        let mut bytes = match &self.work {
            Work::Command(command) => encode(command, self.tag, self.policy(), self.author),
            Work::Upkeep(upkeep) => upkeep.encode(),
        };
        stamp(&mut bytes, self.now, self.now);
        Proposal::decode(&bytes).unwrap()
    }
}

/// A store on an engine.
struct Store {
    engine: TestEngine,
    /// The log index of the last command.
    index: u64,
    /// The time stamped on the next command.
    now: u64,
    /// How far the date of the next command is ahead of that time.
    epoch: u64,
    /// The room that the leader gives each command.
    room: Option<u64>,
    /// The number of keys above which a change is a large change.
    max_small_keys: u32,
    /// The events since the last time they were taken.
    events: Vec<Event>,
}

impl Store {
    fn new(engine: TestEngine) -> Self {
        let store = Self {
            engine,
            index: 0,
            now: 0,
            epoch: 0,
            room: None,
            max_small_keys: raftnoded_base::limits::PIECE_KEYS,
            events: Vec::new(),
        };
        let mut batch = Batch::new(&**store.engine());
        initialize(&mut batch).unwrap();
        let writes = batch.into_writes();
        store.engine().write(writes).unwrap();
        store
    }

    fn on_every_engine() -> Vec<Self> {
        engines().into_iter().map(Self::new).collect()
    }

    fn engine(&self) -> &Arc<dyn Engine> {
        self.engine.get()
    }

    /// Applies log entries without tags in one batch.
    fn apply(&mut self, work: &[Work]) -> Vec<Reply> {
        let request = |work: &Work| Request::new(self.now, work.clone());
        let requests: Vec<_> = work.iter().map(request).collect();
        self.run(&requests)
    }

    /// Applies log entries in one batch.
    fn run(&mut self, requests: &[Request]) -> Vec<Reply> {
        let mut applier = Applier::new(&**self.engine.get()).unwrap();
        applier.store().max_small_keys = self.max_small_keys;
        let mut replies = Vec::new();
        for request in requests {
            self.index += 1;
            let mut proposal = request.decoded();
            proposal.date += self.epoch;
            if let Action::Write { policy, .. } = &mut proposal.action {
                policy.room = self.room;
            }
            let before = applier.store().batch.writes().clone();
            let told = applier.store().events.savepoint();
            let reply = applier.apply(self.index, proposal).unwrap();
            if reply.is_err() {
                let after = applier.store();
                assert_eq!(after.events.savepoint(), told, "a refusal has events");
                check_untouched(&before, after.batch.writes());
            }
            replies.push(reply);
        }
        let position = Position {
            term: 1,
            index: self.index,
        };
        let Applied { writes, events, .. } = applier.finish(Some(position));
        self.engine.get().write(writes).unwrap();
        self.events.extend(events);
        replies
    }

    /// The bytes of a snapshot of the state as it is now.
    fn save(&self) -> Vec<u8> {
        let mut writer = SnapshotWriter::new(self.engine().snapshot(), CLUSTER).unwrap();
        let mut stream = Vec::new();
        while let Some(chunk) = writer.next_chunk().unwrap() {
            stream.extend(chunk);
        }
        assert!(writer.next_chunk().unwrap().is_none());
        stream
    }

    fn restore(&mut self, stream: &[u8]) -> Result<Summary, SnapshotError> {
        let (header, summary) = restore(stream, &**self.engine(), Some(CLUSTER))?;
        self.index = header.applied.map_or(0, |position| position.index);
        Ok(summary)
    }
}

/// A rejected command may write only the time, the reply that is kept for its retries, and the changes of earlier commands.
fn check_untouched(before: &Writes, after: &Writes) {
    let changed = after.iter().filter(|(key, value)| {
        let mut earlier = before.iter();
        !earlier.any(|(other, old)| other == *key && old == *value)
    });
    for (key, _) in changed {
        let key = keys::Key::decode(key).unwrap();
        assert!(
            matches!(
                key,
                keys::Key::Session(_)
                    | keys::Key::Epoch
                    | keys::Key::Jumps
                    | keys::Key::History(_)
                    | keys::Key::Changes(..)
                    | keys::Key::Replaced(..)
                    | keys::Key::Reply(..)
                    | keys::Key::Outcome(_)
                    | keys::Key::Outcomes
                    | keys::Key::OutcomeEnd(..)
                    | keys::Key::Recent(..)
                    | keys::Key::SessionBytes(_)
                    | keys::Key::LargeReply(..)
                    | keys::Key::ReplyPiece(..)
            ),
            "a rejected command wrote {key}"
        );
    }
}

/// Returns a cluster that starts after a revision, at a date, without histories.
fn successor(index: u64, date: u64) -> Successor {
    Successor {
        header: Header {
            cluster_id: CLUSTER,
            layout: LAYOUT_VERSION,
            applied: Some(Position { term: 1, index }),
            membership: None,
        },
        date,
        survived: None,
        keeps_expired: false,
    }
}

fn list(state: &dyn Reader, list: &List, bytes: usize, now: u64) -> Result<ListReply, StoreError> {
    Ok(list_typed(state, list, bytes, now)?.page)
}

fn work(command: impl Into<Command>) -> Work {
    Work::Command(command.into())
}

fn raise(to: FeatureLevel) -> Work {
    work(Command::RaiseLevel(to))
}

fn expire(limit: u32) -> Work {
    Work::Upkeep(Upkeep::Expire { limit })
}

fn reclaim(limit: u32) -> Work {
    Work::Upkeep(Upkeep::Reclaim { limit })
}

fn ms(time: u64) -> Duration {
    Duration::from_millis(time)
}

fn put(namespace: &str, key: &[u8], value: &[u8]) -> Work {
    work(Put::new(namespace, key.to_vec(), value.to_vec()))
}

fn put_for(namespace: &str, key: &[u8], lifetime: Lifetime) -> Work {
    work(Put {
        lifetime,
        ..Put::new(namespace, key.to_vec(), "v")
    })
}

fn create(name: &str) -> Work {
    work(CreateNamespace {
        name: name.into(),
        ..CreateNamespace::default()
    })
}

fn delete_namespace(name: &str) -> Work {
    work(DeleteNamespace {
        name: name.into(),
        only_if_empty: false,
    })
}
