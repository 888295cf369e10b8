//! Writes, touches and removes entries. Each function makes all checks before its first write.

use bytes::Bytes;
use common::{
    protocol::Feature,
    types::{EventKind, Lifetime, NamespaceSettings, Put, PutReply, Rejection, ValueType},
};
use raftnoded_base::engine::{EngineError, RawKey, Slice};

use super::state::Store;
use crate::state_machine::context::{Context, bits, lookup};
use crate::state_machine::derived::history::{self, kept::Kept};
use crate::state_machine::derived::{class::Class, expiry, parts, quota};
use crate::state_machine::layout::collection::Added;
use crate::state_machine::layout::entry::{self, Found};
use crate::state_machine::layout::keys::{Key, NamespaceId};
use crate::state_machine::layout::record::{self, EntryHead, Life, NamespaceRecord};
use crate::state_machine::layout::{lease, namespace, time};
use crate::state_machine::refusal::StoreError;

/// Why an etcd namespace refuses other keys. etcd could not describe them.
pub(crate) const ONLY_PLAIN: &str =
    "it has no TTLs, native leases, sketches or collections; use another namespace for those";

/// The content of a write.
#[derive(Clone, Copy)]
pub enum Content<'a> {
    Value(Option<ValueType>),
    /// A value from the history. Its undo has passed the quotas as a whole.
    Restored(Option<ValueType>),
    /// A value that changes too often for a copy of it in each event, or in the history.
    HyperLogLog,
    /// The record of a Bloom filter or collection, which stands for its [`parts`].
    Parts {
        id: u64,
        size: u64,
        /// The size that counts as one value in a quota. For a bitmap, it is the length.
        largest: u64,
        /// Decides how far it may exceed the quotas.
        class: Class,
        /// The size of the value, if it is a short bitmap.
        value_size: Option<u64>,
        /// The former bytes of a bitmap that has changed, as [spans](history::patch).
        overwritten: &'a [u8],
        /// The disposal of the parts that it replaces.
        former: Fate,
    },
    /// The record of parts that a history has kept. Its undo has passed the quotas as a whole.
    RestoredParts {
        id: u64,
        size: u64,
        /// The key gets this one back, unless it exists.
        create_revision: u64,
        former: Fate,
    },
}

/// The ways to dispose of the parts of a removed or replaced entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// The history keeps them, if it can.
    Kept,
    /// The same, but the new entry has a copy of their elements.
    Merged(Option<Added>),
    /// The same, but they are the result of a merge, and the new entry is the newer collection of that merge.
    Unmerged(Option<Added>),
    /// They are of no use to an undo.
    Dropped,
    /// They are gone already, or another entry takes them.
    Spared,
}

