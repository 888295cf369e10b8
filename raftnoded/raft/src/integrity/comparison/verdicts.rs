//! Asks the other members, and remembers which of them differ or are in dispute.
//!
//! A dispute over the records lasts until the next scan, and a fork as long as its members meet.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use common::{
    transport::describe_io_error,
    types::{Problem, ProblemCode},
};
use futures::future::join_all;
use raftnoded_base::tls::Keys;
use tokio::{sync::watch, time::sleep};

use crate::{
    core::consensus::Consensus,
    peer::protocol::{self, Answer, Expected, Question, Reply, Request},
    timing::Timeouts,
    types::{
        MemberId, MemberInfo, blocking::run_blocking, errors::StopReason, majority::is_majority,
    },
};

/// How often a verdict is repeated.
const REPEAT_EVERY: Duration = Duration::from_secs(5);

pub(super) type Members = BTreeMap<u64, MemberInfo>;

/// Tells the members at some addresses that one of them differs.
pub async fn announce_difference(keys: Option<&Keys>, member: MemberId, addresses: &[String]) {
    let telling = addresses.iter().map(|address| {
        let expected = Expected::Certified;
        let request = Request::Differs(member);
        protocol::ask(keys, address, expected, request, Timeouts::CALL)
    });
    join_all(Vec::from_iter(telling)).await;
}

#[derive(Default)]
struct State {
    differing: BTreeSet<u64>,
    /// The members in dispute over the records.
    scan_dispute: BTreeSet<u64>,
}

/// The results of all comparisons.
pub struct Verdicts {
    consensus: Arc<Consensus>,
    state: watch::Sender<State>,
}

impl Verdicts {
    pub(crate) fn new(consensus: &Arc<Consensus>) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            state: watch::Sender::new(State {
                differing: consensus.files().differing(consensus.id().cluster),
                ..State::default()
            }),
        })
    }

    /// Stores the verdicts, and repeats them to the other members.
    pub(crate) async fn spread_regularly(self: Arc<Self>) {
        let repeating = async {
            while self.consensus.is_running() {
                sleep(REPEAT_EVERY).await;
                self.condemn(self.differing()).await;
            }
        };
        tokio::join!(repeating, self.store_verdicts());
    }

    /// Sets the members whose records differ.
    pub(super) fn set_scan_dispute(&self, ids: BTreeSet<u64>) {
        self.state.send_modify(|state| state.scan_dispute = ids);
    }

    /// Stores which members differ, so that `health` names them after all others have restarted.
    async fn store_verdicts(&self) {
        let mut state = self.state.subscribe();
        let mut stored = BTreeSet::new();
        loop {
            // The sender is in `self`.
            let _ = state.wait_for(|it| it.differing != stored).await;
            let ids = state.borrow().differing.clone();
            let files = self.consensus.files().clone();
            let cluster = self.consensus.id().cluster;
            let copy = ids.clone();
            match run_blocking(move || files.set_differing(cluster, &copy)).await {
                Ok(Ok(())) => stored = ids,
                // The verdict stays in memory, and a full disk has its own alarm.
                _ => sleep(REPEAT_EVERY).await,
            }
        }
    }

    /// Returns the members that differ from a majority.
    pub fn differing(&self) -> Vec<u64> {
        let mut ids = Vec::from_iter(self.state.borrow().differing.clone());
        ids.retain(|id| {
            self.consensus
                .server_state()
                .membership_config
                .get_node(id)
                .is_some()
        });
        ids
    }

    /// Returns the members that are in dispute.
    pub fn disputing(&self) -> Vec<u64> {
        let forked = self
            .consensus
            .forks()
            .current()
            .into_keys()
            .filter(|peer| self.consensus.lists(*peer));
        let forks = forked.map(|peer| BTreeSet::from([self.consensus.node_id(), peer.node]));
        let disputes = forks.chain([self.state.borrow().scan_dispute.clone()]);

        // Without one of its members, the rest may agree.
        let is_open = |ids: &BTreeSet<u64>| {
            let membership = self.consensus.server_state().membership_config;
            let remains = |id| membership.get_node(id).is_some() && !self.differing().contains(id);
            ids.iter().all(remains)
        };
        let open: BTreeSet<u64> = disputes.filter(is_open).flatten().collect();
        Vec::from_iter(open)
    }

    /// Reports a dispute. Clients report the members that are known to differ.
    pub(crate) fn problem(&self) -> Option<Problem> {
        let ids = self.disputing();
        let mut members = self.consensus.members();
        members.retain(|member| ids.contains(&member.id));
        let names = Vec::from_iter(members.into_iter().map(|member| member.name)).join(", ");
        (!names.is_empty()).then(|| {
            let message =
                format!("the data of {names} differs, and no majority tells which is right");
            Problem::new(ProblemCode::DataDisputed, message)
        })
    }

    /// Returns the other members that are not known to differ.
    pub(super) fn comparable_members(&self) -> Members {
        let mut members = self.consensus.effective_members();
        let differing = self.differing();
        members.retain(|id, _| *id != self.consensus.node_id() && !differing.contains(id));
        members
    }

    /// Returns whether these members include a majority of the voters.
    pub(super) fn are_majority(&self, ids: &[u64]) -> bool {
        let membership = self.consensus.applied_members().membership;
        membership.voter_ids().next().is_some() && is_majority(&membership, ids)
    }

    pub(super) fn member_id(&self, node: u64, info: &MemberInfo) -> MemberId {
        MemberId {
            cluster: self.consensus.id().cluster,
            node,
            incarnation: info.incarnation,
        }
    }

    /// Asks other members at once.
    pub(super) async fn ask_all(
        &self,
        members: &Members,
        question: &Question,
        timeout: Duration,
    ) -> BTreeMap<u64, Answer> {
        let asking = members.iter().map(|(id, info)| async move {
            let request = Request::Compare {
                to: self.member_id(*id, info),
                question: question.clone(),
            };
            let address = &info.peer_address;
            let expected = Expected::member(info);
            let reply =
                protocol::ask(self.consensus.keys(), address, expected, request, timeout).await;
            let answer = match reply {
                Ok(Reply::Compared(answer)) => answer,
                Ok(_) => Answer::Failed("is not ready".to_owned()),
                Err(error) => {
                    Answer::Failed(format!("does not answer ({})", describe_io_error(&error)))
                }
            };
            (*id, answer)
        });
        join_all(Vec::from_iter(asking)).await.into_iter().collect()
    }

    /// Tells all members that some of them differ.
    pub(super) async fn condemn(&self, ids: Vec<u64>) {
        let members = self.consensus.effective_members();
        let others = members
            .iter()
            .filter(|(id, _)| **id != self.consensus.node_id());
        let addresses = Vec::from_iter(others.map(|(_, info)| info.peer_address.clone()));
        for id in ids {
            let Some(info) = members.get(&id) else {
                continue;
            };
            let member = self.member_id(id, info);
            // This member may be the one that stops.
            announce_difference(self.consensus.keys(), member, &addresses).await;
            self.note_difference(member);
        }
    }

    /// Accepts the verdict that a member differs.
    pub(crate) fn note_difference(&self, member: MemberId) {
        if member == self.consensus.id() {
            self.consensus.request_stop(StopReason::Differs);
        } else if let Some(info) = self.consensus.effective_members().get(&member.node)
            && self.member_id(member.node, info) == member
            && !self.differing().contains(&member.node)
        {
            tracing::error!(
                peer = member.node,
                name = info.name,
                "a member holds other data than the majority: replace it"
            );
            self.state
                .send_modify(|state| _ = state.differing.insert(member.node));
        }
    }
}
