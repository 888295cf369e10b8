//! The history of a namespace: a log of its changes, each with the entry that it replaced.
//!
//! Current entries stay where they are, so ordinary reads do no extra work. A write appends to the last
//! [chunk](log) of the log. There is no index by key, which would cost each write several records. A read of
//! the past scans the changes after its revision instead, without their values.
//!
//! | file | job |
//! | --- | --- |
//! | [`log`] | The format, and scans. |
//! | [`retention`] | Decides what a history keeps. |
//! | [`recorder`] | Appends the changes of each log entry. |
//! | [`patch`] | The past contents of short bitmaps. |
//! | [`kept`] | The contents of deleted collections and Bloom filters. |
//! | [`rebuilt`] | The latest versions of those, and the members that were removed from them since. |
//! | [`moves`] | Follows keys through their moves, for privacy and for purges. |
//! | [`large`] | Appends the pieces of large changes. |
//! | [`limits`] | Settings, trimming and purging. |
//!
//! # Invariants
//!
//! - The log has every change with a revision above the *floor*, in the order of the events. Earlier changes may
//!   be left, and are ignored.
//! - The state at a revision `R >= floor` has the current and the replaced entries that were written at or before
//!   `R` and not replaced until then. A key has at most one of them.
//! - A recovery leaves a [`Break`] in the revisions. No state within it can be read, and no watch passes it.
//! - If the changes of a revision do not fit, the floor rises to that revision. Recording rejects such a write only
//!   while a large change runs in the namespace.
//! - The records depend only on the log entries, not on their batches.
//! - Only a state at feature level 1 or higher has these records.
//!
//! # Caveats
//!
//! - A change of a TTL is not recorded. A past state shows an expired key until the revision that removed it.
//! - A sketch, a collection or a long bitmap is kept only as it was when it was deleted or overwritten.

pub(crate) mod kept;
pub(crate) mod large;
pub(crate) mod limits;
pub(crate) mod log;
pub(crate) mod moves;
pub(crate) mod patch;
pub(crate) mod rebuilt;
pub(crate) mod recorder;
pub(crate) mod retention;

use std::time::Duration;

use common::types::{DEFAULT_HISTORY_BYTES, HistoryInfo};
use raftnoded_base::engine::{EngineError, Reader, Record, Slice};
use serde::{Deserialize, Serialize};

use crate::state_machine::context::Context;
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::keys::{self, Key, NamespaceId};
use crate::state_machine::layout::{namespace, record};
use crate::state_machine::refusal::StoreError;

/// The limits and the extent of a history. A namespace without one has no such record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HistoryRecord {
    pub max_age: Duration,
    pub max_bytes: Option<u64>,
    pub floor: u64,
    /// A date at which the namespace had the state of the floor.
    pub floor_ms: u64,
    /// The date of the last change, or `floor_ms`.
    pub newest_ms: u64,
    /// The number of the first chunk.
    pub first: u64,
    /// The number after the last chunk.
    pub end: u64,
    /// The date of the first change in the last chunk, if that chunk takes more.
    pub open_ms: Option<u64>,
    /// The size of all chunks.
    pub bytes: u64,
    /// Each large revision that is larger than all later ones, with its size. So the first one is the largest.
    pub largest: Vec<(u64, u64)>,
    /// It follows the other fields unless it is empty, so that the records of earlier levels keep their bytes.
    #[serde(skip)]
    pub large: large::LargeChangeState,
    /// The breaks above the floor, oldest first. They follow `large` unless there are none.
    #[serde(skip)]
    pub breaks: Vec<Break>,
    /// It follows `breaks` unless it is empty.
    #[serde(skip)]
    pub dropped: Dropped,
    /// It follows `dropped` unless it is empty.
    #[serde(skip)]
    pub kept: kept::KeptParts,
    /// It follows `kept` unless it is empty.
    #[serde(skip)]
    pub released: kept::Released,
}

/// A summary of the changes below the floor, with [`Feature::LastingHistories`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Dropped {
    /// The date at which the history last ended before its limits, for lack of space.
    pub cut_ms: Option<u64>,
    /// All changes after this revision were recorded, and were then trimmed one by one.
    pub trimmed_after: Option<u64>,
    /// The last of those that has removed a key.
    pub last_removal: u64,
}

