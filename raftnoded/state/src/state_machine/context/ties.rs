//! Puts the long members of a sorted set in order.
//!
//! The key of a member has only its first [`ORDERED_BYTES`], and then its hash. Members with the same score and the same
//! start are *tied*: their records are adjacent, but in the order of their hashes. So a scan that reaches a tie reads all
//! of it, and sorts it by the rest of the names.
//!
//! A tie may be larger than the memory of a step. A scan therefore keeps only its first [`TIED_BYTES`], and reads the
//! tie again if the caller wants more.

use std::{collections::BTreeMap, iter::Peekable, ops::Range};

use common::{protocol::End, types::Rejection};
use raftnoded_base::engine::{self, RawKey, Reader};
use raftnoded_base::limits::TIED_BYTES;

use crate::state_machine::layout::collection::{self, ORDERED_BYTES};
use crate::state_machine::layout::{feature::Feature, globals::level};
use crate::state_machine::refusal::StoreError;

type Scanned = Result<engine::Record, StoreError>;

/// The part of a name that its key lacks.
type Tail = Vec<u8>;

/// The records of a scan in the order of their members.
pub(super) struct Untied<'a, Records: Iterator, Scan> {
    reader: &'a dyn Reader,
    from: End,
    records: Peekable<Records>,
    /// Repeats the scan for some of its keys.
    scan: Scan,
    /// The next records of the current tie.
    sorted: BTreeMap<Tail, engine::Record>,
    /// The keys of the current tie and the last tail in `sorted`, if later members did not fit.
    unfinished: Option<(Range<RawKey>, Tail)>,
}

impl<'a, Records, Scan> Untied<'a, Records, Scan>
where
    Records: Iterator<Item = Scanned>,
    Scan: Fn(Range<RawKey>) -> Records,
{
    /// `scan` returns the records between two keys, and starts at the end `from`.
    pub(super) fn new(reader: &'a dyn Reader, keys: Range<RawKey>, from: End, scan: Scan) -> Self {
        Self {
            reader,
            from,
            records: scan(keys).peekable(),
            scan,
            sorted: BTreeMap::new(),
            unfinished: None,
        }
    }

    /// Like [`new`](Self::new) from the front, but `keys` may start with a member inside a tie.
    ///
    /// # Errors
    /// [`Rejection::InvalidPage`] if that member is gone, because its key does not tell its place in the tie.
    pub(super) fn resume(
        reader: &'a dyn Reader,
        keys: Range<RawKey>,
        scan: Scan,
    ) -> Result<Self, StoreError> {
        let tie = match collection::tie_of(&keys.start) {
            Some(tie) if Feature::OrderedTies.at_level(level(reader)?) => tie,
            _ => return Ok(Self::new(reader, keys, End::Front, scan)),
        };
        let stored = reader.get(&keys.start)?.ok_or(Rejection::InvalidPage)?;
        let name = collection::borrow_name(&keys.start, &stored)?;
        let tail = name.get(ORDERED_BYTES..).unwrap_or_default().to_vec();

        let mut untied = Self::new(reader, tie.end.clone()..keys.end, End::Front, scan);
        untied.sorted.insert(tail.clone(), (keys.start, stored));
        untied.unfinished = Some((tie, tail));
        Ok(untied)
    }

    fn advance(&mut self) -> Result<Option<engine::Record>, StoreError> {
        while self.sorted.is_empty() {
            // Continue the current tie, or else take the next record, which may start one.
            let (tie, part) = if let Some((tie, last)) = self.unfinished.take() {
                let part = first_part((self.scan)(tie.clone()), self.from, Some(&last))?;
                (tie, part)
            } else {
                let Some(record) = self.records.next().transpose()? else {
                    return Ok(None);
                };
                let tie = match collection::tie_of(&record.0) {
                    Some(tie) if Feature::OrderedTies.at_level(level(self.reader)?) => tie,
                    _ => return Ok(Some(record)),
                };

                // An error may hide a member of the tie, so it belongs to it.
                let is_tied = |next: &Scanned| match next {
                    Ok((place, _)) => tie.contains(place),
                    Err(_) => true,
                };
                let others = std::iter::from_fn(|| self.records.next_if(is_tied));
                let part = first_part([Ok(record)].into_iter().chain(others), self.from, None)?;
                (tie, part)
            };

            self.sorted = part.records;
            self.unfinished = part.cut_after.map(|last| (tie, last));
        }

        let next = match self.from {
            End::Front => self.sorted.pop_first(),
            End::Back => self.sorted.pop_last(),
        };
        Ok(next.map(|(_, record)| record))
    }
}

impl<Records, Scan> Iterator for Untied<'_, Records, Scan>
where
    Records: Iterator<Item = Scanned>,
    Scan: Fn(Range<RawKey>) -> Records,
{
    type Item = Scanned;

    fn next(&mut self) -> Option<Scanned> {
        self.advance().transpose()
    }
}

/// Consecutive members of a tie.
struct Part {
    records: BTreeMap<Tail, engine::Record>,
    /// The tail of the last one, unless the tie ends there.
    cut_after: Option<Tail>,
}

/// Returns the first members of a tie that come `after` a tail. It returns at least one, however large that is.
fn first_part(
    tie: impl Iterator<Item = Scanned>,
    from: End,
    after: Option<&[u8]>,
) -> Result<Part, StoreError> {
    let precedes = |one: &[u8], other: &[u8]| match from {
        End::Front => one < other,
        End::Back => one > other,
    };
    let size = |tail: &[u8], (place, stored): &engine::Record| {
        (tail.len() + place.len() + stored.len()) as u64
    };

    let (mut records, mut bytes) = (BTreeMap::new(), 0);
    let mut first_dropped: Option<Tail> = None;
    for found in tie {
        let record = found?;
        let name = collection::borrow_name(&record.0, &record.1)?;
        let tail = name.get(ORDERED_BYTES..).unwrap_or_default();

        // A short member might fit although an earlier one did not, but the part must have no gap.
        let is_done = after.is_some_and(|after| !precedes(after, tail));
        let is_beyond = first_dropped
            .as_ref()
            .is_some_and(|dropped| precedes(dropped, tail));
        if is_done || is_beyond {
            continue;
        }
        bytes += size(tail, &record);
        records.insert(tail.to_vec(), record);

        while bytes > TIED_BYTES && records.len() > 1 {
            let last = match from {
                End::Front => records.pop_last(),
                End::Back => records.pop_first(),
            };
            if let Some((tail, record)) = last {
                bytes -= size(&tail, &record);
                first_dropped = Some(tail);
            }
        }
    }

    let last = match from {
        End::Front => records.keys().next_back(),
        End::Back => records.keys().next(),
    };
    let cut_after = last.filter(|_| first_dropped.is_some()).cloned();
    Ok(Part { records, cut_after })
}
