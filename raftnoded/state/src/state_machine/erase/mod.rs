//! Erased values: those that a purge, a history that was turned off, or a deleted namespace has left behind.
//!
//! Kept replies may have such values. There are too many to search in one log entry, and they name no namespace. But
//! the command of a retry does. So erasing only stores [marks](Mark), and [`retries`] compares a retry with them.
//!
//! A *sweep* later [blanks](blank) the replies that may have an erased value, and removes the marks. It cannot tell
//! namespaces apart, so it waits until those replies are too old for a retry. Only a *scrub* makes it due at once.
//! After that sweep, each member removes the old bytes from its files.
//!
//! # Invariants
//!
//! - A kept reply with an erased value is blank, or a mark with a later revision covers it.
//! - No record has a value that was erased up to [`Erasure::clean`].
//! - Only a state with [`Feature::Erasure`] has these records. Watches and [`backup`]s need none.

pub(super) mod backup;
pub(super) mod retries;

use std::ops::Bound;

use bytes::Bytes;
use common::{protocol::Feature, types::ONCE_RETENTION};
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use super::{
    Applier, Upkeep, clock,
    commands::namespace,
    layout::{
        keys::{self, Key},
        record,
    },
    retry::blank,
    scan,
};
use crate::engine::{EngineError, Reader};

/// The milliseconds after which the replies to single commands have expired.
const SWEEP_DELAY: u64 = ONCE_RETENTION.as_millis() as u64 + 60_000;

/// A step of a sweep ends after this many records or bytes: a few milliseconds of work.
const STEP_RECORDS: u32 = 500;
const STEP_BYTES: usize = 256 << 10;

/// A command that has erased values. Members hide them from watches and views.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Erased {
    /// The namespace.
    pub namespace: String,
    /// The revision of the command.
    pub revision: u64,
    /// Whether it covers all keys.
    pub is_whole: bool,
}

/// The progress of erasing, in revisions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erasure {
    /// The last command that erased values.
    latest: u64,
    /// The last of them that a scrub must cover.
    pub requested: u64,
    /// The last of them for which the members can scrub their files.
    pub clean: u64,
    sweep: Option<Sweep>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Sweep {
    /// It covers the commands up to this revision.
    revision: u64,
    /// When it starts, by the clock; `None` for a scrub.
    due: Option<u64>,
    /// The last record that it has passed.
    after: Option<Bytes>,
}

impl Erasure {
    /// Returns the progress in a state.
    pub fn of(reader: &dyn Reader) -> Result<Self, EngineError> {
        Ok(record::find(reader, Key::Erasure)?.unwrap_or_default())
    }

    /// Plans a sweep, unless there is one. Later commands do not restart it, so it always ends.
    fn plan(&mut self, clock: u64) {
        let (revision, due) = match self.requested > self.clean {
            true => (self.requested, None),
            false => (self.latest, Some(clock.saturating_add(SWEEP_DELAY))),
        };
        self.sweep.get_or_insert(Sweep {
            revision,
            due,
            after: None,
        });
    }

    fn store(&self, applier: &mut Applier<'_>) {
        applier
            .batch
            .put(Key::Erasure.encode(), record::encode(self));
    }
}

/// Erased values. The record of a mark has the last revision that erased them.
///
/// `None` stands for all keys. Only a hash is stored, because the key may be the secret.
#[derive(Clone, Copy, Serialize)]
enum Mark<'a> {
    /// In this namespace.
    In(&'a str, Option<&'a [u8]>),
    /// In some namespace.
    Anywhere(Option<&'a [u8]>),
}

impl Mark<'_> {
    fn key(self) -> Key<'static> {
        Key::Erased(SipHasher13::new().hash(&record::encode(&self)))
    }

    fn set(self, applier: &mut Applier<'_>) {
        applier
            .batch
            .put(self.key().encode(), record::encode(&applier.index));
    }

    fn is_after(self, reader: &dyn Reader, revision: u64) -> Result<bool, EngineError> {
        Ok(record::find(reader, self.key())? > Some(revision))
    }
}

