//! The vote, role, leader and memberships of this member, for the tasks that wait for a change.
//!
//! openraft's channel also has the time of the leader's last message. So on a follower, every write would wake all of
//! these tasks. Here it wakes one.

use std::ops::Deref;

use openraft::{
    async_runtime::{Watch, WatchReceiver, WatchSender, watch::RecvError},
    metrics::RaftServerMetrics,
};
use raftnoded_base::process::tasks;

use super::{
    TypeConfig,
    watch_channel::{Ordered, Receiver},
};

type Metrics = RaftServerMetrics<TypeConfig>;

/// A receiver of openraft's server metrics. A clone has seen the same changes.
#[derive(Clone)]
pub(crate) struct ServerMetrics {
    latest: Receiver<Metrics>,
    changes: Receiver<()>,
}

impl ServerMetrics {
    /// Starts the task that looks for changes. It ends with consensus.
    pub(crate) fn start(latest: Receiver<Metrics>) -> Self {
        let (sender, changes) = Ordered::channel(());
        let mut source = latest.clone();
        let mut before = without_contact(&mut source);
        tasks::essential("server metrics", async move {
            while source.changed().await.is_ok() {
                let now = without_contact(&mut source);
                sender.send_if_modified(|()| now != before);
                before = now;
            }
        });
        Self { latest, changes }
    }

    /// Returns the latest metrics, even if their change was not reported yet.
    pub(crate) fn borrow_watched(&self) -> impl Deref<Target = Metrics> {
        self.latest.borrow_watched()
    }

    /// Waits for a change. Fails when consensus has stopped.
    pub(crate) async fn changed(&mut self) -> Result<(), RecvError> {
        self.changes.changed().await
    }
}

fn without_contact(source: &mut Receiver<Metrics>) -> Metrics {
    let mut metrics = source.borrow_and_update().clone();
    metrics.last_leader_contact = None;
    metrics
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use openraft::{ServerState, type_config::TypeConfigExt};

    use super::*;
    use crate::types::Vote;

    #[tokio::test(start_paused = true)]
    async fn a_message_of_the_leader_is_no_change() {
        let (sender, receiver) = Ordered::channel(Metrics {
            id: 1,
            vote: Vote::new_committed(1.into(), 2),
            state: ServerState::Follower,
            current_leader: Some(2),
            last_leader_contact: None,
            membership_config: Default::default(),
            committed_membership_config: Default::default(),
        });
        let mut metrics = ServerMetrics::start(receiver);
        let contact = Some(TypeConfig::now().into());
        sender.send_if_modified(|it| {
            it.last_leader_contact = contact;
            true
        });
        let early = tokio::time::timeout(Duration::from_secs(1), metrics.changed());
        assert!(early.await.is_err());

        sender.send_if_modified(|it| {
            it.current_leader = None;
            true
        });
        assert_eq!(metrics.borrow_watched().current_leader, None);
        drop(sender);
        assert!(metrics.changed().await.is_ok());
        assert!(metrics.changed().await.is_err());
    }
}
