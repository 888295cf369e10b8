//! A real leader, whose voters answer only after something else has happened.

use std::{collections::BTreeMap, io, pin::pin};

use futures::FutureExt;
use openraft::{
    ChangeMembers, Config, OptionalSend,
    errors::{RPCError, ReplicationClosed, StreamingError},
    network::{RPCOption, RaftNetworkFactory, v2::RaftNetworkV2},
    raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse},
    storage::RaftLogStorage,
};
use raftnoded_base::{
    engine::{Batch, Engine, Memory},
    wal::Options,
};
use raftnoded_state::{hub::Hub, state_machine};
use tempfile::TempDir;
use tokio::sync::watch;

use super::*;
use crate::{
    storage::{
        clock,
        machine::{Machine, SnapshotData, files::SnapshotFiles},
    },
    types::{Entry, LogId, Payload, TypeConfig, Vote, log_id, step::Step},
};

/// Members that grant each vote, and acknowledge each entry.
struct Agreeable;

impl RaftNetworkFactory<TypeConfig> for Agreeable {
    type Network = Self;

    async fn new_client(&mut self, _: u64, _: &MemberInfo) -> Self {
        Self
    }
}

impl RaftNetworkV2<TypeConfig> for Agreeable {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let last = request.entries.last().map(|entry| entry.log_id);
        Ok(Ok(last.or(request.prev_log_id)))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        Ok(VoteResponse::new(request.vote, None, true))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        _: openraft::alias::SnapshotOf<TypeConfig, SnapshotData>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        Ok(SnapshotResponse::new(vote))
    }
}

/// A voter that answers once its term is set.
struct Delayed(watch::Receiver<Option<u64>>);

impl AskTerm for Delayed {
    async fn term(&mut self) -> io::Result<u64> {
        let term = *self.0.wait_for(Option::is_some).await.unwrap();
        Ok(term.unwrap())
    }
}

/// The first of three voters.
struct Leader {
    raft: RaftHandle,
    log: LogStore,
    progress: Arc<Progress>,
    _directory: TempDir,
}

impl Leader {
    async fn elect() -> Self {
        let directory = TempDir::new().unwrap();
        let options = Options {
            segment_bytes: 64 << 10,
            fsync: false,
        };
        let log = LogStore::open(directory.path().join("wal"), options, Box::new(|_| {})).unwrap();
        let files = SnapshotFiles::open(directory.path().join("snapshot")).unwrap();

        let engine = Arc::new(Memory::new());
        let mut batch = Batch::new(&*engine);
        state_machine::initialize(&mut batch).unwrap();
        engine.write(batch.into_writes()).unwrap();
        let hub = Hub::new(1 << 20, 0);
        let machine = Machine::new(engine, 7, files, true, clock::monotonic(), hub).unwrap();
        let progress = machine.progress();

        // No timer changes the leader.
        let config = Config {
            enable_elect: false,
            ..Config::default()
        };
        let raft = RaftHandle::new(1, Arc::new(config), Agreeable, log.clone(), machine);
        let raft = raft.await.unwrap();
        let voters = BTreeMap::from([1, 2, 3].map(|id| (id, MemberInfo::default())));
        raft.initialize(voters).await.unwrap();

        let leader = Self {
            raft,
            log,
            progress,
            _directory: directory,
        };
        leader.await_applied(1).await;
        leader
    }

    async fn await_applied(&self, index: u64) {
        let waiting = self.raft.wait(None);
        let applied = waiting.applied_index_at_least(Some(index), "an entry is applied");
        applied.await.unwrap();
    }

    fn last(&self) -> LogId {
        let last = self.log.last().unwrap();
        log_id(last.term, last.index)
    }

    fn term(&self) -> u64 {
        self.log.last().unwrap().term
    }

    async fn add_learner(&self) {
        let next = self.last().index() + 1;
        let change = ChangeMembers::AddNodes([(4, MemberInfo::default())].into());
        let added = self.raft.change_membership_if(Step(change), true, []);
        added.await.unwrap();
        self.await_applied(next).await;
    }

    fn proof(&self, answer: watch::Receiver<Option<u64>>) -> TermProof<Delayed> {
        let (log, progress) = (self.log.clone(), Arc::clone(&self.progress));
        let new_client = move |_, _: &MemberInfo| Delayed(answer.clone());
        TermProof::new(1, log, progress, new_client)
    }

    /// Returns the result of a proof whose voters answer with a `term`, once `race` has run.
    async fn confirms(&self, race: impl Future<Output = ()>, term: u64) -> bool {
        let (answer, answered) = watch::channel(None);
        let mut proof = self.proof(answered);
        let mut confirming = pin!(proof.confirm(&self.raft));
        if let Some(result) = confirming.as_mut().now_or_never() {
            return result;
        }

        race.await;
        answer.send_replace(Some(term));
        confirming.await
    }
}

#[tokio::test]
async fn a_voter_in_a_later_term_refutes_the_leader() {
    let leader = Leader::elect().await;
    assert!(leader.confirms(async {}, leader.term()).await);
    assert!(!leader.confirms(async {}, leader.term() + 1).await);
}

#[tokio::test]
async fn a_leader_that_votes_for_another_during_the_question_does_not_count_itself() {
    let leader = Leader::elect().await;

    // The log has a vote before the metrics show it.
    let (mut log, later) = (leader.log.clone(), Vote::new((leader.term() + 1).into(), 3));
    let voting = async { log.save_vote(&later).await.unwrap() };
    assert!(!leader.confirms(voting, leader.term()).await);
}

#[tokio::test]
async fn answers_do_not_count_after_a_change_of_the_members() {
    let leader = Leader::elect().await;
    assert!(!leader.confirms(leader.add_learner(), leader.term()).await);
}

#[tokio::test]
async fn a_follower_proves_nothing() {
    let former = Leader::elect().await;
    let (previous, term) = (former.last(), former.term() + 1);
    let first = log_id(term, previous.index() + 1);
    let request = AppendEntriesRequest {
        vote: Vote::new_committed(term.into(), 2),
        prev_log_id: Some(previous),
        entries: vec![Entry {
            log_id: first,
            payload: Payload::Blank,
        }],
        leader_commit: Some(first),
    };
    former.raft.append_entries(request).await.unwrap().unwrap();
    former.await_applied(first.index()).await;

    assert!(!former.confirms(async {}, term).await);
}

#[tokio::test]
async fn a_read_waits_for_each_commit_that_a_follower_may_have_seen() {
    let leader = Leader::elect().await;
    let next = log_id(leader.term(), leader.last().index() + 1);
    leader.progress.announce(Some(next));

    let (_answer, answered) = watch::channel(Some(leader.term()));
    let mut proof = leader.proof(answered);
    let mut confirming = pin!(proof.confirm(&leader.raft));
    assert_eq!(confirming.as_mut().now_or_never(), None);
    leader.add_learner().await;
    assert!(confirming.await);
}
