//! Makes the record `Key::Swept` equal on all members.
//!
//! The record says where scans for deadlines start. The prerelease also advanced it when only sessions
//! expired, and no entry can do that without the sessions. So it may differ between members. No reply
//! depends on it, but the checksums of their backups do. The next expiry overwrites it.

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use common::types::OpenSession;
use raftnoded_base::process::tasks;
use raftnoded_raft::RaftMember;
use raftnoded_state::state_machine::{self, Author, Policy};

use super::directory;

/// The timeout of an attempt, and the longest pause before the next one.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Causes an expiry when the member of a converted directory first leads. Does not block.
pub(crate) fn sweep(data_dir: &Path, raft: Arc<RaftMember>) {
    if !directory::was_converted(data_dir) {
        return;
    }
    let open = OpenSession {
        ttl: Duration::ZERO,
    };
    let entry = state_machine::encode(&open.into(), None, Policy::default(), Author::default());
    tasks::essential("the migration", async move {
        let consensus = raft.consensus();
        loop {
            let (leader, until) = (consensus.view().leader, Instant::now() + TIMEOUT);
            if consensus.leads() && raft.proposals().propose(entry.clone(), until).await.is_ok() {
                return;
            }
            consensus.leader_changed(leader, TIMEOUT).await;
        }
    });
}
