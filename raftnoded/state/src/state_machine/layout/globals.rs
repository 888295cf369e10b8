//! The records that exist once, and the first state.

use common::{
    snapshot::{LAYOUT_VERSION, Position},
    types::{ClusterSettings, FeatureLevel},
};
use raftnoded_base::engine::{Batch, EngineError, Reader, Slice};
use raftnoded_base::process::failure::{DATA, Failure};

use super::{
    feature::Feature,
    keys::{self, Key},
    namespace,
    record::{self, scan},
    time::Epoch,
};

/// The highest level of this program.
pub const SUPPORTED_LEVEL: FeatureLevel = 6;

impl From<OpenError> for Failure {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Engine(error) => error.into(),
            OpenError::OtherLayout { .. } => Self::new(DATA, error),
        }
    }
}

/// Why the data of a node cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another version of the program wrote the data.
    #[error(
        "the data has layout version {found}, but this program (raftnode {}) reads version \
         {LAYOUT_VERSION}; run the program that wrote it, or start with a new --data-dir",
        env!("CARGO_PKG_VERSION")
    )]
    OtherLayout {
        /// The version of the data.
        found: u32,
    },
    /// The engine failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// Writes the first state into an empty engine, or checks the layout version of its data.
///
/// # Errors
/// [`OpenError::OtherLayout`]. Nothing was changed.
pub fn initialize(batch: &mut Batch<'_>) -> Result<(), OpenError> {
    match record::find::<u32>(batch, Key::Layout)? {
        Some(LAYOUT_VERSION) => {}
        Some(found) => return Err(OpenError::OtherLayout { found }),
        None => {
            record::put(batch, Key::Layout, &LAYOUT_VERSION);
            namespace::initialize(batch);
        }
    }
    Ok(())
}

/// Returns the position of the last applied log entry.
pub fn applied(reader: &dyn Reader) -> Result<Option<Position>, EngineError> {
    record::find(reader, Key::Applied)
}

/// Returns the revision of a state: the index of the last applied log entry, or 0.
pub fn revision(reader: &dyn Reader) -> Result<u64, EngineError> {
    Ok(applied(reader)?.map_or(0, |position| position.index))
}

/// Returns the clock of the cluster in milliseconds: the latest time in an applied log entry.
pub fn clock(reader: &dyn Reader) -> Result<u64, EngineError> {
    Ok(record::find(reader, Key::Clock)?.unwrap_or(0))
}

/// Returns the date of the last applied log entry, to a few milliseconds. Before [`Feature::Dates`], it is near 1970.
pub fn date(reader: &dyn Reader) -> Result<u64, EngineError> {
    Ok(Epoch::of(reader)?.date(clock(reader)?))
}

/// Returns the last membership, in the format of the Raft layer.
pub fn membership(reader: &dyn Reader) -> Result<Option<Slice>, EngineError> {
    reader.get(&Key::Membership.encode())
}

/// Returns the number of leases and the number of sessions. It reads all of them.
pub fn count_leases_and_sessions(reader: &dyn Reader) -> [usize; 2] {
    let records = |tag| scan(reader, keys::all(tag), false).map_while(Result::ok);
    [keys::LEASE, keys::SESSION].map(|tag| records(tag).count())
}

/// Returns the level of a state.
pub fn level(reader: &dyn Reader) -> Result<FeatureLevel, EngineError> {
    Ok(record::find(reader, Key::Level)?.unwrap_or(0))
}

/// Returns whether a state is from a time when no namespace could have a history.
pub fn predates_histories(reader: &dyn Reader) -> Result<bool, EngineError> {
    Ok(!Feature::Histories.at_level(level(reader)?))
}

/// Returns whether the level of a state allows RocksDB to keep large values in files of their own. It takes a lookup
/// of the records.
pub fn allows_value_files(lookup: &dyn Fn(&[u8]) -> Option<Slice>) -> bool {
    let stored = lookup(&Key::Level.encode());
    let level = stored.and_then(|stored| record::decode(Key::Level, &stored).ok());
    level.is_some_and(|level| Feature::ValueFiles.at_level(level))
}

/// Returns the settings of the cluster that have been set.
pub fn cluster_settings(reader: &dyn Reader) -> Result<ClusterSettings, EngineError> {
    Ok(record::find(reader, Key::Settings)?.unwrap_or_default())
}
