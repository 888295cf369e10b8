//! Rewrites the Raft log.
//!
//! The old log is read twice. The first pass finds the entries after the state that were not
//! truncated later. The second one converts them.

use std::{
    io,
    ops::ControlFlow,
    path::Path,
    sync::mpsc::{self, RecvTimeoutError},
    time::Duration,
};

use bytes::Buf;
use raftnoded_base::{
    engine::Engine,
    process::failure::Failure,
    wal::{self, Done, RecordRef, Wal},
};
use raftnoded_raft::types::MemberId;
use raftnoded_state::state_machine::{self, Position};

use super::{Result, members, replay};
use crate::data_dir::identity::Membership;

// The kinds of records, in both formats.
const BLANK: u8 = 1;
const COMMAND: u8 = 2;
const MEMBERSHIP: u8 = 3;
const VOTE: u8 = 16;
const COMMITTED: u8 = 17;
const TRUNCATE: u8 = 18;
const PURGE: u8 = 19;
const OWNER: u8 = 20;

/// The most bytes that wait for the disk.
const QUEUE_BYTES: usize = 8 << 20;

/// How often a write that waits checks for a full disk.
const CHECK_SPACE_EVERY: Duration = Duration::from_millis(100);

/// The records of an old log that a state still needs.
pub(super) struct OldLog<'a> {
    directory: &'a Path,
    /// The state, with sessions. The conversion applies the log to it.
    scratch: &'a dyn Engine,
    applied: Option<Position>,
    owner: Option<MemberId>,
    vote: Option<wal::RecordPosition>,
    committed: Option<wal::RecordPosition>,
    /// Position and term of each entry after the state.
    entries: Vec<(wal::RecordPosition, u64)>,
    largest_payload: usize,
}

impl<'a> OldLog<'a> {
    /// Reads the log in a directory. A missing directory is an empty log.
    pub(super) fn read(directory: &'a Path, scratch: &'a dyn Engine) -> Result<Self> {
        let mut log = Self {
            directory,
            scratch,
            applied: state_machine::applied(scratch)?,
            owner: None,
            vote: None,
            committed: None,
            entries: Vec::new(),
            largest_payload: 0,
        };
        for_each(directory, |position, record| log.note(position, record))?;
        Ok(log)
    }

    /// Returns the place of an index in `entries`, or `None` if the state contains it.
    fn place(&self, index: u64) -> Option<usize> {
        let first = self.applied.map_or(0, |applied| applied.index + 1);
        index.checked_sub(first).map(|place| place as usize)
    }

    /// Notes what a record adds to the log or removes from it. This is the first pass.
    fn note(&mut self, position: wal::RecordPosition, record: RecordRef<'_>) -> Result<()> {
        let mut payload = record.payload;

        match (record.kind, self.place(record.index)) {
            // Skip the entries and purges that the state already covers.
            (BLANK | COMMAND | MEMBERSHIP | PURGE, None) => {}

            (BLANK | COMMAND | MEMBERSHIP, Some(place)) if place == self.entries.len() => {
                self.entries.push((position, record.term));
                self.largest_payload = self.largest_payload.max(payload.len());
            }

            // An entry out of sequence, or a purge beyond the state, means that needed entries are lost.
            (BLANK | COMMAND | MEMBERSHIP | PURGE, Some(_)) => {
                return Err(Failure::replace_member(format!(
                    "entries up to index {} are missing between the state and the log. Put the \
                     lost files back, or",
                    record.index
                ))
                .into());
            }

            // A truncation voids the entries after its index. It voids all of `entries` if it has a payload, or if the
            // state already contains that index.
            (TRUNCATE, Some(last)) if payload.is_empty() => {
                self.entries.truncate(last.saturating_add(1));
            }
            (TRUNCATE, _) => self.entries.clear(),

            // Only the last record of each of these kinds counts.
            (VOTE, _) => self.vote = Some(position),
            (COMMITTED, _) => self.committed = Some(position),
            (OWNER, _) => {
                self.owner = Some(MemberId {
                    cluster: payload.try_get_u128_le()?,
                    node: payload.try_get_u64_le()?,
                    incarnation: members::incarnation(payload.try_get_u64_le()?),
                });
            }

            (kind, _) => return Err(format!("the log has a record of unknown kind {kind}").into()),
        }

        Ok(())
    }

