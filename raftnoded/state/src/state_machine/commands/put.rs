//! Commands that write one entry: put, touch, increment.
//!
//! All checks come before the first write.

use bytes::Bytes;
use common::protocol::{Feature, TypedPut};
use common::types::{
    EventKind, Increment, IncrementReply, Lifetime, NamespaceSettings, Put, PutReply, Rejection,
    Touch, TouchReply, TouchWhen, ValueType,
};

use super::{expiry, lease, namespace, parts};
use crate::{
    engine::{EngineError, Slice},
    state_machine::{
        StoreError,
        apply::Applier,
        cache,
        layout::{
            entry::{self, Found},
            keys::{Key, NamespaceId},
            record::{self, EntryHead, Life, NamespaceRecord},
        },
        quota,
    },
};

/// Why an etcd namespace refuses other keys. etcd could not describe them.
const ONLY_PLAIN: &str =
    "it has no TTLs, native leases, sketches or collections; use another namespace for those";

/// The content of a write.
#[derive(Clone, Copy)]
pub enum Content {
    Value(Option<ValueType>),
    /// A value from the history. Its undo has passed the quotas as a whole.
    Restored(Option<ValueType>),
    /// A value that changes too often for a copy of it in each event, or in the history.
    HyperLogLog,
    /// The record of a Bloom filter or collection, which stands for its [`parts`].
    Parts {
        id: u64,
        size: u64,
        /// The size that counts as one value in a quota.
        largest: u64,
        /// Whether it may use the reserve of the quotas.
        uses_reserve: bool,
    },
}

pub(crate) fn put(applier: &mut Applier<'_>, put: &Put) -> Result<PutReply, StoreError> {
    store(applier, put, Content::Value(None), None)
}

/// Stores a value with its type. A `life` replaces the lifetime in the command.
pub(crate) fn typed(
    applier: &mut Applier<'_>,
    typed: &TypedPut,
    life: Option<Life>,
) -> Result<PutReply, StoreError> {
    store(applier, &typed.put, Content::Value(typed.value_type), life)
}

/// Replaces a value. The key keeps its expiry.
pub(crate) fn keep(
    applier: &mut Applier<'_>,
    namespace: &str,
    key: &Bytes,
    value: Bytes,
    content: Content,
) -> Result<PutReply, StoreError> {
    let put = Put {
        lifetime: Lifetime::Keep,
        ..Put::new(namespace, key.clone(), value)
    };
    store(applier, &put, content, None)
}

/// Stores the value of another entry, with its type and its expiry.
pub(crate) fn moved(
    applier: &mut Applier<'_>,
    namespace: &str,
    key: &Bytes,
    from: &Found,
) -> Result<PutReply, StoreError> {
    // The removal of its lease may have passed the new key already.
    if let Some(id) = from
        .head
        .life
        .lease()
        .filter(|_| from.has_ended(applier.clock))
    {
        return Err(Rejection::LeaseNotFound { id }.into());
    }
    let value = Bytes::copy_from_slice(from.stored_value());
    let put = Put::new(namespace, key.clone(), value);
    let size = from.size();
    let largest = if from.collection().is_some() { 0 } else { size };
    let content = from
        .parts_id()
        .map_or(Content::Value(from.head.value_type), |id| Content::Parts {
            id,
            size,
            largest,
            uses_reserve: false,
        });
    store(applier, &put, content, Some(from.head.life))
}

