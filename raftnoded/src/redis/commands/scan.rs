//! SCAN and KEYS: listings with patterns.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;

use super::{Pattern, Plan, Reply, Request, integer, option, syntax_error};

/// The number of cursors that a member remembers.
const MAX_CURSORS: usize = 16_384;

/// The maximum size of their positions.
const MAX_POSITION_BYTES: usize = 8 << 20;

/// The number of keys in a page without COUNT, as in Redis.
const DEFAULT_COUNT: u32 = 10;

/// A page of a listing.
pub(crate) struct Scan {
    /// 0 at the start.
    pub cursor: u64,
    pub pattern: Pattern,
    pub count: u32,
    /// List only keys of this type.
    pub kind: Option<String>,
}

impl Scan {
    pub(crate) fn parse(request: &Request) -> Plan<Self> {
        let cursor = str::from_utf8(&request[1]).ok();
        let cursor = cursor.and_then(|cursor| cursor.parse().ok());
        let mut scan = Scan {
            cursor: cursor.ok_or_else(|| Reply::error("invalid cursor"))?,
            pattern: Pattern::all(),
            count: DEFAULT_COUNT,
            kind: None,
        };
        let mut options = request[2..].iter();
        while let Some(argument) = options.next() {
            let value = options.next().ok_or_else(syntax_error)?;
            match &*option(argument) {
                "match" => scan.pattern = Pattern::new(value.clone()),
                "count" => {
                    let count = integer(value)?;
                    if count < 1 {
                        return Err(syntax_error());
                    }
                    scan.count = u32::try_from(count).unwrap_or(u32::MAX);
                }
                "type" => scan.kind = Some(option(value)),
                _ => return Err(syntax_error()),
            }
        }
        Ok(scan)
    }
}

/// The positions of listings. A cursor of the protocol is a number, but our positions are keys.
pub(crate) struct Cursors(Mutex<Positions>);

struct Positions {
    next: u64,
    by_cursor: BTreeMap<u64, Bytes>,
    bytes: usize,
}

impl Cursors {
    pub(crate) fn new() -> Self {
        // Another member does not know our cursors. Some clients store them as floating point numbers,
        // which are exact up to 2^53.
        let first = u64::from(rand::random::<u32>() >> 4) << 24;
        Self(Mutex::new(Positions {
            next: first + 1,
            by_cursor: BTreeMap::new(),
            bytes: 0,
        }))
    }

    pub(crate) fn add(&self, position: Bytes) -> u64 {
        let all = &mut *self.0.lock();
        let cursor = all.next;
        all.next += 1;
        all.bytes += position.len();
        // The position may share the memory of its page.
        all.by_cursor
            .insert(cursor, Bytes::copy_from_slice(&position));
        while (all.by_cursor.len() > MAX_CURSORS || all.bytes > MAX_POSITION_BYTES)
            && let Some((_, oldest)) = all.by_cursor.pop_first()
        {
            all.bytes -= oldest.len();
        }
        cursor
    }

    /// Returns the position at which a scan continues. Starting again would return keys twice.
    pub(crate) fn page_of(&self, scan: &Scan) -> Plan<Option<Bytes>> {
        let known = || {
            self.position(scan.cursor)
                .ok_or_else(|| Reply::error("unknown cursor; scan again"))
        };
        (scan.cursor != 0).then(known).transpose()
    }

    fn position(&self, cursor: u64) -> Option<Bytes> {
        self.0.lock().by_cursor.get(&cursor).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_cursors_are_forgotten() {
        let cursors = Cursors::new();
        let first = cursors.add("k".into());
        assert_eq!(cursors.position(first), Some("k".into()));
        for _ in 0..MAX_CURSORS {
            cursors.add(Bytes::new());
        }
        assert_eq!(cursors.position(first), None);
        assert!(cursors.add(Bytes::new()) < 1 << 53);

        let large = Bytes::from(vec![0; MAX_POSITION_BYTES / 2]);
        let [first, second, _] = [(); 3].map(|()| cursors.add(large.clone()));
        assert!(cursors.position(first).is_none() && cursors.position(second).is_some());
    }
}