    /// Checks that the log belongs to a member and is complete. After the conversion, it would be too
    /// late to put the right one back.
    pub(super) fn check(&self, membership: &Membership, incarnation: u64) -> Result<()> {
        let is_own = match self.owner {
            Some(owner) => owner == membership.member_id(incarnation),
            None => !membership.log_begun,
        };
        let holds = |entry: Position| {
            let term = |place| self.entries.get(place).map(|&(_, term)| term);
            self.place(entry.index)
                .is_none_or(|place| term(place) == Some(entry.term))
        };
        if is_own && membership.must_hold.is_none_or(holds) {
            return Ok(());
        }
        Err(Failure::replace_member(format!(
            "the log in {} is missing, incomplete, or another member's. Put the right log back, or",
            self.directory.display()
        ))
        .into())
    }

    /// Writes the converted log to a new directory, durably.
    pub(super) fn convert(self, to: &Path, segment_bytes: u32) -> Result<()> {
        // An entry may grow, and the segments may have been larger.
        let needed = u32::try_from(2 * self.largest_payload).unwrap_or(u32::MAX);
        let mut writer = Writer::create(to, segment_bytes.max(needed))?;
        if let Some(owner) = self.owner {
            writer.append(OWNER, 0, 0, &postcard::to_stdvec(&owner)?)?;
            if let Some(Position { term, index }) = self.applied {
                writer.append(PURGE, term, index, &[])?;
            }
        }
        let mut entries = self.entries.iter().map(|(at, _)| at).peekable();
        for_each(self.directory, |position, record| {
            let is_entry = entries.next_if_eq(&&position).is_some();
            if !is_entry && ![self.vote, self.committed].contains(&Some(position)) {
                return Ok(());
            }
            let payload = match record.kind {
                COMMAND => replay::convert(self.scratch, record.index, record.payload),
                MEMBERSHIP => members::convert_entry(record.payload),
                _ => Ok(record.payload.to_vec()),
            };
            let payload =
                payload.map_err(|error| format!("log entry {}: {error}", record.index))?;
            writer.append(record.kind, record.term, record.index, &payload)
        })?;
        writer.sync()?;
        Ok(writer.wal.close()?)
    }
}

fn for_each(
    directory: &Path,
    mut visit: impl FnMut(wal::RecordPosition, RecordRef<'_>) -> Result<()>,
) -> Result<()> {
    if !directory.try_exists()? {
        return Ok(());
    }
    let mut visited = Ok(());
    let read = wal::inspect(directory, &mut |position, record| {
        visited = visit(position, record);
        match visited {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        }
    });
    visited?;
    match read {
        Err(error) if error.is_damage() => Err(Failure::replace_member(format!("{error};")).into()),
        read => Ok(read?),
    }
}

/// Writes a log with a limited queue, and fails on a full disk.
struct Writer {
    wal: Wal,
    queued_bytes: usize,
}

impl Writer {
    fn create(directory: &Path, segment_bytes: u32) -> Result<Self> {
        let options = wal::Options {
            segment_bytes,
            fsync: true,
        };
        let wal = Wal::open(directory, options, Box::new(|_| {}), &mut |_, _| {
            ControlFlow::Break(())
        })?;
        Ok(Self {
            wal,
            queued_bytes: 0,
        })
    }

    fn append(&mut self, kind: u8, term: u64, index: u64, payload: &[u8]) -> Result<()> {
        let record = RecordRef {
            kind,
            term,
            index,
            payload,
        };
        self.wal.append(&[record], None)?;
        self.queued_bytes += wal::encoded_size(payload.len());
        if self.queued_bytes >= QUEUE_BYTES {
            self.sync()?;
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<()> {
        self.queued_bytes = 0;
        let (sender, synced) = mpsc::channel();
        let done: Done = Box::new(move |result| drop(sender.send(result)));
        self.wal.append(&[], Some(done))?;
        loop {
            match synced.recv_timeout(CHECK_SPACE_EVERY) {
                // The log would wait for space forever.
                Err(RecvTimeoutError::Timeout) if self.wal.is_space_low() => {
                    return Err(io::Error::from(io::ErrorKind::StorageFull).into());
                }
                Err(RecvTimeoutError::Timeout) => {}
                result => return Ok(result??),
            }
        }
    }
}
