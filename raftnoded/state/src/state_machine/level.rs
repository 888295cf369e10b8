//! The feature level: which commands the log may contain, and how they are applied.
//!
//! Members of different releases must come to the same state. So a change to what `apply` does must
//! depend on a [`Feature`], and the old behaviour stays for lower levels. Level 0 has no record, because
//! raftnode 0.1 rejects unknown keys. All changes between two releases share one level.

use common::{protocol::Feature, types::FeatureLevel};

use super::{
    Applier, FormatError,
    commands::namespace,
    history,
    layout::{keys::Key, record},
};
use crate::engine::{EngineError, Reader};

/// The highest level of this program.
pub const SUPPORTED_LEVEL: FeatureLevel = 3;

/// Returns the level of a state.
pub fn level(reader: &dyn Reader) -> Result<FeatureLevel, EngineError> {
    match reader.get(&Key::Level.encode())? {
        Some(bytes) => record::decode(Key::Level, &bytes),
        None => Ok(0),
    }
}

const _: () = assert!(Feature::LATEST.at_level(SUPPORTED_LEVEL));

pub(super) fn raise(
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

/// Rejects the record of a snapshot that names a later level. The header cannot have the level, because
/// released clients verify the header.
pub(super) fn check_record(key: &[u8], value: &[u8]) -> Result<(), FormatError> {
    if matches!(Key::decode(key), Ok(Key::Level))
        && let Ok(found) = record::decode::<FeatureLevel>(Key::Level, value)
        && found > SUPPORTED_LEVEL
    {
        return Err(FormatError::Newer {
            what: "feature",
            found: found.into(),
            supported: SUPPORTED_LEVEL.into(),
        });
    }
    Ok(())
}
