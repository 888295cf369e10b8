//! Finds members whose data differs, and stops them.
//!
//! Raft keeps members equal only while no disk forgets, and while `apply` has no bug. So a member that starts checks
//! its last [`entry`] with the others, which finds rolled-back disks at once. A [`scan`] compares all records. Neither
//! writes to the log, so both work at every feature level, and with full disks.
//!
//! A member *differs* if a majority of all voters agrees against it. It exits, and its data directory remembers why.
//! Nothing overwrites its files, because they may have the only copy of acknowledged writes. The other members store
//! the verdict, and repeat it to each other until the member is removed.
//!
//! Without such a majority, the members are in *dispute*. That only raises an alarm: either side may be right, and
//! stopping one could end the majority that an operator needs to replace it.
//!
//! # Invariants
//!
//! - Only two answers that contradict each other are a difference. A missing or failed answer never is.
//! - A verdict leaves a majority of the voters running.

mod entry;
mod scan;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use common::{
    protocol::Comparison,
    transport::describe_io_error,
    types::{Problem, ProblemCode},
};
use futures::future::join_all;
use tokio::{sync::watch, time::sleep};

use crate::{
    raft::{
        Consensus,
        peer::protocol::{self, Answer, Expected, Question, Reply, Request},
        storage::log::marks::Contradiction,
        timing::Timeouts,
        types::{
            MemberId, MemberInfo, blocking::run_blocking, errors::StopReason, majority::is_majority,
        },
    },
    tls::Keys,
};

/// How often a verdict is repeated.
const REPEAT_EVERY: Duration = Duration::from_secs(5);

type Members = BTreeMap<u64, MemberInfo>;

/// The comparisons of this member.
pub(crate) struct Comparisons {
    /// The last index in the log when this member started.
    started_with: u64,
    started_at: Instant,
    state: watch::Sender<State>,
    /// Held while a digest is computed, so that all scans together take one thread.
    turn: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct State {
    differing: BTreeSet<u64>,
    /// How a leader has contradicted this member, until a check clears that.
    contradiction: Option<Contradiction>,
    /// The members in dispute over the log, and over the records.
    entry_dispute: BTreeSet<u64>,
    scan_dispute: BTreeSet<u64>,
    /// How long the scan that an operator waits for may hurry, until it has begun.
    requested: Option<Duration>,
    latest: Comparison,
    /// Whether a scan has reached its end since the start.
    has_scanned: bool,
    /// Since when a damaged member waits for that.
    awaited: Option<Instant>,
    /// Why the latest scans have failed, if that has happened often.
    obstacle: Option<String>,
}

impl Comparisons {
    pub(crate) fn new(started_with: u64, differing: BTreeSet<u64>) -> Self {
        Self {
            started_with,
            started_at: Instant::now(),
            state: watch::Sender::new(State {
                differing,
                ..State::default()
            }),
            turn: Arc::default(),
        }
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        self.state.send_modify(change);
    }
}

/// Tells the members at some addresses that one of them differs.
pub async fn announce_difference(keys: Option<&Keys>, member: MemberId, addresses: &[String]) {
    let telling = addresses.iter().map(|address| {
        let (expected, request) = (Expected::Certified, Request::Differs(member));
        protocol::ask(keys, address, expected, request, Timeouts::CALL)
    });
    join_all(Vec::from_iter(telling)).await;
}

impl Consensus {
    /// Compares this member with the others, now and regularly.
    pub async fn compare_regularly(self) {
        let repeating = async {
            while self.is_running() {
                sleep(REPEAT_EVERY).await;
                self.condemn(self.differing()).await;
            }
        };
        let (checking, scanning) = (self.check_entries(), self.scan_regularly());
        tokio::join!(checking, scanning, repeating, self.store_verdicts());
    }

    /// Stores which members differ, so that `health` names them after all others have restarted.
    async fn store_verdicts(&self) {
        let mut state = self.comparisons.state.subscribe();
        let mut stored = BTreeSet::new();
        loop {
            // The sender is in `self`.
            let _ = state.wait_for(|it| it.differing != stored).await;
            let ids = state.borrow().differing.clone();
            let (files, cluster, copy) = (self.files.clone(), self.id.cluster, ids.clone());
            match run_blocking(move || files.set_differing(cluster, &copy)).await {
                Ok(Ok(())) => stored = ids,
                // The verdict stays in memory, and a full disk has its own alarm.
                _ => sleep(REPEAT_EVERY).await,
            }
        }
    }

    /// Returns the members that differ from a majority.
    pub fn differing(&self) -> Vec<u64> {
        let mut ids = Vec::from_iter(self.comparisons.state.borrow().differing.clone());
        ids.retain(|id| self.server_state().membership_config.get_node(id).is_some());
        ids
    }

