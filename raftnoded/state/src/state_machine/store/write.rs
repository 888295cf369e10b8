use bytes::Bytes;
use common::{
    protocol::Feature,
    types::{EventKind, Lifetime, NamespaceSettings, Put, PutReply, Rejection, ValueType},
};

use crate::engine::{EngineError, Slice};
use crate::state_machine::apply::applier::Applier;
use crate::state_machine::context::lookup;
use crate::state_machine::derived::{cache, expiry, history, parts, quota};
use crate::state_machine::layout::entry::{self, Found};
use crate::state_machine::layout::keys::{Key, NamespaceId};
use crate::state_machine::layout::record::{self, EntryHead, Life, NamespaceRecord};
use crate::state_machine::layout::{lease, namespace, time};
use crate::state_machine::refusal::StoreError;

/// Why an etcd namespace refuses other keys. etcd could not describe them.
pub(crate) const ONLY_PLAIN: &str =
    "it has no TTLs, native leases, sketches or collections; use another namespace for those";

/// Returns the record of a new namespace. It writes nothing; [`start`] does.
pub(crate) fn draft_namespace(
    applier: &Applier<'_>,
    settings: NamespaceSettings,
) -> Result<NamespaceRecord, StoreError> {
    let id = namespace::next_id(&applier.batch)?;
    if id == NamespaceId::MAX {
        return Err(Rejection::NamespacesExhausted.into());
    }
    Ok(NamespaceRecord {
        id,
        create_revision: applier.index,
        keys: 0,
        bytes: 0,
        settings,
        cache: None,
    })
}

/// Gives a new namespace its id and its history. The caller stores its record.
pub(crate) fn start_namespace(applier: &mut Applier<'_>, name: &str, space: &NamespaceRecord) {
    namespace::reserve_id(applier, name, space);
    history::limits::start(applier, space);
}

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

pub(crate) fn put(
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
            draft_namespace(applier, NamespaceSettings::default())?
        }
        None => return Err(namespace::not_found(name)),
    };
    let usage = (space.keys, space.bytes);
    let place = Key::Entry(space.id, key);
    let encoded = place.encode();
    let found = lookup::find_at(applier, place, &encoded)?;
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
        start_namespace(applier, name, &space);
    }
    let stored = record::encode_entry(&head, &put.value);
    follow(applier, &mut space, key, size, &head, found.as_ref())?;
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
pub(crate) fn follow(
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
        quota::subtract_usage(space, key, found)?;
    }
    space.keys += 1;
    space.bytes += key.len() as u64 + size;
    let before = found.map_or(Life::Forever, |found| found.head.life);
    if before != life {
        expiry::untrack(applier, space.id, key, before)?;
        if let Some(lease) = life.lease() {
            expiry::recount(applier, lease, 1)?;
        }
    }
    expiry::track(applier, space.id, key, life, size)
}

pub(crate) fn life(
    applier: &Applier<'_>,
    lifetime: Lifetime,
    before: Option<Life>,
    settings: &NamespaceSettings,
) -> Result<Life, StoreError> {
    let until = |ttl| Life::Until(time::after(applier.clock, ttl));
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

/// Moves the end of an entry's TTL, even if it has passed. Returns the size of the entry. There is no event.
pub(crate) fn postpone(
    applier: &mut Applier<'_>,
    id: NamespaceId,
    key: &[u8],
    until: u64,
) -> Result<u64, EngineError> {
    let place = Key::Entry(id, key);
    let found = lookup::require(applier, place)?;
    let space = namespace::by_id(&applier.batch, id)?;
    let (name, mut space) = space.ok_or_else(|| record::corrupt(place, "it has no namespace"))?;
    let head = EntryHead {
        life: Life::Until(until),
        ..found.head
    };
    follow(applier, &mut space, key, found.size(), &head, Some(&found))?;
    applier.store_namespace(&name, &space);
    let stored = record::encode_entry(&head, found.stored_value());
    applier.put_value(place.encode(), stored);
    Ok(found.stored.len() as u64)
}

/// Deletes a key if it exists. The parts with this id are gone already, or another entry takes them.
pub(crate) fn remove_without_parts(
    applier: &mut Applier<'_>,
    name: &str,
    key: &Bytes,
    id: Option<u64>,
) -> Result<(), StoreError> {
    let Some(mut space) = namespace::find(&applier.batch, name)? else {
        return Ok(());
    };
    if let Some(found) = lookup::find_live(applier, Key::Entry(space.id, key))? {
        if found.parts_id() != id {
            parts::abandon(applier, &found)?;
        }
        unlink(applier, name, &mut space, key, &found)?;
        applier.store_namespace(name, &space);
    }
    Ok(())
}

/// Removes an entry. The caller stores the record of the namespace.
pub(crate) fn remove(
    applier: &mut Applier<'_>,
    name: &str,
    space: &mut NamespaceRecord,
    key: &[u8],
    found: &Found,
) -> Result<(), EngineError> {
    parts::abandon(applier, found)?;
    unlink(applier, name, space, key, found)
}

fn unlink(
    applier: &mut Applier<'_>,
    name: &str,
    space: &mut NamespaceRecord,
    key: &[u8],
    found: &Found,
) -> Result<(), EngineError> {
    quota::subtract_usage(space, key, found)?;
    cache::reindex(applier, space, key, [Some(&found.head), None]);
    expiry::untrack(applier, space.id, key, found.head.life)?;
    let place = Key::Entry(space.id, key).encode();
    applier.batch.delete(place.clone());
    let kind = match found.has_ended(applier.clock) {
        true => EventKind::Expire,
        false => EventKind::Delete,
    };
    applier.record(space.id, kind, &place, Some(&found.stored))?;
    applier.emit(kind, name, place, None, Some(Slice::clone(&found.stored)));
    Ok(())
}

/// Removes an expired entry.
pub(crate) fn remove_ended(
    applier: &mut Applier<'_>,
    id: NamespaceId,
    key: &[u8],
) -> Result<(), EngineError> {
    let place = Key::Entry(id, key);
    let found = lookup::require(applier, place)?;
    match namespace::by_id(&applier.batch, id)? {
        Some((name, mut space)) => {
            remove(applier, &name, &mut space, key, &found)?;
            applier.store_namespace(&name, &space);
        }
        // Entries of a deleted namespace have no counts and no events.
        None => {
            expiry::untrack(applier, id, key, found.head.life)?;
            parts::abandon(applier, &found)?;
            applier.batch.delete(place.encode());
        }
    }
    Ok(())
}
