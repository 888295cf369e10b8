//! Simulated clients, each with its own user. They retry increments until they get a reply, with a session
//! or a random id. They send puts once, and they make linearizable reads. If the rights have changed since
//! a member checked them, an increment is sent again.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use common::{
    BloomFilter, HyperLogLog,
    protocol::Command,
    types::{
        AddItems, AddItemsReply, ChangeAccess, Edit, EditReply, Get, GrantMode, Grantee, Increment,
        Lifetime, OpenSession, Put, PutReply, SetGrants, Tag, ValueChange,
    },
};
use raftnoded_state::state_machine::{self, Author, DEFAULT_NAMESPACE, Outcome, Policy, Reply};
use rand::RngExt;
use tokio::{sync::oneshot, time::Instant};

use super::{
    invariants::Property,
    member::Member,
    mirror::command_digest,
    plan::Sabotage,
    runtime::Process,
    world::{Event, World},
};
use crate::types::errors::{ProposeError, ReadError};

/// How long a client waits for a reply.
const PATIENCE: Duration = Duration::from_millis(1_500);

/// Long enough that no session expires, even if clocks jump.
const SESSION_TTL: Duration = Duration::from_millis(1 << 50);

/// Keys that all clients write to.
const SHARED_KEYS: u64 = 8;

/// The result of a call.
pub(super) enum Answer {
    Write(Result<Reply, ProposeError>),
    /// The number that was read.
    Read(Result<u64, ReadError>),
    /// The member stopped before it replied.
    Lost,
}

/// A write, and how a member sent it to the log.
struct Write {
    command: Command,
    tag: Option<Tag>,
    /// The digest of each attempt, and the access revision of its check.
    sent: Vec<(u64, u64)>,
}

impl Write {
    fn new(command: impl Into<Command>, tag: Option<Tag>) -> Self {
        Self {
            command: command.into(),
            tag,
            sent: Vec::new(),
        }
    }

    /// Checks the rights with the state of a member, and returns the log entry.
    fn encode(&mut self, client: usize, world: &World, member: &Member) -> Vec<u8> {
        let access = state_machine::access_revision(&*member.engine).unwrap_or(0);
        let changes_rights = matches!(self.command, Command::ChangeAccess(_));
        let policy = Policy {
            max_value_bytes: 1 << 20,
            ..Policy::default()
        };
        world.with(|inner| {
            let unchecked = inner.plan.sabotage == Some(Sabotage::RightsAreNotChecked);
            let author = Author {
                // The operator of a member changes rights, and needs none.
                user: match changes_rights || unchecked {
                    true => 0,
                    false => client as u64 + 1,
                },
                is_admin: false,
                access,
            };
            let encoded = state_machine::encode(&self.command, self.tag, policy, author);
            let digest = command_digest(&encoded);
            self.sent.push((digest, access));
            if changes_rights {
                inner.invariants.changes_rights(digest);
            }
            encoded
        })
    }
}

/// A request of a client.
enum Call {
    /// Opens a session.
    Open(Write),
    /// Increments the counter of this client.
    Add(Write),
    /// Writes a unique value to a shared key, adds it to a shared sketch, or changes the rights.
    Put(Write),
    /// Reads the counter, which is at least this.
    Read(u64),
}

pub(super) struct Client {
    id: usize,
    session: Option<u64>,
    /// The number of acknowledged increments.
    added: u64,
    puts: u64,
    call: Option<Call>,
    /// The member that gets the next call.
    pub(super) at: Option<u64>,
    /// The number of successful calls.
    pub(super) done: u64,
}

impl Client {
    pub(super) fn new(id: usize) -> Self {
        Self {
            id,
            session: None,
            added: 0,
            puts: 0,
            call: None,
            at: None,
            done: 0,
        }
    }

    fn key(&self) -> Bytes {
        format!("number-{}", self.id).into()
    }

