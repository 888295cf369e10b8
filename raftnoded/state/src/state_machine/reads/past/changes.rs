//! The changes in a history as events: newest first for users, and oldest first for watches.
//!
//! The log has no new values. That of a change is the entry that the next change of the key replaced, or the
//! current entry. For example, three puts of one key leave this:
//!
//! | revision | put | the log has the replaced entry | so the new value comes from |
//! | --- | --- | --- | --- |
//! | 5 | `a` | none | the change at revision 7 |
//! | 7 | `b` | `a` | the change at revision 9 |
//! | 9 | `c` | `b` | the current entry |
//!
//! A watch uses [`events`] when it resumes at a revision that the [hub](crate::hub) no longer has.

use std::{cmp::Reverse, collections::HashMap, sync::Arc};

use bytes::Bytes;
use common::{
    protocol::ListChanges,
    types::{Cursor, EventKind, HistoryPage, KeyName, Moved, PastChange, Rejection},
};
use raftnoded_base::engine::{EngineError, Reader, Slice};
use raftnoded_base::limits::MAX_BITMAP_READ;

use super::{
    bitmaps::{self, Rewinder},
    sieve::Sieve,
    values::Values,
};
use crate::state_machine::context::locks::require_unlocked;
use crate::state_machine::derived::events::Event;
use crate::state_machine::derived::history::{
    self,
    log::{CONTINUE, Change, ChangePosition, Head, Log, Old, STOP},
};
use crate::state_machine::layout::{
    entry::Found,
    keys::{self, Key},
    record, user,
};
use crate::state_machine::range::KeyRange;
use crate::state_machine::reads::kv::page_limit;
use crate::state_machine::refusal::StoreError;

/// The maximum number of changes in a page. Each page scans the log.
pub(crate) const MAX_CHANGES: usize = 5000;

/// The maximum size of the keys in a page.
const MAX_KEY_BYTES: usize = 1 << 20;

/// A page without values may read this many times its size.
pub(crate) const UNSENT_FACTOR: usize = 16;

/// A change in a page.
struct Picked {
    head: Head,
    key: Vec<u8>,
    place: ChangePosition,
    old: Option<Old>,
    /// The entry that the change wrote, unless it is current.
    new: Option<Old>,
    /// Whether it is the arrival of a move, and the other name.
    link: Option<(bool, KeyName)>,
}

/// The changes for a page.
#[derive(Default)]
struct Selection {
    picked: Vec<Picked>,
    key_bytes: usize,
}

impl Selection {
    /// Adds a change, unless the page is full.
    fn add(&mut self, namespace: &str, change: &Change<'_>, limit: usize) -> bool {
        let has_room = self.picked.len() < limit && self.key_bytes < MAX_KEY_BYTES;
        if has_room {
            self.key_bytes += change.key.len() + change.link.map_or(0, |link| link.key.len());
            self.picked.push(Picked {
                head: change.head,
                key: change.key.to_vec(),
                place: change.place,
                old: change.old,
                new: None,
                link: change
                    .link
                    .map(|link| (link.is_arrival, link.name(namespace))),
            });
        }
        has_room
    }
}

/// Finds the entries that some changes wrote. The changes are in the order of the log.
fn find_written(log: &Log<'_>, picked: &mut [Picked]) -> Result<(), EngineError> {
    let Some(first) = picked.first() else {
        return Ok(());
    };
    let (first_chunk, _) = first.place;

    let mut written = vec![None; picked.len()];
    // For each key, the number of the picked change that waits for the next change of that key.
    let mut waiting = HashMap::<&[u8], usize>::new();
    let mut ahead = picked.iter().enumerate().peekable();

    log.visit(first_chunk, false, |change| {
        // This change has replaced the entry that the waiting one wrote.
        if let Some(number) = waiting.remove(change.key) {
            written[number] = change.old;
        }

        // If this change was picked and has written an entry, it waits in turn.
        if let Some((number, own)) = ahead.next_if(|(_, next)| next.place == change.place)
            && own.head.leaves_key()
        {
            waiting.insert(&own.key, number);
        }

        if waiting.is_empty() && ahead.peek().is_none() {
            STOP
        } else {
            CONTINUE
        }
    })?;

    // A change that still waits has written the current entry, and gets `None`.
    for (picked, new) in picked.iter_mut().zip(written) {
        picked.new = new;
    }
    Ok(())
}

