//! Sends the state of this member to a damaged one.
//!
//! A copy of a wrong state would outvote a member that is right. So a member sends its state only while nothing speaks
//! against it.

use std::{io, sync::Arc};

use common::transport::Connection;

use crate::{
    core::consensus::Consensus,
    integrity::comparison::{scan::Scanner, verdicts::Verdicts},
    peer::{
        protocol::{Channel, Reply, SnapshotFrame, SnapshotReply},
        snapshot::chunks,
    },
};

/// The sending side of [`Channel::State`].
pub(crate) struct Donor {
    consensus: Arc<Consensus>,
    verdicts: Arc<Verdicts>,
    scanner: Arc<Scanner>,
}

impl Donor {
    pub(crate) fn new(
        consensus: &Arc<Consensus>,
        verdicts: &Arc<Verdicts>,
        scanner: &Arc<Scanner>,
    ) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            verdicts: Arc::clone(verdicts),
            scanner: Arc::clone(scanner),
        })
    }

    /// Returns a refusal if a channel asks for a state that this member cannot give.
    pub(crate) fn lacks_state(&self, channel: Channel) -> Option<Reply> {
        let Channel::State { index } = channel else {
            return None;
        };
        if !self.verdicts.disputing().is_empty() || self.consensus.is_stop_requested() {
            let message = "its data may differ from that of the others".to_owned();
            return Some(Reply::Later { message });
        }
        if self.scanner.must_compare_first() {
            let message = "it first compares its data with the others".to_owned();
            return Some(Reply::Later { message });
        }
        let applied = self.consensus.applied();
        (applied < index).then(|| Reply::Later {
            message: format!("it has applied only entry {applied}, and entry {index} is needed"),
        })
    }

    /// Sends the state to a member.
    pub(crate) async fn serve_state(
        &self,
        to: u64,
        mut connection: Connection<SnapshotReply, SnapshotFrame>,
    ) -> io::Result<()> {
        tracing::info!(peer = to, "sending the state to a damaged member");
        let view = self.consensus.engine().bulk_snapshot();
        let cluster_id = self.consensus.id().cluster;
        // After the view, so that its term is at least that of the leader that committed the state.
        let vote = self
            .consensus
            .log()
            .vote()
            .ok_or(io::ErrorKind::NotFound)?
            .into();
        let bytes = self
            .consensus
            .progress()
            .offered_bytes(&**self.consensus.engine());
        chunks::send_in_time(&mut connection, SnapshotFrame::Begin { vote, bytes }).await?;
        chunks::send(&mut connection, view, cluster_id, |_| Ok(())).await
    }
}
