//! Decodes commands of version 2.
//!
//! ```text
//! version: u8, time: u64 (little-endian), then in postcard: an optional tag, Command
//! ```
//!
//! The order of variants and fields is the format. Conditions and comparisons have not changed.

use std::time::Duration;

use bytes::{Buf, Bytes};
use common::{
    transport::read_postcard,
    types::{self as new, Change, Comparison, Condition, Tag},
};
use raftnoded_state::state_machine::Upkeep;
use serde::Deserialize;

use super::{Result, records::Settings};

const VERSION: u8 = 2;

/// An old log entry, in the current types.
pub(super) struct Entry {
    /// The time of the cluster, in milliseconds.
    pub(super) now: u64,
    pub(super) tag: Option<Tag>,
    pub(super) action: Action,
}

pub(super) enum Action {
    Write {
        command: new::Command,
        create_namespaces: bool,
    },
    CloseSession(u64),
    Upkeep(Upkeep),
}

pub(super) fn decode(mut bytes: &[u8]) -> Result<Entry> {
    let version = bytes.try_get_u8()?;
    if version != VERSION {
        return Err(format!("a command has version {version} instead of {VERSION}").into());
    }
    let now = bytes.try_get_u64_le()?;
    let (tag, command): (Option<(u64, u64, u64)>, Command) = read_postcard(bytes)?;
    Ok(Entry {
        now,
        tag: tag.map(|(session, seq, first_unacked)| Tag::Session {
            session,
            seq,
            first_unacked,
        }),
        action: command.into(),
    })
}

/// The conversion below names the fields. Durations are milliseconds.
#[derive(Deserialize)]
enum Command {
    Put(
        String,
        Bytes,
        Bytes,
        bool,
        Option<Condition>,
        Lifetime,
        bool,
    ),
    Delete(new::Delete),
    DeletePrefix(new::DeletePrefix),
    Touch(String, Bytes, Lifetime),
    Increment(String, Bytes, i64, Lifetime, bool),
    Txn(Vec<Comparison>, Vec<Operation>, Vec<Operation>, bool),
    CreateNamespace(String, Settings),
    SetNamespace(String, [Option<Option<u64>>; 4]),
    DeleteNamespace(new::DeleteNamespace),
    GrantLease(u64),
    KeepAliveLease(new::KeepAliveLease),
    RevokeLease(new::RevokeLease),
    OpenSession(u64),
    CloseSession(u64),
    Reclaim(u32),
    Expire(u32),
}

impl From<Command> for Action {
    fn from(old: Command) -> Self {
        let millis = Duration::from_millis;

        let (command, create_namespaces) = match old {
            Command::Put(namespace, key, value, create, condition, lifetime, previous) => {
                let put = new::Put {
                    condition,
                    lifetime: lifetime.into(),
                    previous,
                    ..new::Put::new(namespace, key, value)
                };
                (put.into(), create)
            }
            Command::Delete(delete) => (delete.into(), false),
            Command::DeletePrefix(delete) => (delete.into(), false),
            Command::Touch(namespace, key, lifetime) => {
                let touch = new::Touch {
                    namespace,
                    key,
                    lifetime: lifetime.into(),
                    when: new::TouchWhen::Always,
                };
                (touch.into(), false)
            }
            Command::Increment(namespace, key, by, lifetime, create) => {
                let increment = new::Increment {
                    namespace,
                    key,
                    by,
                    lifetime: lifetime.into(),
                };
                (increment.into(), create)
            }
            Command::Txn(compare, then, otherwise, create) => {
                let txn = new::Txn {
                    compare,
                    then: then.into_iter().map(Into::into).collect(),
                    otherwise: otherwise.into_iter().map(Into::into).collect(),
                };
                (txn.into(), create)
            }
            Command::CreateNamespace(name, settings) => {
                let settings = settings.into();
                (new::CreateNamespace { name, settings }.into(), false)
            }
            Command::SetNamespace(name, [keys, bytes, value_bytes, ttl]) => {
                let set = new::SetNamespace {
                    name,
                    max_keys: change(keys),
                    max_bytes: change(bytes),
                    max_value_bytes: change(value_bytes),
                    default_ttl: change(ttl.map(|ttl| ttl.map(millis))),
                };
                (set.into(), false)
            }
            Command::DeleteNamespace(delete) => (delete.into(), false),
            Command::GrantLease(ttl) => (new::GrantLease { ttl: millis(ttl) }.into(), false),
            Command::KeepAliveLease(lease) => (lease.into(), false),
            Command::RevokeLease(lease) => (lease.into(), false),
            Command::OpenSession(ttl) => (new::OpenSession { ttl: millis(ttl) }.into(), false),

            // The remaining commands have separate actions, and do not become writes.
            Command::CloseSession(id) => return Self::CloseSession(id),
            Command::Reclaim(limit) => return Self::Upkeep(Upkeep::Reclaim { limit }),
            Command::Expire(limit) => return Self::Upkeep(Upkeep::Expire { limit }),
        };

        Self::Write {
            command,
            create_namespaces,
        }
    }
}

fn change<T>(old: Option<Option<T>>) -> Change<T> {
    old.map_or(Change::Keep, |set| set.map_or(Change::Clear, Change::Set))
}

#[derive(Deserialize)]
enum Operation {
    Put(String, Bytes, Bytes, Lifetime, bool),
    Get(String, Bytes),
    Delete(String, Bytes, bool),
    DeletePrefix(new::DeletePrefix),
}

impl From<Operation> for new::Operation {
    fn from(old: Operation) -> Self {
        match old {
            Operation::Put(namespace, key, value, lifetime, previous) => Self::Put(new::Put {
                lifetime: lifetime.into(),
                previous,
                ..new::Put::new(namespace, key, value)
            }),
            Operation::Get(namespace, key) => Self::Get(new::Get::new(namespace, key)),
            Operation::Delete(namespace, key, previous) => Self::Delete(new::Delete {
                previous,
                ..new::Delete::new(namespace, vec![key])
            }),
            Operation::DeletePrefix(delete) => Self::DeletePrefix(delete),
        }
    }
}

#[derive(Deserialize)]
enum Lifetime {
    Default,
    Keep,
    Forever,
    Ttl(u64),
    Lease(u64),
}

impl From<Lifetime> for new::Lifetime {
    fn from(old: Lifetime) -> Self {
        match old {
            Lifetime::Default => Self::Default,
            Lifetime::Keep => Self::Keep,
            Lifetime::Forever => Self::Forever,
            Lifetime::Ttl(ttl) => Self::Ttl(Duration::from_millis(ttl)),
            Lifetime::Lease(id) => Self::Lease(id),
        }
    }
}
