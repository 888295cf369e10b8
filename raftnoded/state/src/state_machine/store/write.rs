//! Writes, touches and removes entries.
//!
//! Each function makes all checks before its first write. So a refusal changes nothing, and needs no rollback.
//!
//! # Example
//!
//! The key `a` has a TTL, and a client puts a new value with another TTL. [`put`] then does this:
//!
//! | step | effect |
//! | --- | --- |
//! | find | Reads the namespace and the old entry. |
//! | check | Tests the condition of the put, and the quotas. |
//! | index | Moves `a` in the index of deadlines, and adjusts the counts of the namespace. |
//! | write | Stores the entry with the next version, and the namespace if its record has changed. |
//! | announce | Gives the old entry to the history, and both entries to watchers. |
//!
//! An entry that has expired may still be stored. To the command, it does not exist: conditions ignore it, and the
//! version starts at 1 again. But the counts and the indexes still have it, and watchers have not seen it expire. So the
//! code distinguishes the entry that is `found` from the one that is `live`.

use bytes::Bytes;
use common::protocol::Place;
use common::types::{
    EventKind, Lifetime, MAX_LOCK_VALUE_BYTES, NamespaceSettings, Put, PutReply, Rejection,
    ValueType,
};
use raftnoded_base::engine::{EngineError, RawKey, Slice};

use super::state::Store;
use crate::state_machine::context::{Context, Origin, bits, lookup};
use crate::state_machine::derived::history::{self, kept::Kept};
use crate::state_machine::derived::{class::Class, expiry, parts, queues, quota};
use crate::state_machine::layout::collection::Added;
use crate::state_machine::layout::entry::{self, Found};
use crate::state_machine::layout::feature::Feature;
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
        size: u64,
        /// The key gets this one back, unless it exists.
        create_revision: u64,
        former: Fate,
    },
}

impl Content<'_> {
    /// Returns whether an undo takes the content from a history.
    #[inline]
    fn is_restored(&self) -> bool {
        matches!(self, Self::Restored(_) | Self::RestoredParts { .. })
    }

    /// Returns whether an etcd namespace may have an entry with this content and life.
    #[inline]
    fn suits_etcd(&self, life: Life) -> bool {
        let is_plain_value = matches!(
            (self, life),
            (Self::Value(_), Life::Forever | Life::EtcdLease { .. })
        );
        is_plain_value || self.is_restored()
    }

    /// Returns the size of the parts, if the entry stands for any.
    #[inline]
    fn parts_size(&self) -> Option<u64> {
        match *self {
            Self::Parts { size, .. } | Self::RestoredParts { size, .. } => Some(size),
            Self::Value(_) | Self::Restored(_) | Self::HyperLogLog => None,
        }
    }

    /// Returns the size to which the quota on one value applies.
    #[inline]
    fn largest_value(&self, put: &Put) -> u64 {
        match *self {
            Self::Parts { largest, .. } => largest,
            Self::RestoredParts { .. } => 0,
            Self::Value(_) | Self::Restored(_) | Self::HyperLogLog => put.value.len() as u64,
        }
    }

    #[inline]
    fn value_type(&self) -> Option<ValueType> {
        match *self {
            Self::Value(value_type) | Self::Restored(value_type) => value_type,
            Self::HyperLogLog | Self::Parts { .. } | Self::RestoredParts { .. } => None,
        }
    }

    /// Returns the class of the write, which decides how far it may exceed a quota.
    #[inline]
    fn class(&self, put: &Put) -> Class {
        match *self {
            Self::Parts { class, .. } => class.max(Class::of(put)),
            Self::Value(_) | Self::Restored(_) | Self::HyperLogLog | Self::RestoredParts { .. } => {
                Class::of(put)
            }
        }
    }

    /// Returns what happens to the parts of the replaced entry.
    #[inline]
    fn fate_of_former_parts(&self) -> Fate {
        match *self {
            Self::Parts { former, .. } | Self::RestoredParts { former, .. } => former,
            Self::Value(_) | Self::Restored(_) | Self::HyperLogLog => Fate::Kept,
        }
    }
}

