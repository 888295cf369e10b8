//! The differences between two states, ordered by key.
//!
//! Only keys with a selected change between the states count. Each is compared before the first of those changes and
//! after the last. Each page scans the later changes once, without their values.

use std::{
    collections::BTreeMap,
    ops::Bound::{Excluded, Unbounded},
};

use bytes::Bytes;
use common::{
    Error,
    protocol::Diff,
    types::{DiffEntry, DiffPage, Difference, Rejection},
};
use raftnoded_base::engine::{EngineError, Reader, Slice};

use super::{
    changes::{MAX_CHANGES, UNSENT_FACTOR},
    moment::revision_at,
    selection::Selected,
    values::Values,
};
use crate::state_machine::context::{bits, locks::require_unlocked};
use crate::state_machine::derived::history::log::{CONTINUE, Head, Log, Old};
use crate::state_machine::layout::{entry::Found, keys::Key, record, user};
use crate::state_machine::range::KeyRange;
use crate::state_machine::refusal::StoreError;

/// A key that has changed between the two states.
struct Changed {
    before: Option<Old>,
    last: Head,
    /// The entry that the last change wrote, unless it is current.
    after: Option<Old>,
}

/// Returns a page of differences. `now_ms` is today's date.
///
/// # Errors
/// [`Error::NoHistory`], [`Error::RevisionUnavailable`], or the order of the states or the page is not valid.
pub fn diff(
    view: &dyn Reader,
    diff: &Diff,
    user: u64,
    now_ms: u64,
    max_bytes: usize,
) -> Result<DiffPage, StoreError> {
    let log = Log::of_view(view, &diff.namespace)?.seen_by(user);
    let (mut page, range) = start(&log, diff, now_ms)?;
    let selected = Selected::new(&log, &diff.target)?.within(0..=page.to);
    let changed = first_changed(&log, range, &selected, page.from)?;

    // Prepare to read the entries of both states from the history.
    let values = |side: fn(&Changed) -> Option<Old>| {
        let all = changed.iter();
        Values::new(
            &log,
            all.filter_map(|(key, it)| Some((&key[..], side(it)?))),
        )
    };
    let (mut earlier, mut later) = (values(|it| it.before)?, values(|it| it.after)?);
    let users = user::user_names(view, changed.values().map(|it| it.last.user))?;

    // `read` and `sent` are the bytes that this page has read, and those that it returns.
    let (mut read, mut sent) = (0, 0);
    for (count, (key, sides)) in (1..).zip(&changed) {
        let (before, last, after) = (sides.before, sides.last, sides.after);
        let place = Key::Entry(log.space.id, key);
        let before = before.map(|old| earlier.read(key, old)).transpose()?;
        // If no later change has replaced the entry of the second state, it is the current one.
        let after = match after {
            Some(old) => Some(later.read(key, old)?),
            None if last.key_exists_after() => {
                let found = Found::read(view, place, record::require(view, place)?)?;
                Some(bits::joined(view, found)?.stored)
            }
            None => None,
        };

        let size: usize = before.iter().chain(&after).map(|it| it.len()).sum();
        read += size;
        if let Some(mut difference) = compare(place, before, after, diff.with_values)? {
            (difference.key, difference.user) =
                (Bytes::copy_from_slice(key), users.get(&last.user).cloned());
            (difference.revision, difference.at_ms) = (last.revision, last.date);
            difference.has_expired = last.is_expiry();
            page.differences.push(difference);
            sent += key.len() + if diff.with_values { size } else { 0 };
        }

        // End a full page if keys are left. The token has both revisions, so that all pages compare the same states.
        let is_full = count == MAX_CHANGES
            || (diff.limit > 0 && page.differences.len() == diff.limit as usize)
            || sent.max(read / UNSENT_FACTOR) >= max_bytes;
        if is_full && count < changed.len() {
            page.next = Some(
                [&page.from.to_be_bytes()[..], &page.to.to_be_bytes(), key]
                    .concat()
                    .into(),
            );
            break;
        }
    }

    Ok(page)
}

