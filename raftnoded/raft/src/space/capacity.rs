//! The space that a member has or lacks, as it reports that to the others.

use std::time::Duration;

use raftnoded_base::process::thresholds::reserve;
use raftnoded_state::state_machine::Shortage;
use serde::{Deserialize, Serialize};

/// How long a disk or a process must be short before a history shrinks. Another program may need the space only for a
/// moment.
pub(crate) const GRACE: Duration = Duration::from_secs(5);

/// The memory and disk capacity that a member reports to the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capacity {
    pub(crate) scale: u64,
    /// The size of its data and its `--max-memory`, unless the data is on disk.
    pub(crate) memory: Option<(u64, u64)>,
    pub(crate) applied: u64,
    pub(crate) lack: Option<Lack>,
}

/// Space that a member lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lack {
    /// Whether it is on the disk, and not in memory.
    pub is_disk: bool,
    pub bytes: u64,
    /// Whether writes fail, or are about to.
    pub(crate) is_urgent: bool,
    /// Whether histories must yield even if no cache would lose a key.
    pub(crate) has_lasted: bool,
    /// The extra bytes that caches free, because they soon grow again.
    pub(crate) headroom: u64,
    /// The size of the data in the largest snapshot that it could install.
    pub(crate) snapshot_room: u64,
    /// The measurement has the effect of all entries up to this index.
    pub(crate) index: u64,
}

impl Lack {
    pub(crate) fn of_memory(bytes: u64, is_urgent: bool, snapshot_room: u64, index: u64) -> Self {
        Self {
            is_disk: false,
            bytes,
            is_urgent,
            has_lasted: true,
            headroom: 0,
            snapshot_room,
            index,
        }
    }

    /// Returns what caches and histories must free.
    pub fn shortage(&self) -> Shortage {
        Shortage {
            cache_bytes: self.bytes.saturating_add(self.headroom),
            history_floor: reserve::HISTORY_FLOOR.of(self.headroom),
            ..Shortage::new(if self.has_lasted { self.bytes } else { 0 }, self.is_urgent)
        }
    }
}
