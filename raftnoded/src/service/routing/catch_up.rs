//! Waits until this member has applied all that the leader has.
//!
//! A follower may lag. So it catches up before it concludes that a token, a right or a namespace does not exist.
//! Checks of rights use this, so it must not check any rights itself.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use common::{
    Error,
    protocol::{Query, QueryReply},
    types::{Consistency, GetRevision, Revision},
};
use raftnoded_state::hub::Hub;

use super::route::{Router, confirmed};
use crate::service::{
    context::{call::Call, internal, lifecycle::Lifecycle, replica::Replica, sender::Identity},
    rules,
    statistics::Work,
};

/// How long a member may take to catch up, unless the caller names a deadline.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Brings this member up to date with the leader.
pub(crate) struct CatchUp {
    lifecycle: Arc<Lifecycle>,
    replica: Arc<Replica>,
    router: Arc<Router>,
}

impl CatchUp {
    pub(crate) fn new(
        lifecycle: &Arc<Lifecycle>,
        replica: &Arc<Replica>,
        router: &Arc<Router>,
    ) -> Arc<Self> {
        Arc::new(Self {
            lifecycle: Arc::clone(lifecycle),
            replica: Arc::clone(replica),
            router: Arc::clone(router),
        })
    }

    /// Waits until this member has applied everything that is committed now.
    pub(crate) async fn wait(&self) -> Result<(), Error> {
        self.wait_until(Instant::now() + TIMEOUT).await
    }

    /// Like [`wait`](Self::wait), but with another deadline.
    pub(crate) async fn wait_until(&self, deadline: Instant) -> Result<(), Error> {
        let timeout = deadline.saturating_duration_since(Instant::now());
        let call = Call::new(Identity::Cluster, timeout);
        let revision = self.latest_revision(&call).await?;

        let consensus = &self.replica.consensus;
        if consensus
            .wait_for_applied(revision, call.reply_deadline())
            .await
        {
            Ok(())
        } else {
            Err(Error::DeadlineExceeded { timeout })
        }
    }

    /// Returns the hub once it has every change that was acknowledged before the call.
    pub(crate) async fn current_hub(&self) -> Result<&Hub, Error> {
        self.wait().await?;

        // Events are published right after their entry is applied, so this wait is short.
        let hub = &self.replica.hub;
        let applied = self.replica.consensus.applied();
        while hub.published() < applied {
            drop(self.lifecycle.begin_request()?);
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(hub)
    }

    /// Returns the applied index of the leader, after a majority has confirmed that leader.
    async fn latest_revision(&self, call: &Call) -> Result<Revision, Error> {
        let _admitted = self.lifecycle.begin_request()?;
        let consensus = &self.replica.consensus;
        let query = &Query::from(GetRevision);

        let asking = self.router.route(
            call,
            Work::Read(rules::of_query(query)),
            move || async move {
                confirmed(call, consensus.read_barrier()).await?;
                Ok(QueryReply::Revision(consensus.applied()))
            },
            move |leader| async move { leader.run(query, Consistency::Linearizable).await },
        );

        let QueryReply::Revision(revision) = asking.await? else {
            return Err(internal("the leader replied to another query"));
        };
        Ok(revision)
    }
}