/// Returns the current record of a key, as the event of its put has it.
fn last_written(reader: &dyn Reader, place: Key<'_>) -> Result<Slice, EngineError> {
    let found = Found::read(reader, place, record::require(reader, place)?)?;
    let bitmap_size = found.collection().and_then(|record| record.value_size());
    Ok(match bitmap_size {
        Some(size) => record::patch(&found.head, size, false, &[]),
        None => found.stored,
    })
}

/// Returns the events of the first changes: as many as fit in `max_bytes`, and at least one. Bitmaps have their values
/// only if it `joins` them.
fn events_of(
    log: &Log<'_>,
    picked: &[Picked],
    max_bytes: usize,
    joins: bool,
) -> Result<Vec<Event>, EngineError> {
    let (reader, id, namespace) = (log.reader, log.space.id, Arc::<str>::from(log.name));

    // Prepare to read the entries before and after the changes from the log.
    let values = |side: fn(&Picked) -> Option<Old>| {
        let changes = picked.iter();
        let wanted = changes.filter_map(|change| Some((&change.key[..], side(change)?)));
        Values::new(log, wanted)
    };
    let mut olds = values(|change| change.old)?;
    let mut news = values(|change| change.new)?;

    let (mut events, mut bytes) = (Vec::new(), 0);
    for Picked {
        head,
        key,
        old,
        new,
        ..
    } in picked
    {
        // The event of a sketch or a collection shows no values: it has no old entry, and only the head of the new one.
        let place = Key::Entry(id, key);
        let has_values = head.kind != EventKind::Change;
        let old = old
            .filter(|_| has_values)
            .map(|old| olds.unjoined(key, old))
            .transpose()?;

        // The new entry is in the log if a later change has replaced it. Otherwise it is the current one.
        let new = match (new, has_values) {
            (Some(new), true) => Some(news.unjoined(key, *new)?),
            (Some(new), false) => Some(news.brief(key, *new)?),
            (None, _) if !head.leaves_key() => None,
            (None, true) => Some(last_written(reader, place)?),
            (None, false) => Some(record::brief(place, &record::require(reader, place)?)?),
        };

        let event = Event {
            revision: head.revision,
            date: head.date,
            kind: head.kind,
            namespace: Arc::clone(&namespace),
            place: place.encode(),
            new,
            old,
        };

        bytes += event.size();
        if joins {
            bytes += event.unjoined_size();
        }
        events.push(event);
        if bytes >= max_bytes {
            break;
        }
    }

    // Give the bitmaps their values. Go newest first, because each value is computed from the next one.
    if joins && events.iter().any(|event| event.unjoined_size() > 0) {
        let mut all = Vec::from_iter(events.iter_mut().zip(picked));
        all.sort_by_key(|(_, picked)| Reverse(picked.place));

        let mut rewinder = Rewinder::default();
        for (event, Picked { key, new, .. }) in all {
            rewinder.join(event, || match new {
                Some(new) => news.bitmap(key, *new),
                None => bitmaps::current(reader, Key::Entry(id, key), MAX_BITMAP_READ),
            })?;
        }
    }
    Ok(events)
}

