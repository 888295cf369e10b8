//! What a recovered member keeps about the cluster that it was recovered from.
//!
//! It announces that it *replaces* that cluster, and old members that hear this stop. But the recovery may be a mistake.
//! So it announces nothing while it can still [stop](super::neighbours) without a loss, and never again once it has seen
//! the old majority run.

use std::{
    io,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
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
const FEW_ENTRIES: usize = 100;

/// Stores the addresses of the old members, and the `last` log entry of the survivor, in the files of a recovered member.
pub fn remember_predecessor(
    files: &SnapshotFiles,
    addresses: &[String],
    last: Option<Position>,
) -> io::Result<()> {
    files.replace(ADDRESSES, addresses.join("\n"))?;
    files.replace(RECOVERED_AT, codec::encode(&last))
}

/// The cluster that this one was recovered from.
pub(super) struct Predecessor {
    pub(super) cluster: u128,
    /// The addresses of its other members.
    pub(super) addresses: Vec<String>,
    /// The last log entry of the survivor. A recovery by a release before 0.6 has not noted it.
    pub(super) recovered_at: Option<Position>,
    /// The index up to which the new log is known to have no write, or `None` once it has one.
    unused_until: Mutex<Option<u64>>,
    has_seen_majority: AtomicBool,
}

impl Predecessor {
    pub(super) fn read(consensus: &Consensus, cluster: u128) -> Self {
        let files = consensus.files();
        Self {
            cluster,
            addresses: files.read(ADDRESSES).lines().map(str::to_owned).collect(),
            recovered_at: codec::decode(&files.read_bytes(RECOVERED_AT)).unwrap_or_default(),
            unused_until: Mutex::new(Some(Descent::restored_at(consensus.id().cluster))),
            has_seen_majority: AtomicBool::new(!files.read(OLD_MAJORITY).is_empty()),
        }
    }

    /// Returns whether the old members must stop.
    pub(super) fn is_replaced(&self, consensus: &Consensus) -> bool {
        !self.is_recovery_unused(consensus) && !self.has_seen_majority.load(Relaxed)
    }

    /// Returns whether the new cluster has no write and no second member, so that it can stop without a loss. It reads
    /// only a few entries, and none after the first write.
    pub(super) fn is_recovery_unused(&self, consensus: &Consensus) -> bool {
        let mut unused_until = self.unused_until.lock();
        let last = consensus.log().last_index();
        if let Some(checked) = unused_until.filter(|checked| *checked < last) {
            let tail = consensus.log().tail(FEW_ENTRIES).unwrap_or_default();
            let is_complete = tail.first().is_some_and(|first| first.index <= checked + 1);
            let mut new = tail.iter().filter(|entry| entry.index > checked);
            *unused_until = (is_complete && !new.any(is_write)).then_some(last);
        }
        unused_until.is_some() && consensus.applied_members().highest_id <= 1
    }

    /// Notes for good that these members of the old cluster run, and are a majority.
    pub(super) async fn note_majority(&self, consensus: &Consensus, majority: String) {
        if self.has_seen_majority.swap(true, Relaxed) {
            return;
        }

        tracing::error!(majority, "the cluster from before the recovery still runs");
        let files = consensus.files().clone();
        if let Ok(Err(error)) = run_blocking(move || files.replace(OLD_MAJORITY, majority)).await {
            tracing::warn!(%error, "cannot note that the old cluster runs");
        }
    }
}

/// Returns whether an entry is the write of a client.
fn is_write(entry: &EntryInfo) -> bool {
    let Content::Command(encoded) = &entry.content else {
        return false;
    };
    match Proposal::decode(encoded).map(|proposal| proposal.action) {
        Ok(Action::Write { command, .. }) => {
            !matches!(command, Command::RaiseLevel(_) | Command::OpenSession(_))
        }
        action => !matches!(action, Ok(Action::Upkeep(_))),
    }
}
