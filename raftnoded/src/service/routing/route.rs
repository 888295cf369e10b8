//! Runs a request that needs the leader: here if this member leads, and otherwise at the leader.
//!
//! All forwarded requests share one client, and so one connection. That client makes one attempt, and never asks a
//! member to forward. So a request passes through one member at most.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use common::{
    Client, ClientConfig, Error,
    transport::{Credentials, LATEST_PROTOCOL, Welcome},
    types::Leader,
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftnoded_base::{process::deadline, tls::Keys};
use raftnoded_raft::{RaftMember, ReadError, Timeouts};

use crate::service::{
    context::{call::Call, node::LocalNode, replica::Replica, sender::Identity},
    statistics::{Statistics, Work},
};

/// A forwarded request has this much less time, so that its caller still gets an error.
const MARGIN: Duration = Duration::from_millis(20);

/// The longest pause between two attempts. A leader may regain its majority without any change of the leader.
const RETRY_EVERY: Duration = Duration::from_millis(50);

/// How many terms of its lineage a member puts into a greeting. A leader that is further behind is refused anyway.
const GREETED_TERMS: usize = 8;

/// Returns what a member tells about its cluster, without a limit for requests.
pub(crate) fn greeting(raft: &RaftMember) -> Welcome {
    let consensus = raft.consensus();
    let lineage = consensus.lineage().recent(GREETED_TERMS);
    Welcome {
        protocol: LATEST_PROTOCOL,
        cluster_id: format!("{:032x}", lineage.cluster()),
        node_id: consensus.node_id(),
        leader: consensus.leader(),
        members: raft.members(),
        max_request_bytes: u64::MAX,
        lineage: Some(lineage),
    }
}

/// The address of the leader, and a client for it.
pub(crate) struct Forwarder {
    raft: Arc<RaftMember>,
    credentials: Option<Credentials>,
    current: Mutex<Option<(String, Client)>>,
}

impl Forwarder {
    /// A member of a closed cluster identifies itself with its key.
    pub(crate) fn new(raft: &Arc<RaftMember>, keys: Option<&Keys>) -> Self {
        Self {
            raft: Arc::clone(raft),
            credentials: keys.map(|keys| keys.credentials().clone()),
            current: Mutex::default(),
        }
    }

    /// Returns a client for the leader. Another node may have taken the address of a leader that has just died, so the
    /// client compares each greeting with that of this member.
    pub(crate) fn client(&self, address: &str, deadline: Instant) -> Result<Client, Error> {
        let timeout = time_to_forward(deadline)?;

        // Keep the client, and thereby its connection, until the leader has another address.
        let mut current = self.current.lock();
        let client = match &*current {
            Some((known, client)) if known == address => client.clone(),
            _ => {
                let mut config = ClientConfig::new([address]);
                config.relay = true;
                config.connect_timeout = Timeouts::CALL;
                config.credentials = self.credentials.clone();

                let raft = Arc::clone(&self.raft);
                let client = Client::of_member(config, move || greeting(&raft));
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

/// Runs requests that need the leader.
pub(crate) struct Router {
    node: Arc<LocalNode>,
    replica: Arc<Replica>,
    statistics: Arc<Statistics>,
    forwarder: Forwarder,
}

impl Router {
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        replica: &Arc<Replica>,
        statistics: &Arc<Statistics>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(node),
            replica: Arc::clone(replica),
            statistics: Arc::clone(statistics),
            forwarder: Forwarder::new(&replica.raft, node.keys.as_deref()),
        })
    }

    /// Runs a request `here` if this member leads, and otherwise `there`, at the leader. If there is no leader,
    /// it waits for one. It repeats an attempt that certainly had no effect, until the deadline.
    ///
    /// `here` must return [`Error::NotLeader`] only if this member no longer leads, and the request had no effect.
    ///
    /// A caller that follows the leader gets [`Error::NotLeader`] instead of a forwarded reply. It gets that even from
    /// a leader without a majority, because there may be another one.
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
            let consensus = &self.replica.consensus;
            loop {
                // Run the request here if this member leads. The member that runs a request counts it.
                if consensus.leads() && !consensus.has_lost_quorum() {
                    let result = here().await;
                    if !matches!(result, Err(Error::NotLeader { .. })) {
                        self.statistics.count(&self.replica, call, work);
                        return result;
                    }
                }

                // Look for another leader. A leader without a majority still names itself, so skip this member.
                let known = consensus.leader();
                let known_id = known.as_ref().map(|leader| leader.id);
                let leader = known.filter(|leader| leader.id != consensus.node_id());
                if call.follow_leader {
                    return Err(Error::NotLeader { leader });
                }

                if let Some(leader) = leader {
                    match self.forward(leader, call, work, &there).await {
                        // The request had no effect, so the next leader may run it.
                        Err(error) if error.is_retryable() && call.has_time() => {}
                        result => return result,
                    }
                }

                self.await_leader(call, known_id).await?;
            }
        }
    }

    /// Makes one attempt at the leader, with the rights of the sender and the tag of the call.
    ///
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
            let consensus = &self.replica.consensus;
            let client = self.forwarder.client(&leader.address, call.deadline)?;
            let client = match call.sender {
                Identity::Cluster => client,
                Identity::Token(token) => client.on_behalf_of(token),
            };

            let time_left = call.deadline.saturating_duration_since(Instant::now());
            tokio::select! {
                biased;
                reply = there(client.with_tag(call.tag)) => match reply {
                    // The client has refused the greeting, and has sent nothing. So the next leader may run the request.
                    Err(Error::OtherCluster { address, .. }) => {
                        let reason = format!("the node at {address} belongs to another cluster");
                        Err(Error::NoLeader { reason })
                    }
                    reply => reply,
                },
                // A former leader may hang, so a read gives up on it. A write keeps waiting, because only the reply
                // can tell whether it was applied.
                () = consensus.leader_changed(Some(leader.id), time_left), if is_read => {
                    let reason = format!("{} no longer leads", leader.name);
                    Err(Error::NoLeader { reason })
                }
            }
        })
    }

    /// Waits a moment for another leader than `known_id`. Fails if the call has no time left.
    ///
    /// The wait may end without a change of the leader, which is harmless: only the deadline limits the attempts.
    async fn await_leader(&self, call: &Call, known_id: Option<u64>) -> Result<(), Error> {
        let time_left = call
            .reply_deadline()
            .saturating_duration_since(Instant::now());
        if time_left.is_zero() {
            return Err(Error::NoLeader {
                reason: format!("{} knows no leader with a majority", self.node.name),
            });
        }

        let pause = time_left.min(RETRY_EVERY);
        self.replica.consensus.leader_changed(known_id, pause).await;
        Ok(())
    }
}

/// Waits until a majority has confirmed this leader, at most until the deadline of the call.
pub(crate) async fn confirmed<T>(
    call: &Call,
    confirming: impl Future<Output = Result<T, ReadError>>,
) -> Result<T, Error> {
    tokio::select! {
        biased;
        confirmed = confirming => confirmed.map_err(|error| match error {
            ReadError::NotLeader | ReadError::NoQuorum => Error::NotLeader { leader: None },
            ReadError::Stopped => Error::ShuttingDown,
        }),
        () = deadline::passed(call.reply_deadline()) => Err(Error::NoLeader {
            reason: "no majority confirmed the leader".to_owned(),
        }),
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