/// Returns whether no key of a range has changed from a revision up to the floor, as far as that can be proved.
fn is_quiet(log: &Log<'_>, range: KeyRange<'_>, from: u64) -> Result<bool, EngineError> {
    let (dropped, floor) = (log.history.dropped, log.history.floor);
    let is_one_key = range.as_key().is_some();

    // The proof needs the summary of the trimmed changes, so that summary must reach back to `from`. It does not tell
    // which keys were removed, so any removal may concern a range of several keys.
    let is_before_summary = dropped.trimmed_after.is_none_or(|after| from <= after);
    if is_before_summary || (!is_one_key && dropped.last_removal >= from) {
        return Ok(false);
    }

    // Find the last write to a key that existed at the floor. A later change has replaced its entry, or the entry is
    // still current.
    let mut last_write = None;
    let mut note_write = |revision: u64| {
        if revision <= floor {
            last_write = last_write.max(Some(revision));
        }
    };
    log.after(floor, |change| {
        if change.old.is_some() && range.contains(change.key) {
            note_write(change.head.old_revision);
        }
        CONTINUE
    })?;
    for found in record::scan(log.reader, keys::entries(log.space.id, range), false) {
        let (place, stored) = found?;
        let (head, _) = record::decode_entry(Key::decode(&place)?, &stored)?;
        note_write(head.revision);
    }

    // Find the last removal up to the floor. Some of those changes may not be trimmed yet, so the summary lacks them.
    let mut last_removal = dropped.last_removal;
    let chunks = log.history.first..log.history.end;
    history::log::visit(log.reader, log.space.id, chunks, false, |change| {
        if change.head.revision > floor {
            return STOP;
        }
        if !change.head.leaves_key() {
            last_removal = last_removal.max(change.head.revision);
        }
        CONTINUE
    })?;

    // A single key that existed at the floor was not removed since its last write, so removals do not concern it.
    let has_stayed = is_one_key && last_write.is_some();
    Ok(last_write < Some(from) && (has_stayed || last_removal < from))
}

/// Returns the events of a watch from a position on, and the position after them.
///
/// A watch with a `sieve` may start before the history does, if it has missed nothing.
///
/// # Errors
/// [`Error::RevisionUnavailable`](common::Error::RevisionUnavailable) if the position is too old, or the namespace
/// has no history.
pub fn events(
    view: &dyn Reader,
    namespace: &str,
    range: KeyRange<'_>,
    from: Cursor,
    sieve: Option<&Sieve>,
    max_bytes: usize,
) -> Result<(Vec<(Event, Cursor)>, Cursor), StoreError> {
    require_unlocked(view, namespace, range)?;
    let mut log = Log::of_view(view, namespace)?;
    if let Some(sieve) = sieve {
        sieve.narrow(&mut log);
    }

    // No watch may pass a recovery, because it may have seen changes that the recovery has lost.
    if let Some(last) = log.history.breaks.last()
        && from.revision <= last.resumed
    {
        return Err(log.interrupted(from.revision, last));
    }

    // The changes up to the floor are gone. A watch may start there only if none of them was for its keys.
    if from.revision <= log.history.floor
        && !(sieve.is_some() && is_quiet(&log, range, from.revision)?)
    {
        return Err(log.unavailable(from.revision.into(), false));
    }

    // Pick the changes after `from`. Count them within each revision as the hub does, so that a cursor is valid in both.
    // The change that no longer fits gets a cursor, too, which shows below that more follow.
    let mut page = Selection::default();
    let mut cursors = Vec::new();
    let mut is_complete = true;
    let mut current = Cursor::at(from.revision);
    log.after(from.revision - 1, |change| {
        if range.contains(change.key) {
            current = current.max(Cursor::at(change.head.revision));
            current.seen += 1;
            if current > from {
                is_complete = page.add(namespace, change, MAX_CHANGES);
                cursors.push(current);
            }
        }
        if is_complete { CONTINUE } else { STOP }
    })?;

    find_written(&log, &mut page.picked)?;
    let events = events_of(&log, &page.picked, max_bytes, true)?;

    // If some changes did not fit, continue after the last event. Otherwise the watch has seen the whole history.
    let next = match events.len().checked_sub(1) {
        Some(last) if events.len() < cursors.len() => cursors[last],
        _ => from.max(Cursor::at(log.newest + 1)),
    };
    Ok((events.into_iter().zip(cursors).collect(), next))
}

