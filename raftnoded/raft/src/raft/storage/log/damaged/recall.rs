//! Recovers the [`Lineage`] of a damaged log.
//!
//! The repaired log begins after the state. Without the lineage, its member could not tell that the others have replaced
//! the entries before. A wrong lineage would stop a sound member, so only what is certain is kept.

use crate::{
    raft::{
        storage::log::{index::record, lineage::Lineage},
        types::{codec::kind, log_id},
    },
    state_machine::Position,
    wal::Found,
};

/// Follows the records of a log, as a start does, until one is lost.
#[derive(Default)]
pub(super) struct Recall {
    lineage: Lineage,
    /// The last entry that is known to be committed.
    committed: Option<Position>,
    /// Whether a record was lost since the last purge, which has the whole lineage.
    is_interrupted: bool,
}

impl Recall {
    /// Applies the next part of the log.
    pub(super) fn add(&mut self, found: Found<'_>) {
        let (kind, term, index, payload) = match found {
            Found::Record(_, record) => {
                (record.kind, record.term, record.index, Some(record.payload))
            }
            Found::Header { kind, term, index } => (kind, term, index, None),
            Found::Gap => return self.interrupt(),
        };
        let (id, previous) = (log_id(term, index), self.lineage.end());

        match (kind, payload) {
            (record::PURGE, Some(payload)) => {
                *self = Self::default();
                self.lineage.restore(payload);
                self.committed = Some(Position { term, index });
            }
            _ if self.is_interrupted => {}
            (record::VOTE | record::OWNER, _) => {}
            (record::COMMITTED, _) => self.committed = Some(Position { term, index }),
            (record::TRUNCATE, Some(all)) => {
                self.lineage.truncate_after(all.is_empty().then_some(index))
            }
            (kind::BLANK | kind::MEMBERSHIP, _) => self.lineage.push(previous, id, None),

            // Only the first command of a term is needed.
            (kind::COMMAND, command) if command.is_some() || self.lineage.has_command_of(term) => {
                self.lineage.push(previous, id, command);
            }
            _ => self.interrupt(),
        }
    }

    /// Returns the lineage of the committed entries. The member's own state has those up to `applied`.
    pub(super) fn finish(mut self, applied: Option<Position>) -> Lineage {
        self.committed = self.committed.max(applied);
        self.interrupt();
        self.lineage
    }

    /// Forgets the entries that a lost record may have replaced.
    fn interrupt(&mut self) {
        if std::mem::replace(&mut self.is_interrupted, true) {
            return;
        }

        // A log that has a committed entry also has the right ones before it.
        let term_at = |index| self.lineage.find(index).map(|(term, _)| term);
        let certain = self
            .committed
            .filter(|it| term_at(it.index) == Some(it.term));
        self.lineage.truncate_after(certain.map(|it| it.index));
    }
}
