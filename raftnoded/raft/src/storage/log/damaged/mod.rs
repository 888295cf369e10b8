//! A log with damage: what is left of it, and how it becomes whole again.
//!
//! The model is protocol-aware recovery (Alagappan et al., FAST 2018). The [`outline`] tells which entries the log had.
//! A lost one needs no repair if the state covers it. Otherwise it is a [`Hole`], which another member must fill. Then
//! the log is rewritten with all that its member has acknowledged.
//!
//! If the last block is lost, only the [copy of the seal](super::seal) tells where the log has ended. That copy lags a
//! little. So the log also takes the entries that other members have just after that end.
//!
//! # Invariants
//!
//! - The damaged files never change.
//! - The new log omits an entry only if the state covers or contradicts it.

mod outline;
#[cfg(test)]
mod tests;

pub use outline::Hole;

use std::{collections::BTreeMap, io, path::Path, sync::Arc};

use openraft::storage::{IOFlushed, RaftLogStorage};
use parking_lot::Mutex;
use raftnoded_base::{
    limits::BATCH_BYTES,
    wal::{OpenError, Salvage},
};
use raftnoded_state::state_machine::Position;

use super::{
    LogStore,
    seal::{Seal, is_void},
};
use crate::types::{
    Entry, MemberId,
    blocking::run_blocking,
    codec::{self, size_of},
    log_id, position,
};
use outline::{Outline, Source};

/// The most memory for fetched entries. A member that has lost more fetches a state instead.
const MAX_FETCHED_BYTES: usize = 128 << 20;

/// The readable part of a log, and the entries that other members have added.
pub struct DamagedLog {
    files: Salvage,
    /// Whether only the copy of the seal has told where the log ends.
    doubts_end: bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    outline: Outline,
    /// The last entry that the log need not have.
    base: Option<Position>,
    fetched: BTreeMap<u64, Entry>,
    fetched_bytes: usize,
}

impl DamagedLog {
    /// Reads a log whose member has a sound state up to `applied`, and a copy of its `seal`. Blocks.
    pub fn read(
        directory: &Path,
        applied: Option<Position>,
        seal: Option<Seal>,
    ) -> Result<Self, OpenError> {
        let files = Salvage::open(directory)?;
        let mut outline = Outline::default();
        let mut unreached = seal.filter(|_| !is_void(directory));
        files.scan(&mut |found| {
            outline.add(found);
            unreached.take_if(|seal| seal.is_reached_by(outline.vote(), outline.last()));
        })?;

        // The copy may be old, for example after a rollback of the release. So it only extends a log that would pass
        // for complete, and does not vouch for a gap of unknown size.
        let lost_end = unreached.filter(|_| outline.seems_whole());
        if let Some(seal) = lost_end {
            outline.add_lost_end(seal);
        }

        let base = applied.max(outline.purged());
        bug!(
            TruncatedDamage,
            if let Some(hole) = outline.holes(base).first() {
                outline.truncate(hole.first);
            }
        );
        let state = Mutex::new(State {
            outline,
            base,
            ..State::default()
        });
        Ok(Self {
            files,
            doubts_end: lost_end.is_some(),
            state,
        })
    }

    /// Returns the member that the log belongs to, unless that is lost.
    pub fn owner(&self) -> Option<MemberId> {
        self.state.lock().outline.owner()
    }

    /// Returns whether the latest vote is certain.
    pub fn knows_vote(&self) -> bool {
        self.state.lock().outline.vote().is_some()
    }

    /// Returns whether the id of the last entry is certain.
    pub fn knows_end(&self) -> bool {
        self.state.lock().outline.knows_end()
    }

    /// Returns whether the log may have had a few more entries than it knows of.
    pub fn doubts_end(&self) -> bool {
        self.doubts_end
    }

    /// Returns the entries after such an end, unless the state is ahead of it.
    pub(crate) fn beyond_end(&self) -> Option<Hole> {
        let state = self.state.lock();
        let last = state.outline.last();
        let anchor = last.filter(|_| self.doubts_end && last >= state.base)?;
        Some(Hole {
            first: anchor.index + 1,
            last: u64::MAX - 1,
            anchor,
        })
    }

    /// Appends entries from a log that has the last entry of this one, as if their leader had sent them.
    pub(crate) fn extend(&self, entries: Vec<Entry>) {
        for entry in entries {
            let Some(hole) = self.beyond_end() else {
                return;
            };
            let vote = self.state.lock().outline.vote();

            // A member has no entries of a later term than its vote.
            let at = position(entry.log_id);
            let is_known_term = vote.is_some_and(|vote| at.term <= vote.leader_id.term.0);
            if at.index != hole.first || !is_known_term || !self.fill(hole, vec![entry]) {
                return;
            }
        }
    }

    /// Returns the last entry that the log need not have.
    pub fn base(&self) -> Option<Position> {
        self.state.lock().base
    }

    /// Returns the last entry that is known to be committed.
    pub fn committed(&self) -> Option<Position> {
        self.state.lock().outline.committed()
    }

