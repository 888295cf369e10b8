//! Sends requests between members that are meant for another node, or for an earlier time.
//!
//! Addresses are reused, and requests are delayed. Each of these is wrong in one detail only, and must have no effect.

use std::time::Duration;

use bytes::BytesMut;
use common::{transport::write_postcard, types::SetMemberRequest};
use futures::future::join_all;
use rand::seq::SliceRandom;
use serde::Serialize;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use super::{Promise, Storm, TICK};
use crate::harness::{cluster::Access, simulation::tell, wire::frame};

/// The start of each hello: "RNP1", and the version of the protocol.
const PREFIX: (u32, u32) = (0x524e_5031, 10);

// The numbers of the requests, channels and replies. They never change.
const OPEN: u8 = 0;
const IDENTIFY: u8 = 1;
const ADMIT: u8 = 3;
const UPDATE_ADDRESSES: u8 = 4;
const DISMISS: u8 = 5;
const LOG_LOST: u8 = 6;
const LEVEL: u8 = 7;
const CHECK: u8 = 8;
const COMPARE: u8 = 9;
const DIFFERS: u8 = 10;
const CHOSEN: u8 = 13;
const SUCCEEDS: u8 = 16;

const APPEND_CHANNEL: u8 = 0;
const CONTROL_CHANNEL: u8 = 1;
const STANDBY_CHANNEL: u8 = 4;
const STATE_CHANNEL: u8 = 5;
const ENTRIES_CHANNEL: u8 = 6;

/// `Refused`, `NotReady` and `Later`.
const REFUSALS: [u8; 3] = [1, 4, 7];

/// The encoding of `None`, and of an empty list.
const NOTHING: u8 = 0;

const TIMEOUT: Duration = Duration::from_secs(10);

/// A cluster, an id in it, and the incarnation of a data directory.
type Id = (u128, u64, u64);

/// Returns ids that differ from one in a single part.
fn near_misses((cluster, node, incarnation): Id) -> [Id; 3] {
    [
        (!cluster, node, incarnation),
        (cluster, node + 100, incarnation),
        (cluster, node, !incarnation),
    ]
}

fn encode(message: impl Serialize) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    write_postcard(&message, &mut bytes).expect("it can be encoded");
    bytes.into()
}

fn hello(request: impl Serialize) -> Vec<u8> {
    encode((PREFIX, request))
}

/// Sends frames one by one, and returns the reply to the last.
async fn call(address: &str, frames: &[Vec<u8>]) -> Option<Vec<u8>> {
    let calling = async {
        let mut socket = TcpStream::connect(address).await.ok()?;
        let mut reply = Vec::new();
        for bytes in frames {
            socket.write_all(&frame(bytes)).await.ok()?;
            reply = vec![0; socket.read_u32().await.ok()? as usize];
            socket.read_exact(&mut reply).await.ok()?;
        }
        Some(reply)
    };
    timeout(TIMEOUT, calling).await.ok()?
}

/// A running member, as the others know it.
struct Known {
    index: usize,
    id: Id,
    client: String,
    peer: String,
    term: u64,
    leader: u64,
    applied: u64,
}

impl Storm {
    pub(super) async fn send_strays(&mut self) {
        let mut members = Vec::from_iter(0..self.plan.members);
        members.shuffle(&mut self.rng);
        let known = join_all(members.iter().map(|it| self.identify(*it))).await;
        let known = Vec::from_iter(known.into_iter().flatten());
        let [target, other, third, ..] = &known[..] else {
            return;
        };

        tell(format_args!("stray requests reach n{}", target.index + 1));
        self.require_refusals(target.index, refusable(target, other))
            .await;
        self.send_notices(target, other).await;
        self.claim_addresses(target, other, third).await;
        if let Some(leader) = known.iter().find(|it| it.id.1 == target.leader) {
            skip_an_index(target, leader).await;
        }

        // A member that has taken one for true stops within this time.
        self.pass(4 * TICK).await;
        let details = self.cluster.details(target.index).await;
        if let Some(details) = details.filter(|it| !it.differing.is_empty()) {
            let what = format!("a stray request condemns {:?}", details.differing);
            self.violated(Promise::NoHarm, Some(target.index), what);
        }
    }

    /// Asks a member for its state, which it must withhold during a dispute.
    pub(super) async fn require_no_donation(&mut self, member: usize) {
        if let Some(Known { id, .. }) = self.identify(member).await {
            let request = hello((OPEN, id, id.1, (STATE_CHANNEL, 0_u64)));
            self.require_refusals(member, vec![vec![request]]).await;
        }
    }

    /// Asks a founder that repairs its state for its entries, in the name of another cluster.
    pub(super) async fn require_no_entries_for_strangers(&mut self, member: usize) {
        let (from, hole): (Id, [u64; 4]) = ((7, 1, 1), [1; 4]);
        let request = hello((OPEN, from, member as u64 + 1, (ENTRIES_CHANNEL, hole)));
        self.require_refusals(member, vec![vec![request]]).await;
    }

