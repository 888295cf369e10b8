//! Keeps deleted values out of a backup, from [`Feature::Erasure`] on. Before that, members of all releases make the same
//! backup.
//!
//! The backup has the state that upkeep would leave: without the entries of dropped namespaces, and without the parts
//! that are dropped or that a history keeps. Its kept replies are [`blank`], so it needs no marks.

use std::collections::{BTreeMap, BTreeSet};

use raftnoded_base::engine::{EngineError, RawKey, Reader, Slice};

use crate::state_machine::apply::retry::blank;
use crate::state_machine::commands::collections::group;
use crate::state_machine::derived::history::{self, kept};
use crate::state_machine::layout::entry::Found;
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::keys::{self, Due, Key, NamespaceId};
use crate::state_machine::layout::record::{self, LeaseRecord, scan};

/// Filters the records of one state. It must see them in key order, where an owner precedes what it owns.
#[derive(Default)]
pub(crate) struct Filter {
    /// Whether the level of the state has the feature. Its record precedes all that are filtered.
    is_on: bool,
    namespaces: BTreeSet<NamespaceId>,
    parts: BTreeSet<u64>,
    /// The next pieces of a blank reply.
    pieces: BTreeMap<RawKey, Slice>,
}

impl Filter {
    /// Returns the value of a record in the backup, unless the backup omits it.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "a backup has all other records"
    )]
    pub fn pass(
        &mut self,
        state: &dyn Reader,
        place: &[u8],
        stored: Slice,
    ) -> Result<Option<Slice>, EngineError> {
        let key = Key::decode(place)?;
        match key {
            Key::Level => {
                self.is_on = Feature::Erasure.at_level(record::decode(key, &stored)?);
                return Ok(Some(stored));
            }
            _ if !self.is_on => return Ok(Some(stored)),

            // An arm that does not return omits its record. These also note the ids whose later records must go.
            Key::Erasure | Key::Erased(_) => {}
            Key::Dropped(id) => self.namespaces.extend([id]),
            Key::DroppedParts(id) => self.omit_parts(state, id)?,
            Key::History(id) => {
                if let Some(history) = history::find(state, id)? {
                    self.omit_parts(state, history.kept.index)?;
                }
                return Ok(Some(stored));
            }

            // Omit what belongs to those ids: entries, parts, and their records in the indexes of expiry.
            Key::Entry(id, _) if self.namespaces.contains(&id) => {
                if let Some(id) = Found::read(state, key, stored)?.parts_id() {
                    self.omit_parts(state, id)?;
                }
            }
            Key::Block(id, ..) | Key::Element(id, ..) if self.parts.contains(&id) => {}
            Key::Deadline(_, Due::Entry(id, _)) | Key::Date(_, id, _) | Key::Leased(_, id, _)
                if self.namespaces.contains(&id) => {}

            // A lease may have lost entries with a dropped namespace, so count them again.
            Key::Lease(id) if !self.namespaces.is_empty() => {
                let mut lease: LeaseRecord = record::decode(key, &stored)?;
                lease.keys = self.count_leased(state, id)?;
                return Ok(Some(record::encode(&lease)));
            }

            // Blank the values in kept replies. A reply may have several pieces, which wait until the scan reaches them.
            _ => {
                self.pieces
                    .extend(blank::records(state, key, &stored, &|_, _| Ok(true))?);
                return Ok(Some(self.pieces.remove(place).unwrap_or(stored)));
            }
        }
        Ok(None)
    }

    /// Omits the parts with an id, and those that they own: consumer groups, or what a history keeps.
    fn omit_parts(&mut self, state: &dyn Reader, id: u64) -> Result<(), EngineError> {
        self.parts.insert(id);
        self.parts.extend(group::ids(state, id)?);
        for kept in kept::listed(state, id, (0, 0)) {
            let id = kept?.id;
            self.parts.insert(id);
            self.parts.extend(group::ids(state, id)?);
        }
        Ok(())
    }

    /// Counts the entries of a lease in the backup.
    fn count_leased(&self, state: &dyn Reader, lease: u64) -> Result<u64, EngineError> {
        let mut count = 0;
        for found in scan(state, keys::leased(lease, 0), false) {
            if let Key::Leased(_, id, _) = Key::decode(&found?.0)? {
                count += u64::from(!self.namespaces.contains(&id));
            }
        }
        Ok(count)
    }
}