    /// Returns whether the log had an entry, even if its payload is lost.
    pub(crate) fn had(&self, entry: Position) -> bool {
        self.term_at(entry.index) == Some(entry.term)
    }

    /// Returns whether the log went at least as far as an entry.
    pub fn has_reached(&self, entry: Position) -> bool {
        self.state.lock().outline.last() >= Some(entry)
    }

    /// Returns the term of an entry, if it is known.
    pub(crate) fn term_at(&self, index: u64) -> Option<u64> {
        self.state.lock().outline.term_at(index)
    }

    /// Returns the entries that are lost and needed.
    pub fn holes(&self) -> Vec<Hole> {
        let state = self.state.lock();
        state.outline.holes(state.base)
    }

    /// Returns whether the log would have no holes after a state with this last entry.
    pub(crate) fn is_whole_after(&self, applied: Position) -> bool {
        let state = self.state.lock();
        state.base <= Some(applied) && state.outline.holes(Some(applied)).is_empty()
    }

    /// Returns the index that a state must have reached to cover all holes. Its member has `committed` that entry.
    pub(crate) fn needed_index(&self, committed: Option<Position>) -> u64 {
        let after_holes = self.holes().last().map_or(0, |hole| hole.anchor.index);

        // An idle cluster never reaches the index of a lost entry that was not committed.
        let enough = committed.filter(|entry| self.is_whole_after(*entry));
        enough.map_or(after_holes, |entry| entry.index.min(after_holes))
    }

    /// Lets the log begin after a state from another member.
    pub fn begin_after(&self, applied: Position) {
        self.state.lock().base = Some(applied);
    }

    /// Adds entries from a log that has the anchor of their hole. Returns whether any was new.
    pub(crate) fn fill(&self, hole: Hole, entries: Vec<Entry>) -> bool {
        let state = &mut *self.state.lock();
        let before = state.fetched.len();
        for entry in entries {
            let at = position(entry.log_id);
            if (hole.first..=hole.last).contains(&at.index)
                && state.fetched_bytes < MAX_FETCHED_BYTES
                && state.outline.fill(at)
            {
                state.fetched_bytes += size_of(&entry);
                state.fetched.insert(at.index, entry);
            }
        }
        state.fetched.len() > before
    }

    /// Returns the first readable entries in a range, about one batch of them. They need not be consecutive. Blocks.
    pub(crate) fn entries(&self, mut next: u64, last: u64) -> io::Result<Vec<Entry>> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        while let Some(entry) = self.next_entry(next)? {
            bytes += size_of(&entry);
            if entry.log_id.index() > last || (bytes > BATCH_BYTES && !entries.is_empty()) {
                break;
            }
            next = entry.log_id.index() + 1;
            entries.push(entry);
        }
        Ok(entries)
    }

    fn next_entry(&self, from: u64) -> io::Result<Option<Entry>> {
        let found = self.state.lock().outline.next_readable(from);
        match found {
            None => Ok(None),
            Some((index, Source::Fetched)) => Ok(self.state.lock().fetched.get(&index).cloned()),
            Some((_, Source::File { position, .. })) => {
                let record = self.files.read(position)?;
                codec::entry_from(record.kind, record.term, record.index, record.payload).map(Some)
            }
        }
    }

    /// Returns the first index after the base, unless the base contradicts all entries after it.
    pub(crate) fn first_kept(&self) -> Option<u64> {
        let state = self.state.lock();
        match state.base {
            Some(base) if state.outline.contradicts(base) => None,
            base => Some(base.map_or(0, |it| it.index + 1)),
        }
    }

    /// Returns the disk space of the entries that are kept.
    pub fn kept_bytes(&self) -> u64 {
        let Some(first) = self.first_kept() else {
            return 0;
        };
        let state = self.state.lock();
        state.outline.bytes_from(first) + state.fetched_bytes as u64
    }

    /// Writes the vote and all entries after the base to an empty log, and syncs it.
    pub async fn copy_to(self: Arc<Self>, log: &mut LogStore) -> io::Result<()> {
        assert!(
            self.knows_end() && self.holes().is_empty(),
            "a log must be whole before it is used"
        );
        let vote = self.state.lock().outline.vote();
        log.save_vote(&vote.expect("a log must have its vote before it is used"))
            .await?;
        if let Some(base) = self.base() {
            log.purge(log_id(base.term, base.index)).await?;
        }
        let mut next = self.first_kept();
        while let Some(first) = next {
            let damaged = Arc::clone(&self);
            let entries = run_blocking(move || damaged.entries(first, u64::MAX)).await??;
            next = entries.last().map(|it| it.log_id.index() + 1);
            log.append(entries, IOFlushed::noop()).await?;
            log.append_synced(&[])?.await?;
        }
        let committed = self.committed().max(self.base());
        log.save_committed(committed.map(|it| log_id(it.term, it.index)))
            .await?;
        log.append_synced(&[])?.await
    }
}
