//! SCAN and KEYS: listings with patterns.
//!
//! A cursor is a hash of the last key of its page. The [`Hub`] has the keys of recent cursors, and any other one can be
//! found again by its hash. If its key is gone, too, the scan starts again. Redis may also return a key twice.

use bytes::{Buf, Bytes};
use common::protocol::Bookmark;
use raftnoded_state::hub::Hub;
use sha2::{Digest, Sha256};

use super::{Pattern, Plan, Reply, Request, integer, option, parse, syntax_error};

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
        let mut scan = Scan {
            cursor: parse(&request[1]).ok_or_else(|| Reply::error("invalid cursor"))?,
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

/// Returns the cursor of a position.
pub(crate) fn cursor_of(namespace: &str, page: &[u8]) -> u64 {
    let hash = Sha256::new()
        .chain_update(namespace)
        .chain_update(page)
        .finalize();
    let number = (&hash[..]).get_u64();
    CURSORS.start + number % (CURSORS.end - CURSORS.start)
}

/// Remembers a position. The other members learn it if the caller puts the result in the log.
pub(crate) fn add_bookmark(hub: Option<&Hub>, namespace: &str, page: Bytes) -> Bookmark {
    let bookmark = Bookmark {
        cursor: cursor_of(namespace, &page),
        namespace: namespace.to_owned(),
        page,
    };
    hub.inspect(|hub| hub.bookmarks().add(&bookmark));
    bookmark
}

/// Returns the position of a cursor, if this member remembers it.
pub(crate) fn find_bookmark(
    hub: Option<&Hub>,
    namespace: &str,
    cursor: u64,
) -> Plan<Option<Bytes>> {
    match hub.and_then(|hub| hub.bookmarks().find(cursor)) {
        Some(found) if found.namespace == namespace => Ok(Some(found.page)),
        None if cursor == 0 || CURSORS.contains(&cursor) => Ok(None),
        _ => Err(Reply::error("unknown cursor; scan again")),
    }
}