/// Writes an entry, after all checks. A `life` replaces the lifetime in the command.
pub(crate) fn put(
    store: &mut Store<'_>,
    put: &Put,
    content: Content<'_>,
    life: Option<Life>,
) -> Result<PutReply, StoreError> {
    let (name, key) = (&put.namespace, &put.key);
    let existing = store.namespace(name)?;
    let namespace_created = existing.is_none();
    let mut space = match existing {
        Some(space) => space,
        None if store.policy.create_namespaces => {
            draft_namespace(store, NamespaceSettings::default())?
        }
        None => return Err(namespace::not_found(name)),
    };
    let usage = (space.keys, space.bytes);
    let place = Key::Entry(space.id, key);
    let encoded = place.encode();
    let found = lookup::find_at(store, place, &encoded)?;
    let clock = store.clock;
    let live = found.as_ref().filter(|found| found.is_live(clock));
    entry::check(put.condition, name, key, live)?;
    let before = live.map(|found| found.head.life);
    let life = match life {
        Some(life) => life,
        None => self::life(store, put.lifetime, before, &space.settings)?,
    };
    let keeps_expiry = matches!(
        (content, life),
        (Content::Value(_), Life::Until(_) | Life::Date(_))
    ) && !matches!(put.lifetime, Lifetime::Ttl(_))
        && live.is_some_and(|found| found.head.life == life)
        && store.has(Feature::TracedParts);
    let is_plain = matches!(
        (content, life),
        (Content::Value(_), Life::Forever | Life::EtcdLease { .. })
            | (Content::Restored(_) | Content::RestoredParts { .. }, _)
    );
    if !is_plain && !namespace_created {
        store.refuse_in_etcd(name, space.id, ONLY_PLAIN)?;
    }
    let length = put.value.len() as u64;
    let (sketch, parts_id, largest) = match content {
        Content::Parts {
            id, size, largest, ..
        } => (Some(size), Some(id), largest),
        Content::RestoredParts { id, size, .. } => (Some(size), Some(id), 0),
        Content::Value(_) | Content::Restored(_) | Content::HyperLogLog => (None, None, length),
    };
    let value_type = match content {
        Content::Value(it) | Content::Restored(it) => it.filter(|_| store.has(Feature::ValueTypes)),
        Content::HyperLogLog | Content::Parts { .. } | Content::RestoredParts { .. } => None,
    };
    let size = sketch.unwrap_or(length);
    let class = || match content {
        Content::Parts { class, .. } => class.max(Class::of(put)),
        Content::Value(_)
        | Content::Restored(_)
        | Content::HyperLogLog
        | Content::RestoredParts { .. } => Class::of(put),
    };
    if !matches!(
        content,
        Content::Restored(_) | Content::RestoredParts { .. }
    ) {
        let (quotas, found) = (&store.quotas, found.as_ref());
        quotas.check(store, put, (size, largest), &space, found, class)?;
    }
    let mut previous = None;
    if let Some(found) = live.filter(|_| put.previous) {
        previous = Some(bits::returned(&store.batch, found, (name, key), clock)?);
    }
    let (created, former) = match content {
        Content::RestoredParts {
            create_revision,
            former,
            ..
        } => (create_revision, former),
        Content::Parts { former, .. } => (store.index, former),
        Content::Value(_) | Content::Restored(_) | Content::HyperLogLog => {
            (store.index, Fate::Kept)
        }
    };
    let head = EntryHead {
        create_revision: live.map_or(created, |found| found.head.create_revision),
        revision: store.index,
        version: live.map_or(0, |found| found.head.version) + 1,
        life,
        sketch,
        value_type,
    };
    if namespace_created {
        start_namespace(store, name, &space);
    }
    let stored = record::encode_entry(&head, &put.value);
    update_indexes(store, &mut space, key, found.as_ref(), Some((&head, size)))?;
    let mut patch = None;
    if let Some(found) = found.as_ref().filter(|it| it.parts_id().is_some()) {
        if let Content::Parts {
            overwritten,
            value_size,
            ..
        } = content
            && found.parts_id() == parts_id
        {
            patch = patch_for(store, space.id, found, overwritten, value_size.is_some())?;
        } else {
            patch = patch_for(store, space.id, found, &[], false)?;
            dispose(store, (space.id, key), found, former)?;
        }
    }
    store.put_value(encoded.clone(), Slice::clone(&stored));
    if usage != (space.keys, space.bytes) || space.cache.is_some() {
        if space.bytes > usage.1 {
            store.quotas.count_growth(class());
        }
        store.store_namespace(name, &space);
    }
    let owner = (&name[..], space.id);
    let replaced = match found {
        Some(found) if found.is_live(clock) => patch.or(Some(found.stored)),
        Some(expired) => {
            let records = [None, patch.or(Some(expired.stored))];
            announce(store, owner, EventKind::Expire, encoded.clone(), records)?;
            None
        }
        None => None,
    };
    let (kind, new, old) = match content {
        Content::Value(_) | Content::Restored(_) => (EventKind::Put, stored, replaced),
        Content::HyperLogLog => {
            // The earlier states of a bitmap need its last patch.
            let old = match replaced {
                Some(old) if record::patched_size(&old).is_none() => {
                    Some(record::brief(place, &old)?)
                }
                other => other,
            };
            (EventKind::Change, record::brief(place, &stored)?, old)
        }
        Content::Parts {
            value_size: Some(size),
            ..
        } if store.has(Feature::BitmapValues) => (
            EventKind::Put,
            record::patch(&head, size, false, &[]),
            replaced,
        ),
        Content::Parts { .. } | Content::RestoredParts { .. } => {
            (EventKind::Change, stored, replaced)
        }
    };
    let recorded = store.recorder.lengths();
    announce(store, owner, kind, encoded, [Some(new), old])?;
    if keeps_expiry {
        store.recorder.note_kept_expiry(recorded);
    }
    Ok(PutReply {
        revision: store.index,
        version: head.version,
        namespace_created,
        previous,
    })
}

/// Gives the parts of a removed or replaced entry to the history, or drops them.
fn dispose(
    store: &mut Store<'_>,
    (id, key): (NamespaceId, &[u8]),
    found: &Found,
    fate: Fate,
) -> Result<(), EngineError> {
    // The history has a patch of a short bitmap, and no undo reverts an expiry.
    let is_wanted = !found.is_restorable() && !found.has_ended(store.clock);
    let kept = match fate {
        Fate::Spared => return Ok(()),
        Fate::Kept | Fate::Merged(_) | Fate::Unmerged(_) if is_wanted => {
            Kept::of(found, store.index, matches!(fate, Fate::Merged(_)))
        }
        Fate::Kept | Fate::Merged(_) | Fate::Unmerged(_) | Fate::Dropped => None,
    };

    if let Some(mut kept) = kept {
        if store.has(Feature::TracedParts) {
            kept.key_hash = Some(history::rebuilt::hash(key));
            kept.is_unmerged = matches!(fate, Fate::Unmerged(_));
            if let Fate::Merged(added) | Fate::Unmerged(added) = fate {
                kept.added = added;
            }
        }
        if store.recorder.keep(&store.cx, id, kept)? {
            return Ok(());
        }
    }
    parts::abandon(store, found)
}

