//! The state that a recovered member keeps about its previous cluster.
//!
//! It *claims* to replace that cluster, and old members that hear this stop. But the recovery may be a mistake. So it
//! claims nothing while it can still [give way](super::neighbours) without a loss, and never again once it has seen the
//! old majority run.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use common::protocol::{Command, Descent};
use parking_lot::Mutex;
use raftnoded_state::state_machine::{Action, Position, Proposal};

use crate::{
    core::consensus::Consensus,
    storage::{
        log::{Content, EntryInfo},
        machine::files::SnapshotFiles,
    },
    types::{blocking::run_blocking, codec},
};

/// The file with the peer addresses of the other old members, one on each line.
const ADDRESSES: &str = "predecessors";

/// The file with the last log entry of the survivor.
const RECOVERED_AT: &str = "recovered-at";

/// The file with the names of an old majority that was seen.
const OLD_MAJORITY: &str = "old-majority";

/// A cluster with more new entries than this counts as used.
const FEW_ENTRIES: u64 = 100;

/// Stores the addresses of the old members, and the `last` log entry of the survivor, in the files of a recovered member.
pub fn remember_predecessor(
    files: &SnapshotFiles,
    addresses: &[String],
    last: Option<Position>,
) -> io::Result<()> {
    files.replace(ADDRESSES, addresses.join("\n"))?;
    files.replace(RECOVERED_AT, codec::encode(&last))
}

struct Usage {
    is_used: bool,
    /// The last index that is known not to be a write.
    checked: u64,
}

/// The cluster that this one was recovered from, if there is one.
pub(crate) struct Predecessor {
    consensus: Arc<Consensus>,
    cluster: Option<u128>,
    addresses: Vec<String>,
    recovered_at: Option<Position>,
    usage: Mutex<Usage>,
    has_dropped_claim: AtomicBool,
}

impl Predecessor {
    pub(crate) fn new(consensus: &Arc<Consensus>, cluster: Option<u128>) -> Arc<Self> {
        let files = consensus.files();
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            cluster,
            addresses: files.read(ADDRESSES).lines().map(str::to_owned).collect(),
            recovered_at: codec::decode(&files.read_bytes(RECOVERED_AT)).unwrap_or_default(),
            usage: Mutex::new(Usage {
                is_used: false,
                checked: Descent::restored_at(consensus.id().cluster),
            }),
            has_dropped_claim: AtomicBool::new(!files.read(OLD_MAJORITY).is_empty()),
        })
    }

    pub(crate) fn cluster(&self) -> Option<u128> {
        self.cluster
    }

    /// Returns the addresses of the other old members.
    pub(super) fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// Returns the last log entry of the survivor. A recovery by a release before 0.6 has not noted it.
    pub(crate) fn recovered_at(&self) -> Option<Position> {
        self.recovered_at
    }

    /// Returns the cluster whose members must stop.
    pub(crate) fn claim(&self) -> Option<u128> {
        self.cluster
            .filter(|_| !self.is_unused() && !self.has_dropped_claim.load(Relaxed))
    }

    /// Returns whether this is a recovered cluster that can stop without a loss. It reads only a few entries, and none
    /// after the first write.
    pub(crate) fn is_unused(&self) -> bool {
        if self.cluster.is_none() {
            return false;
        }

        let (usage, log) = (&mut *self.usage.lock(), self.consensus.log());
        let last = log.last_index();
        if !usage.is_used && last > usage.checked {
            let is_new_write =
                |entry: &EntryInfo| entry.index > usage.checked && is_write(&entry.content);
            let entries = log.tail(FEW_ENTRIES as usize).unwrap_or_default();
            let are_all = entries
                .first()
                .is_some_and(|first| first.index <= usage.checked + 1);
            usage.is_used = !are_all || entries.iter().any(is_new_write);
            usage.checked = last;
        }
        !usage.is_used && self.consensus.applied_members().highest_id <= 1
    }

    /// Drops the claim for good, because these members of the old cluster are a majority.
    pub(super) async fn drop_claim(&self, majority: String) {
        if self.has_dropped_claim.swap(true, Relaxed) {
            return;
        }

        tracing::error!(majority, "the cluster from before the recovery still runs");
        let files = self.consensus.files().clone();
        if let Ok(Err(error)) = run_blocking(move || files.replace(OLD_MAJORITY, majority)).await {
            tracing::warn!(%error, "cannot note that the old cluster runs");
        }
    }
}

/// Returns whether an entry is the write of a client.
fn is_write(content: &Content) -> bool {
    let Content::Command(command) = content else {
        return false;
    };
    !matches!(
        Proposal::decode(command).map(|it| it.action),
        Ok(Action::Upkeep(_)
            | Action::Write {
                command: Command::RaiseLevel(_) | Command::OpenSession(_),
                ..
            })
    )
}
