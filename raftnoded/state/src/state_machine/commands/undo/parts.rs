//! The rules of an undo for collections and Bloom filters, whose [parts](kept) the history keeps.

use std::collections::BTreeMap;

use bytes::Bytes;
use common::types::{CollectionKind, Put, is_draft};
use raftnoded_base::engine::{EngineError, Reader};

use super::scope::Scope;
use crate::state_machine::commands::collections::merge;
use crate::state_machine::context::{Context, lookup};
use crate::state_machine::derived::history::kept::{self, Kept};
use crate::state_machine::derived::history::log::{CONTINUE, Change, Log, Replaced, stop_if};
use crate::state_machine::derived::history::rebuilt;
use crate::state_machine::layout::collection::Record;
use crate::state_machine::layout::entry::{self, Found};
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::keys::{Key, NamespaceId};
use crate::state_machine::layout::record::{self, Life};
use crate::state_machine::layout::user::KeyRights;

use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;
use crate::state_machine::store::write::{self, Content, Fate};

/// Returns whether a revision of the scope has changed a collection in a way that no undo can revert. Its elements may
/// then have moved to another key, which has the only copy.
pub(super) fn may_have_moved_elements(
    log: &Log<'_>,
    scope: &Scope<'_>,
) -> Result<bool, EngineError> {
    let (selected, reader) = (&scope.selected, log.reader);
    let (mut replaced, mut has_source) = (Replaced::new(log.space.id), false);
    log.between(selected.before(), selected.last(), |change| {
        let (head, revision) = (change.head, change.head.revision);

        // The undo takes a key back to before its first change, so only that one counts. A draft has only copies.
        let is_covered = scope.covers(head.old_revision) && selected.has_key(change.key);
        let is_copy = !selected.has_drafts && is_draft(change.key);
        let is_source =
            selected.has_revision(revision) && !is_covered && !is_copy && !head.is_expiry();
        let Some(old) = change.old.filter(|_| is_source) else {
            return CONTINUE;
        };

        let old = replaced.read(reader, old)?;
        let place = Key::Entry(log.space.id, change.key);
        if record::is_brief(old) || entry::parts_id(place, old)?.is_some() {
            let kept = log.history.kept.find(reader, revision, old)?;
            has_source = kept.is_none_or(|it| *it.entry != *old);
        }
        stop_if(has_source)
    })?;
    Ok(has_source)
}

/// The keys under which one revision has removed parts. An undo visits its revisions in order, so it scans each once.
#[derive(Default)]
pub(super) struct Removers {
    revision: u64,
    /// By the id of the parts.
    keys: BTreeMap<u64, Bytes>,
}

impl Removers {
    /// Returns whether the user may read the last key that had these parts. Only that key had all their elements.
    pub(super) fn is_readable(
        &mut self,
        log: &Log<'_>,
        rights: &KeyRights<'_>,
        kept: &Kept,
    ) -> Result<bool, EngineError> {
        // A user who may read every key needs no scan.
        if rights.may_read(log.name, &[])? {
            return Ok(true);
        }
        if self.revision != kept.revision {
            *self = Self::of(log, kept.revision)?;
        }

        match self.keys.get(&kept.id) {
            Some(key) => rights.may_read(log.name, key),
            None => Ok(false),
        }
    }

    fn of(log: &Log<'_>, revision: u64) -> Result<Self, EngineError> {
        let (mut keys, mut replaced) = (BTreeMap::new(), Replaced::new(log.space.id));
        log.between(revision - 1, revision, |change| {
            if let Some(old) = change.old
                && let place = Key::Entry(log.space.id, change.key)
                && let Some(id) = entry::parts_id(place, replaced.read(log.reader, old)?)?
            {
                keys.insert(id, Bytes::copy_from_slice(change.key));
            }
            CONTINUE
        })?;
        Ok(Self { revision, keys })
    }
}

/// Returns whether an undo has written this entry. Only that gives a new key an earlier revision of creation.
pub(super) fn was_restored(current: &Found) -> bool {
    current.head.version == 1 && current.head.create_revision < current.head.revision
}

