//! Sends requests between members that are meant for another node, or for an earlier time.
//!
//! Addresses are reused, and requests are delayed. Each of these is wrong in one detail only, and must have no effect.

mod outsiders;
mod wire;

use common::{protocol::term_number, transport::Credentials, types::SetMemberRequest};
use futures::future::join_all;
use rand::seq::SliceRandom;

use super::{Promise, Storm, TICK};
use crate::harness::{cluster::Access, simulation::tell};
use outsiders::{CLUSTER_KEY, MEMBER_KEY, alone};
use wire::*;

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

/// A running member, as the others know it.
struct Known {
    index: usize,
    id: Id,
    client: String,
    peer: String,
    /// Its term, with the random bits that a status omits.
    term: u64,
    leader: u64,
    applied: u64,
    /// Its credentials, in a secured cluster.
    keys: Option<Credentials>,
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
        self.require_refusals(target.index, other.keys.as_ref(), refusable(target, other))
            .await;
        if self.plan.access == Access::Closed {
            self.pose_as(target, other, third).await;
        }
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
        if let Some(Known { id, keys, .. }) = self.identify(member).await {
            let request = hello((OPEN, id, id.1, (STATE_CHANNEL, 0_u64)));
            self.require_refusals(member, keys.as_ref(), alone(&[request]))
                .await;
        }
    }

    /// Asks a founder that repairs its state for its entries, in the name of another cluster.
    pub(super) async fn require_no_entries_for_strangers(&mut self, member: usize) {
        let (from, hole): (Id, [u64; 4]) = ((7, 1, 1), [1; 4]);
        let request = hello((OPEN, from, member as u64 + 1, (ENTRIES_CHANNEL, hole)));
        self.require_refusals(member, None, alone(&[request])).await;
    }

    /// Returns the term of a running member, with its random bits.
    pub(super) async fn term_of(&self, member: usize) -> Option<u64> {
        Some(self.identify(member).await?.term)
    }

    /// Describes a running member.
    async fn identify(&self, index: usize) -> Option<Known> {
        let status = self.cluster.status(index).await?;
        let keys = match self.plan.access {
            Access::Closed => Some(self.copy_keys(index, &[MEMBER_KEY, CLUSTER_KEY])?),
            Access::Open => None,
        };

        let reply = call(keys.as_ref(), &status.peer_address, &[hello(IDENTIFY)]).await?;
        let ((_, _name, incarnation), _) =
            postcard::take_from_bytes::<(u8, String, u64)>(&reply).ok()?;
        let cluster = u128::from_str_radix(&status.cluster_id, 16).ok()?;
        let id = (cluster, status.id, incarnation);

        let question = [
            hello((OPEN, id, status.id, CONTROL_CHANNEL)),
            encode(ASK_TERM),
        ];
        let reply = call(keys.as_ref(), &status.peer_address, &question).await?;
        let (TERM, term) = postcard::from_bytes::<(u8, u64)>(&reply).ok()? else {
            return None;
        };

        Some(Known {
            index,
            id,
            client: status.client_address,
            peer: status.peer_address,
            term,
            leader: status.leader.unwrap_or_default(),
            applied: status.applied,
            keys,
        })
    }

    /// Sends requests to a member, which must refuse them all.
    async fn require_refusals(
        &mut self,
        member: usize,
        keys: Option<&Credentials>,
        calls: Vec<Call>,
    ) {
        let address = self.cluster.members()[member].peer().to_owned();
        let replies = join_all(calls.iter().map(|frames| call(keys, &address, frames))).await;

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
            && now.term == term_number(term)
            && now.applied >= written.revision
        {
            let entry = (term, written.revision);
            notices.push(hello((LOG_LOST, target.id, leader, term, entry)));
        }

        for notice in notices {
            call(other.keys.as_ref(), &target.peer, &[notice]).await;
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
        self.require_refusals(target.index, other.keys.as_ref(), alone(&[update]))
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
fn refusable(target: &Known, other: &Known) -> Vec<Call> {
    let (cluster, node, incarnation) = target.id;
    let [foreign, _, emptied] = near_misses(other.id);

    let mut requests = vec![
        hello((OPEN, foreign, node, CONTROL_CHANNEL)),
        hello((OPEN, emptied, node, CONTROL_CHANNEL)),
        hello((OPEN, other.id, node + 100, CONTROL_CHANNEL)),
        hello((MEASURE, !cluster, node)),
        hello((MEASURE, cluster, node + 100)),
        hello((CHOSEN, !cluster, target.term)),
        hello((LEVEL, !incarnation, 1_u8, false)),
        hello((LEVEL, incarnation, u8::MAX, true)),
    ];
    for id in near_misses(target.id) {
        requests.push(hello((COMPARE, id, DISPUTES)));
        requests.push(hello((ADMIT, id, [NOTHING; 3])));
    }
    for id in near_misses(other.id) {
        requests.push(hello((UPDATE_ADDRESSES, id, &other.client, &other.peer)));
    }

    alone(&requests)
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
    call(leader.keys.as_ref(), &target.peer, &[open, append]).await;
}