    /// Describes a member of an open cluster. A secured one tells nothing to a caller without a key.
    async fn identify(&self, index: usize) -> Option<Known> {
        let status = self.cluster.status(index).await?;
        if self.plan.access == Access::Closed {
            return None;
        }

        let reply = call(&status.peer_address, &[hello(IDENTIFY)]).await?;
        let ((_, _name, incarnation), _) =
            postcard::take_from_bytes::<(u8, String, u64)>(&reply).ok()?;
        let cluster = u128::from_str_radix(&status.cluster_id, 16).ok()?;
        Some(Known {
            index,
            id: (cluster, status.id, incarnation),
            client: status.client_address,
            peer: status.peer_address,
            term: status.term,
            leader: status.leader.unwrap_or_default(),
            applied: status.applied,
        })
    }

    /// Makes calls to a member. None may be accepted.
    async fn require_refusals(&mut self, member: usize, calls: Vec<Vec<Vec<u8>>>) {
        let address = self.cluster.members()[member].peer().to_owned();
        let replies = join_all(calls.iter().map(|frames| call(&address, frames))).await;

        for (frames, reply) in calls.iter().zip(replies) {
            if let Some(reply) = reply.filter(|it| !REFUSALS.contains(&it[0])) {
                let what = format!("the stray request {frames:?} gets {reply:?}");
                self.violated(Promise::NoHarm, Some(member), what);
            }
        }
    }

    /// Sends verdicts that would stop a member, if they were meant for it and still true.
    async fn send_notices(&self, target: &Known, other: &Known) {
        let (term, leader) = (target.term, target.leader);
        let missing = (term, target.applied + 1_000_000);

        let mut notices = vec![hello((LOG_LOST, target.id, leader, term - 1, missing))];
        for id in near_misses(target.id) {
            notices.push(hello((DISMISS, id)));
            notices.push(hello((DIFFERS, id)));
            notices.push(hello((LOG_LOST, id, leader, term, missing)));
        }
        notices.extend(near_misses(other.id).map(|id| hello((DIFFERS, id))));

        // The member has this entry after all.
        let space = self.client().namespace("default");
        if let Ok(written) = space.put("probe", "").await
            && let Some(now) = self.cluster.status(target.index).await
            && now.term == term
            && now.applied >= written.revision
        {
            let entry = (term, written.revision);
            notices.push(hello((LOG_LOST, target.id, leader, term, entry)));
        }

        for notice in notices {
            call(&target.peer, &[notice]).await;
        }
    }

    /// Lets a member and an operator say that `other` has the addresses of `third`.
    async fn claim_addresses(&mut self, target: &Known, other: &Known, third: &Known) {
        let moves = |storm: &Self| {
            let member = &storm.cluster.members()[target.index];
            member.events("member found at another address").len()
        };
        let before = moves(self);
        let update = hello((UPDATE_ADDRESSES, other.id, &other.client, &third.peer));
        self.require_refusals(target.index, vec![vec![update]])
            .await;
        let mut is_believed = moves(self) > before;

        let (client, peer) = (Some(third.client.clone()), Some(third.peer.clone()));
        for (client_address, peer_address) in [(client, None), (None, peer)] {
            let request = SetMemberRequest {
                id: other.id.1,
                voter: None,
                client_address,
                peer_address,
                force: false,
            };
            is_believed |= self.client().set_member(request).await.is_ok();
        }

        if is_believed {
            let what = format!("n{} gets an address of another member", other.index + 1);
            self.violated(Promise::NoHarm, None, what);
        }
    }
}

/// Returns calls that `target` must refuse. Some seem to come from `other`.
fn refusable(target: &Known, other: &Known) -> Vec<Vec<Vec<u8>>> {
    let (cluster, node, incarnation) = target.id;
    let [foreign, _, emptied] = near_misses(other.id);
    let disputes = 2_u8;

    let mut requests = vec![
        hello((OPEN, foreign, node, CONTROL_CHANNEL)),
        hello((OPEN, emptied, node, CONTROL_CHANNEL)),
        hello((OPEN, other.id, node + 100, CONTROL_CHANNEL)),
        hello((CHECK, !cluster, node)),
        hello((CHECK, cluster, node + 100)),
        hello((CHOSEN, !cluster, target.term)),
        hello((LEVEL, !incarnation, 1_u8, false)),
        hello((LEVEL, incarnation, u8::MAX, true)),
        hello((SUCCEEDS, foreign, 0_u64, NOTHING, 1_u64, NOTHING)),
    ];
    for id in near_misses(target.id) {
        requests.push(hello((COMPARE, id, disputes)));
        requests.push(hello((ADMIT, id, [NOTHING; 3])));
    }
    for id in near_misses(other.id) {
        requests.push(hello((UPDATE_ADDRESSES, id, &other.client, &other.peer)));
    }

    // Only the first hello of a connection may put it on standby.
    let standby = hello((OPEN, other.id, node, STANDBY_CHANNEL));
    let single = requests.into_iter().map(|request| vec![request]);
    single.chain([vec![standby.clone(), standby]]).collect()
}

/// Sends an entry that does not follow the previous one, as only a faulty leader would. The member must survive that.
async fn skip_an_index(target: &Known, leader: &Known) {
    let vote = (target.term, leader.id.1, true);
    let (entries, blank) = (1_u32, 1);
    let mut append = encode((vote, NOTHING, NOTHING, entries));
    append.push(blank);
    append.extend(target.term.to_le_bytes());
    append.extend((target.applied + 1_000_000).to_le_bytes());
    append.extend(0_u32.to_le_bytes());

    let open = hello((OPEN, leader.id, target.id.1, APPEND_CHANNEL));
    call(&target.peer, &[open, append]).await;
}
