//! Reads replaced entries with their values.
//!
//! A large undo must not double the memory. So it moves each value back to its key, and leaves a
//! [reference](record::reference) to its own revision in the log. The value is then in the current entry, or in the
//! next change of the key. That change is later in the log, so trimming never removes it first.
//!
//! A short bitmap is put together from its [patches](patch).

use std::collections::{BTreeMap, BTreeSet, HashMap};

use raftnoded_base::engine::{EngineError, Reader, Slice};
use raftnoded_base::limits::MAX_BITMAP_READ;

use crate::state_machine::derived::history::log::{self, CONTINUE, Log, Old, Replaced, stop_if};
use crate::state_machine::derived::history::moves::Private;
use crate::state_machine::layout::keys::{Key, NamespaceId};
use crate::state_machine::layout::{entry::Found, record};
use crate::state_machine::{context::bits, derived::history::patch};

/// No reference is longer: it has two bytes and seven numbers.
const MAX_REFERENCE: usize = 72;

/// Reads some replaced entries.
pub(crate) struct Values<'a> {
    reader: &'a dyn Reader,
    id: NamespaceId,
    replaced: Replaced,
    /// A second reader, because a reference and its target are in different chunks.
    later: Replaced,
    /// The targets of references that are no longer current, by revision and key.
    targets: BTreeMap<u64, HashMap<Vec<u8>, Option<Old>>>,
    /// The number of targets that were not found yet.
    missing: usize,
    /// The wanted entries, until the first patch is read.
    wanted: Vec<(Vec<u8>, Old)>,
    /// The replaced entries of each wanted bitmap, in the order of the log.
    chains: HashMap<Vec<u8>, Vec<Old>>,
    private: Private,
}

impl<'a> Values<'a> {
    /// Prepares to read these entries. It scans the log at most once for references, and once for bitmaps.
    pub(crate) fn new<'k>(
        log: &Log<'a>,
        wanted: impl IntoIterator<Item = (&'k [u8], Old)>,
    ) -> Result<Self, EngineError> {
        let (reader, id) = (log.reader, log.space.id);
        let mut values = Self {
            reader,
            id,
            replaced: Replaced::new(id),
            later: Replaced::new(id),
            targets: BTreeMap::new(),
            missing: 0,
            wanted: Vec::new(),
            chains: HashMap::new(),
            private: Private::default(),
        };

        // Find the references among the wanted entries whose values are no longer current.
        for (key, old) in wanted {
            values.want(key, old)?;
            values.wanted.push((key.to_vec(), old));
        }

        // Find the values that the viewer must not get.
        let first_chunk = values.wanted.iter().map(|(_, old)| old.chunk).min();
        if let Some(chunk) = first_chunk.filter(|_| log.viewer != 0) {
            let since =
                log::read_change(reader, id, (chunk, 0), |first| Some(first.head.revision))?;
            let keys = BTreeSet::from_iter(values.wanted.iter().map(|(key, _)| &key[..]));
            values.private = Private::find(log, log.viewer, since, &|key| keys.contains(key))?;
        }

        let Some(&earliest) = values.targets.keys().next() else {
            return Ok(values);
        };

        // Each such value is in the change that has replaced the entry of its revision. Scan for those changes.
        let chunks = log.search(|head| head.revision >= earliest)?..log.history.end;
        log::visit(reader, id, chunks, false, |change| {
            if let Some(old) = change.old
                && let Some(keys) = values.targets.get_mut(&change.head.old_revision)
                && let Some(target @ None) = keys.get_mut(change.key)
            {
                *target = Some(old);
                values.missing -= 1;
                // Another undo may have moved the value again, so the target may be a reference, too.
                values.want(change.key, old)?;
            }
            stop_if(values.missing == 0)
        })?;
        Ok(values)
    }

    /// Notes the target of an entry as missing, if the entry is a reference and the current entry does not have its value.
    fn want(&mut self, key: &[u8], old: Old) -> Result<(), EngineError> {
        let place = Key::Entry(self.id, key);
        if old.length <= MAX_REFERENCE
            && let Some(revision) = record::referred(place, self.replaced.read(self.reader, old)?)?
            && written_by(self.reader, place, revision)?.is_none()
        {
            let keys = self.targets.entry(revision).or_default();
            self.missing += usize::from(!keys.contains_key(key));
            keys.entry(key.to_vec()).or_default();
        }
        Ok(())
    }

