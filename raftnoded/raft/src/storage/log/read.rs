//! Reads entries: the newest from memory, and older ones from the files.
//!
//! ```text
//! first                              end of the log
//!   |---------- in the files ----------|
//!                       |-- in memory -|
//! ```
//!
//! openraft reads entries for two purposes, each through a [`Reader`]: to send them to a follower, and to apply them. All
//! ranges exclude their end, and are cut to the entries that the log has.

use std::{
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds, RangeInclusive},
};

use bytes::Bytes;
use futures::Stream;
use openraft::{EntryPayload, OptionalSend, RaftLogReader};
use raftnoded_base::{limits::BATCH_BYTES, wal::encoded_size};
use tokio::sync::watch;

use super::LogStore;
use crate::types::{
    Entry, LogId, TypeConfig, Vote,
    blocking::run_blocking,
    codec::{self, size_of},
};

/// Bytes of entries in a probe, by which openraft finds the place where a follower's log differs.
/// The follower has nearly all of them, and a new leader can commit nothing before it has found the
/// place.
const PROBE_BYTES: usize = 64 << 10;

/// Bytes that [`LogStore::tail`] reads at most.
const TAIL_BYTES: u64 = 4 << 20;

/// A log entry for display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryInfo {
    pub index: u64,
    pub term: u64,
    /// Bytes on disk.
    pub size: u64,
    pub content: Content,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    Blank,
    Membership,
    /// A command, to be decoded by [`Proposal::decode`](raftnoded_state::state_machine::Proposal::decode).
    Command(Bytes),
}

/// Reads entries for one follower, or for the state machine.
pub struct Reader {
    log: LogStore,
    /// The index after the last entry that was sent. A request that begins elsewhere is a probe.
    next: u64,
}

impl Reader {
    pub(super) fn new(log: LogStore) -> Self {
        Self { log, next: 0 }
    }
}

impl LogStore {
    /// Returns entries from memory, or `None` if the first one is only in the files.
    ///
    /// The entries have at most `max_bytes`, but the first one may have any size.
    fn cached(&self, start: u64, end: u64, max_bytes: usize) -> Option<Vec<Entry>> {
        let state = self.state();
        let start = start.max(state.index.first());
        let end = end.min(state.index.next());
        if start >= end {
            return Some(Vec::new());
        }

        let first_cached = state.index.next() - state.cache.len() as u64;
        let skip = usize::try_from(start.checked_sub(first_cached)?).unwrap_or(usize::MAX);
        let take = usize::try_from(end - start).unwrap_or(usize::MAX);
        let wanted = state.cache.iter().skip(skip).take(take);

        // Count the entries that fit before cloning them, so that the vector is allocated once.
        let mut bytes = 0;
        let fitting = wanted.clone().take_while(|entry| {
            let is_first = bytes == 0;
            bytes += size_of(entry);
            is_first || bytes <= max_bytes
        });
        Some(wanted.take(fitting.count()).cloned().collect())
    }

    /// Makes the stream for the state machine leave out commands that are more than about `bytes` after the `applied`
    /// index. Their entries have an empty command.
    pub(crate) fn limit_read_ahead(&self, applied: watch::Receiver<u64>, bytes: u64) {
        self.state().read_ahead = Some((applied, bytes));
    }

    /// Returns whether an entry is beyond the [limit of the read-ahead](Self::limit_read_ahead).
    fn is_far_ahead(&self, index: u64) -> bool {
        let state = self.state();
        let Some((applied, bytes)) = &state.read_ahead else {
            return false;
        };

        let next_to_apply = state.index.first().max(*applied.borrow() + 1);
        let offset_of = |index| Some(self.linear(state.index.position(index)?));
        offset_of(index) > offset_of(next_to_apply).map(|offset| offset + bytes)
    }

    /// Returns the entries from `start` to before `end`. They have at most `max_bytes`, but the first one may have any
    /// size.
    pub(crate) async fn read(
        &self,
        start: u64,
        end: u64,
        max_bytes: usize,
    ) -> io::Result<Vec<Entry>> {
        if let Some(entries) = self.cached(start, end, max_bytes) {
            return Ok(entries);
        }

        let log = self.clone();
        run_blocking(move || log.read_files(start, end, max_bytes)).await?
    }

    /// Reads entries from the files. Blocks.
    pub(crate) fn read_files(
        &self,
        start: u64,
        end: u64,
        max_bytes: usize,
    ) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        let mut taken = 0;
        let mut wanted = start;

