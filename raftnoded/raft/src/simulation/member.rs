//! A member: the real consensus, log, state machine and batcher, with a simulated disk and network.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::StreamExt;
use openraft::{RaftMetrics, alias::WatchReceiverOf, async_runtime::WatchReceiver};
use raftnoded_base::{
    engine::{Batch, Engine, View},
    process::disk,
};
use raftnoded_state::{
    hub::Hub,
    state_machine::{self, Upkeep},
};
use tokio::time::Instant;

use super::{
    disk::Disk,
    engine::Watched,
    network::{Factory, Message, Reply, Request},
    plan::Sabotage,
    runtime::Process,
    world::World,
};
use crate::{
    core::{
        batching::Batcher,
        reads::ReadIndex,
        settings::{Compaction, Settings},
        term_proof::TermProof,
    },
    peer::{date::Date, leadership::Leadership},
    space::free::FreeSpace,
    storage::{
        clock::{self, Clock},
        log::LogStore,
        machine::{Machine, Progress, RaftHandle, files::SnapshotFiles},
    },
    types::{MemberId, MemberInfo, TypeConfig},
};

const CLUSTER: u128 = 7;

/// Bytes of events that a member keeps for watchers.
const EVENTS: usize = 64 << 10;

/// The heartbeat interval.
pub(super) const HEARTBEAT: Duration = Duration::from_millis(100);

/// The shortest election timeout.
const ELECTION: Duration = Duration::from_millis(300);

/// The parameters of a new process.
pub(super) struct Origin {
    pub(super) world: Arc<World>,
    pub(super) node: u64,
    pub(super) disk: Arc<Disk>,
    /// How far its clock is ahead, in milliseconds.
    pub(super) ahead: Arc<AtomicU64>,
    /// The ids of the founders of a new cluster; empty for a member that joins.
    pub(super) founders: Vec<u64>,
    /// The state of the previous process, if sabotage keeps it.
    pub(super) inherited: Option<View>,
}

#[derive(Clone)]
pub(super) struct Member {
    pub(super) raft: RaftHandle,
    pub(super) batcher: Batcher,
    pub(super) read_index: ReadIndex,
    pub(super) engine: Arc<dyn Engine>,
    pub(super) progress: Arc<Progress>,
    pub(super) metrics: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    clock: Clock,
    log: LogStore,
}

pub(super) fn info(node: u64) -> MemberInfo {
    MemberInfo {
        name: format!("n{node}"),
        incarnation: node,
        ..MemberInfo::default()
    }
}

impl Member {
    /// Starts a member in its process. The error says why it cannot start.
    pub(super) async fn start(origin: Origin, directory: &Path) -> Result<Self, String> {
        fn words(error: impl std::fmt::Display) -> String {
            error.to_string()
        }
        let Origin {
            world,
            node,
            disk,
            ahead,
            founders,
            inherited,
        } = origin;
        let files = SnapshotFiles::open(directory.join(format!("n{node}"))).map_err(words)?;
        let watched = Arc::new(Watched::new(node, Arc::clone(&world)));
        let engine: Arc<dyn Engine> = watched.clone();
        files.load(&*engine, CLUSTER).map_err(words)?;
        let mut batch = Batch::new(&*engine);
        state_machine::initialize(&mut batch).map_err(words)?;
        let writes = batch.into_writes();
        if !writes.is_empty() {
            engine.write(writes).map_err(words)?;
        }
        if let Some(state) = inherited {
            watched.inherit(&*state).map_err(words)?;
        }
        let log = disk.open().map_err(words)?;
        let began = Instant::now();
        let speed = match world.with(|inner| inner.plan.sabotage) {
            Some(Sabotage::ClocksAreFast) => 4,
            _ => 1,
        };
        let source: clock::Source =
            Arc::new(move || began.elapsed() * speed + Duration::from_millis(ahead.load(Relaxed)));
        let hub = Hub::new(EVENTS, 0);
        let mut machine =
            Machine::new(Arc::clone(&engine), CLUSTER, files, true, source, hub).map_err(words)?;
        // A few entries, so that both ways to the state machine are taken.
        machine.limit_read_ahead(log.clone(), 256);
        let (progress, clock) = (machine.progress(), machine.clock());
        // Nothing reads the wall clocks of other members here.
        let date = Date::default();
        date.set_voters(&[0], 0);
        let space = FreeSpace::new(
            disk::Disk::new(directory, Some(0)).map_err(words)?,
            log.clone(),
            crate::MemorySpace::new(Arc::clone(&engine), u64::MAX, u64::MAX),
            |_| true,
        );
        let pristine = log.is_pristine();
        let factory = Factory {
            node,
            world,
            progress: Arc::clone(&progress),
        };
        let raft = RaftHandle::new(
            node,
            Arc::new(settings(node).to_config().map_err(words)?),
            factory.clone(),
            log.clone(),
            machine,
        )
        .await
        .map_err(words)?;
        if pristine && !founders.is_empty() {
            let founders: BTreeMap<u64, MemberInfo> =
                founders.into_iter().map(|id| (id, info(id))).collect();
            raft.initialize(founders).await.map_err(words)?;
        }
        let leadership = Arc::new(Leadership::new(node, ELECTION));
        // Every other member lets its batches overlap.
        leadership.set_round_trip(ELECTION / 10 * (node % 2) as u32);
        let own_log = log.clone();
        let new_proof = move || {
            let factory = factory.clone();
            TermProof::new(
                node,
                own_log.clone(),
                Arc::clone(&factory.progress),
                move |id, _| factory.connect(id),
            )
        };
        Ok(Self {
            batcher: Batcher::start(
                raft.clone(),
                clock.clone(),
                date,
                space,
                engine.clone(),
                Arc::clone(&leadership),
            ),
            read_index: ReadIndex::start(raft.clone(), leadership, new_proof),
            metrics: raft.metrics(),
            raft,
            engine,
            progress,
            clock,
            log,
        })
    }

