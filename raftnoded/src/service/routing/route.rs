//! Where a request runs that needs the leader: here if this member leads, else at the leader, over one
//! connection that all forwarded requests share.
//!
//! The client for it makes one attempt, and never asks a member to forward. So a request passes
//! through one member at most.

use std::{
    future::Future,
    time::{Duration, Instant},
};

use common::{Client, ClientConfig, Error, transport::Credentials, types::Leader};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftnoded_base::tls::Keys;
use raftnoded_raft::{Consensus, Timeouts};

use crate::service::{Call, Identity, Replica, Service, reports::activity::Work};

/// A forwarded request has this much less time, so that its caller still gets an error.
const MARGIN: Duration = Duration::from_millis(20);

/// The address of the leader, and a client for it.
pub(crate) struct Forwarder {
    credentials: Option<Credentials>,
    current: Mutex<Option<(String, Client)>>,
}

impl Forwarder {
    /// A member of a closed cluster identifies itself with its key.
    pub(crate) fn new(keys: Option<&Keys>) -> Self {
        Self {
            credentials: keys.map(|keys| keys.credentials().clone()),
            current: Mutex::default(),
        }
    }

    /// Returns a client for the leader of a `cluster`. Another node may have taken the address of a leader that has just
    /// died, so the client checks each greeting.
    pub(crate) fn client(
        &self,
        consensus: &Consensus,
        cluster: u128,
        address: &str,
        deadline: Instant,
    ) -> Result<Client, Error> {
        let timeout = time_to_forward(deadline)?;
        let mut current = self.current.lock();
        let client = match &*current {
            Some((known, client)) if known == address => client.clone(),
            _ => {
                let mut config = ClientConfig::new([address]);
                config.relay = true;
                config.connect_timeout = Timeouts::CALL;
                config.credentials = self.credentials.clone();

                let mut members = consensus.members().into_iter();
                let own = members.find(|member| member.id == consensus.node_id());
                let client = Client::of_member(config, cluster, own);
                *current = Some((address.to_owned(), client.clone()));
                client
            }
        };
        Ok(client.with_timeout(timeout))
    }
}

/// Returns the timeout of a forwarded request, unless there is no time for its reply.
fn time_to_forward(deadline: Instant) -> Result<Duration, Error> {
    let left = deadline.saturating_duration_since(Instant::now());
    match left.saturating_sub(MARGIN) {
        Duration::ZERO => Err(Error::DeadlineExceeded { timeout: left }),
        timeout => Ok(timeout),
    }
}

impl Service {
    /// Runs a request `here` if this member leads, else `there`, at the leader. If there is no leader,
    /// it waits for one, and repeats what certainly had no effect, until the deadline.
    ///
    /// `here` returns [`Error::NotLeader`] if this member does not lead any more. The request then had no
    /// effect.
    ///
    /// A caller that follows the leader gets [`Error::NotLeader`] instead, even from a leader without
    /// a majority, because there may be another one.
    #[expect(
        clippy::manual_async_fn,
        reason = "an async function stores its arguments twice, and the future must be small"
    )]
    pub(crate) fn route<T, H, HF, R, RF>(
        &self,
        call: &Call,
        work: Work<'_>,
        here: H,
        there: R,
    ) -> impl Future<Output = Result<T, Error>>
    where
        H: Fn() -> HF,
        HF: Future<Output = Result<T, Error>>,
        R: Fn(Client) -> RF + Send + Sync,
        RF: Future<Output = Result<T, Error>> + Send,
    {
        async move {
            let replica = self.replica()?;
            loop {
                if replica.consensus.leads() && !replica.consensus.has_lost_quorum() {
                    let result = here().await;
                    if !matches!(result, Err(Error::NotLeader { .. })) {
                        self.count(replica, call, work);
                        return result;
                    }
                }
                let known = replica.consensus.leader();
                let before = known.as_ref().map(|leader| leader.id);
                let leader = known.filter(|leader| leader.id != replica.consensus.node_id());
                if call.follow_leader {
                    return Err(Error::NotLeader { leader });
                }
                if let Some(leader) = leader {
                    match self.forward(leader, call, work, &there).await {
                        // The next leader may run it.
                        Err(error) if error.is_retryable() && call.has_time() => {}
                        result => return result,
                    }
                }
                self.await_leader(replica, call, before).await?;
            }
        }
    }

    /// Boxed to keep the request's future small.
    fn forward<'a, T, R, RF>(
        &'a self,
        leader: Leader,
        call: &'a Call,
        work: Work<'_>,
        there: &'a R,
    ) -> BoxFuture<'a, Result<T, Error>>
    where
        R: Fn(Client) -> RF + Send + Sync,
        RF: Future<Output = Result<T, Error>> + Send + 'a,
    {
        let is_read = matches!(work, Work::Read(_));
        Box::pin(async move {
            let replica = self.replica()?;
            let (consensus, cluster) = (&replica.consensus, replica.cluster_id);
            let client =
                self.forwarder
                    .client(consensus, cluster, &leader.address, call.deadline)?;
            let client = match call.sender {
                Identity::Cluster => client,
                Identity::Token(token) => client.on_behalf_of(token),
            };
            let left = call.deadline.saturating_duration_since(Instant::now());
            tokio::select! {
                biased;
                reply = there(client.with_tag(call.tag)) => match reply {
                    // Nothing was sent, so the next leader may run it.
                    Err(Error::OtherCluster { address, .. }) => {
                        let reason = format!("the node at {address} belongs to another cluster");
                        Err(Error::NoLeader { reason })
                    }
                    reply => reply,
                },
                // The former leader may hang. Only its reply can tell what became of a write.
                () = consensus.leader_changed(Some(leader.id), left), if is_read => {
                    let reason = format!("{} no longer leads", leader.name);
                    Err(Error::NoLeader { reason })
                }
            }
        })
    }

    async fn await_leader(
        &self,
        replica: &Replica,
        call: &Call,
        before: Option<u64>,
    ) -> Result<(), Error> {
        let left = call
            .reply_deadline()
            .saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(Error::NoLeader {
                reason: format!("{} knows no leader with a majority", self.node.name),
            });
        }
        // A leader without a majority remains the known leader, so check again soon.
        replica
            .consensus
            .leader_changed(before, left.min(Duration::from_millis(50)))
            .await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_time_for_a_reply_nothing_is_forwarded() {
        let timeout = |left: Duration| time_to_forward(Instant::now() + left);
        for left in [Duration::ZERO, MARGIN / 2] {
            let refused = timeout(left).err();
            assert!(
                matches!(refused, Some(Error::DeadlineExceeded { .. })),
                "{refused:?}"
            );
        }
        assert!(timeout(Duration::from_secs(60)).is_ok());
    }
}
