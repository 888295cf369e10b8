//! Reads all that is left of a damaged store, and notes what is lost. It never returns an outdated value.

use std::{
    iter,
    ops::Bound::{self, Excluded, Included, Unbounded},
    sync::{Arc, LazyLock},
};

use parking_lot::Mutex;

use super::{EngineError, RawKey, Reader, Scan, Slice, View, is_empty_range};

/// How many bytes of `0xff` in a row the search for the end of a gap follows.
const MAX_RUN: usize = 8;

/// After this many damaged blocks in a row, the search no longer tells them apart.
const MAX_BLOCKS: usize = 256;

/// The keys after one and before another. `None` stands for an end of the range that was read.
pub type Gap = (Option<RawKey>, Option<RawKey>);

/// A record or a range of keys that could not be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Loss {
    Record(RawKey),
    Range(Gap),
}

type Hints = Box<dyn FnOnce() -> Option<View> + Send>;

/// Returns the value that a key and its record stand for, or `None` if that is lost.
type Resolve = Box<dyn Fn(&[u8], Slice) -> Option<Slice> + Send + Sync>;

/// A reader for which unreadable records do not exist.
pub struct Remains {
    damaged: View,
    /// May have keys that a scan of `damaged` cannot reach, although a lookup can. Its values may be outdated.
    hints: LazyLock<Option<View>, Hints>,
    /// Runs after `damaged`, because lost values lie scattered among sound ones, and must not end a scan.
    resolve: Resolve,
    /// The places where a scan has failed, each with the next readable key.
    detours: Mutex<Vec<(RawKey, Option<RawKey>)>>,
    losses: Mutex<Vec<Loss>>,
}

impl Remains {
    pub(super) fn new(damaged: View, hints: Hints, resolve: Resolve) -> Self {
        Self {
            damaged,
            hints: LazyLock::new(hints),
            resolve,
            detours: Mutex::default(),
            losses: Mutex::default(),
        }
    }

    /// Returns the remains of a store whose gaps are known. Records that were written into a gap later can be read.
    pub fn with_gaps(records: View, gaps: Vec<Gap>) -> Self {
        let hints = Arc::clone(&records);
        let damaged = Arc::new(Gapped { records, gaps });
        Self::new(
            damaged,
            Box::new(|| Some(hints)),
            Box::new(|_, stored| Some(stored)),
        )
    }

    /// Returns the records and ranges that were unreadable since the last call.
    pub fn take_losses(&self) -> Vec<Loss> {
        std::mem::take(&mut *self.losses.lock())
    }

    /// Returns the value of a record, or notes its loss. `None` stands for a record that could not be read.
    fn value(&self, key: &[u8], stored: Option<Slice>) -> Option<Slice> {
        let value = stored.and_then(|stored| (self.resolve)(key, stored));
        if value.is_none() {
            self.losses.lock().push(Loss::Record(key.into()));
        }
        value
    }

    /// Continues a scan that has failed at `from`. Returns the next readable key in the range, too.
    fn detour(&self, from: &RawKey, end: Bound<&[u8]>) -> (Option<RawKey>, Scan<'_>) {
        let next = self.next_readable(from);
        let next = next.filter(|it| !is_empty_range(Included(&it[..]), end));
        let (first, last) = (Included(&from[..]), next.as_deref().map_or(end, Excluded));
        let hints = self.hints.as_ref().map(|it| it.scan(first, last, false));
        let proven = hints.into_iter().flatten().filter_map(|hint| {
            let (key, _) = hint.ok()?;
            let value = self.damaged.get(&key).ok()??;
            Some(Ok((key, value)))
        });
        let rest = next.as_deref();
        let rest = rest.map(|it| self.damaged.scan(Included(it), end, false));
        (next, Box::new(proven.chain(rest.into_iter().flatten())))
    }

    fn next_readable(&self, from: &RawKey) -> Option<RawKey> {
        let mut detours = self.detours.lock();
        let mut known = detours.iter();
        if let Some((_, next)) =
            known.find(|(start, next)| start <= from && next.as_ref().is_none_or(|it| from < it))
        {
            return next.clone();
        }
        let next = self.search(from);
        detours.push((from.clone(), next.clone()));
        next
    }