/// Returns an empty page with the revisions of both states, and the keys that earlier pages have not passed.
fn start<'a>(
    log: &Log<'_>,
    diff: &'a Diff,
    now_ms: u64,
) -> Result<(DiffPage, KeyRange<'a>), StoreError> {
    let (mut page, mut range) = (DiffPage::default(), KeyRange::from(&diff.target.keys));
    require_unlocked(log.reader, log.name, range)?;
    if let Some(token) = &diff.page {
        let (from, rest) = token.split_first_chunk().ok_or(Rejection::InvalidPage)?;
        let (to, last) = rest.split_first_chunk().ok_or(Rejection::InvalidPage)?;
        (page.from, page.to) = (u64::from_be_bytes(*from), u64::from_be_bytes(*to));
        log.check_state(page.from)?;
        log.check_state(page.to)?;
        range = range.within(Excluded(last), Unbounded);
    } else {
        page.from = revision_at(log, diff.from, now_ms)?;
        page.to = diff
            .to
            .map_or(Ok(log.newest), |to| revision_at(log, to, now_ms))?;
    }
    if page.from > page.to {
        let (from, to) = (page.from, page.to);
        let message = format!(
            "the first state (revision {from}) is later than the second (revision {to}); swap them"
        );
        return Err(Error::Invalid { message }.into());
    }
    Ok((page, range))
}

/// Returns the first keys that have changed between the states: one more than fit in a page.
fn first_changed(
    log: &Log<'_>,
    range: KeyRange<'_>,
    selected: &Selected<'_>,
    from: u64,
) -> Result<BTreeMap<Vec<u8>, Changed>, EngineError> {
    let mut first = BTreeMap::<Vec<u8>, Changed>::new();
    log.after(from, |change| {
        // Keep only the lowest keys. Once the map is full, ignore a key beyond its last one, and let a lower new key
        // replace that one.
        let is_full = first.len() > MAX_CHANGES;
        let is_beyond = is_full
            && first
                .last_key_value()
                .is_some_and(|(last, _)| change.key > &last[..]);
        if is_beyond || !range.contains(change.key) {
            return CONTINUE;
        }

        // A selected change adds its key, or becomes its last change. The next change after that has replaced the
        // entry that it wrote.
        match (first.get_mut(change.key), selected.has(change)) {
            (Some(known), true) => (known.last, known.after) = (change.head, None),
            (Some(known), false) if known.last.key_exists_after() => {
                known.after = known.after.or(change.old)
            }
            (None, true) => {
                if is_full {
                    first.pop_last();
                }
                let changed = Changed {
                    before: change.old,
                    last: change.head,
                    after: None,
                };
                first.insert(change.key.to_vec(), changed);
            }
            (_, false) => {}
        }

        CONTINUE
    })?;

    Ok(first)
}

/// Returns the two sides of a key, unless they are known to be equal.
fn compare(
    place: Key<'_>,
    before: Option<Slice>,
    after: Option<Slice>,
    with_values: bool,
) -> Result<Option<Difference>, EngineError> {
    let side = |stored: Slice| {
        let stored = Bytes::from_owner(stored);
        let (head, value) = record::decode_entry(place, &stored)?;
        let mut entry = DiffEntry::default();
        (entry.revision, entry.size) = (head.revision, head.size(value));
        entry.lacks_value = head.sketch.is_some();
        if !entry.lacks_value {
            entry.value = stored.slice_ref(value);
        }
        Ok::<_, EngineError>((entry, head.value_type))
    };
    let (before, after) = (before.map(side).transpose()?, after.map(side).transpose()?);
    let is_equal = match (&before, &after) {
        (Some((one, one_type)), Some((other, other_type))) => {
            !one.lacks_value
                && !other.lacks_value
                && one.value == other.value
                && one_type == other_type
        }
        (one, other) => one == other,
    };
    let mut difference = Difference::default();
    (difference.before, difference.after) = (before.map(|it| it.0), after.map(|it| it.0));
    if !with_values {
        let sides = difference.before.iter_mut().chain(&mut difference.after);
        sides.for_each(|side| side.value = Bytes::new());
    }
    Ok((!is_equal).then_some(difference))
}