pub(crate) fn store(
    applier: &mut Applier<'_>,
    put: &Put,
    content: Content,
    life: Option<Life>,
) -> Result<PutReply, StoreError> {
    let (name, key) = (&put.namespace, &put.key);
    let existing = applier.namespace(name)?;
    let namespace_created = existing.is_none();
    let mut space = match existing {
        Some(space) => space,
        None if applier.policy.create_namespaces => {
            namespace::draft(applier, NamespaceSettings::default())?
        }
        None => return Err(namespace::not_found(name)),
    };
    let usage = (space.keys, space.bytes);
    let place = Key::Entry(space.id, key);
    let encoded = place.encode();
    let found = entry::find_at(applier, place, &encoded)?;
    let clock = applier.clock;
    let live = found.as_ref().filter(|found| found.is_live(clock));
    entry::check(put.condition, name, key, live)?;
    let before = live.map(|found| found.head.life);
    let life = match life {
        Some(life) => life,
        None => self::life(applier, put.lifetime, before, &space.settings)?,
    };
    let is_plain = matches!(
        (content, life),
        (Content::Value(_), Life::Forever | Life::EtcdLease { .. }) | (Content::Restored(_), _)
    );
    if !is_plain && !namespace_created {
        applier.refuse_in_etcd(name, space.id, ONLY_PLAIN)?;
    }
    let length = put.value.len() as u64;
    let (sketch, parts_id, largest) = match content {
        Content::Parts {
            id, size, largest, ..
        } => (Some(size), Some(id), largest),
        Content::Value(_) | Content::Restored(_) | Content::HyperLogLog => (None, None, length),
    };
    let value_type = match content {
        Content::Value(it) | Content::Restored(it) => {
            it.filter(|_| applier.has(Feature::ValueTypes))
        }
        Content::HyperLogLog | Content::Parts { .. } => None,
    };
    let size = sketch.unwrap_or(length);
    let share = || match matches!(
        content,
        Content::Parts {
            uses_reserve: true,
            ..
        }
    ) {
        true => quota::Share::Whole,
        false => quota::Share::of(put),
    };
    if !matches!(content, Content::Restored(_)) {
        quota::check(applier, put, (size, largest), &space, found.as_ref(), share)?;
    }
    let mut previous = None;
    if let Some(found) = live.filter(|_| put.previous) {
        found.value(name, key)?;
        previous = Some(found.entry(key.clone(), false, clock));
    }
    let head = EntryHead {
        create_revision: live.map_or(applier.index, |found| found.head.create_revision),
        revision: applier.index,
        version: live.map_or(0, |found| found.head.version) + 1,
        life,
        sketch,
        value_type,
    };
    if namespace_created {
        namespace::start(applier, name, &space);
    }
    let stored = record::encode_entry(&head, &put.value);
    track(applier, &mut space, key, size, &head, found.as_ref())?;
    if let Some(found) = &found
        && found.parts_id() != parts_id
    {
        parts::abandon(applier, found)?;
    }
    applier.put_value(encoded.clone(), Slice::clone(&stored));
    if usage != (space.keys, space.bytes) || space.cache.is_some() {
        if space.bytes > usage.1 {
            applier.tally.add(share());
        }
        applier.store_namespace(name, &space);
    }
    let replaced = match found {
        Some(found) if found.is_live(clock) => Some(found.stored),
        Some(expired) => {
            let place = encoded.clone();
            applier.record(space.id, EventKind::Expire, &place, Some(&expired.stored))?;
            applier.emit(EventKind::Expire, name, place, None, Some(expired.stored));
            None
        }
        None => None,
    };
    match content {
        Content::Value(_) | Content::Restored(_) => {
            applier.record(space.id, EventKind::Put, &encoded, replaced.as_ref())?;
            applier.emit(EventKind::Put, name, encoded, Some(stored), replaced);
        }
        Content::HyperLogLog => {
            let replaced = replaced.map(|it| record::brief(place, &it)).transpose()?;
            applier.record(space.id, EventKind::Change, &encoded, replaced.as_ref())?;
            let brief = record::brief(place, &stored)?;
            applier.emit(EventKind::Change, name, encoded, Some(brief), None);
        }
        Content::Parts { .. } => {
            applier.record(space.id, EventKind::Change, &encoded, replaced.as_ref())?;
            applier.emit(EventKind::Change, name, encoded, Some(stored), None);
        }
    }
    Ok(PutReply {
        revision: applier.index,
        version: head.version,
        namespace_created,
        previous,
    })
}

/// Updates counts and indexes for an entry that replaces `found`. The caller stores the entry and the
/// record of the namespace.
fn track(
    applier: &mut Applier<'_>,
    space: &mut NamespaceRecord,
    key: &[u8],
    size: u64,
    head: &EntryHead,
    found: Option<&Found>,
) -> Result<(), EngineError> {
    let life = head.life;
    cache::reindex(applier, space, key, [found.map(|it| &it.head), Some(head)]);
    if let Some(found) = found {
        entry::subtract_usage(space, key, found)?;
    }
    space.keys += 1;
    space.bytes += key.len() as u64 + size;
    let before = found.map_or(Life::Forever, |found| found.head.life);
    if before != life {
        expiry::untrack(applier, space.id, key, before)?;
        if let Some(lease) = life.lease() {
            lease::recount(applier, lease, 1)?;
        }
    }
    expiry::track(applier, space.id, key, life, size)
}

fn life(
    applier: &Applier<'_>,
    lifetime: Lifetime,
    before: Option<Life>,
    settings: &NamespaceSettings,
) -> Result<Life, StoreError> {
    let until = |ttl| Life::Until(expiry::after(applier.clock, ttl));
    let default = || settings.default_ttl.map_or(Life::Forever, until);
    Ok(match lifetime {
        Lifetime::Default => default(),
        Lifetime::Keep => before.unwrap_or_else(default),
        Lifetime::Forever => Life::Forever,
        Lifetime::Ttl(ttl) => until(ttl),
        Lifetime::Initial(ttl) => before.unwrap_or_else(|| until(ttl)),
        Lifetime::Lease(id) => {
            let lease = lease::live(&applier.batch, applier.author, id, applier.clock)?;
            if lease.etcd.is_some() {
                return Err(Rejection::LeaseNotFound { id }.into());
            }
            Life::Lease(id)
        }
    })
}

/// Changes the life of an entry, and nothing else. There is no event.
pub(crate) fn touch(applier: &mut Applier<'_>, touch: &Touch) -> Result<TouchReply, StoreError> {
    touch_with(applier, touch, None)
}