    /// Returns the members that are in dispute.
    pub fn disputing(&self) -> Vec<u64> {
        let disputes = {
            let state = self.comparisons.state.borrow();
            [state.entry_dispute.clone(), state.scan_dispute.clone()]
        };
        // Without one of its members, the rest may agree.
        let is_open = |ids: &BTreeSet<u64>| {
            let membership = self.server_state().membership_config;
            let remains = |id| membership.get_node(id).is_some() && !self.differing().contains(id);
            ids.iter().all(remains)
        };
        let open: BTreeSet<u64> = disputes.into_iter().filter(is_open).flatten().collect();
        Vec::from_iter(open)
    }

    /// Returns whether this member may have applied entries that the leader lacks.
    pub fn is_contradicted(&self) -> bool {
        self.comparisons.state.borrow().contradiction.is_some()
    }

    /// Starts a check of the log.
    pub(crate) fn note_contradiction(&self, contradiction: Contradiction) {
        self.comparisons
            .update(|it| _ = it.contradiction.get_or_insert(contradiction));
    }

    /// Returns the problems that an operator should solve. Clients report the members that are known to differ.
    pub(crate) fn comparison_problems(&self) -> Vec<Problem> {
        let (ids, mut members) = (self.disputing(), self.members());
        members.retain(|it| ids.contains(&it.id));
        let names = Vec::from_iter(members.into_iter().map(|it| it.name)).join(", ");
        let dispute = (!names.is_empty()).then(|| {
            let message =
                format!("the data of {names} differs, and no majority tells which is right");
            Problem::new(ProblemCode::DataDisputed, message)
        });
        let obstacle = self.comparisons.state.borrow().obstacle.clone();
        let obstacle = obstacle.map(|obstacle| {
            let message = format!("cannot compare its data with the others: {obstacle}");
            Problem::new(ProblemCode::ComparisonFailed, message)
        });
        dispute.into_iter().chain(obstacle).collect()
    }

    /// Returns the other members that are not known to differ.
    fn comparable_members(&self) -> Members {
        let (mut members, differing) = (self.effective_members(), self.differing());
        members.retain(|id, _| *id != self.id.node && !differing.contains(id));
        members
    }

    /// Returns whether these members include a majority of the voters.
    fn are_majority(&self, ids: &[u64]) -> bool {
        let membership = self.applied_members().membership;
        membership.voter_ids().next().is_some() && is_majority(&membership, ids)
    }

    fn member_id(&self, node: u64, info: &MemberInfo) -> MemberId {
        MemberId {
            cluster: self.id.cluster,
            node,
            incarnation: info.incarnation,
        }
    }

    /// Asks other members at once.
    async fn ask_all(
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
            let (address, expected) = (&info.peer_address, Expected::member(info));
            let reply = protocol::ask(self.keys(), address, expected, request, timeout).await;
            let answer = match reply {
                Ok(Reply::Compared(answer)) => answer,
                Ok(Reply::Refused { .. }) => Answer::Unsupported,
                Ok(_) => Answer::Failed("is not ready".to_owned()),
                Err(error) => {
                    Answer::Failed(format!("does not answer ({})", describe_io_error(&error)))
                }
            };
            (*id, answer)
        });
        join_all(Vec::from_iter(asking)).await.into_iter().collect()
    }

    pub(crate) async fn answer_question(&self, question: Question) -> Answer {
        let answer = match question {
            Question::Entry(mark) => self.answer_entry(mark).await,
            Question::Digest { index, start } => self.answer_digest(index, start).await,
            Question::Disputes => Ok(Answer::Disputes(!self.disputing().is_empty())),
        };
        answer.unwrap_or_else(|error| Answer::Failed(format!("cannot read its data ({error})")))
    }

    /// Tells all members that some of them differ.
    async fn condemn(&self, ids: Vec<u64>) {
        let members = self.effective_members();
        let others = members.iter().filter(|(id, _)| **id != self.id.node);
        let addresses = Vec::from_iter(others.map(|(_, info)| info.peer_address.clone()));
        for id in ids {
            let Some(info) = members.get(&id) else {
                continue;
            };
            let member = self.member_id(id, info);
            // This member may be the one that stops.
            announce_difference(self.keys(), member, &addresses).await;
            self.note_difference(member);
        }
    }

    /// Accepts the verdict that a member differs.
    pub(crate) fn note_difference(&self, member: MemberId) {
        if member == self.id {
            self.stop.send_replace(Some(StopReason::Differs));
        } else if let Some(info) = self.effective_members().get(&member.node)
            && self.member_id(member.node, info) == member
            && !self.differing().contains(&member.node)
        {
            tracing::error!(
                peer = member.node,
                name = info.name,
                "a member holds other data than the majority: replace it"
            );
            self.comparisons
                .update(|state| _ = state.differing.insert(member.node));
        }
    }
}