/// Returns the kept collection and the current one, if that is newer and the two can be merged. Within one revision,
/// only the plan knows whether it `is_newer`.
pub(super) fn mergeable(
    state: &Context<'_>,
    reader: &dyn Reader,
    kept: &Kept,
    current: &Found,
    is_newer: bool,
) -> Result<Option<(Record, Record)>, EngineError> {
    let old = kept.read(reader)?.collection().copied();
    let both = old.zip(current.collection().copied());
    let is_newer = is_newer || current.head.revision > kept.revision;
    Ok(both.filter(|(old, newer)| is_newer && merge::is_possible(state, old, newer)))
}

/// Returns whether a key still has the collection with which a change has overwritten the kept one. A merge would keep
/// the elements of the very action that it reverts.
///
/// An emptied stream has none of those, and a reverted merge has only the newer ones.
pub(super) fn has_overwriter(change: &Change<'_>, kept: &Kept, current: Option<&Found>) -> bool {
    let is_same = |current: &Found| {
        let is_stream = current
            .collection()
            .is_some_and(|own| own.kind == CollectionKind::Stream);
        current.head.create_revision <= kept.revision && !is_stream
    };
    change.head.key_exists_after() && !kept.is_unmerged && current.is_some_and(is_same)
}

/// Returns whether kept parts can come back beside later changes, without an element that a client has removed since.
/// The key `is_missing` if no newer collection takes them.
pub(super) fn respects_removals(
    log: &Log<'_>,
    kept: &Kept,
    is_missing: bool,
) -> Result<bool, EngineError> {
    let Some(&old) = kept.read(log.reader)?.collection() else {
        return Ok(true);
    };
    // A reverted merge has the newer items, too. Only a list knows which those are.
    let is_stream = old.kind == CollectionKind::Stream;
    if kept.is_unmerged && is_stream {
        return Ok(false);
    }

    Ok(
        rebuilt::is_latest(log.reader, log.history.kept.index, kept)?
            && kept.removed.are_usable(&old)
            && (is_stream || !is_missing || kept.count_removed(log.reader)? < old.length),
    )
}

/// Gives kept parts back to a key, with a life. The plan has decided that a newer collection there is merged.
pub(super) fn restore(
    store: &mut Store<'_>,
    (name, key): (&str, &Bytes),
    (id, index): (NamespaceId, u64),
    kept: &Kept,
    mut life: Life,
    is_newer: bool,
) -> Result<(), StoreError> {
    let old = kept.read(&store.batch)?;

    // These parts and the current ones share elements if the undo reverts a merge, or reverts that in turn.
    let mut former = match store.has(Feature::TracedParts) {
        true if kept.is_merged => Fate::Unmerged(kept.added),
        true if kept.is_unmerged => Fate::Merged(kept.added),
        _ => Fate::Kept,
    };

    // The newer jobs of a reverted merge have stayed in the queue, so they must not come back a second time.
    let mut changed = None;
    if let (Some(list), Some(added)) = (old.collection(), kept.added)
        && is_newer
        && kept.is_unmerged
    {
        changed = Some(merge::unmerge(store, (name, key), *list, added)?);
    }

    // Neither do the elements that clients have removed since the delete.
    if let Some(whole) = old
        .collection()
        .filter(|_| is_newer && !kept.removed.is_empty())
    {
        let rest = changed.unwrap_or(*whole);
        changed = Some(merge::remove(store, (name, key), rest, &kept.removed)?);
    }

    if let Some(current) = lookup::find_live(store, Key::Entry(id, key))?
        && let Some((whole, newer)) = mergeable(store, &store.batch, kept, &current, is_newer)?
    {
        let old = changed.unwrap_or(whole);
        (life, former) = (
            current.head.life,
            Fate::Merged(merge::place_of(store, &old, &newer)),
        );
        changed = Some(merge::merge(store, (name, key), old, newer)?);
    }

    let (value, size) = match changed {
        Some(record) => (record.encode(), record.bytes),
        None => (Bytes::copy_from_slice(old.stored_value()), old.size()),
    };
    kept::take(&mut store.recorder, &mut store.cx, (id, index), kept)?;
    let content = Content::RestoredParts {
        size,
        create_revision: old.head.create_revision,
        former,
    };
    let put = Put::new(name, key.clone(), value);
    write::put(store, &put, content, Some(life)).map(drop)
}
