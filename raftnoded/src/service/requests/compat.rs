//! The checks of writes that only clusters at old feature levels need.

use common::{
    Error,
    protocol::{Feature, Undo},
};
use raftnoded_state::state_machine::{self, Class};

use crate::service::{
    budget::Budget,
    context::{node::LocalNode, replica::Replica},
};

/// The bytes of a log file that cannot hold an entry, rounded up.
const SEGMENT_OVERHEAD: usize = 8 << 10;

/// Rejects an undo that a cluster without [`Feature::SafeUndo`] cannot apply safely.
pub(super) async fn check_level1_undo(
    replica: &Replica,
    budget: &Budget,
    undo: &Undo,
) -> Result<(), Error> {
    if replica.consensus.has(Feature::SafeUndo) {
        return Ok(());
    }

    // The undo may be large, so it gets nothing from the overdraft.
    replica.consensus.free_space().accepts(Class::Data)?;
    let checking = budget.scans.run(|| {
        let (view, undo) = (replica.engine.snapshot(), undo.clone());
        move || state_machine::check_level1_undo(&*view, &undo)
    });
    checking.await?
}

/// Rejects a log entry that is larger than a log file. It would stop the members of raftnode 0.1.
pub(super) fn check_log_segment(
    replica: &Replica,
    node: &LocalNode,
    size: usize,
) -> Result<(), Error> {
    let limit = (node.config.log_segment.0 as usize).saturating_sub(SEGMENT_OVERHEAD);
    if size > limit && !replica.consensus.has(Feature::LargeEntries) {
        return Err(Error::too_large("request", size, limit, "--log-segment"));
    }
    Ok(())
}