    /// Returns the record of a wanted entry. It is [brief](record::brief) if the value is not kept, or is
    /// [private](Private).
    pub(crate) fn read(&mut self, key: &[u8], old: Old) -> Result<Slice, EngineError> {
        let place = Key::Entry(self.id, key);
        let stored = Slice::from(self.replaced.read(self.reader, old)?);
        if self.is_private(key, old)? {
            return record::brief(place, &stored);
        }
        if record::patched_size(&stored).is_some() {
            return patch::entry(place, &stored, self.bitmap(key, old)?.as_deref());
        }

        // Follow the references to the record that holds the value. Each must name a later revision, so the loop ends
        // even if a target is missing.
        let (mut holder, mut passed) = (Slice::clone(&stored), 0);
        while let Some(revision) = record::referred(place, &holder)?
            && revision > passed
        {
            passed = revision;
            holder = match self.targets.get(&revision).and_then(|keys| *keys.get(key)?) {
                Some(target) => self.later.read(self.reader, target)?.into(),
                None => written_by(self.reader, place, revision)?.unwrap_or(holder),
            };
        }
        if passed == 0 {
            return Ok(stored);
        }

        // Join the head of the wanted entry with the value of the holder, if that has one.
        let (mut head, _) = record::decode_entry(place, &stored)?;
        let (held, value) = record::decode_entry(place, &holder)?;
        if held.sketch.is_some() {
            return record::brief(place, &stored);
        }
        head.sketch = None;
        head.value_type = held.value_type;
        Ok(record::encode_entry(&head, value))
    }

    /// Like [`read`](Self::read), but returns a patch as it is.
    pub(crate) fn unjoined(&mut self, key: &[u8], old: Old) -> Result<Slice, EngineError> {
        let is_private = self.is_private(key, old)?;
        let stored = self.replaced.read(self.reader, old)?;
        match record::patched_size(stored) {
            Some(_) if !is_private => Ok(stored.into()),
            _ => self.read(key, old),
        }
    }

    fn is_private(&mut self, key: &[u8], old: Old) -> Result<bool, EngineError> {
        let stored = self.replaced.read(self.reader, old)?;
        let (head, _) = record::decode_entry(Key::Entry(self.id, key), stored)?;
        Ok(self.private.hides(key, head.revision))
    }

    /// Returns the value of a wanted entry, if it is a patch whose value is kept.
    pub(crate) fn bitmap(&mut self, key: &[u8], old: Old) -> Result<Option<Vec<u8>>, EngineError> {
        let place = Key::Entry(self.id, key);
        let stored = self.replaced.read(self.reader, old)?;
        let (head, _) = record::decode_entry(place, stored)?;
        let chain = match record::as_patch(place, stored)? {
            Some((true, _)) => vec![old],
            Some((false, _)) => self.chain(key, old)?,
            None => return Ok(None),
        };
        self.join(place, &head, &chain)
    }

    /// Returns the record of an entry without its value.
    pub(crate) fn brief(&mut self, key: &[u8], old: Old) -> Result<Slice, EngineError> {
        record::brief(
            Key::Entry(self.id, key),
            self.replaced.read(self.reader, old)?,
        )
    }

    /// Returns the replaced entries of a wanted bitmap, from the `first` on.
    fn chain(&mut self, key: &[u8], first: Old) -> Result<Vec<Old>, EngineError> {
        // Collect the chains of all wanted bitmaps at the first call, so that they share one scan.
        let mut start = u64::MAX;
        for (key, old) in std::mem::take(&mut self.wanted) {
            let stored = self.later.read(self.reader, old)?;
            if let Some((false, _)) = record::as_patch(Key::Entry(self.id, &key), stored)? {
                start = start.min(old.chunk);
                self.chains.insert(key, Vec::new());
            }
        }
        if start < u64::MAX {
            log::visit(self.reader, self.id, start..u64::MAX, false, |change| {
                if let Some(chain) = self.chains.get_mut(change.key) {
                    chain.extend(change.old);
                }
                CONTINUE
            })?;
        }

        let all = self.chains.get(key).into_iter().flatten();
        Ok(all.copied().filter(|old| *old >= first).collect())
    }

    /// Returns the value of the first bitmap in a chain, unless a link is missing.
    fn join(
        &mut self,
        place: Key<'_>,
        head: &record::EntryHead,
        chain: &[Old],
    ) -> Result<Option<Vec<u8>>, EngineError> {
        // Find a known value to start from: the zeros below the first whole patch, or else the current bitmap.
        let (mut value, mut links) = (None, 0);
        while value.is_none()
            && let Some(old) = chain.get(links)
        {
            let Some((is_whole, _)) = record::as_patch(place, self.later.read(self.reader, *old)?)?
            else {
                return Ok(None);
            };
            value = is_whole.then(Vec::new);
            links += 1;
        }
        if value.is_none()
            && let Some(current) = Found::get(self.reader, place)?
        {
            value = bits::start_of(self.reader, &current, MAX_BITMAP_READ)?;
        }
        let Some(mut value) = value else {
            return Ok(None);
        };

        // Apply the patches from there back to the wanted entry.
        value.resize(head.size(&[]).min(MAX_BITMAP_READ) as usize, 0);
        for old in chain[..links].iter().rev() {
            let found = record::as_patch(place, self.later.read(self.reader, *old)?)?;
            let (_, spans) = found.unwrap_or_default();
            patch::apply(place, spans, &mut value)?;
        }
        Ok(Some(value))
    }
}

/// Returns the current record of an entry, if a revision wrote it.
fn written_by(
    reader: &dyn Reader,
    place: Key<'_>,
    revision: u64,
) -> Result<Option<Slice>, EngineError> {
    let Some(stored) = reader.get(&place.encode())? else {
        return Ok(None);
    };
    let (head, _) = record::decode_entry(place, &stored)?;
    Ok((head.revision == revision).then_some(stored))
}