    /// Returns the next call.
    fn next_call(&mut self, world: &World) -> Call {
        let Some(session) = self.session else {
            return Call::Open(Write::new(OpenSession { ttl: SESSION_TTL }, None));
        };
        let (kind, key, lives) = world.with(|inner| {
            let rng = &mut inner.rng;
            let kind = rng.random_range(0..10);
            (
                kind,
                rng.random_range(0..SHARED_KEYS),
                rng.random_range(1..5_000),
            )
        });
        match kind {
            0..6 => {
                let add = Increment {
                    namespace: DEFAULT_NAMESPACE.to_owned(),
                    key: self.key(),
                    by: 1,
                    lifetime: Lifetime::Forever,
                };
                let seq = self.added + 1;
                let tag = if kind < 3 {
                    Tag::Once(world.with(|inner| inner.rng.random()))
                } else {
                    Tag::Session {
                        session,
                        seq,
                        first_unacked: seq,
                    }
                };
                let untagged =
                    world.with(|inner| inner.plan.sabotage) == Some(Sabotage::WritesAreDuplicated);
                Call::Add(Write::new(add, (!untagged).then_some(tag)))
            }
            6..8 => {
                self.puts += 1;
                let value = format!("{}-{}", self.id, self.puts);
                match lives % 8 {
                    0 | 4 => return Call::Put(Write::new(count(key, &value), None)),
                    1 | 5 => return Call::Put(Write::new(remember(key, value), None)),
                    2 => return Call::Put(Write::new(change_rights(value), None)),
                    _ => {}
                }
                let put = Put {
                    lifetime: if lives < 2_500 {
                        Lifetime::Ttl(Duration::from_millis(lives))
                    } else {
                        Lifetime::Forever
                    },
                    previous: true,
                    ..Put::new(DEFAULT_NAMESPACE, format!("shared-{key}"), value)
                };
                Call::Put(Write::new(put, None))
            }
            _ => Call::Read(self.added),
        }
    }

    /// Sends the call to a member. It runs in a task of the member's process, and its result is an
    /// event.
    pub(super) fn ask(&mut self, world: &Arc<World>, member: &Member, process: &Process) {
        let mut call = match self.call.take() {
            Some(call) => call,
            None => self.next_call(world),
        };
        let until = (Instant::now() + PATIENCE).into_std();
        let (sender, answer) = oneshot::channel();
        let may_repeat = matches!(call, Call::Add(_));
        match &mut call {
            Call::Open(write) | Call::Add(write) | Call::Put(write) => {
                let command = write.encode(self.id, world, member);
                // A client may retry early, and the network may deliver a request twice.
                if may_repeat && world.with(|inner| inner.rng.random_ratio(1, 8)) {
                    let (command, batcher) = (command.clone(), member.batcher.clone());
                    process.spawn(async move {
                        // The client gets only the reply to the other request.
                        let _ = batcher.propose(command, None, until).await;
                    });
                }
                let batcher = member.batcher.clone();
                process.spawn(async move {
                    let written = batcher.propose(command, None, until).await;
                    let _ = sender.send(Answer::Write(written));
                });
            }
            Call::Read(_) => {
                let (barrier, engine, key) = (
                    member.read_index.clone(),
                    Arc::clone(&member.engine),
                    self.key(),
                );
                let skips =
                    world.with(|inner| inner.plan.sabotage) == Some(Sabotage::ReadsSkipTheBarrier);
                process.spawn(async move {
                    let passed = if skips {
                        Ok(())
                    } else {
                        let waited = tokio::time::timeout(PATIENCE, barrier.wait()).await;
                        waited.unwrap_or(Err(ReadError::NoQuorum))
                    };
                    let found = passed.map(|()| {
                        let entry =
                            state_machine::get(&*engine, &Get::new(DEFAULT_NAMESPACE, key), 0);
                        let value = entry.ok().flatten().map(|entry| entry.value);
                        let text = value.and_then(|value| String::from_utf8(value.to_vec()).ok());
                        text.and_then(|text| text.parse().ok()).unwrap_or(0)
                    });
                    let _ = sender.send(Answer::Read(found));
                });
            }
        }
        self.call = Some(call);
        let (world, id) = (Arc::clone(world), self.id);
        // This task is not part of the process, so the client notices when the process ends.
        tokio::spawn(async move {
            let answer = answer.await.unwrap_or(Answer::Lost);
            world.with(|inner| inner.schedule(1, Event::Answer(id, answer)));
        });
    }