    /// Writes the ticks of the clock while this member leads, as `node::upkeep` does.
    pub(super) async fn tick(self, world: Arc<World>) {
        let pause = match world.with(|inner| inner.plan.sabotage) {
            Some(Sabotage::TicksAreRare) => Duration::from_secs(10),
            _ => Duration::from_millis(50),
        };
        loop {
            tokio::time::sleep(pause).await;
            let leads = self.metrics.borrow_watched().state.is_leader();
            if leads && matches!(self.clock.until_tick(), Ok(Some(Duration::ZERO))) {
                let until = (Instant::now() + Duration::from_secs(10)).into_std();
                let tick = Upkeep::Expire { limit: 100 }.encode();
                let _ = self.batcher.propose(tick, None, until).await;
            }
        }
    }

    /// Answers a request in a task of the member's process.
    pub(super) fn serve(&self, process: &Process, world: &Arc<World>, message: Message) {
        let Message {
            from,
            to,
            request,
            answer,
        } = message;
        let (raft, log, world) = (self.raft.clone(), self.log.clone(), Arc::clone(world));
        process.spawn(async move {
            let reply = handle(to, &raft, &log, &world, request).await;
            world.with(|inner| inner.reply(to, from, reply, answer));
        });
    }
}

async fn handle(
    node: u64,
    raft: &RaftHandle,
    log: &LogStore,
    world: &World,
    request: Request,
) -> std::io::Result<Reply> {
    let stopped = |_| std::io::Error::other("it has stopped");
    Ok(match request {
        Request::Append(request) => {
            let mut results = Box::pin(raft.stream_append(futures::stream::iter([request])));
            let result = results.next().await;
            let result = result.ok_or_else(|| std::io::Error::other("it has stopped"))?;
            Reply::Append(result.map_err(std::io::Error::other)?)
        }
        Request::PreVote(request) => Reply::Vote(raft.pre_vote(request).await.map_err(stopped)?),
        Request::Vote(request) => {
            let asked = request.vote;
            let mut response = raft.vote(request).await.map_err(stopped)?;
            if response.vote_granted {
                world.with(|inner| inner.invariants.grants(node, asked));
            }
            if world.with(|inner| inner.plan.sabotage) == Some(Sabotage::VotesAreForged) {
                (response.vote, response.vote_granted) = (asked, true);
            }
            Reply::Vote(response)
        }
        Request::Transfer(request) => {
            let reply = raft.handle_transfer_leader(request).await;
            Reply::Transfer(reply.map_err(std::io::Error::other)?)
        }
        Request::Snapshot(vote, snapshot) => {
            let installed = raft.install_full_snapshot(vote, snapshot).await;
            Reply::Snapshot(installed.map_err(std::io::Error::other)?)
        }
        Request::Term => {
            let vote = log.vote().ok_or(std::io::ErrorKind::NotFound)?;
            Reply::Term(vote.leader_id.term)
        }
    })
}

fn settings(node: u64) -> Settings {
    Settings {
        member: MemberId {
            cluster: CLUSTER,
            node,
            incarnation: node,
        },
        boot: 0,
        client_address: String::new(),
        peer_address: String::new(),
        hints: Vec::new(),
        keys: None,
        member_keys: Vec::new(),
        heartbeat: HEARTBEAT,
        election_timeout: ELECTION,
        append_in_flight: 2,
        compaction: Compaction {
            incremental: false,
            snapshot_every: 0,
            retain: 0,
        },
    }
}
