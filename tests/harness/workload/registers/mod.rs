//! Registers: ten keys with put, get, delete and compare-and-swap, each linearizable on its own.
//!
//! Every value is written only once, so a value identifies its write. Comparing revisions is therefore
//! equivalent to comparing values, and both are used.

mod check;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use common::{
    Error, Rejection,
    types::{
        Comparison, Condition, Delete, Entry, Get, Lifetime, Operation, Operator, Put, Revision,
        Target, Txn, TxnResult,
    },
};
use rand::RngExt;

use super::{Caller, Workload};
use crate::harness::history::{History, Recorder};
pub(super) use check::{Change, Changes};

const KEYS: usize = 10;

/// One of this many values may be large. It then has zeros before its number.
const LARGE_EVERY: u64 = 16;
const LARGE_BYTES: usize = 16 << 10;

/// Maximum number of consecutive calls of one client.
const BURST: usize = 6;

/// Probability that a client uses the register that is popular at the moment. Concurrent access to one
/// register is most likely to reveal errors.
const POPULAR: f64 = 0.6;

/// Time for which a register is popular, in nanoseconds.
const POPULAR_NANOS: u64 = 250_000_000;

#[derive(Clone, Debug)]
pub(super) enum Action {
    Get,
    Put(u64),
    Delete,
    /// Stores the second value if the register holds the first. `None` means that the key is missing.
    Swap(Option<u64>, u64),
}

/// What a response says about a register.
#[derive(Clone, Copy, Debug)]
pub(super) enum Seen {
    /// The key does not exist.
    Absent,
    /// The value and its revision, or 0 if the client does not see it.
    Value(u64, Revision),
    /// The revision of the value.
    Revision(Revision),
    /// Nothing.
    Unknown,
}

/// `before` is the state that the call found.
#[derive(Clone, Copy, Debug)]
pub(super) enum Response {
    Found(Seen),
    Written { revision: Revision, before: Seen },
    Deleted { revision: Revision, before: Seen },
    NotSwapped { before: Seen },
}

/// The workload and its history. Actions include the number of the register.
pub(super) struct Registers {
    namespace: String,
    next: AtomicU64,
    has_large_values: bool,
    recorder: Arc<Recorder>,
    history: History<(usize, Action), Response>,
}

/// Parses a value.
pub(super) fn number(value: &Bytes) -> Option<u64> {
    std::str::from_utf8(value).ok()?.parse().ok()
}

fn seen(entry: Option<Entry>) -> Seen {
    entry.map_or(Seen::Absent, |entry| {
        let number = number(&entry.value).expect("value of ours");
        Seen::Value(number, entry.revision)
    })
}

pub(super) fn key(register: usize) -> Bytes {
    format!("r{register}").into()
}

impl Registers {
    pub(super) fn new(number: usize, recorder: &Arc<Recorder>) -> Self {
        Self::named("registers", format!("registers-{number}"), recorder)
    }

    pub(super) fn named(
        workload: &'static str,
        namespace: String,
        recorder: &Arc<Recorder>,
    ) -> Self {
        Self {
            namespace,
            next: AtomicU64::new(1),
            has_large_values: false,
            recorder: Arc::clone(recorder),
            history: History::new(workload, Arc::clone(recorder)),
        }
    }

    /// Makes some values so large that RocksDB keeps them in files of their own.
    pub(super) fn with_large_values(self, has_large_values: bool) -> Self {
        Self {
            has_large_values,
            ..self
        }
    }

    fn value(&self, number: u64) -> Bytes {
        let is_large = self.has_large_values && number.is_multiple_of(LARGE_EVERY);
        let width = if is_large { LARGE_BYTES } else { 0 };
        format!("{number:0width$}").into()
    }

    pub(super) fn namespace(&self) -> &str {
        &self.namespace
    }

    fn fresh(&self) -> u64 {
        self.next.fetch_add(1, Ordering::Relaxed)
    }

    async fn get(&self, caller: &mut Caller, register: usize) -> Option<Response> {
        let request = Get::new(&self.namespace, key(register));
        let client = caller.id;
        let call = async {
            match caller.read(request).await {
                // The namespace does not exist before the first put.
                Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => {
                    Ok(Response::Found(Seen::Absent))
                }
                reply => reply.map(|reply| Response::Found(seen(reply.entry))),
            }
        };
        let action = (register, Action::Get);
        self.history.record(client, "get", action, call).await
    }

    async fn put(&self, caller: &mut Caller, register: usize) -> Option<Response> {
        let new = self.fresh();
        let mut request = Put::new(&self.namespace, key(register), self.value(new));
        request.previous = caller.sees_previous() && caller.rng.random_bool(0.5);
        let returns_previous = request.previous;
        let client = caller.id;
        let call = async {
            let reply = caller.write(None, request).await?;
            let before = if returns_previous {
                seen(reply.previous)
            } else {
                Seen::Unknown
            };
            Ok(Response::Written {
                revision: reply.revision,
                before,
            })
        };
        let action = (register, Action::Put(new));
        self.history.record(client, "put", action, call).await
    }

