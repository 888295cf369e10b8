//! Keyspace notifications: messages that tell Redis clients which command has changed a key.
//!
//! Each change of an entry leaves a notification, such as `set` or `del`. Its step then gives it the name that Redis
//! has, and the end of the log entry publishes it, as far as the setting of its namespace asks for that. Notifications
//! change no state, so a member makes none unless it has a subscriber for them.
//!
//! A client names a channel like `__keyevent@0__:expired`. The number of a database can differ between users, so the
//! hub omits it from the name. The hub keeps these channels apart for each namespace, and no client can publish to
//! them.

use std::sync::Arc;

use bytes::Bytes;
use common::{
    protocol::{
        End, ExpiringWrite, Message, Mutation, Notified, OnCollection, SetOperator, Span, Step,
        TypedPut,
    },
    types::{CollectionKind, EventKind, Lifetime, ValueChange},
};
use raftnoded_base::engine::{EngineError, Reader, Slice};

use super::events::{Events, Names};
use crate::state_machine::layout::{keys::Key, record};

/// The most notifications of one log entry. Beyond that, their subscribers learn that they have missed some.
const MAX_NOTIFICATIONS: usize = 100_000;

const SET: &str = "set";
const DEL: &str = "del";
const NEW: &str = "new";

#[derive(Clone)]
struct Notification {
    namespace: Arc<str>,
    key: Bytes,
    name: &'static str,
}

/// The notifications of the current log entry.
#[derive(Default)]
pub(crate) struct Notifications {
    /// Whether this member has a subscriber for them.
    is_wanted: bool,
    names: Names,
    all: Vec<Notification>,
}

impl Notifications {
    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn truncate(&mut self, len: usize) {
        self.all.truncate(len);
    }

    /// Renames the deletes from a position on.
    pub(crate) fn call_evicted(&mut self, from: usize) {
        let deletes = self.all.iter_mut().skip(from).filter(|it| it.name == DEL);
        deletes.for_each(|it| it.name = "evicted");
    }

    /// Names the notifications from a position on after the steps that made them. Several steps are a series.
    #[inline]
    pub(crate) fn call_after(&mut self, from: usize, steps: &[Step]) {
        if from >= self.all.len() {
            return;
        }
        let mut own = self.all.split_off(from);
        let is_rename = match steps {
            [Step::Move(step)] => step.from.namespace == step.to.namespace,
            _ => matches!(steps, [Step::Rename(_)]),
        };

        // Redis first adds the new name, even if that replaces a key.
        if is_rename && let Some(last) = own.last().cloned() {
            own.retain(|it| it.name != NEW);
            own.insert(0, Notification { name: NEW, ..last });
            own.sort_by_key(|it| it.name != "expired");
        }
        for notification in own {
            let mut names = Vec::new();
            match notification.name {
                SET | DEL => steps
                    .iter()
                    .for_each(|step| add_names(step, &notification, &mut names)),
                other => names.push(other),
            }
            // A collection goes with its last element.
            if notification.name == DEL && !is_rename {
                names.push(DEL);
            }
            let named = names.into_iter().map(|name| Notification {
                name,
                ..notification.clone()
            });
            self.all.extend(named);
        }
    }

    /// Makes notifications from now on, because this member has a subscriber for them.
    pub(crate) fn enable(&mut self) {
        self.is_wanted = true;
    }

    #[inline]
    pub(crate) fn notify(&mut self, namespace: &str, key: &[u8], name: &'static str) {
        if self.is_wanted && self.all.len() < MAX_NOTIFICATIONS {
            self.all.push(Notification {
                namespace: self.names.shared(namespace),
                key: Bytes::copy_from_slice(key),
                name,
            });
        }
    }

    /// Leaves the notification for an event, given the new record of its entry.
    #[inline]
    pub(crate) fn notify_of(
        &mut self,
        kind: EventKind,
        namespace: &str,
        place: &[u8],
        new: Option<&Slice>,
    ) {
        if !self.is_wanted {
            return;
        }

        // Redis announces a new key before the command that has created it.
        let key = place.get(Key::ENTRY_PREFIX..).unwrap_or_default();
        let head = new.and_then(|new| record::decode_entry(Key::Entry(0, key), new).ok());
        if head.is_some_and(|(head, _)| head.version == 1) {
            self.notify(namespace, key, NEW);
        }

        let name = match kind {
            EventKind::Put | EventKind::Change => SET,
            EventKind::Delete => DEL,
            EventKind::Expire => "expired",
            EventKind::NamespaceDeleted => return,
        };
        self.notify(namespace, key, name);
    }

