//! The elements that clients have removed from a key, after a delete has taken its collection.
//!
//! A program that cancels a job does not know that the queue was deleted by mistake. Its command finds nothing, but
//! the job must not come back when an undo merges the old queue. So the deleted collection notes the attempt.
//!
//! A member or an item takes one lookup, so only those that the collection has are noted. A list would need a scan for
//! each value. It notes all of them, and one scan drops those that it lacks when the notes are full.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use common::{
    protocol::End,
    types::{CollectionKind, Element, StreamId},
};
use raftnoded_base::engine::{EngineError, RawKey, Reader};
use raftnoded_base::limits::MAX_MERGED;
use serde::{Deserialize, Serialize};

use crate::state_machine::layout::collection::{self, NameHash, Record};

/// The maximum number of removals that a collection notes. Each rewrites all of them.
const MAX_NOTED: usize = 1000;

/// An element that a client wants gone.
pub(crate) enum Removal {
    /// A member of a set, or a field of a hash.
    Member(Bytes),
    /// An item of a stream.
    Item(StreamId),
    /// A value of a list: at most this many copies, from one end.
    Value(Bytes, End, u64),
}

/// The removals from one deleted collection.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Removals {
    members: BTreeSet<NameHash>,
    items: BTreeSet<StreamId>,
    /// For the hash of a stored value, the number of copies that go from the front, and from the back.
    values: BTreeMap<NameHash, [u64; 2]>,
}

impl Removals {
    fn len(&self) -> usize {
        self.members.len() + self.items.len() + self.values.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns whether all removals are known, and a merge can apply them in one log entry.
    pub(crate) fn are_usable(&self, old: &Record) -> bool {
        self.len() <= MAX_NOTED && (self.values.is_empty() || is_short(old))
    }

    /// Notes a removal from the collection `old`. Returns whether that has changed the notes.
    pub(crate) fn note(
        &mut self,
        reader: &dyn Reader,
        old: &Record,
        removal: &Removal,
    ) -> Result<bool, EngineError> {
        // Further notes could not make them usable again.
        if !self.are_usable(old) {
            return Ok(false);
        }

        Ok(match removal {
            Removal::Member(name) if old.has_names() => {
                reader.get(&old.named(name))?.is_some()
                    && self.members.insert(collection::hash(name))
            }
            Removal::Item(id) if old.kind == CollectionKind::Stream => {
                reader.get(&old.item(*id))?.is_some() && self.items.insert(*id)
            }
            Removal::Value(value, from, limit) if old.kind == CollectionKind::List => {
                let hash = collection::hash(&collection::encode(&Element::Plain(value.clone())));
                let count =
                    &mut self.values.entry(hash).or_default()[usize::from(*from == End::Back)];
                *count = count.saturating_add(*limit);
                self.make_room(reader, old)?;
                true
            }
            Removal::Member(_) | Removal::Item(_) | Removal::Value(..) => false,
        })
    }

    /// Drops the values that a list lacks, if the notes are full. That must free half of them, or scans would be frequent.
    fn make_room(&mut self, reader: &dyn Reader, list: &Record) -> Result<(), EngineError> {
        if self.len() > MAX_NOTED {
            let found = self.find_values(reader, list)?;
            if found.len() <= MAX_NOTED / 2 {
                self.values.retain(|hash, _| found.contains_key(hash));
            }
        }
        Ok(())
    }

    /// Returns the ranks of each noted value in a list.
    fn find_values(
        &self,
        reader: &dyn Reader,
        list: &Record,
    ) -> Result<BTreeMap<NameHash, Vec<u64>>, EngineError> {
        let mut found = BTreeMap::<_, Vec<_>>::new();
        if self.values.is_empty() || !is_short(list) {
            return Ok(found);
        }

        let (start, end) = list.edges();
        let records = reader.scan(Bound::Included(&start), Bound::Excluded(&end), false);
        for (rank, record) in (0..).zip(records) {
            let hash = collection::hash(&record?.1);
            if self.values.contains_key(&hash) {
                found.entry(hash).or_default().push(rank);
            }
        }
        Ok(found)
    }

    /// Returns the ranks that a list loses.
    pub(crate) fn ranks(
        &self,
        reader: &dyn Reader,
        list: &Record,
    ) -> Result<BTreeSet<u64>, EngineError> {
        let mut gone = BTreeSet::new();
        for (hash, ranks) in self.find_values(reader, list)? {
            let [front, back] =
                self.values[&hash].map(|count| count.min(ranks.len() as u64) as usize);
            gone.extend(&ranks[..front]);
            gone.extend(&ranks[ranks.len() - back..]);
        }
        Ok(gone)
    }

    /// Returns the keys of the records that any other collection loses.
    pub(crate) fn places(&self, old: &Record) -> Vec<RawKey> {
        let members = self
            .members
            .iter()
            .map(|hash| old.place(collection::NAMED, hash));
        members
            .chain(self.items.iter().map(|id| old.item(*id)))
            .collect()
    }

    /// Returns the number of elements that a collection loses.
    pub(crate) fn count(&self, reader: &dyn Reader, old: &Record) -> Result<u64, EngineError> {
        Ok((self.members.len() + self.items.len() + self.ranks(reader, old)?.len()) as u64)
    }
}

/// Returns whether one log entry can rewrite a list.
fn is_short(list: &Record) -> bool {
    list.length <= MAX_MERGED.0 && list.bytes <= MAX_MERGED.1
}