    async fn delete(&self, caller: &mut Caller, register: usize) -> Option<Response> {
        let mut request = Delete::new(&self.namespace, vec![key(register)]);
        request.previous = caller.sees_previous();
        let returns_previous = request.previous;
        let client = caller.id;
        let call = async {
            match caller.write(None, request).await {
                Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => {
                    Ok(Response::Found(Seen::Absent))
                }
                reply => reply.map(|mut reply| Response::Deleted {
                    revision: reply.revision,
                    before: if returns_previous || reply.deleted == 0 {
                        seen(reply.previous.pop())
                    } else {
                        Seen::Unknown
                    },
                }),
            }
        };
        let action = (register, Action::Delete);
        self.history.record(client, "delete", action, call).await
    }

    /// Swaps if the register still has the expected revision.
    async fn swap_revision(
        &self,
        caller: &mut Caller,
        register: usize,
        expected: Option<(u64, Revision)>,
    ) -> Option<Response> {
        let new = self.fresh();
        let mut request = Put::new(&self.namespace, key(register), self.value(new));
        request.condition = Some(match expected {
            Some((_, revision)) => Condition::Revision(revision),
            None => Condition::Absent,
        });
        let client = caller.id;
        let call = async {
            match caller.write(None, request).await {
                Err(Error::Rejected(Rejection::ConditionFailed { current, .. })) => {
                    Ok(Response::NotSwapped {
                        before: current
                            .map_or(Seen::Absent, |found| Seen::Revision(found.revision)),
                    })
                }
                reply => reply.map(|reply| Response::Written {
                    revision: reply.revision,
                    before: Seen::Unknown,
                }),
            }
        };
        let swap = Action::Swap(expected.map(|(value, _)| value), new);
        self.history
            .record(client, "swap by revision", (register, swap), call)
            .await
    }

    /// Swaps with a transaction that compares the value, and reads the register if it differs.
    async fn swap_value(
        &self,
        caller: &mut Caller,
        register: usize,
        expected: Option<u64>,
    ) -> Option<Response> {
        let new = self.fresh();
        let namespace = || self.namespace.clone();
        let request = Txn {
            compare: vec![Comparison {
                namespace: namespace(),
                key: key(register),
                target: match expected {
                    Some(expected) => Target::Value(Operator::Equal, self.value(expected)),
                    None => Target::Exists(false),
                },
            }],
            then: vec![Operation::Put(Put {
                namespace: namespace(),
                key: key(register),
                value: self.value(new),
                lifetime: Lifetime::Default,
                previous: false,
                condition: None,
            })],
            otherwise: vec![Operation::Get(Get::new(namespace(), key(register)))],
        };
        let client = caller.id;
        let call = async {
            let mut reply = caller.write(None, request).await?;
            Ok(if reply.succeeded {
                Response::Written {
                    revision: reply.revision,
                    before: Seen::Unknown,
                }
            } else {
                let before = match reply.results.pop() {
                    Some(TxnResult::Get(entry)) => seen(entry),
                    _ => Seen::Unknown,
                };
                Response::NotSwapped { before }
            })
        };
        let action = (register, Action::Swap(expected, new));
        self.history
            .record(client, "swap by value", action, call)
            .await
    }

    /// Chooses a register.
    fn choose(&self, caller: &mut Caller) -> usize {
        if caller.rng.random_bool(POPULAR) {
            return (self.recorder.now() / POPULAR_NANOS) as usize % KEYS;
        }
        caller.rng.random_range(0..KEYS)
    }

    pub(super) async fn get_any(&self, caller: &mut Caller) {
        let register = self.choose(caller);
        self.get(caller, register).await;
    }

    /// Reads every register through one member. Returns whether all reads succeeded.
    pub(super) async fn read_back(&self, caller: &mut Caller) -> bool {
        let mut ok = true;
        for register in 0..KEYS {
            ok &= self.get(caller, register).await.is_some();
        }
        ok
    }
}

impl Workload for Registers {
    async fn work(&self, caller: &mut Caller) -> bool {
        let register = self.choose(caller);
        // The last value that this client has seen.
        let mut last = None;
        for _ in 0..caller.rng.random_range(1..=BURST) {
            let response = match caller.rng.random_range(0..100) {
                0..45 => self.get(caller, register).await,
                45..65 => self.put(caller, register).await,
                65..75 => self.delete(caller, register).await,
                75..88 if caller.sees_revisions() => {
                    self.swap_revision(caller, register, last).await
                }
                _ => {
                    let expected = last.map(|(value, _)| value);
                    self.swap_value(caller, register, expected).await
                }
            };
            match response {
                None => return false,
                Some(Response::Found(Seen::Value(value, revision))) => {
                    last = Some((value, revision))
                }
                Some(Response::Found(_)) => last = None,
                Some(_) => {}
            }
        }
        true
    }
}