/// The revisions that a recovery has skipped. The old cluster may have used some for changes that are lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Break {
    /// The last revision of the survivor.
    pub last: u64,
    /// The revision of the first state of the new cluster.
    pub resumed: u64,
    /// The date of the recovery.
    pub date: u64,
}

impl HistoryRecord {
    fn encode(&self) -> Slice {
        // A part is stored unless it and all later ones are empty.
        fn prepend<T: Serialize + Default + PartialEq>(
            part: &T,
            tail: Option<Slice>,
        ) -> Option<Slice> {
            let is_stored = tail.is_some() || *part != T::default();
            is_stored.then(|| record::encode_with_tail(part, tail.as_deref().unwrap_or_default()))
        }
        let tail = prepend(&self.kept, prepend(&self.released, None));
        let tail = prepend(&self.dropped, tail);
        let tail = prepend(&self.large, prepend(&self.breaks, tail));
        record::encode_with_tail(self, tail.as_deref().unwrap_or_default())
    }

    pub(crate) fn decode(key: Key<'_>, stored: &[u8]) -> Result<Self, EngineError> {
        let (mut history, mut tail): (Self, _) = record::split(key, stored)?;
        if !tail.is_empty() {
            (history.large, tail) = record::split(key, tail)?;
        }
        if !tail.is_empty() {
            (history.breaks, tail) = record::split(key, tail)?;
        }
        if !tail.is_empty() {
            (history.dropped, tail) = record::split(key, tail)?;
        }
        if !tail.is_empty() {
            (history.kept, tail) = record::split(key, tail)?;
        }
        if !tail.is_empty() {
            history.released = record::decode(key, tail)?;
        }
        Ok(history)
    }

    fn limit(&self) -> u64 {
        self.max_bytes.unwrap_or(DEFAULT_HISTORY_BYTES)
    }

    /// Returns the size without the largest revision and recent large changes. Otherwise the worst mistake would erase
    /// its own undo.
    fn counted(&self) -> u64 {
        let (largest, bytes) = self.largest.first().copied().unwrap_or_default();
        let spared = self.large.spared.iter().filter(|it| it.revision != largest);
        let running = self.large.running.map_or(0, |it| it.bytes);
        let exempt = spared.map(|it| it.bytes).chain([bytes, running]);
        exempt.fold(self.bytes, u64::saturating_sub)
    }

    /// Returns the size of the chunks and of the kept parts.
    pub(crate) fn size(&self) -> u64 {
        self.bytes + self.kept.bytes
    }

    /// Returns the revisions that are spared for their values or for their parts.
    pub(crate) fn spared(&self) -> impl Iterator<Item = &large::Spared> {
        self.large.spared.iter().chain(&self.kept.spared)
    }

    /// Whether dropping a revision would drop one that is spared.
    fn spares(&self, revision: u64) -> bool {
        self.spared().any(|it| it.revision <= revision)
    }

    /// Returns the numbers of the chunks that no large change needs.
    fn unpinned(&self) -> std::ops::Range<u64> {
        self.first..self.large.running.map_or(self.end, |it| it.pinned)
    }

    /// Returns each field that has the size of a revision.
    fn sizes_of(&mut self, revision: u64) -> impl Iterator<Item = &mut u64> {
        let largest = self.largest.iter_mut().map(|it| (it.0, &mut it.1));
        let spared = self
            .large
            .spared
            .iter_mut()
            .map(|it| (it.revision, &mut it.bytes));
        largest
            .chain(spared)
            .filter(move |it| it.0 == revision)
            .map(|it| it.1)
    }

    /// Restores the order of [`largest`](Self::largest) after a change.
    fn order_large(&mut self) {
        let mut later = 0;
        self.largest.sort_unstable_by(|a, b| b.cmp(a));
        self.largest.retain(|(_, bytes)| {
            let is_larger = *bytes > later;
            later = later.max(*bytes);
            is_larger
        });
        self.largest.reverse();
    }

    /// Ignores the changes up to a revision from now on.
    fn raise_floor(&mut self, floor: u64, date: u64) {
        if floor > self.floor {
            (self.floor, self.floor_ms) = (floor, date);
            self.largest.retain(|(revision, _)| *revision > floor);
            self.large.spared.retain(|it| it.revision > floor);
            self.kept.raise_floor(floor);
            self.breaks.retain(|it| it.resumed > floor);
            self.dropped.trimmed_after = None;
        }
    }

