//! Sends the state of this member to a damaged one.
//!
//! A copy of a wrong state would outvote a member that is right. So a member sends its state only while nothing speaks
//! against it.

use std::io;

use common::transport::Connection;

use crate::raft::{
    Consensus,
    peer::{
        protocol::{Channel, Reply, SnapshotFrame, SnapshotReply},
        snapshot::chunks,
    },
};

impl Consensus {
    /// Returns a refusal if a channel asks for a state that this member cannot give.
    pub(crate) fn lacks_state(&self, channel: Channel) -> Option<Reply> {
        let Channel::State { index } = channel else {
            return None;
        };
        if self.is_contradicted() || !self.disputing().is_empty() || self.stop.borrow().is_some() {
            let message = "its data may differ from that of the others".to_owned();
            return Some(Reply::Later { message });
        }
        if self.must_compare_first() {
            let message = "it first compares its data with the others".to_owned();
            return Some(Reply::Later { message });
        }
        let applied = self.applied();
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
        let (view, cluster_id) = (self.engine.bulk_snapshot(), self.id.cluster);
        // After the view, so that its term is at least that of the leader that committed the state.
        let vote = self.log.vote().ok_or(io::ErrorKind::NotFound)?.into();
        let bytes = self.state_bytes();
        chunks::send_in_time(&mut connection, SnapshotFrame::Begin { vote, bytes }).await?;
        chunks::send(&mut connection, view, cluster_id, |_| Ok(())).await
    }
}
