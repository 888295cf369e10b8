//! The indexes of deadlines. They have each end, ordered by time, so expiry finds what is due without a search.
//!
//! No deadline in an index precedes its last sweep. Scans start there, because an LSM tree would otherwise walk over
//! its own tombstones.

use raftnoded_base::engine::{EngineError, Reader, Record, Scan};

use super::{
    globals::clock,
    keys::{self, Due, Key},
    record::{self, scan},
    time::{Epoch, Times},
};

/// An index of deadlines. Dates have their own, because they move against the [TTL time](super::time) when the wall clocks
/// are set.
#[derive(Clone, Copy)]
pub(crate) enum Index {
    Ttls,
    Dates,
}

impl Index {
    /// Returns the indexes, each with its own time at which the clock was zero.
    pub(crate) fn both(reader: &dyn Reader) -> Result<[(Self, Epoch); 2], EngineError> {
        let times = Times::of(reader)?;
        Ok([(Self::Ttls, times.ttl_epoch()), (Self::Dates, times.epoch)])
    }

    pub(crate) fn swept(self) -> Key<'static> {
        match self {
            Self::Ttls => Key::Swept,
            Self::Dates => Key::SweptDates,
        }
    }

    /// Returns the deadlines from a time on, earliest first.
    fn scan(self, reader: &dyn Reader, from: u64) -> Result<Scan<'_>, EngineError> {
        let range = match (self, record::find(reader, self.swept())?) {
            (Self::Ttls, swept) => keys::since(keys::DEADLINE, from.max(swept.unwrap_or(0))),
            (Self::Dates, Some(swept)) => keys::since(keys::DATE, from.max(swept)),
            // No key has ever had a date.
            (Self::Dates, None) => return Ok(Box::new(std::iter::empty())),
        };
        Ok(scan(reader, range, false))
    }

    fn first(self, reader: &dyn Reader, from: u64) -> Result<Option<u64>, EngineError> {
        let first = self.scan(reader, from)?.next();
        first.map(|found| Ok(decode(&found?.0)?.0)).transpose()
    }

    /// Returns the deadlines up to a time, earliest first.
    pub(crate) fn due(
        self,
        reader: &dyn Reader,
        now: u64,
    ) -> Result<impl Iterator<Item = Result<Record, EngineError>>, EngineError> {
        let is_later = move |(place, _): &Record| decode(place).is_ok_and(|(at, _)| at > now);
        Ok(self
            .scan(reader, 0)?
            .take_while(move |found| !found.as_ref().is_ok_and(is_later)))
    }
}

/// Returns the earliest deadline, even if it has passed.
pub fn next_deadline(reader: &dyn Reader) -> Result<Option<u64>, EngineError> {
    earliest(reader, None)
}

/// Returns the earliest deadline after the clock of the state: from then on, reads show less.
pub fn next_end(reader: &dyn Reader) -> Result<Option<u64>, EngineError> {
    match clock(reader)?.checked_add(1) {
        Some(from) => earliest(reader, Some(from)),
        None => Ok(None),
    }
}

/// Returns the earliest deadline in both indexes, as a time of the clock.
fn earliest(reader: &dyn Reader, from: Option<u64>) -> Result<Option<u64>, EngineError> {
    let [one, other] = Index::both(reader)?.map(|(index, epoch)| {
        let first = index.first(reader, from.map_or(0, |from| epoch.date(from)));
        first.map(|first| first.map(|at| epoch.clock(at)))
    });
    Ok(one?.into_iter().chain(other?).min())
}

/// Returns the earliest date of an entry, even if it has passed.
pub(crate) fn first_date(reader: &dyn Reader) -> Result<Option<u64>, EngineError> {
    Index::Dates.first(reader, 0)
}

/// Returns the records of all deadlines that have passed.
pub(crate) fn passed(
    reader: &dyn Reader,
    clock: u64,
) -> Result<impl Iterator<Item = Result<Record, EngineError>>, EngineError> {
    let [one, other] =
        Index::both(reader)?.map(|(index, epoch)| index.due(reader, epoch.date(clock)));
    Ok(one?.chain(other?))
}

/// Decodes a key of an index.
pub(crate) fn decode(key: &[u8]) -> Result<(u64, Due<'_>), EngineError> {
    let decoded = Key::decode(key)?;
    if let Key::Date(date, id, key) = decoded {
        return Ok((date, Due::Entry(id, key)));
    }
    let Key::Deadline(at, due) = decoded else {
        return Err(record::corrupt(decoded, "it is among the deadlines"));
    };
    Ok((at, due))
}
