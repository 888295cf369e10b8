//! Recovers the [`Lineage`] of a damaged log.
//!
//! Without it, a member could not tell that a rolled-back majority has replaced its entries. It would fetch their state,
//! or accept their snapshot after the repair. A wrong lineage would stop a sound member, so only what is certain is kept.

use raftnoded_base::wal::Salvage;
use raftnoded_state::state_machine::Position;

use super::outline::{Outline, Source};
use crate::{
    storage::log::lineage::Lineage,
    types::{codec::kind, log_id},
};

/// Returns the lineage of the committed entries. The member's own state has those up to `applied`. Blocks.
pub(super) fn recall(files: &Salvage, outline: &Outline, applied: Option<Position>) -> Lineage {
    let mut lineage = outline.purged_lineage();
    let purged = outline.purged().map(|it| log_id(it.term, it.index));

    // A log that has a committed entry also has the right ones before it.
    let is_in_log = |entry: &Position| outline.term_at(entry.index) == Some(entry.term);
    let known = [outline.committed(), applied].into_iter().flatten();
    let Some(committed) = known.filter(is_in_log).max() else {
        return lineage;
    };

    // Only the entries up to the first command of each term are read.
    for (entry, source) in outline.entries_up_to(committed.index) {
        if !lineage.continue_term(entry)
            && let Some(Source::File { position, .. }) = source
            && let Ok(record) = files.read(position)
        {
            let command = (record.kind == kind::COMMAND).then_some(&record.payload[..]);
            let previous = lineage.end().max(purged);
            lineage.push(previous, log_id(entry.term, entry.index), command);
        }
    }

    lineage.continue_term(committed);
    lineage
}
