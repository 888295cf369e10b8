//! The feature level: which commands the log may contain, and how they are applied.
//!
//! Members of different releases must come to the same state. So a change to what `apply` does must
//! depend on a [`Feature`], and the old behaviour stays for lower levels. Level 0 has no record, because
//! raftnode 0.1 rejects unknown keys. All changes between two releases share one level.

use common::{protocol::Feature, types::FeatureLevel};

use crate::engine::EngineError;
use crate::state_machine::apply::applier::Applier;
use crate::state_machine::derived::history;
use crate::state_machine::layout::{keys::Key, namespace, record};

pub(crate) fn raise(
    applier: &mut Applier<'_>,
    to: FeatureLevel,
) -> Result<FeatureLevel, EngineError> {
    if to > applier.level {
        let had_histories = applier.has(Feature::Histories);
        applier.level = to;
        applier.batch.put(Key::Level.encode(), record::encode(&to));
        // A new cluster starts at level 0, too.
        if !had_histories
            && applier.has(Feature::Histories)
            && let Some(space) = namespace::of_new_cluster(&applier.batch)?
        {
            history::limits::start(applier, &space);
        }
    }
    Ok(applier.level)
}
