//! Reads replaced entries with their values.
//!
//! A large undo must not double the memory. So it moves each value back to its key, and leaves a
//! [reference](record::reference) to its own revision in the log. The value is then in the current entry, or in the
//! next change of the key. That change is later in the log, so trimming never removes it first.

use std::collections::{BTreeMap, HashMap};

use crate::engine::{EngineError, Reader, Slice};
use crate::state_machine::derived::history::log::{self, CONTINUE, Log, Old, Replaced, STOP};
use crate::state_machine::layout::keys::{Key, NamespaceId};
use crate::state_machine::layout::record;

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
}

impl<'a> Values<'a> {
    /// Prepares to read these entries. It scans the log at most once.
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
        };
        for (key, old) in wanted {
            values.want(key, old)?;
        }
        let Some(&earliest) = values.targets.keys().next() else {
            return Ok(values);
        };
        let chunks = log.search(|head| head.revision >= earliest)?..log.history.end;
        log::visit(reader, id, chunks, false, |change| {
            if let Some(old) = change.old
                && let Some(keys) = values.targets.get_mut(&change.head.old_revision)
                && let Some(target @ None) = keys.get_mut(change.key)
            {
                *target = Some(old);
                values.missing -= 1;
                // Another undo may have moved the value again.
                values.want(change.key, old)?;
            }
            if values.missing == 0 { STOP } else { CONTINUE }
        })?;
        Ok(values)
    }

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

    /// Returns the record of a wanted entry. It is [brief](record::brief) if the value is not kept.
    pub(crate) fn read(&mut self, key: &[u8], old: Old) -> Result<Slice, EngineError> {
        let place = Key::Entry(self.id, key);
        let stored = Slice::from(self.replaced.read(self.reader, old)?);
        let (mut holder, mut passed) = (Slice::clone(&stored), 0);
        while let Some(revision) = record::referred(place, &holder)?.filter(|it| *it > passed) {
            passed = revision;
            holder = match self.targets.get(&revision).and_then(|keys| *keys.get(key)?) {
                Some(target) => self.later.read(self.reader, target)?.into(),
                None => written_by(self.reader, place, revision)?.unwrap_or(holder),
            };
        }
        if passed == 0 {
            return Ok(stored);
        }
        let (mut head, _) = record::decode_entry(place, &stored)?;
        let (held, value) = record::decode_entry(place, &holder)?;
        if held.sketch.is_some() {
            return record::brief(place, &stored);
        }
        (head.sketch, head.value_type) = (None, held.value_type);
        Ok(record::encode_entry(&head, value))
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
    let is_same = record::decode_entry(place, &stored)?.0.revision == revision;
    Ok(is_same.then_some(stored))
}
