//! Remembers the highest revision that this member has told an etcd client, so that no later read is older.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use common::{
    Error,
    types::{NodeId, Revision},
};

use crate::service::context::{call::Call, replica::Replica};

/// How often a read that waits for a revision checks that the leader is still heard.
const CONTACT_CHECK: Duration = Duration::from_millis(100);

/// The fields that each reply has.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Header {
    pub(crate) cluster: u64,
    pub(crate) member: NodeId,
    pub(crate) revision: Revision,
    pub(crate) term: u64,
}

/// Gives replies their revisions.
pub(crate) struct Revisions {
    replica: Arc<Replica>,
    /// The highest revision in a reply.
    announced: AtomicU64,
}

impl Revisions {
    pub(crate) fn new(replica: &Arc<Replica>) -> Arc<Self> {
        Arc::new(Self {
            replica: Arc::clone(replica),
            announced: AtomicU64::new(0),
        })
    }

    /// Returns the header of a reply with this revision. Later reads on this member will include the revision.
    pub(crate) fn header(&self, revision: Revision) -> Header {
        self.announced.fetch_max(revision, Relaxed);

        let cluster = self.replica.cluster_id;
        Header {
            // To clients, 0 means that the id is unknown.
            cluster: ((cluster >> 64) as u64 ^ cluster as u64).max(1),
            member: self.replica.consensus.node_id(),
            revision,
            term: common::protocol::term_number(self.replica.consensus.term()),
        }
    }

    /// Returns the highest revision that this member has applied, or has told a client.
    pub(crate) fn latest(&self) -> Revision {
        let applied = self.replica.consensus.applied();
        applied.max(self.announced.load(Relaxed))
    }

    /// Waits until this member has applied what it has told its clients, unless it is cut off.
    pub(super) async fn await_announced(&self, call: &Call) -> Result<(), Error> {
        let (consensus, wanted) = (&self.replica.consensus, self.latest());
        while consensus.applied() < wanted && !self.replica.is_stalled() {
            if !call.has_time() {
                return Err(call.timed_out());
            }
            let until = call.reply_deadline().min(Instant::now() + CONTACT_CHECK);
            consensus.wait_for_applied(wanted, until).await;
        }
        Ok(())
    }
}