    /// Returns the first key of a scan, or the text of its error.
    fn probe(&self, start: &[u8]) -> Result<Option<RawKey>, String> {
        let first = self.damaged.scan(Included(start), Unbounded, false).next();
        let first = first.transpose().map_err(|error| error.to_string())?;
        Ok(first.map(|(key, _)| key))
    }

    /// Returns the first key after `from` at which a scan can begin.
    fn search(&self, from: &[u8]) -> Option<RawKey> {
        let (mut start, mut blocks) = ([from, &[0]].concat(), 0);
        loop {
            let error = match self.probe(&start) {
                Ok(first) => return first,
                Err(error) => error,
            };
            // An error names its block. There may be sound ones between two that are damaged.
            blocks += 1;
            let is_damaged = |key: &[u8]| {
                let other = self.probe(key).err();
                other.is_some_and(|it| it == error || blocks > MAX_BLOCKS)
            };
            start = end_of_range(start, is_damaged)?;
        }
    }
}

/// Returns the first key after a range that contains `stem`, or `None` if the range has no end.
///
/// A store does not tell where a damaged block ends. So this tries ever shorter prefixes until it leaves the range, and
/// then ever longer ones.
fn end_of_range(mut stem: Vec<u8>, contains: impl Fn(&[u8]) -> bool) -> Option<Vec<u8>> {
    // Returns the lowest byte after a stem that leaves the range, and that key.
    let extend = |stem: &[u8], lowest: u8| {
        let mut keys = (lowest..=u8::MAX).map(|byte| (byte, [stem, &[byte]].concat()));
        keys.find(|(_, key)| !contains(&key[..]))
    };
    let mut lowest = Some(0);
    let (mut byte, mut end) = loop {
        match lowest.and_then(|it| extend(&stem, it)) {
            Some(extended) => break extended,
            None => lowest = stem.pop()?.checked_add(1),
        }
    };
    while Some(byte) > lowest {
        stem.push(byte - 1);
        lowest = Some(0);
        let longer = (0..MAX_RUN).find_map(|_| {
            let extended = extend(&stem, 0);
            stem.extend(extended.is_none().then_some(u8::MAX));
            extended
        });
        let Some(longer) = longer else { break };
        (byte, end) = longer;
    }
    Some(end)
}

impl Reader for Remains {
    fn get(&self, key: &[u8]) -> Result<Option<Slice>, EngineError> {
        let stored = self.damaged.get(key).transpose();
        Ok(stored.and_then(|stored| self.value(key, stored.ok())))
    }

    /// A scan in reverse ends at the first gap.
    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, reverse: bool) -> Scan<'_> {
        let mut rows = self.damaged.scan(start, end, reverse);

        // `last` is the last key that the scan has passed. A detour never starts before `floor`. A scan in reverse
        // begins at `end`, so it has not passed an excluded `start`.
        let (mut last, mut floor) = match start {
            Included(key) => (None, RawKey::from(key)),
            Excluded(key) if !reverse => (Some(RawKey::from(key)), RawKey::default()),
            Excluded(_) | Unbounded => (None, RawKey::default()),
        };
        let end: Bound<RawKey> = end.map(RawKey::from);

        Box::new(iter::from_fn(move || {
            loop {
                if let Ok((key, stored)) = rows.next()? {
                    last = Some(key.clone());
                    match self.value(&key, Some(stored)) {
                        Some(value) => return Some(Ok((key, value))),
                        None => continue,
                    }
                }

                // The scan has failed. Detours only go forward, so a scan in reverse ends here.
                if reverse {
                    self.losses.lock().push(Loss::Range((None, last.take())));
                    return None;
                }

                // Continue with a detour from the first possible key after `last`, and note the gap.
                let after = last.as_deref().map(|it| RawKey::join(&[it, &[0]]));
                let from = after.unwrap_or_default().max(floor.clone());
                let next;
                (next, rows) = self.detour(&from, end.as_ref().map(|it| &it[..]));
                self.losses
                    .lock()
                    .push(Loss::Range((last.clone(), next.clone())));

                // The scan must advance even if a failing disk reads the key `next` only once. So a later detour starts
                // no earlier than that key.
                floor = next.unwrap_or(from);
            }
        }))
    }
}

