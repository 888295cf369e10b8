//! Idle connections between the voters of a closed cluster, ready for the next election.
//!
//! A change of leader opens several channels, and their TLS handshakes take longer than the election. A standby
//! connection has completed its handshake. The other member checks its hello like that of a new connection.

use std::{collections::HashMap, io, time::Duration};

use common::transport::{Connection, exchange};
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;

use super::protocol::{self, Channel, Expected, Hello, Reply, Request};
use crate::{raft::Consensus, tls::Keys};

/// One connection each for votes, entries and heartbeats.
const PER_VOTER: usize = 3;

/// How often to replace used and broken connections. It is also the connect timeout.
const INTERVAL: Duration = Duration::from_secs(1);

type Idle = Connection<Reply, Hello>;

/// The address and the key of a member.
type Target = (String, Expected);

/// The standby connections of this member.
#[derive(Default)]
pub(crate) struct Standby(Mutex<HashMap<Target, Vec<Idle>>>);

impl Standby {
    /// Like [`protocol::call`], but tries a standby connection first.
    pub async fn call(
        &self,
        keys: Option<&Keys>,
        address: &str,
        expected: Expected,
        request: Request,
        timeout: Duration,
    ) -> io::Result<(Connection<Reply, Hello>, Reply)> {
        let target = (address.to_owned(), expected);
        let idle = self.0.lock().get_mut(&target).and_then(Vec::pop);
        if let Some(mut connection) = idle {
            let hello = exchange(&mut connection, Hello::new(request.clone()));
            // It needs one of the three round trips of a new connection.
            if let Ok(Ok(reply)) = tokio::time::timeout(timeout / 3, hello).await {
                tracing::debug!(address, "standby connection used");
                return Ok((connection, reply));
            }
            // The others are probably broken, too.
            self.0.lock().remove(&target);
        }
        protocol::call(keys, address, expected, request, timeout).await
    }
}

impl Consensus {
    /// Keeps standby connections to the other voters. Ends with consensus.
    pub(crate) async fn keep_standby_connections(self) {
        let mut metrics = self.server_metrics.clone();
        let stopped = async { while metrics.changed().await.is_ok() {} };
        let refilling = async {
            while self.keys().is_some() {
                self.refill_standby().await;
                tokio::time::sleep(INTERVAL).await;
            }
        };
        tokio::select! {
            () = stopped => {}
            () = refilling => {}
        }
    }

    async fn refill_standby(&self) {
        let membership = self.metrics().membership_config;
        let is_voter = membership.voter_ids().any(|id| id == self.id.node);
        let voters: HashMap<Target, u64> = membership
            .voter_ids()
            .filter(|id| is_voter && *id != self.id.node)
            .filter_map(|id| {
                Some((
                    (self.peers.address(id)?, Expected::Key(self.key_of(id)?)),
                    id,
                ))
            })
            .collect();
        let all = &self.standby.0;
        all.lock().retain(|target, idle| {
            // An idle connection is readable only after it has closed.
            idle.retain_mut(|connection| connection.next().now_or_never().is_none());
            voters.contains_key(target)
        });
        for (target, to) in voters {
            let (address, expected) = &target;
            let open = all.lock().get(&target).map_or(0, Vec::len);
            for _ in open..PER_VOTER {
                let request = Request::Open {
                    from: self.id,
                    to,
                    channel: Channel::Standby,
                };
                let called = protocol::call(self.keys(), address, *expected, request, INTERVAL);
                let Ok((connection, Reply::Welcome { .. })) = called.await else {
                    break;
                };
                tracing::debug!(address, "standby connection opened");
                all.lock()
                    .entry(target.clone())
                    .or_default()
                    .push(connection);
            }
        }
    }
}
