//! SCAN and KEYS: listings with patterns.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use common::protocol::Bookmark;

use super::{Pattern, Plan, Reply, Request, integer, option, syntax_error};
use crate::hub::Hub;

/// The numbers that are cursors. Some clients store them as floating point numbers, which are exact up to 2^53.
const CURSORS: std::ops::Range<u64> = 1 << 24..1 << 53;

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

/// Makes the cursors of this member. The [`Hub`] has their positions.
pub(crate) struct Cursors {
    first: u64,
    next: AtomicU64,
}

impl Cursors {
    pub(crate) fn new() -> Self {
        // Other members, and this one before a restart, most likely use other numbers.
        let first = rand::random_range(CURSORS.start..CURSORS.end / 2);
        Self {
            first,
            next: first.into(),
        }
    }

    /// Remembers a position. The other members learn it if the caller puts the result in the log.
    pub(crate) fn add(&self, hub: Option<&Hub>, namespace: &str, page: Bytes) -> Bookmark {
        let bookmark = Bookmark {
            cursor: self.next.fetch_add(1, Relaxed),
            namespace: namespace.to_owned(),
            page,
        };
        hub.inspect(|hub| hub.bookmarks().add(&bookmark));
        bookmark
    }

    /// Returns whether another member may have made a cursor.
    fn is_foreign(&self, cursor: u64) -> bool {
        CURSORS.contains(&cursor) && !(self.first..self.next.load(Relaxed)).contains(&cursor)
    }

    /// Returns the position at which a scan continues. `is_shared` says that members tell each other their cursors.
    ///
    /// A scan starts again if its member has died before that. Redis may return a key twice, too.
    pub(crate) fn page_of(
        &self,
        hub: Option<&Hub>,
        namespace: &str,
        cursor: u64,
        is_shared: bool,
    ) -> Plan<Option<Bytes>> {
        let bookmarks = hub.map(Hub::bookmarks);
        let is_forgotten = || bookmarks.is_some_and(|it| it.is_forgotten(cursor));
        match bookmarks.and_then(|it| it.find(cursor)) {
            Some(found) if found.namespace == namespace => Ok(Some(found.page)),
            None if cursor == 0 || (is_shared && self.is_foreign(cursor) && !is_forgotten()) => {
                Ok(None)
            }
            _ => Err(Reply::error("unknown cursor; scan again")),
        }
    }
}