/// Records whose reads fail in some gaps, like those of a damaged store.
struct Gapped {
    records: View,
    gaps: Vec<Gap>,
}

impl Gapped {
    fn check(&self, start: Bound<&[u8]>, end: Bound<&[u8]>) -> Result<(), EngineError> {
        let overlaps = |(after, before): &Gap| {
            !is_empty_range(start, before.as_deref().map_or(Unbounded, Excluded))
                && !is_empty_range(after.as_deref().map_or(Unbounded, Excluded), end)
        };
        match self.gaps.iter().position(overlaps) {
            Some(number) => Err(EngineError::Damaged {
                what: format!("part {number} of the store"),
                reason: "it lacks these records".to_owned(),
            }),
            None => Ok(()),
        }
    }
}

impl Reader for Gapped {
    fn get(&self, key: &[u8]) -> Result<Option<Slice>, EngineError> {
        let found = self.records.get(key)?;
        if found.is_none() {
            self.check(Included(key), Included(key))?;
        }
        Ok(found)
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, reverse: bool) -> Scan<'_> {
        if is_empty_range(start, end) {
            return Box::new(iter::empty());
        }
        let mut rows = self.records.scan(start, end, reverse);
        let (near, far) = if reverse { (end, start) } else { (start, end) };
        let mut near: Option<Bound<RawKey>> = Some(near.map(RawKey::from));
        let far: Bound<RawKey> = far.map(RawKey::from);
        Box::new(iter::from_fn(move || {
            let (from, next) = (near.take()?, rows.next());
            let from = from.as_ref().map(|it| &it[..]);
            let to = match &next {
                Some(Ok((key, _))) => Included(&key[..]),
                _ => far.as_ref().map(|it| &it[..]),
            };
            let checked = if reverse {
                self.check(to, from)
            } else {
                self.check(from, to)
            };
            if let Err(error) = checked {
                return Some(Err(error));
            }
            if let Some(Ok((key, _))) = &next {
                near = Some(Excluded(key.clone()));
            }
            next
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{Engine, Memory, Writes};

    #[test]
    fn a_scan_misses_only_the_gaps_and_names_them() {
        let keys: [&[u8]; 7] = [
            b"a",
            b"ab",
            b"b\xff\xff\x01",
            b"b\xff\xff\x02",
            b"c1",
            b"c2",
            b"d",
        ];
        let (records, mut writes) = (Memory::new(), Writes::default());
        for key in keys {
            writes.set(key, Some(key.into()));
        }
        records.write(writes).unwrap();
        let key = |index: usize| keys.get(index).map(|it| RawKey::from(*it));
        let gaps = Vec::from_iter([1, 4, 6].map(|it| (key(it), key(it + 1))));
        let remains = Remains::with_gaps(records.snapshot(), gaps.clone());
        let found = remains.scan(Unbounded, Unbounded, false);
        assert_eq!(Vec::from_iter(found.map(|it| it.unwrap().0.to_vec())), keys);
        assert_eq!(
            remains.take_losses(),
            Vec::from_iter(gaps.into_iter().map(Loss::Range))
        );
        assert_eq!(remains.get(b"aa").unwrap(), None);
        assert_eq!(remains.get(b"b").unwrap(), None);
        assert_eq!(remains.take_losses(), [Loss::Record(RawKey::from(*b"b"))]);

        // A replay writes into the gaps.
        let across = vec![(key(0), key(3)), (key(4), None)];
        let remains = Remains::with_gaps(records.snapshot(), across);
        let found = remains.scan(Unbounded, Unbounded, false);
        assert_eq!(Vec::from_iter(found.map(|it| it.unwrap().0.to_vec())), keys);
        assert_eq!(remains.take_losses().len(), 2);
    }

    #[test]
    fn a_reverse_scan_that_fails_at_once_loses_its_whole_range() {
        let gap = (Some(RawKey::from(*b"b")), None);
        let remains = Remains::with_gaps(Memory::new().snapshot(), vec![gap]);

        let found = remains.scan(Excluded(&b"a"[..]), Unbounded, true);
        assert_eq!(found.count(), 0);
        assert_eq!(remains.take_losses(), [Loss::Range((None, None))]);
    }
}
