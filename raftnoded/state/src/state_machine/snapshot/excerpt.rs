//! The part of a snapshot that reads of one namespace need.

use std::{collections::BTreeSet, io::Read, vec};

use common::snapshot::SnapshotReader;
use raftnoded_base::engine::{EngineError, Record};

use super::{SnapshotError, read, records_of};
use crate::state_machine::layout::entry;
use crate::state_machine::layout::keys::{BULK, Key, NamespaceId};
use crate::state_machine::layout::record::{self, NamespaceRecord};
use crate::state_machine::snapshot;

/// The maximum number of collections and Bloom filters whose parts are omitted. Each takes memory.
const MAX_OMITTED: usize = 1 << 19;

/// The records for the current keys of a namespace, with their parts and leases, in key order. It may have others, too.
///
/// The snapshot is valid only if the iterator ends without an error.
pub struct Excerpt<'a, R> {
    /// The records of the header.
    first: vec::IntoIter<Record>,
    reader: SnapshotReader<R>,
    name: &'a str,
    /// The record of a namespace precedes its entries, and those precede their parts.
    id: Option<NamespaceId>,
    /// The ids of parts that belong to other namespaces.
    omitted: BTreeSet<u64>,
}

impl<'a, R: Read> Excerpt<'a, R> {
    /// Starts to read a snapshot.
    ///
    /// # Errors
    /// [`SnapshotError::Format`]
    pub fn new(stream: R, namespace: &'a str) -> Result<Self, SnapshotError> {
        let reader = read(stream)?;
        Ok(Self {
            first: records_of(reader.header()).into_iter(),
            reader,
            name: namespace,
            id: None,
            omitted: BTreeSet::new(),
        })
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the place of any other record decides"
    )]
    fn needs(&mut self, place: &[u8], stored: &[u8]) -> Result<bool, EngineError> {
        let key = Key::decode(place)?;
        Ok(match key {
            Key::Namespace(name) if name == self.name => {
                self.id = Some(record::decode::<NamespaceRecord>(key, stored)?.id);
                true
            }
            Key::Entry(id, _) if Some(id) == self.id => true,
            Key::Entry(..) => {
                if self.omitted.len() < MAX_OMITTED {
                    self.omitted.extend(entry::parts_id(key, stored)?);
                }
                false
            }
            Key::Block(id, ..) | Key::Element(id, ..) => !self.omitted.contains(&id),
            Key::Lease(_) => true,
            _ => place < &[BULK.start][..],
        })
    }

    fn advance(&mut self) -> Result<Option<Record>, SnapshotError> {
        while let Some((place, stored)) = self.reader.next().transpose()? {
            snapshot::check_record(&place, &stored)?;
            if self.needs(&place, &stored)? {
                return Ok(Some((place[..].into(), stored)));
            }
        }
        Ok(None)
    }
}

impl<R: Read> Iterator for Excerpt<'_, R> {
    type Item = Result<Record, SnapshotError>;

    fn next(&mut self) -> Option<Self::Item> {
        let first = self.first.next();
        first.map(Ok).or_else(|| self.advance().transpose())
    }
}
