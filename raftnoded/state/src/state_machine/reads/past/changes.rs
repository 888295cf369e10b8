//! The changes in a history as events: newest first for users, and oldest first for watches.
//!
//! In this file, the *log* is the [`Log`] of a history, not that of Raft. It stores only the entry that each change
//! replaced. So the new value of a change is the entry that the next change of the key replaced, or else the
//! current entry. For example, three puts of one key leave this:
//!
//! | revision | put | the log has the replaced entry | so the new value comes from |
//! | --- | --- | --- | --- |
//! | 5 | `a` | none | the change at revision 7 |
//! | 7 | `b` | `a` | the change at revision 9 |
//! | 9 | `c` | `b` | the current entry |
//!
//! A watch uses [`events`] when it resumes at a revision that the [hub](crate::hub) no longer has. Users call
//! [`list_changes`]. Both take the same three steps:
//!
//! 1. A scan picks the changes for a page into a [`Page`], without their values.
//! 2. [`find_written`] scans again, for where the log has their new values.
//! 3. [`events_of`] reads the values, and may end the page earlier if they are large.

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
    selection::Selected,
    sieve::Sieve,
    values::Values,
};
use crate::state_machine::context::locks::require_unlocked;
use crate::state_machine::derived::events::Event;
use crate::state_machine::derived::history::{
    self,
    log::{CONTINUE, Change, ChangePosition, Head, Log, Old, STOP, stop_if},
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

/// A page without values still reads them, but does not send them. So it may read this many times its limit of bytes.
pub(crate) const UNSENT_FACTOR: usize = 16;

/// A change in a page.
struct Picked {
    head: Head,
    key: Vec<u8>,
    position: ChangePosition,
    /// Where the log has the entry that the change replaced.
    old: Option<Old>,
    /// Where the log has the entry that the change wrote. It is `None` after a removal, and if that entry is still current.
    new: Option<Old>,
    /// The other name of the key, if the change is a side of a move. The flag is true if the key has arrived from that
    /// name, and false if it has left for it.
    link: Option<(bool, KeyName)>,
}

/// The changes for a page.
#[derive(Default)]
struct Page {
    picked: Vec<Picked>,
    key_bytes: usize,
}

impl Page {
    /// Adds a change, unless the page is full. Returns whether it was added.
    fn add(&mut self, namespace: &str, change: &Change<'_>, limit: usize) -> bool {
        let has_room = self.picked.len() < limit && self.key_bytes < MAX_KEY_BYTES;
        if has_room {
            self.key_bytes += change.key.len() + change.link.map_or(0, |link| link.key.len());
            self.picked.push(Picked {
                head: change.head,
                key: change.key.to_vec(),
                position: change.place,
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

/// Sets [`Picked::new`] for each of the `picked` changes, which must be oldest first.
fn find_written(log: &Log<'_>, picked: &mut [Picked]) -> Result<(), EngineError> {
    let Some(first) = picked.first() else {
        return Ok(());
    };
    let (first_chunk, _) = first.position;

    let mut written = vec![None; picked.len()];
    // For each key, the number of the picked change that waits for the next change of that key.
    let mut waiting = HashMap::<&[u8], usize>::new();
    let mut ahead = picked.iter().enumerate().peekable();

    let reverse = false;
    log.visit(first_chunk, reverse, |change| {
        // This change has replaced the entry that the waiting one wrote.
        if let Some(number) = waiting.remove(change.key) {
            written[number] = change.old;
        }

        // If this change was picked and its key exists afterwards, it waits in turn.
        if let Some((number, reached)) = ahead.next_if(|(_, next)| next.position == change.place)
            && reached.head.key_exists_after()
        {
            waiting.insert(&reached.key, number);
        }

        stop_if(waiting.is_empty() && ahead.peek().is_none())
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

    // The event of a short bitmap has a patch instead of the record. This patch is empty, because it does not differ
    // from the current entry. `events_of` fills in the bytes if they are wanted.
    let bitmap_size = found.collection().and_then(|record| record.value_size());
    Ok(match bitmap_size {
        Some(size) => record::patch(&found.head, size, false, &[]),
        None => found.stored,
    })
}

/// Returns the events of the first changes: as many as fit in `max_bytes`, and at least one. With `joins_bitmaps`, short
/// bitmaps get their values instead of patches.
fn events_of(
    log: &Log<'_>,
    picked: &[Picked],
    max_bytes: usize,
    joins_bitmaps: bool,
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
            (None, _) if !head.key_exists_after() => None,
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
        if joins_bitmaps {
            bytes += event.unjoined_size();
        }
        events.push(event);
        if bytes >= max_bytes {
            break;
        }
    }

    // Give the bitmaps their values. Go newest first, because each value is computed from the next one.
    if joins_bitmaps && events.iter().any(|event| event.unjoined_size() > 0) {
        let mut all = Vec::from_iter(events.iter_mut().zip(picked));
        all.sort_by_key(|(_, picked)| Reverse(picked.position));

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
///
/// The floor is the last revision whose changes the history no longer promises to have.
fn is_quiet(log: &Log<'_>, range: KeyRange<'_>, from: u64) -> Result<bool, EngineError> {
    let (dropped, floor) = (log.history.dropped, log.history.floor);
    let is_one_key = range.as_key().is_some();

    // `dropped` sums up the changes that were trimmed: the revision after which it covers them all, and the last one that
    // removed a key. The proof needs that summary to reach back to `from`. The summary does not tell which key was
    // removed, so any removal may concern a range of several keys.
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
        if !change.head.key_exists_after() {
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
/// A `sieve` lets the scans skip the chunks that have nothing for the watch. A watch with one may also start before the
/// history does, if it has missed nothing.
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
    user: u64,
    max_bytes: usize,
) -> Result<(Vec<(Event, Cursor)>, Cursor), StoreError> {
    require_unlocked(view, namespace, range)?;
    let mut log = Log::of_view(view, namespace)?.seen_by(user);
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
    let mut page = Page::default();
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
        stop_if(!is_complete)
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
    let log = Log::of_view(view, &list.namespace)?.seen_by(user);

    // A history that began with its namespace lacks no change. So a range of revisions may start earlier.
    let (mut target, created) = (list.target.clone(), log.space.create_revision);
    if log.history.floor < created
        && let Some(first) = target.revisions.first_mut()
        && first.contains(&created)
    {
        *first = created..=*first.end();
    }

    let mut selected = Selected::new(&log, &target)?;
    if let Some(revision) = list.revision {
        log.check_changes(revision)?;
        selected = selected.within(revision..=revision);
    }
    require_unlocked(view, &list.namespace, selected.range)?;

    let (mut picked, is_complete) = pick_newest(&log, list, &selected)?;

    // `find_written` needs the changes oldest first.
    picked.reverse();
    find_written(&log, &mut picked)?;
    picked.reverse();

    // Read the values. If they are large, there are fewer events than picked changes.
    let factor = if list.with_values { 1 } else { UNSENT_FACTOR };
    let max_read_bytes = max_bytes.saturating_mul(factor);
    let events = events_of(&log, &picked, max_read_bytes, list.with_values)?;

    let users = user::user_names(view, picked.iter().map(|change| change.head.user))?;
    let rights = user::KeyRights::new(view, user);
    let mut page = HistoryPage::default();
    for (event, source) in events.iter().zip(&picked) {
        let mut change = PastChange::from(event.read(true, !list.with_values)?);
        change.user = users.get(&source.head.user).cloned();

        // The change of a sketch or a collection never has values. Other changes may have lost theirs.
        let hides_values = event.kind == EventKind::Change;
        change.lacks_value = hides_values || event.lacks_value();
        change.lacks_previous = (hides_values && source.old.is_some()) || event.lacks_previous();

        change.moved = match source.link.clone() {
            Some((true, old_name)) => Some(Moved::From(rights.shown(old_name)?)),
            Some((false, new_name)) => Some(Moved::To(rights.shown(new_name)?)),
            None => None,
        };
        page.changes.push(change);
    }

    // If either limit has cut the page, the next one continues before its last change.
    if !is_complete || events.len() < picked.len() {
        let last_sent = picked[..events.len()].last();
        page.next = last_sent.map(|change| encode_token(change.position));
    }

    page.oldest = log.history.floor;
    page.since_ms = log.history.floor_ms;
    page.revision = log.newest;
    Ok(page)
}

/// Picks the changes that a page of a listing wants, newest first. Also returns whether those are all that are left.
fn pick_newest(
    log: &Log<'_>,
    list: &ListChanges,
    selected: &Selected<'_>,
) -> Result<(Vec<Picked>, bool), StoreError> {
    // The page has only changes before this position. Skip the chunks after the first one with a later revision.
    let mut before = (
        log.search(|head| head.revision > selected.last())?,
        u32::MAX,
    );
    if let Some(token) = &list.page {
        before = before.min(decode_token(token)?);
    }

    let limit = page_limit(list.limit, MAX_CHANGES);
    let mut page = Page::default();
    let mut is_complete = true;

    let (last_chunk, _) = before;
    let reverse = true;
    log.visit(last_chunk, reverse, |change| {
        // The scan goes backwards, so nothing after an earlier revision can match.
        if change.head.revision <= selected.before() {
            return STOP;
        }

        // This filter needs a lookup, so it runs last.
        let is_still_deleted = || -> Result<bool, EngineError> {
            let place = Key::Entry(log.space.id, change.key);
            Ok(!change.head.key_exists_after() && log.reader.get(&place.encode())?.is_none())
        };
        let is_wanted = change.place < before
            && selected.has(change)
            && (!list.only_deleted || is_still_deleted()?);

        if is_wanted {
            is_complete = page.add(log.name, change, limit);
        }
        stop_if(!is_complete)
    })?;
    Ok((page.picked, is_complete))
}

/// Returns the token for the page before a position.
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