/// Returns the [patch](history::patch) that stands for a replaced entry in the history and in its event, if that is a
/// short bitmap. `stays` says that it remains one, with the same blocks.
#[inline]
fn patch_for(
    store: &mut Store<'_>,
    id: NamespaceId,
    found: &Found,
    overwritten: &[u8],
    stays: bool,
) -> Result<Option<Slice>, EngineError> {
    let Some(&bitmap) = found.short_bitmap() else {
        return Ok(None);
    };
    let is_recorded = store.recorder.is_recording(&store.cx, id)?;
    if !is_recorded && !store.has(Feature::BitmapValues) {
        return Ok(None);
    }
    if stays {
        let size = bitmap.counters.added;
        return Ok(Some(record::patch(&found.head, size, false, overwritten)));
    }
    // The room for events differs between members, so a patch that only they need adds no cost.
    if is_recorded {
        store.cost.add(bitmap.bytes);
    } else if !store.events.has_room(bitmap.bytes) {
        return record::brief(Key::Entry(id, &[]), &found.stored).map(Some);
    }
    history::patch::whole(&store.batch, &found.head, bitmap, overwritten).map(Some)
}

/// Returns the life that a lifetime gives a key, which had the life `before`.
pub(crate) fn life(
    store: &Store<'_>,
    lifetime: Lifetime,
    before: Option<Life>,
    settings: &NamespaceSettings,
) -> Result<Life, StoreError> {
    let until = |ttl| Life::Until(time::after(store.clock, ttl));
    let default = || settings.default_ttl.map_or(Life::Forever, until);
    Ok(match lifetime {
        Lifetime::Default => default(),
        Lifetime::Keep => before.unwrap_or_else(default),
        Lifetime::Forever => Life::Forever,
        Lifetime::Ttl(ttl) => until(ttl),
        Lifetime::Initial(ttl) => before.unwrap_or_else(|| until(ttl)),
        Lifetime::Lease(id) => {
            let lease = lease::live(&store.batch, store.author, id, store.clock)?;
            if lease.etcd.is_some() {
                return Err(Rejection::LeaseNotFound { id }.into());
            }
            Life::Lease(id)
        }
    })
}

/// Changes the life of an entry, and nothing else. There is no event.
pub(crate) fn touch(
    store: &mut Store<'_>,
    (name, mut space): (&str, NamespaceRecord),
    key: &[u8],
    found: &Found,
    life: Life,
) -> Result<(), EngineError> {
    set_life(store, &mut space, key, found, life)?;
    if space.cache.is_some() {
        store.store_namespace(name, &space);
    }
    if life != found.head.life {
        let place = Key::Entry(space.id, key).encode();
        store.events.touch(&store.cx, name, place);
        let expires = life != Life::Forever;
        let command = if expires { "expire" } else { "persist" };
        store.notifications.notify(name, key, command);
    }
    Ok(())
}

/// Moves the end of an entry's TTL, even if it has passed. Returns the size of the entry. There is no event.
pub(crate) fn postpone(
    store: &mut Store<'_>,
    id: NamespaceId,
    key: &[u8],
    until: u64,
) -> Result<u64, EngineError> {
    let place = Key::Entry(id, key);
    let found = lookup::require(store, place)?;
    let space = namespace::by_id(&store.batch, id)?;
    let (name, mut space) = space.ok_or_else(|| record::corrupt(place, "it has no namespace"))?;
    set_life(store, &mut space, key, &found, Life::Until(until))?;
    store.store_namespace(&name, &space);
    Ok(found.stored.len() as u64)
}

fn set_life(
    store: &mut Store<'_>,
    space: &mut NamespaceRecord,
    key: &[u8],
    found: &Found,
    life: Life,
) -> Result<(), EngineError> {
    let head = EntryHead { life, ..found.head };
    update_indexes(store, space, key, Some(found), Some((&head, found.size())))?;
    let stored = record::encode_entry(&head, found.stored_value());
    store.put_value(Key::Entry(space.id, key).encode(), stored);
    Ok(())
}

/// Deletes a key if it exists.
pub(crate) fn remove_key(
    store: &mut Store<'_>,
    name: &str,
    key: &Bytes,
    fate: Fate,
) -> Result<(), StoreError> {
    let Some(mut space) = namespace::find(&store.batch, name)? else {
        return Ok(());
    };
    if let Some(found) = lookup::find_live(store, Key::Entry(space.id, key))? {
        remove(store, name, &mut space, key, &found, fate)?;
        store.store_namespace(name, &space);
    }
    Ok(())
}