/// Returns a page of changes, newest first. A move has its other name if the `user` may read that key.
///
/// # Errors
/// [`Error::NoHistory`](common::Error::NoHistory), or the requested revision or page is not valid.
pub fn list_changes(
    view: &dyn Reader,
    list: &ListChanges,
    user: u64,
    max_bytes: usize,
) -> Result<HistoryPage, StoreError> {
    let log = Log::of_view(view, &list.namespace)?;
    let mut before = list
        .page
        .as_deref()
        .map_or(Ok((u64::MAX, 0)), decode_token)?;
    if let Some(revision) = list.revision {
        log.check_changes(revision)?;
        before = before.min((log.search(|head| head.revision > revision)?, u32::MAX));
    }
    let limit = page_limit(list.limit, MAX_CHANGES);
    let range = KeyRange::from(&list.target);
    require_unlocked(view, &list.namespace, range)?;
    let (mut selection, mut is_complete) = (Selection::default(), true);
    log.visit(before.0, true, |change| {
        let revision = change.head.revision;
        if list.revision.is_some_and(|wanted| revision < wanted) {
            return STOP;
        }
        let is_deleted = || -> Result<bool, EngineError> {
            let place = Key::Entry(log.space.id, change.key);
            Ok(!change.head.leaves_key() && view.get(&place.encode())?.is_none())
        };
        if change.place < before
            && list.revision.is_none_or(|wanted| revision == wanted)
            && range.contains(change.key)
            && (!list.only_deleted || is_deleted()?)
        {
            is_complete = selection.add(log.name, change, limit);
        }
        if is_complete { CONTINUE } else { STOP }
    })?;
    let picked = &mut selection.picked;
    picked.reverse();
    find_written(&log, picked)?;
    picked.reverse();
    let factor = if list.with_values { 1 } else { UNSENT_FACTOR };
    let events = events_of(
        &log,
        picked,
        max_bytes.saturating_mul(factor),
        list.with_values,
    )?;
    let users = user::user_names(view, picked.iter().map(|it| it.head.user))?;
    let rights = user::KeyRights::new(view, user);
    let mut page = HistoryPage::default();
    for (event, picked) in events.iter().zip(&*picked) {
        let mut change = PastChange::from(event.read(true, !list.with_values)?);
        change.user = users.get(&picked.head.user).cloned();
        let is_sketch = event.kind == EventKind::Change;
        change.lacks_value = is_sketch || event.lacks_value();
        change.lacks_previous = (is_sketch && picked.old.is_some()) || event.lacks_previous();
        change.moved = match picked.link.clone() {
            Some((true, old_name)) => Some(Moved::From(rights.shown(old_name)?)),
            Some((false, new_name)) => Some(Moved::To(rights.shown(new_name)?)),
            None => None,
        };
        page.changes.push(change);
    }
    if !is_complete || events.len() < picked.len() {
        page.next = picked[..events.len()]
            .last()
            .map(|it| encode_token(it.place));
    }
    (page.oldest, page.since_ms) = (log.history.floor, log.history.floor_ms);
    page.revision = log.newest;
    Ok(page)
}

fn encode_token((chunk, number): ChangePosition) -> Bytes {
    [&chunk.to_be_bytes()[..], &number.to_be_bytes()]
        .concat()
        .into()
}

fn decode_token(token: &[u8]) -> Result<ChangePosition, Rejection> {
    let (chunk, number) = token.split_first_chunk().ok_or(Rejection::InvalidPage)?;
    let number = number.try_into().map_err(|_| Rejection::InvalidPage)?;
    Ok((u64::from_be_bytes(*chunk), u32::from_be_bytes(number)))
}
