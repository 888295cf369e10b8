//! SCAN and KEYS: listings with patterns.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;

use super::{Plan, Reply, Request, Session, Unbatched, integer, option, syntax_error};

/// The number of cursors that a member remembers.
const MAX_CURSORS: usize = 16_384;

/// The number of keys in a page without COUNT, as in Redis.
const DEFAULT_COUNT: u32 = 10;

/// A page of a listing.
pub(in crate::server::redis) struct Scan {
    pub namespace: String,
    /// 0 at the start.
    pub cursor: u64,
    pub pattern: Pattern,
    pub count: u32,
    /// List only keys of this type.
    pub kind: Option<String>,
}

pub(super) fn scan(session: &mut Session, request: Request) -> Plan<Unbatched> {
    let cursor = str::from_utf8(&request[1]).ok();
    let cursor = cursor.and_then(|cursor| cursor.parse().ok());
    let mut scan = Scan {
        namespace: session.namespace.clone(),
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
    Ok(Unbatched::Scan(scan))
}

pub(super) fn keys(session: &mut Session, request: Request) -> Plan<Unbatched> {
    let pattern = Pattern::new(request[1].clone());
    Ok(Unbatched::Keys(session.namespace.clone(), pattern))
}

/// The positions of listings. A cursor of the protocol is a number, but our positions are keys.
pub(in crate::server::redis) struct Cursors(Mutex<(u64, BTreeMap<u64, Bytes>)>);

impl Cursors {
    pub(in crate::server::redis) fn new() -> Self {
        // Another member does not know our cursors. Some clients store them as floating point numbers,
        // which are exact up to 2^53.
        let first = u64::from(rand::random::<u32>() >> 4) << 24;
        Self(Mutex::new((first + 1, BTreeMap::new())))
    }

    pub(in crate::server::redis) fn add(&self, position: Bytes) -> u64 {
        let (next, positions) = &mut *self.0.lock();
        let cursor = *next;
        *next += 1;
        positions.insert(cursor, position);
        if positions.len() > MAX_CURSORS {
            positions.pop_first();
        }
        cursor
    }

    pub(in crate::server::redis) fn position(&self, cursor: u64) -> Option<Bytes> {
        self.0.lock().1.get(&cursor).cloned()
    }
}

/// A pattern with `*`, `?`, `[a-z]`, `[^a]` and `\`, as in Redis.
pub(in crate::server::redis) struct Pattern(Bytes);

impl Pattern {
    pub(super) fn new(pattern: Bytes) -> Self {
        Self(pattern)
    }

    pub(super) fn all() -> Self {
        Self(Bytes::from_static(b"*"))
    }

    /// Returns what each match starts with.
    pub(in crate::server::redis) fn prefix(&self) -> Bytes {
        let special = |byte: &u8| b"*?[\\".contains(byte);
        let length = self.0.iter().position(special).unwrap_or(self.0.len());
        self.0.slice(..length)
    }

    /// Takes at most the product of both lengths: after a mismatch, only the last `*` is tried again.
    pub(in crate::server::redis) fn matches(&self, text: &[u8]) -> bool {
        let (pattern, mut at, mut read) = (&self.0[..], 0, 0);
        let mut last_star = None;
        while read < text.len() {
            if pattern.get(at) == Some(&b'*') {
                at += 1;
                last_star = Some((at, read));
                continue;
            }
            if let Some(length) = matches_one(&pattern[at..], text[read]) {
                at += length;
                read += 1;
                continue;
            }
            let Some((after, skipped)) = last_star else {
                return false;
            };
            last_star = Some((after, skipped + 1));
            (at, read) = (after, skipped + 1);
        }
        pattern[at..].iter().all(|byte| *byte == b'*')
    }
}

/// Matches one byte with the start of a pattern, and returns the length of that part.
fn matches_one(pattern: &[u8], byte: u8) -> Option<usize> {
    match *pattern {
        [] => None,
        [b'?', ..] => Some(1),
        [b'\\', escaped, ..] => (escaped == byte).then_some(2),
        [b'[', ..] => {
            let negated = pattern.get(1) == Some(&b'^');
            let mut at = 1 + usize::from(negated);
            let mut found = false;
            while let Some(&first) = pattern.get(at).filter(|byte| **byte != b']') {
                let is_escaped = first == b'\\' && at + 1 < pattern.len();
                at += usize::from(is_escaped);
                let first = pattern[at];
                at += 1;
                let last = match pattern[at..] {
                    [b'-', last, ..] if last != b']' && !is_escaped => {
                        at += 2;
                        last
                    }
                    _ => first,
                };
                found |= (first.min(last)..=first.max(last)).contains(&byte);
            }
            (found != negated).then_some((at + 1).min(pattern.len()))
        }
        [first, ..] => (first == byte).then_some(1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_redis() {
        let matches = |pattern: &'static str, text: &str| {
            Pattern::new(Bytes::from_static(pattern.as_bytes())).matches(text.as_bytes())
        };
        for (pattern, yes, no) in [
            ("*", "", "-"),
            ("h?llo", "hello", "hllo"),
            ("h*llo", "heeeello", "hell"),
            ("h[ae]llo", "hallo", "hillo"),
            ("h[^e]llo", "hallo", "hello"),
            ("h[a-c]llo", "hbllo", "hdllo"),
            ("a\\*b", "a*b", "axb"),
            ("*a*b*", "xxaxxbxx", "xxbxxaxx"),
            ("[a\\-c]", "-", "b"),
            ("[", "", "a"),
            ("a[b", "ab", "ac"),
        ] {
            assert!(matches(pattern, yes) || yes.is_empty(), "{pattern} {yes}");
            assert!(!matches(pattern, no) || pattern == "*", "{pattern} {no}");
        }
        // This would take forever if each star were tried again.
        assert!(!matches("*a*a*a*a*a*a*a*a*a*a*b", &"a".repeat(5000)));
        assert_eq!(Pattern::new("user:*".into()).prefix(), "user:");
    }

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
    }
}