    /// Turns the notifications of the current log entry into messages.
    pub(crate) fn publish(
        &mut self,
        reader: &dyn Reader,
        events: &mut Events,
    ) -> Result<(), EngineError> {
        // `known` has the last namespace and its setting, which saves a lookup for consecutive notifications.
        let (all, mut known) = (std::mem::take(&mut self.all), None);
        let is_cut = all.len() >= MAX_NOTIFICATIONS;

        for Notification {
            namespace,
            key,
            name,
        } in all
        {
            let setting = match &known {
                Some((other, setting)) if *other == namespace => *setting,
                _ => notified(reader, &namespace)?,
            };

            // The list has reached its limit, so notifications may be missing. If any of these namespaces publishes
            // them, report the loss instead.
            if is_cut && setting != Notified::default() {
                events.note_lost_notifications();
                break;
            }

            // The channel of the key gets the name of the event, and the channel of the event gets the key. The setting
            // must have the letter of the channel and that of the event's class.
            let (class, name) = (class_of(name), Bytes::from_static(name.as_bytes()));
            for (letter, start, rest, content) in
                [(b'K', KEYSPACE, &key, &name), (b'E', KEYEVENT, &name, &key)]
            {
                if setting.has(class) && setting.has(letter) {
                    events.publish(Message {
                        namespace: space_of(&namespace),
                        channel: [start, b"__:", rest].concat().into(),
                        is_sharded: false,
                        content: content.clone(),
                    });
                }
            }

            known = Some((namespace, setting));
        }
        Ok(())
    }
}

/// Adds the names of what a step has done to the key of a notification, except for `del`.
fn add_names(step: &Step, notification: &Notification, names: &mut Vec<&'static str>) {
    let is_deleted = notification.name == DEL;
    let renamed = [if is_deleted {
        "rename_from"
    } else {
        "rename_to"
    }];

    names.extend_from_slice(match step {
        Step::Mutate(step) | Step::Shrink(step) => return add_mutation(step, notification, names),
        Step::Rename(_) => &renamed[..],
        Step::Move(step) if step.from.namespace == step.to.namespace => &renamed,
        Step::Put(put) | Step::PutTyped(TypedPut { put, .. })
            if matches!(put.lifetime, Lifetime::Ttl(_)) =>
        {
            &[SET, "expire"]
        }
        Step::Dated(dated) if matches!(dated.write, ExpiringWrite::Put(_)) => &[SET, "expire"],
        Step::Increment(_) => &["incrby"],
        Step::AddFloat(add) if add.field.is_some() => &["hincrbyfloat"],
        Step::AddFloat(_) => &["incrbyfloat"],
        Step::Edit(edit) => match edit.change {
            ValueChange::Append(_) => &["append"],
            ValueChange::Overwrite { .. } => &["setrange"],
            ValueChange::SetFields { .. } => &["hset"],
            ValueChange::RemoveFields(_) => &["hdel"],
            ValueChange::IncrementField { .. } => &["hincrby"],
            ValueChange::Merge(_) | ValueChange::MergeKeys(_) => &["pfadd"],
        },
        Step::Move(_) if is_deleted => &[],
        Step::Put(_) | Step::PutTyped(_) | Step::AddItems(_) | Step::Move(_) => &[SET],

        // These steps add no name. For a delete, the caller adds `del`.
        Step::Delete(_)
        | Step::Get(_)
        | Step::Touch(_)
        | Step::Lookup(_)
        | Step::Reread(_)
        | Step::TouchValue(_)
        | Step::Publish(_)
        | Step::Script(_)
        | Step::Effects(_)
        | Step::Requeue(_)
        | Step::Dated(_)
        | Step::GetDate(_)
        | Step::GetType(_)
        | Step::Bookmark(_) => &[],
    });
}