/// The same, but a `life` replaces the lifetime in the command.
pub(crate) fn touch_with(
    applier: &mut Applier<'_>,
    touch: &Touch,
    life: Option<Life>,
) -> Result<TouchReply, StoreError> {
    let (name, key) = (&touch.namespace, &touch.key);
    let mut space = namespace::require(&applier.batch, name)?;
    applier.refuse_in_etcd(name, space.id, ONLY_PLAIN)?;
    let place = Key::Entry(space.id, key);
    let found = entry::find_live(applier, place)?;
    let mut changed = false;
    if let Some(found) = &found {
        let before = Some(found.head.life);
        let life = match life {
            Some(life) => life,
            None => self::life(applier, touch.lifetime, before, &space.settings)?,
        };
        // Nothing expires later than never.
        let end = |at: Option<u64>| at.unwrap_or(u64::MAX);
        let (old, new) = (found.expires(), expiry::end_of(&applier.batch, life)?);
        changed = match touch.when {
            TouchWhen::Always => true,
            TouchWhen::Forever => old.is_none(),
            TouchWhen::Expires => old.is_some(),
            TouchWhen::Later => end(new) > end(old),
            TouchWhen::Earlier => end(new) < end(old),
        };
        if !changed {
            return Ok(TouchReply {
                revision: applier.index,
                found: true,
                changed,
            });
        }
        let head = EntryHead { life, ..found.head };
        track(applier, &mut space, key, found.size(), &head, Some(found))?;
        if space.cache.is_some() {
            applier.store_namespace(name, &space);
        }
        let stored = record::encode_entry(&head, found.stored_value());
        applier.put_value(place.encode(), stored);
        if before != Some(life) {
            applier.emit_touch(name, place.encode());
            applier.notify(
                name,
                key,
                if life == Life::Forever {
                    "persist"
                } else {
                    "expire"
                },
            );
        }
    }
    Ok(TouchReply {
        revision: applier.index,
        found: found.is_some(),
        changed,
    })
}

/// Moves the end of an entry's TTL, even if it has passed. Returns the size of the entry. There is no event.
pub(crate) fn postpone(
    applier: &mut Applier<'_>,
    id: NamespaceId,
    key: &[u8],
    until: u64,
) -> Result<u64, EngineError> {
    let place = Key::Entry(id, key);
    let found = entry::require(applier, place)?;
    let space = namespace::by_id(&applier.batch, id)?;
    let (name, mut space) = space.ok_or_else(|| record::corrupt(place, "it has no namespace"))?;
    let head = EntryHead {
        life: Life::Until(until),
        ..found.head
    };
    track(applier, &mut space, key, found.size(), &head, Some(&found))?;
    applier.store_namespace(&name, &space);
    let stored = record::encode_entry(&head, found.stored_value());
    applier.put_value(place.encode(), stored);
    Ok(found.stored.len() as u64)
}

pub(crate) fn increment(
    applier: &mut Applier<'_>,
    increment: &Increment,
) -> Result<IncrementReply, StoreError> {
    let Increment {
        namespace,
        key,
        by,
        lifetime,
    } = increment;
    let found = entry::shown(applier, namespace, key)?;
    let current = match &found {
        None => 0,
        Some(found) => {
            number(found.value(namespace, key)?).ok_or_else(|| Rejection::NotAnInteger {
                namespace: namespace.clone(),
                key: key.clone(),
            })?
        }
    };
    let by = *by;
    let sum = current.checked_add(by);
    let value = sum.ok_or(Rejection::IntegerOverflow { current, by })?;
    let sum = Put {
        lifetime: *lifetime,
        ..Put::new(namespace, key.clone(), value.to_string())
    };
    let value_type = found.and_then(|it| it.head.value_type);
    let stored = store(applier, &sum, Content::Value(value_type), None)?;
    Ok(IncrementReply {
        revision: stored.revision,
        version: stored.version,
        namespace_created: stored.namespace_created,
        value,
    })
}

/// Parses an optional minus sign and digits. It ignores ASCII whitespace around them, because a value
/// that was written with an editor or through a pipe usually ends in a newline.
pub(crate) fn number(value: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(value.trim_ascii()).ok()?;
    let digits = text.strip_prefix('-').unwrap_or(text);
    digits
        .bytes()
        .all(|byte| byte.is_ascii_digit())
        .then(|| text.parse().ok())?
}

#[cfg(test)]
mod tests {
    use super::number;

    #[test]
    fn a_number_has_digits_and_maybe_a_minus_sign() {
        for (text, expected) in [
            ("0", Some(0)),
            (" -12\r\n", Some(-12)),
            ("007", Some(7)),
            ("-9223372036854775808", Some(i64::MIN)),
            ("9223372036854775808", None),
            ("+1", None),
            ("1 2", None),
            ("1.0", None),
            ("", None),
            ("-", None),
        ] {
            assert_eq!(number(text.as_bytes()), expected, "{text:?}");
        }
        assert_eq!(number(b"\xff"), None);
    }
}