/// The ways to dispose of the parts of a removed or replaced entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// The history keeps them, if it can.
    Kept,
    /// Like `Kept`, but the new entry has a copy of their elements.
    Merged(Option<Added>),
    /// Like `Kept`, for an undo that reverts a merge. The parts are the result of that merge, and the new entry is the
    /// newer of the two collections that went into it.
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
    let clock = store.clock;

    // Find the namespace. A new one stays a draft until all checks have passed.
    let existing = store.namespace(name)?;
    let namespace_created = existing.is_none();
    let mut space = match existing {
        Some(space) => space,
        None if store.policy.create_namespaces => {
            draft_namespace(store, NamespaceSettings::default())?
        }
        None => return Err(namespace::not_found(name)),
    };
    let (keys_before, bytes_before) = (space.keys, space.bytes);

    // Find the old entry, and check the condition. An expired entry counts as absent.
    let place = Key::Entry(space.id, key);
    let encoded = place.encode();
    let found = lookup::find_at(store, place, &encoded)?;
    let live = found.as_ref().filter(|found| found.is_live(clock));
    entry::check(put.condition, name, key, live)?;

    // Decide when the new entry expires.
    let life_before = live.map(|found| found.head.life);
    let life = match life {
        Some(life) => life,
        None => self::life(store, put.lifetime, life_before, &space.settings)?,
    };
    let keeps_expiry =
        has_kept_expiry(put, &content, live, life) && store.has(Feature::TracedParts);

    // Check that the namespace accepts the entry. An undo has passed the quotas as a whole already.
    if !content.suits_etcd(life) && !namespace_created {
        store.refuse_in_etcd(name, space.id, ONLY_PLAIN)?;
    }
    let size = content.parts_size().unwrap_or(put.value.len() as u64);
    if !content.is_restored() {
        let sizes = (size, content.largest_value(put));
        let class = || content.class(put);
        let quotas = &store.quotas;
        quotas.check(store, put, sizes, &space, found.as_ref(), class)?;
    }

    // Read the previous value if the client wants it. This is the last step that can refuse the put.
    let mut previous = None;
    if put.previous
        && let Some(live) = live
    {
        previous = Some(bits::returned(&store.batch, live, (name, key), clock)?);
    }

    // Write the entry, after the indexes and the parts that depend on the old one.
    let head = next_head(store, (put, &content), live, life);
    if namespace_created {
        start_namespace(store, name, &space);
    }
    let stored = record::encode_entry(&head, &put.value);
    update_indexes(store, &mut space, key, found.as_ref(), Some((&head, size)))?;
    if let (Life::Lease(lease), None) = (life, live) {
        let token = store.index;
        queues::enter(store, (name, key), Place { token, lease })?;
    }
    let patch = match &found {
        Some(old) if old.parts_id().is_some() => {
            replace_parts(store, (space.id, key), old, &content)?
        }
        Some(_) | None => None,
    };
    store.put_value(encoded.clone(), Slice::clone(&stored));
    debug_assert_eq!(
        space.keys,
        keys_before + u64::from(found.is_none()),
        "a namespace counts each stored entry once, even an expired one"
    );

    // Write the namespace only if its record may have changed. A value of the same size changes no count.
    if space.keys != keys_before || space.bytes != bytes_before || space.cache.is_some() {
        if space.bytes > bytes_before {
            store.quotas.count_growth(content.class(put));
        }
        store.store_namespace(name, &space);
    }

    // An expired entry gets its own event first, so that watchers see the put create the key.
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

    // Announce the put itself.
    let (kind, records) = event_of_put(store, &content, place, &head, stored, replaced)?;
    let recorded_before = store.recorder.lengths();
    announce(store, owner, kind, encoded, records)?;
    if keeps_expiry {
        store.recorder.note_kept_expiry(recorded_before);
    }

    Ok(PutReply {
        revision: store.index,
        version: head.version,
        namespace_created,
        previous,
    })
}