/// Removes an expired entry.
pub(crate) fn remove_ended(
    store: &mut Store<'_>,
    id: NamespaceId,
    key: &[u8],
) -> Result<(), EngineError> {
    let place = Key::Entry(id, key);
    let found = lookup::require(store, place)?;
    match namespace::by_id(&store.batch, id)? {
        Some((name, mut space)) => {
            remove(store, &name, &mut space, key, &found, Fate::Dropped)?;
            store.store_namespace(&name, &space);
        }
        None => {
            parts::abandon(store, &found)?;
            forget(store, id, key, found.head.life)?;
        }
    }
    Ok(())
}

/// Removes an entry. The caller stores the record of the namespace.
pub(crate) fn remove(
    store: &mut Store<'_>,
    name: &str,
    space: &mut NamespaceRecord,
    key: &[u8],
    found: &Found,
    fate: Fate,
) -> Result<(), EngineError> {
    let patch = patch_for(store, space.id, found, &[], false)?;
    dispose(store, (space.id, key), found, fate)?;
    update_indexes(store, space, key, Some(found), None)?;
    let place = Key::Entry(space.id, key).encode();
    store.batch.delete(place.clone());
    let kind = if found.has_ended(store.clock) {
        EventKind::Expire
    } else {
        EventKind::Delete
    };
    let records = [None, patch.or_else(|| Some(Slice::clone(&found.stored)))];
    announce(store, (name, space.id), kind, place, records)
}

/// Removes an entry of a deleted namespace, which has no counts and no events. The caller drops its parts.
pub(crate) fn forget(
    cx: &mut Context<'_>,
    id: NamespaceId,
    key: &[u8],
    life: Life,
) -> Result<(), EngineError> {
    cx.batch.delete(Key::Entry(id, key).encode());
    expiry::untrack(cx, id, key, life)
}

/// Updates the order of a cache, the counts of the namespace, and the indexes of expiry. `new` has the size of the
/// value. The caller stores the entry and the record of the namespace.
#[inline]
fn update_indexes(
    store: &mut Store<'_>,
    space: &mut NamespaceRecord,
    key: &[u8],
    old: Option<&Found>,
    new: Option<(&EntryHead, u64)>,
) -> Result<(), EngineError> {
    let entries = [old.map(|old| (&old.head, old.size())), new];
    let cx = &mut store.cx;
    store.caches.reindex(cx, space, key, entries)?;
    if let Some(old) = old {
        quota::subtract_usage(space, key, old)?;
    }
    let before = old.map_or(Life::Forever, |old| old.head.life);
    let Some((&EntryHead { life, .. }, size)) = new else {
        return expiry::untrack(cx, space.id, key, before);
    };
    space.keys += 1;
    space.bytes += key.len() as u64 + size;
    if before != life {
        expiry::untrack(cx, space.id, key, before)?;
        if let Some(lease) = life.lease() {
            expiry::recount(cx, lease, 1)?;
        }
    }
    expiry::track(cx, space.id, key, life, size)
}

/// Tells the history, subscribers and watchers of a change, with the records of the entry after and before it.
#[inline]
fn announce(
    store: &mut Store<'_>,
    (name, id): (&str, NamespaceId),
    kind: EventKind,
    place: RawKey,
    [new, old]: [Option<Slice>; 2],
) -> Result<(), EngineError> {
    let (cx, notifications) = (&store.cx, &mut store.notifications);
    store.recorder.record(cx, id, kind, &place, old.as_ref())?;
    notifications.notify_of(kind, name, &place, new.as_ref());
    // Watchers get no earlier state of a sketch or a collection. But the earlier puts of a bitmap need its patch.
    let is_needed =
        |old: &Slice| record::patched_size(old).is_some() && cx.has(Feature::BitmapValues);
    let old = old.filter(|old| kind != EventKind::Change || is_needed(old));
    store.events.emit(cx, kind, name, place, [new, old]);
    Ok(())
}

/// Returns the record of a new namespace. It writes nothing; [`start_namespace`] does.
pub(crate) fn draft_namespace(
    store: &Store<'_>,
    settings: NamespaceSettings,
) -> Result<NamespaceRecord, StoreError> {
    let id = namespace::next_id(&store.batch)?;
    if id == NamespaceId::MAX {
        return Err(Rejection::NamespacesExhausted.into());
    }
    Ok(NamespaceRecord {
        id,
        create_revision: store.index,
        keys: 0,
        bytes: 0,
        settings,
        cache: None,
    })
}

/// Gives a new namespace its id and its history. The caller stores its record.
pub(crate) fn start_namespace(store: &mut Store<'_>, name: &str, space: &NamespaceRecord) {
    namespace::reserve_id(&mut store.batch, name, space);
    history::limits::start(store, space);
}