    /// Notes that the current log entry drops changes that the limits would have kept.
    fn note_cut(&mut self, cx: &Context<'_>) {
        self.dropped.cut_ms = cx.has(Feature::LastingHistories).then_some(cx.date);
    }

    /// Returns the same limits, with no chunks and a new floor.
    fn emptied(&self, floor: u64, floor_ms: u64) -> Self {
        Self {
            max_age: self.max_age,
            max_bytes: self.max_bytes,
            floor,
            floor_ms,
            newest_ms: floor_ms,
            first: self.end,
            end: self.end,
            ..Self::default()
        }
    }

    pub(crate) fn info(&self, namespace: &str) -> HistoryInfo {
        let mut info = HistoryInfo::default();
        namespace.clone_into(&mut info.namespace);
        (info.max_age, info.max_bytes) = (self.max_age, self.max_bytes);
        (info.oldest, info.since_ms, info.bytes) = (self.floor, self.floor_ms, self.size());
        info
    }
}

pub(crate) fn find(
    reader: &dyn Reader,
    id: NamespaceId,
) -> Result<Option<HistoryRecord>, EngineError> {
    let key = Key::History(id);
    let stored = reader.get(&key.encode())?;
    stored.map(|it| HistoryRecord::decode(key, &it)).transpose()
}

/// Returns all histories, by the id of their namespace.
pub(crate) fn all(
    reader: &dyn Reader,
) -> impl Iterator<Item = Result<(NamespaceId, HistoryRecord), EngineError>> {
    record::read_all(reader, keys::all(keys::HISTORY), |key, stored| {
        let Key::History(id) = key else {
            return Err(record::corrupt(key, "it is among the histories"));
        };
        Ok((id, HistoryRecord::decode(key, stored)?))
    })
}

/// Describes the history of one namespace or of all, ordered by name.
///
/// # Errors
/// [`Rejection::NamespaceNotFound`](common::types::Rejection::NamespaceNotFound)
pub fn describe_histories(
    reader: &dyn Reader,
    name: Option<&str>,
) -> Result<Vec<HistoryInfo>, StoreError> {
    if let Some(name) = name {
        let history = find(reader, namespace::require(reader, name)?.id)?;
        return Ok(history.iter().map(|it| it.info(name)).collect());
    }
    let mut infos = Vec::new();
    for found in all(reader) {
        let (id, history) = found?;
        infos.extend(namespace::by_id(reader, id)?.map(|(name, _)| history.info(&name)));
    }
    infos.sort_unstable_by(|a, b| a.namespace.cmp(&b.namespace));
    Ok(infos)
}

/// Describes the histories that have ended before their limits, each with the date at which that last happened.
pub fn cut_histories(reader: &dyn Reader) -> Result<Vec<(HistoryInfo, u64)>, EngineError> {
    let mut cut = Vec::new();
    for found in all(reader) {
        let (id, history) = found?;
        if let Some(date) = history.dropped.cut_ms {
            cut.extend(namespace::by_id(reader, id)?.map(|(name, _)| (history.info(&name), date)));
        }
    }
    Ok(cut)
}

/// Returns a record for a backup of this revision. A backup has the limits of each history, but no chunks.
pub(crate) fn for_backup(place: &[u8], stored: Slice, revision: u64) -> Result<Slice, EngineError> {
    let Ok(key @ Key::History(_)) = Key::decode(place) else {
        return Ok(stored);
    };
    let history = HistoryRecord::decode(key, &stored)?;
    Ok(record::encode(
        &history.emptied(revision, history.newest_ms),
    ))
}

/// Returns a record for a new cluster that starts at this revision and date. The old cluster may have made changes that
/// the history lacks, so its watches must not resume. The history starts again, unless it is that of a survivor, whose
/// last revision is given.
pub(crate) fn for_new_cluster(
    (place, stored): Record,
    revision: u64,
    date: u64,
    survived: Option<u64>,
) -> Record {
    // A damaged record stays as it is. It is reported when it is used.
    if let Ok(key @ Key::History(_)) = Key::decode(&place)
        && let Ok(mut history) = HistoryRecord::decode(key, &stored)
    {
        match survived {
            Some(last) => history.breaks.push(Break {
                last,
                resumed: revision,
                date,
            }),
            None => {
                history.raise_floor(revision, date);
                history.newest_ms = date;
            }
        }
        return (place, history.encode());
    }
    (place, stored)
}