        while taken < max_bytes || entries.is_empty() {
            // Look up where the remaining entries are. The log is not locked during the read, so it may change.
            let (from, upto) = {
                let state = self.state();
                wanted = wanted.max(state.index.first());
                let end = end.min(state.index.next());
                if wanted >= end {
                    break;
                }
                (state.index.position(wanted), state.index.position(end))
            };
            let Some(from) = from else { break };

            // Read up to the end of the range, but at most one batch.
            let bytes = upto.map_or(u64::MAX, |upto| {
                self.linear(upto).saturating_sub(self.linear(from))
            });
            let bytes = usize::try_from(bytes)
                .unwrap_or(usize::MAX)
                .min(BATCH_BYTES);
            let before = wanted;
            let records = self.shared.wal.read_range(from, bytes);
            #[cfg(test)]
            let records = self.shared.interruption.run().and(records);

            // A purge may have released the segment during the read, or another leader has replaced the entry.
            let has_moved = || self.state().index.position(before) != Some(from);
            if records.is_err() {
                if has_moved() {
                    continue;
                }
                self.damage_flag().send_replace(true);
            }

            for (position, found) in records? {
                let expected = self.state().index.position(wanted);
                if wanted >= end || expected != Some(position) {
                    // Skip marks, entries that were truncated later, and everything after the range.
                    continue;
                }

                let entry = codec::entry_from(found.kind, found.term, found.index, found.payload)?;
                let size = size_of(&entry);
                if !entries.is_empty() && taken + size > max_bytes {
                    return Ok(entries);
                }
                taken += size;
                entries.push(entry);
                wanted += 1;
            }

            // A read that found nothing would be repeated without end.
            if wanted == before && !has_moved() {
                return Err(io::Error::other(format!(
                    "entry {wanted} is not at its position"
                )));
            }
        }
        Ok(entries)
    }

    /// Returns the last `count` entries, oldest first, but not more than 4 MiB of them. Blocks.
    pub fn tail(&self, count: usize) -> io::Result<Vec<EntryInfo>> {
        let (start, end) = {
            let state = self.state();
            let end = state.index.next();
            let recent = self.index_before_end(&state, TAIL_BYTES).unwrap_or(0);
            let start = recent.min(end.saturating_sub(1));
            (start.max(end.saturating_sub(count as u64)), end)
        };
        let entries = match self.cached(start, end, usize::MAX) {
            Some(entries) => entries,
            None => self.read_files(start, end, usize::MAX)?,
        };
        Ok(entries.into_iter().map(line).collect())
    }
}

fn line(entry: Entry) -> EntryInfo {
    EntryInfo {
        index: entry.log_id.index(),
        term: entry.log_id.committed_leader_id().term.0,
        size: encoded_size(codec::payload_of(&entry).1.len()) as u64,
        content: match entry.payload {
            EntryPayload::Blank => Content::Blank,
            EntryPayload::Membership(_) => Content::Membership,
            EntryPayload::Normal(proposal) => Content::Command(proposal.0),
        },
    }
}

/// Empties the commands of entries, to save memory. The [backlog](crate::storage::machine::backlog) reads them again.
fn leave_out_commands(entries: &mut [Entry]) {
    for entry in entries {
        if let EntryPayload::Normal(proposal) = &mut entry.payload {
            proposal.0 = Bytes::new();
        }
    }
}

/// Returns the first index of a range, and the index after its last one.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl RaftLogReader<TypeConfig> for Reader {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let (start, end) = bounds(&range);
        self.log.read(start, end, usize::MAX).await
    }

    /// Reads the entries of one request to a follower.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let is_probe = start != self.next;
        let max_bytes = if is_probe { PROBE_BYTES } else { BATCH_BYTES };

        let entries = self.log.read(start, end, max_bytes).await?;
        self.next = entries.last().map_or(0, |last| last.log_id.index() + 1);
        Ok(entries)
    }

    /// Reads committed entries for the state machine.
    ///
    /// It reads in pieces, because after a restart the range is everything that the state does not contain yet.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = bounds(&range);
        let pieces =
            futures::stream::try_unfold((self.log.clone(), start), move |(log, next)| async move {
                if next >= end {
                    return Ok(None);
                }

                let mut piece = log.read(next, end, 4 * BATCH_BYTES).await?;
                if log.is_far_ahead(next) {
                    leave_out_commands(&mut piece);
                }

                let Some(last) = piece.last() else {
                    return Ok(None);
                };
                let next = last.log_id.index() + 1;
                let entries = futures::stream::iter(piece.into_iter().map(Ok::<_, io::Error>));
                Ok::<_, io::Error>(Some((entries, (log, next))))
            });
        Box::pin(futures::TryStreamExt::try_flatten(pieces))
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.log.state().index.vote)
    }

    async fn get_key_log_ids(&mut self, range: RangeInclusive<LogId>) -> io::Result<Vec<LogId>> {
        let (first, last) = (range.start().index(), range.end().index());
        Ok(self.log.state().index.key_ids(first, last))
    }
}