/// Notes that the current command erases the past values of a key, or of all keys. It takes constant time.
pub(super) fn note(
    applier: &mut Applier<'_>,
    namespace: &str,
    key: Option<&[u8]>,
) -> Result<(), EngineError> {
    applier.erased.push(Erased {
        namespace: namespace.to_owned(),
        revision: applier.index,
        is_whole: key.is_none(),
    });
    if applier.has(Feature::Erasure) {
        Mark::In(namespace, key).set(applier);
        Mark::Anywhere(key).set(applier);
        let mut erasure = Erasure::of(&applier.batch)?;
        erasure.latest = applier.index;
        erasure.plan(applier.clock);
        erasure.store(applier);
    }
    Ok(())
}

/// Requests a scrub, unless nothing was erased since the last request. Returns the revision that it covers.
pub(super) fn scrub(applier: &mut Applier<'_>) -> Result<u64, EngineError> {
    let mut erasure = Erasure::of(&applier.batch)?;
    // Commands before the upgrade have left no marks.
    if erasure.latest == 0 {
        Mark::Anywhere(None).set(applier);
        erasure.latest = applier.index;
    }
    if erasure.requested < erasure.latest {
        erasure.requested = erasure.latest;
        erasure.sweep.take_if(|sweep| sweep.due.is_some());
        erasure.plan(applier.clock);
        erasure.store(applier);
    }
    Ok(erasure.requested)
}

/// Returns the next step of a sweep, if one is due.
pub fn due_sweep(reader: &dyn Reader) -> Result<Option<Upkeep>, EngineError> {
    Ok(match Erasure::of(reader)?.sweep {
        Some(Sweep { revision, due, .. }) if due <= Some(clock(reader)?) => {
            Some(Upkeep::Sweep { revision })
        }
        _ => None,
    })
}

/// Takes a step of the sweep for a revision, unless another sweep has replaced it.
pub(super) fn sweep(applier: &mut Applier<'_>, revision: u64) -> Result<(), EngineError> {
    let mut erasure = Erasure::of(&applier.batch)?;
    let Some(sweep) = erasure.sweep.as_mut().filter(|it| it.revision == revision) else {
        return Ok(());
    };
    let is_scrub = sweep.due.is_none();
    if pass_records(applier, sweep)?
        && (!is_scrub || namespace::reclaim_rest(applier, STEP_RECORDS)?)
    {
        erasure.sweep = None;
        if is_scrub {
            erasure.clean = revision;
        }
        if erasure.latest > revision {
            erasure.plan(applier.clock);
        }
    }
    erasure.store(applier);
    Ok(())
}

/// Blanks the next replies, or removes the next marks, which follow them. Returns whether it has reached the end.
fn pass_records(applier: &mut Applier<'_>, sweep: &mut Sweep) -> Result<bool, EngineError> {
    let (mut start, end) = keys::replies_and_marks();
    if let Some(after) = &sweep.after {
        start = Bound::Excluded(after[..].into());
    }
    let state = &applier.batch;
    let may_be_erased = |revision: u64, key: Option<&[u8]>| {
        Ok(revision < sweep.revision
            && (key.is_none()
                || Mark::Anywhere(None).is_after(state, revision)?
                || Mark::Anywhere(key).is_after(state, revision)?))
    };
    let (mut blanked, mut marks, mut bytes, mut is_complete) = (Vec::new(), Vec::new(), 0, true);
    for (count, found) in (0..).zip(scan(state, (start, end), false)) {
        if count == STEP_RECORDS || bytes >= STEP_BYTES {
            is_complete = false;
            break;
        }
        let (place, stored) = found?;
        let key = Key::decode(&place)?;
        blanked.extend(blank::records(state, key, &stored, &may_be_erased)?);
        if matches!(key, Key::Erased(_)) && record::decode::<u64>(key, &stored)? <= sweep.revision {
            marks.push(place.clone());
        }
        bytes += stored.len();
        sweep.after = Some(Bytes::from_owner(place));
    }
    for (place, stored) in blanked {
        applier.batch.put(place, stored);
    }
    for place in marks {
        applier.batch.delete(place);
    }
    Ok(is_complete)
}
