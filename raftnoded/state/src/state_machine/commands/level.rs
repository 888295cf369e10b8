//! The feature level: which commands the log may contain, and how they are applied.
//!
//! Members of different releases must come to the same state. So a change to what `apply` does must
//! depend on a [`Feature`], and the old behaviour stays for lower levels. Level 0 has no record, because
//! raftnode 0.1 rejects unknown keys. All changes between two releases share one level.

use common::types::FeatureLevel;
use raftnoded_base::engine::EngineError;

use super::access;
use crate::state_machine::derived::{history, queues};
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::{keys::Key, namespace, record};
use crate::state_machine::store::Store;

pub(crate) fn raise(store: &mut Store<'_>, to: FeatureLevel) -> Result<FeatureLevel, EngineError> {
    if to > store.level {
        let had_histories = store.has(Feature::Histories);
        let had_queues = store.has(Feature::LockQueues);
        store.level = to;
        record::put(&mut store.batch, Key::Level, &to);
        // A new cluster starts at level 0, too.
        if !had_histories
            && store.has(Feature::Histories)
            && let Some(space) = namespace::of_new_cluster(&store.batch)?
        {
            history::limits::start(store, &space);
        }
        if !had_queues && store.has(Feature::LockQueues) {
            queues::enter_all(store)?;
        }
        access::pin_all_databases(store)?;
    }
    Ok(store.level)
}