/// Returns whether the put of a value leaves the deadline of a live key as it is. The history notes that.
///
/// A new TTL never counts, even if it happens to end at the same moment.
#[inline]
fn has_kept_expiry(put: &Put, content: &Content<'_>, live: Option<&Found>, life: Life) -> bool {
    let is_expiring_value = matches!(
        (content, life),
        (Content::Value(_), Life::Until(_) | Life::Date(_))
    );
    is_expiring_value
        && !matches!(put.lifetime, Lifetime::Ttl(_))
        && live.is_some_and(|old| old.head.life == life)
}

/// Returns the head of the entry that follows the `live` one, or that creates the key.
#[inline]
fn next_head(
    cx: &Context<'_>,
    (put, content): (&Put, &Content<'_>),
    live: Option<&Found>,
    life: Life,
) -> EntryHead {
    let (create_revision, version) = if let Some(old) = live {
        (old.head.create_revision, old.head.version + 1)
    } else if let Content::RestoredParts {
        create_revision, ..
    } = *content
    {
        (create_revision, 1)
    } else {
        (cx.index, 1)
    };

    EntryHead {
        create_revision,
        revision: cx.index,
        version,
        life,
        sketch: content.parts_size(),
        value_type: content.value_type().filter(|_| cx.has(Feature::ValueTypes)),
        is_claimed: matches!(content, Content::Value(_)) && is_claim(cx, put, life, live),
    }
}

/// Returns whether a put [claims](EntryHead::is_claimed) its key, or continues the claim of the `live` entry.
///
/// Only an unconditional overwrite ends a claim, because no holder of a lock writes without a check.
#[inline]
fn is_claim(cx: &Context<'_>, put: &Put, life: Life, live: Option<&Found>) -> bool {
    let (is_conditional, expires) = (put.condition.is_some(), life != Life::Forever);
    let claims = match (cx.origin, live) {
        (Origin::Move { is_claimed }, _) => is_claimed,
        (Origin::Command, None) => is_conditional && expires,
        (Origin::Step, None) => is_conditional,
        (Origin::Script, None) => is_conditional || expires,
        (Origin::Transaction, None) => false,
        (origin, Some(live)) => {
            let is_checked =
                origin == Origin::Script || (is_conditional && origin != Origin::Transaction);
            live.head.is_claimed && (is_checked || put.lifetime == Lifetime::Keep)
        }
    };
    claims && put.value.len() <= MAX_LOCK_VALUE_BYTES && cx.has(Feature::Claims)
}

/// Disposes of the parts of a replaced entry, unless the new entry has the same ones. Returns the result of
/// [`patch_for`].
#[inline]
fn replace_parts(
    store: &mut Store<'_>,
    (id, key): (NamespaceId, &[u8]),
    old: &Found,
    content: &Content<'_>,
) -> Result<Option<Slice>, EngineError> {
    debug_assert!(old.parts_id().is_some(), "the old entry has parts");

    // A change of some elements rewrites the entry, but its parts stay in use.
    if let Content::Parts {
        id: new_parts,
        overwritten,
        value_size,
        ..
    } = *content
        && old.parts_id() == Some(new_parts)
    {
        return patch_for(store, id, old, overwritten, value_size.is_some());
    }

    // Take the patch first, because it reads the blocks that the disposal may delete.
    let patch = patch_for(store, id, old, &[], false)?;
    dispose(store, (id, key), old, content.fate_of_former_parts())?;
    Ok(patch)
}

/// Returns the kind of the event of a put, and the records that it shows after and before the change.
#[inline]
fn event_of_put(
    cx: &Context<'_>,
    content: &Content<'_>,
    place: Key<'_>,
    head: &EntryHead,
    stored: Slice,
    replaced: Option<Slice>,
) -> Result<(EventKind, [Option<Slice>; 2]), EngineError> {
    let (kind, new, old) = match *content {
        Content::Value(_) | Content::Restored(_) => (EventKind::Put, stored, replaced),

        // Drop both values, because a HyperLogLog changes too often to copy them. But keep the patch of a replaced
        // bitmap, because its earlier states are computed from that patch.
        Content::HyperLogLog => {
            let old = match replaced {
                Some(old) if record::patched_size(&old).is_none() => {
                    Some(record::brief(place, &old)?)
                }
                patch_or_none => patch_or_none,
            };
            (EventKind::Change, record::brief(place, &stored)?, old)
        }

        // A short bitmap looks like a value. An empty patch stands for it, and a watch fills in the bytes.
        Content::Parts {
            value_size: Some(size),
            ..
        } if cx.has(Feature::BitmapValues) => {
            let empty_patch = record::patch(head, size, false, &[]);
            (EventKind::Put, empty_patch, replaced)
        }

        Content::Parts { .. } | Content::RestoredParts { .. } => {
            (EventKind::Change, stored, replaced)
        }
    };
    Ok((kind, [Some(new), old]))
}

/// Gives the parts of a removed or replaced entry to the history, or drops them.
fn dispose(
    store: &mut Store<'_>,
    (id, key): (NamespaceId, &[u8]),
    found: &Found,
    fate: Fate,
) -> Result<(), EngineError> {
    // Keep only the parts that an undo may need. The history has a short bitmap as a patch, and no undo reverts an expiry.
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

    // If the blocks stay, the overwritten bytes are enough to compute the former value.
    if stays {
        let size = bitmap.counters.added;
        return Ok(Some(record::patch(&found.head, size, false, overwritten)));
    }

    // Otherwise the patch needs the whole bitmap. Charge for it only if the history needs it: the room for events
    // differs between members, but the cost must not.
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
    let until = |ttl| Life::Until(time::after(store.ttl_time(), ttl));
    let default = || settings.default_ttl.map_or(Life::Forever, until);

    Ok(match lifetime {
        Lifetime::Default => default(),
        Lifetime::Keep => before.unwrap_or_else(default),
        Lifetime::Forever => Life::Forever,
        Lifetime::Ttl(ttl) => until(ttl),
        Lifetime::Initial(ttl) => before.unwrap_or_else(|| until(ttl)),
        Lifetime::Lease(id) => {
            let lease = lease::live(&store.batch, store.author, id, store.clock)?;
            // To a native put, the leases of etcd clients do not exist.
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

    // Tell guards and subscribers of the new expiry. Watchers get no event for it.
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
    debug_assert!(
        old.is_some() || new.is_some(),
        "a change has an entry before or after it"
    );
    let cx = &mut store.cx;

    let old_with_size = old.map(|old| (&old.head, old.size()));
    store.caches.reindex(cx, space, key, [old_with_size, new])?;

    // Subtract the old entry. A removal then only has to leave the index of expiry.
    if let Some(old) = old {
        quota::subtract_usage(space, key, old)?;
    }
    let life_before = old.map_or(Life::Forever, |old| old.head.life);
    let Some((&EntryHead { life, .. }, size)) = new else {
        return expiry::untrack(cx, space.id, key, life_before);
    };

    // Add the new entry.
    space.keys += 1;
    space.bytes += key.len() as u64 + size;

    // Move the key to its new deadline or lease. Track it even if that is unchanged, because the index has its size.
    if life_before != life {
        expiry::untrack(cx, space.id, key, life_before)?;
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
    debug_assert_eq!(
        new.is_some(),
        matches!(kind, EventKind::Put | EventKind::Change),
        "exactly the events that leave the key in place have a new record"
    );
    let (cx, notifications) = (&store.cx, &mut store.notifications);

    store.recorder.record(cx, id, kind, &place, old.as_ref())?;
    notifications.notify_of(kind, name, &place, new.as_ref());

    // Watchers get no earlier state of a sketch or a collection, so drop the old record of such a change. But keep the
    // patch of a bitmap, because the values of its earlier events are computed from that patch.
    let is_needed_patch =
        |old: &Slice| record::patched_size(old).is_some() && cx.has(Feature::BitmapValues);
    let old = old.filter(|old| kind != EventKind::Change || is_needed_patch(old));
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