/// Adds the names of what a mutation has done to the key of a notification, except for `del`.
fn add_mutation(
    step: &OnCollection<Mutation>,
    notification: &Notification,
    names: &mut Vec<&'static str>,
) {
    // `at` chooses a name by the end of a collection, and `of_set` by whether it is a sorted set.
    let at =
        |end: End, [front, back]: [&'static str; 2]| if end == End::Front { front } else { back };
    let (pops, pushes) = (["lpop", "rpop"], ["lpush", "rpush"]);
    let of_set = |plain, sorted| {
        if step.kind == CollectionKind::SortedSet {
            sorted
        } else {
            plain
        }
    };

    // A move changes two keys. `is_own` says whether this notification is for its source.
    let is_own = notification.key == step.key;

    let name = match &step.operation {
        Mutation::Push { end, .. } => at(*end, pushes),
        Mutation::Pop { end, .. } => of_set(at(*end, pops), at(*end, ["zpopmin", "zpopmax"])),
        Mutation::Move { from, to, onto } => {
            // Source and destination may be the same key, which then gets both names.
            names.extend((notification.key == to).then(|| at(*onto, pushes)));
            return names.extend(is_own.then(|| at(*from, pops)));
        }
        Mutation::Replace { .. } => "lset",
        Mutation::Insert { .. } => "linsert",
        Mutation::RemoveValue { .. } => "lrem",
        Mutation::Keep(..) => "ltrim",
        Mutation::Add(..) => of_set("sadd", "zadd"),
        Mutation::AddScore(..) => "zincr",
        Mutation::Remove(_) => of_set("srem", "zrem"),
        Mutation::RemoveSpan(Span::Scores(..)) => "zremrangebyscore",
        Mutation::RemoveSpan(Span::Names(..)) => "zremrangebylex",
        Mutation::RemoveSpan(_) => "zremrangebyrank",
        Mutation::PopRandom(_) => "spop",
        Mutation::MoveMember { .. } if is_own => "srem",
        Mutation::MoveMember { .. } => "sadd",

        // An empty result only deletes its key, so add no name. The caller adds `del`.
        Mutation::StoreSelection(..)
        | Mutation::StoreCombination(..)
        | Mutation::Load { .. }
        | Mutation::CombineBits(..)
        | Mutation::StoreSorted(_)
        | Mutation::StoreCopy(_)
            if notification.name == DEL =>
        {
            return;
        }

        Mutation::StoreSelection(..) => "zrangestore",
        Mutation::StoreCombination(_, it) => match it.operator {
            SetOperator::Union => of_set("sunionstore", "zunionstore"),
            SetOperator::Intersection => of_set("sinterstore", "zinterstore"),
            SetOperator::Difference => of_set("sdiffstore", "zdiffstore"),
        },
        Mutation::SetBits(_) => "setbit",
        Mutation::CombineBits(..) => SET,
        Mutation::StoreSorted(_) => "sortstore",
        Mutation::Load { .. } | Mutation::StoreCopy(_) => "restore",
        Mutation::Append { .. } => "xadd",
        Mutation::Trim(_) => "xtrim",
        Mutation::RemoveItems(_) => "xdel",
        Mutation::SetCounters { .. } => "xsetid",
        // The change of a group makes its notifications itself, so add no name.
        Mutation::Group(..) => return,
    };

    names.push(name);
}

/// Returns the letter of the setting that turns a notification on.
fn class_of(name: &str) -> u8 {
    match name {
        DEL | "expire" | "persist" | "rename_from" | "rename_to" | "restore" => b'g',
        "sortstore" => b'l',
        SET | "setbit" | "setrange" | "append" | "incrby" | "incrbyfloat" | "pfadd" => b'$',
        "expired" => b'x',
        "evicted" => b'e',
        NEW => b'n',
        _ => match name.as_bytes() {
            [b'x', ..] => b't',
            [class @ (b'h' | b's' | b'z'), ..] => *class,
            _ => b'l',
        },
    }
}

/// Returns the setting of a namespace.
pub fn notified(reader: &dyn Reader, namespace: &str) -> Result<Notified, EngineError> {
    Ok(record::find(reader, Key::Notified(namespace))?.unwrap_or_default())
}

/// The start of the channel of a key. Its messages are the names of events.
pub const KEYSPACE: &[u8] = b"__keyspace@";

/// The start of the channel of an event. Its messages are keys.
pub const KEYEVENT: &[u8] = b"__keyevent@";

/// No name of a namespace has a slash.
const SUFFIX: &str = "/notifications";

/// Returns the space with the notifications of a namespace.
pub fn space_of(namespace: &str) -> String {
    [namespace, SUFFIX].concat()
}

/// Reverses [`space_of`].
pub fn namespace_of(space: &str) -> Option<&str> {
    space.strip_suffix(SUFFIX)
}
