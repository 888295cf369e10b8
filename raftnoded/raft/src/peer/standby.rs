//! Idle connections between the voters, ready for the next election.
//!
//! A change of leader needs several channels. Opening one takes up to three round trips, which is longer than the
//! election itself. So each voter keeps them open in advance.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use common::transport::{Connection, Wire};
use futures::{FutureExt, StreamExt, future::join_all};
use parking_lot::Mutex;
use raftnoded_base::process::open_files::Files;

use super::{
    network::{Context, Link},
    protocol::{self, Channel, ControlConnection},
};
use crate::types::server_metrics::ServerMetrics;

/// The channels for votes, entries and heartbeats.
const CHANNELS: [Channel; 3] = [Channel::Control, Channel::Append, Channel::Append];

/// How often to replace used and broken connections.
const INTERVAL: Duration = Duration::from_secs(1);

/// The id and the address of a member.
type Target = (u64, String);

/// A slot for each of the [`CHANNELS`]. An idle connection carries no messages, so their type does not matter.
type Slots = [Option<ControlConnection>; CHANNELS.len()];

/// The standby connections of this member.
#[derive(Default)]
pub(crate) struct Standby(Mutex<BTreeMap<Target, Slots>>);

impl Link {
    /// Gives access to the standby connections to this member that are still open.
    fn with_standby<T>(&self, access: impl FnOnce(&mut Slots) -> T) -> T {
        let target = (self.id, self.address());
        let mut all = self.context.standby.0.lock();
        let slots = all.entry(target).or_default();
        for slot in &mut *slots {
            // An idle connection is readable only after it has closed.
            slot.take_if(|connection| connection.next().now_or_never().is_some());
        }
        access(slots)
    }

    pub(super) fn take_standby<In: Wire, Out: Wire>(
        &self,
        channel: Channel,
    ) -> Option<Connection<In, Out>> {
        let connection =
            self.with_standby(|slots| slots_of(channel, slots).find_map(Option::take))?;
        tracing::debug!(address = self.address(), "standby connection used");
        Some(protocol::open(connection))
    }

    /// Keeps a connection that waits for no reply, if its channel lacks one.
    pub(super) fn keep_standby(&self, channel: Channel, connection: ControlConnection) {
        self.with_standby(|slots| {
            if let Some(slot) = slots_of(channel, slots).find(|slot| slot.is_none()) {
                tracing::debug!(address = self.address(), "standby connection kept");
                *slot = Some(connection);
            }
        });
    }

    async fn refill_standby(&self) {
        for (index, channel) in CHANNELS.into_iter().enumerate() {
            if self.with_standby(|slots| slots[index].is_none()) {
                match self.open_once(channel).await {
                    Ok(connection) => self.keep_standby(channel, connection),
                    Err(_) => return,
                }
            }
        }
    }
}

fn slots_of(
    channel: Channel,
    slots: &mut Slots,
) -> impl Iterator<Item = &mut Option<ControlConnection>> {
    let all = CHANNELS.into_iter().zip(slots);
    all.filter_map(move |(purpose, slot)| (purpose == channel).then_some(slot))
}

/// Keeps standby connections to the other voters. Ends with consensus.
pub(crate) async fn keep_standby_connections(context: Arc<Context>, metrics: ServerMetrics) {
    let mut changes = metrics.clone();
    let stopped = async { while changes.changed().await.is_ok() {} };
    let refilling = async {
        loop {
            let links = links_to_voters(&context, &metrics);
            let targets = Vec::from_iter(links.iter().map(|link| (link.id, link.address())));
            context
                .standby
                .0
                .lock()
                .retain(|target, _| targets.contains(target));
            // The others probably have the same limit, and need most of it for connections in use.
            if links.len() * CHANNELS.len() <= Files::of_process().peers / 4 {
                join_all(Vec::from_iter(
                    links.iter().map(|link| link.refill_standby()),
                ))
                .await;
            }
            tokio::time::sleep(INTERVAL).await;
        }
    };
    tokio::select! {
        () = stopped => {}
        () = refilling => {}
    }
}

/// Returns a link to each other voter, if this member is a voter.
fn links_to_voters(context: &Arc<Context>, metrics: &ServerMetrics) -> Vec<Arc<Link>> {
    let membership = Arc::clone(&metrics.borrow_watched().membership_config);
    let is_voter = membership.voter_ids().any(|id| id == context.id.node);
    let others = membership
        .voter_ids()
        .filter(|id| is_voter && *id != context.id.node);
    let links = others.filter_map(|id| Some(Link::new(context, id, membership.get_node(&id)?)));
    links.collect()
}