    /// Handles the result of the call.
    pub(super) fn receive(&mut self, world: &World, answer: Answer) {
        let Some(call) = self.call.take() else {
            return;
        };
        let id = self.id;
        match (call, answer) {
            (call, Answer::Write(Ok(Ok(outcome)))) => self.wrote(world, &call, outcome),
            (call, Answer::Write(Ok(Err(refusal)))) if refusal.is_outdated() => {
                world
                    .with(|inner| inner.note(format_args!("client {id}: the rights have changed")));
                self.call = Some(call).filter(|call| !matches!(call, Call::Put(_)));
            }
            (_, Answer::Write(Ok(Err(rejection)))) => world.with(|inner| {
                let detail = format!("client {id} was rejected: {rejection:?}");
                inner.invariants.violated(Property::ExactlyOnce, detail);
            }),
            (Call::Put(write), Answer::Write(Err(error))) => {
                world.with(|inner| inner.note(format_args!("client {id}: put {error:?}")));
                self.at = None;
                if !matches!(error, ProposeError::Unknown { .. })
                    && let Some((digest, _)) = write.sent.last()
                {
                    world.with(|inner| inner.invariants.refused(*digest));
                }
            }
            (Call::Read(floor), Answer::Read(Ok(found))) => {
                self.done += 1;
                world.with(|inner| {
                    inner.note(format_args!("client {id}: read {found}"));
                    if found < floor {
                        let detail = format!("client {id} reads {found} after {floor}");
                        inner.invariants.violated(Property::Linearizable, detail);
                    }
                });
            }
            (Call::Put(_) | Call::Read(_), _) => self.at = None,
            (call, answer) => {
                if let Answer::Write(Err(error)) = answer {
                    world.with(|inner| inner.note(format_args!("client {id}: {error:?}")));
                }
                self.at = None;
                self.call = Some(call);
            }
        }
    }

    fn wrote(&mut self, world: &World, call: &Call, outcome: Outcome) {
        self.done += 1;
        let id = self.id;
        let (revision, write) = match (call, outcome) {
            (Call::Open(write), Outcome::Session(id)) => {
                self.session = Some(id);
                (id, write)
            }
            (Call::Add(write), Outcome::Incremented(reply)) => {
                let (value, revision) = (reply.value, reply.revision);
                self.added += 1;
                let added = self.added;
                world.with(|inner| {
                    inner.note(format_args!("client {id}: added, {value} at {revision}"));
                    if u64::try_from(value) != Ok(added) {
                        let detail =
                            format!("client {id} added {added} times, which gives {value}");
                        inner.invariants.violated(Property::ExactlyOnce, detail);
                    }
                });
                (revision, write)
            }
            (
                Call::Put(write),
                Outcome::Access(revision)
                | Outcome::Put(PutReply { revision, .. })
                | Outcome::Edited(EditReply { revision, .. })
                | Outcome::ItemsAdded(AddItemsReply { revision, .. }),
            ) => {
                world.with(|inner| inner.note(format_args!("client {id}: put at {revision}")));
                (revision, write)
            }
            (_, outcome) => {
                let detail = format!("client {id} got an unexpected outcome: {outcome:?}");
                return world
                    .with(|inner| inner.invariants.violated(Property::Acknowledged, detail));
            }
        };
        world.with(|inner| inner.invariants.acknowledged(&write.sent, revision));
    }
}

/// Adds an element to a HyperLogLog.
fn count(key: u64, element: &str) -> Edit {
    let element: HyperLogLog = [element].into_iter().collect();
    Edit {
        namespace: DEFAULT_NAMESPACE.to_owned(),
        key: format!("visitors-{key}").into(),
        change: ValueChange::Merge(element.to_bytes().into()),
    }
}

/// Adds an item to a Bloom filter.
fn remember(key: u64, item: String) -> AddItems {
    AddItems {
        namespace: DEFAULT_NAMESPACE.to_owned(),
        key: format!("seen-{key}").into(),
        items: vec![item.into()],
        filter: Box::new(BloomFilter {
            // The same in every run.
            hash_key: (1, key),
            ..BloomFilter::small()
        }),
        condition: None,
    }
}

/// Creates a role, which changes the access revision like any change of rights.
fn change_rights(role: String) -> ChangeAccess {
    SetGrants {
        to: Grantee::Role(role),
        grants: Vec::new(),
        mode: GrantMode::Replace,
    }
    .into()
}
