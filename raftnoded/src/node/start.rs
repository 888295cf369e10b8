//! The second part of a start: it opens log and state, and starts consensus and the background tasks.

use std::{io, sync::Arc, time::Duration};

use common::protocol::BASE_LEVEL;
use futures::FutureExt;
use raftnoded_base::{
    engine::Engine,
    process::{
        disk::{self, Capacity},
        failure::Failure,
        memory, simulated,
        tasks::restarting,
    },
    wal,
};
use raftnoded_raft::{
    Compaction, FreeSpace, MemorySpace, RaftMember, RequiredLevel, SetAside, Settings, clock,
    log::LogStore,
    machine::{Machine, files::SnapshotFiles},
};
use raftnoded_state::{hub::Hub, state_machine};
use tokio::sync::watch;

use super::{Node, repair, systemd, tokens, upkeep, vital};
use crate::{
    config::{Fsync, Store},
    data_dir::{compat, identity::Membership, open},
    service::{Joined, Replica, Stage, adds_data},
};

/// A failed attempt to open the files may leave small ones. So attempts need some free space, and get rarer.
const MIN_FREE: u64 = 1 << 20;
const MAX_PAUSE: Duration = Duration::from_secs(30);

impl Node {
    /// Finds the cluster, opens log and state, and starts consensus. `log_failure` gets the reason
    /// if the log can no longer be written.
    pub(super) async fn start(
        &mut self,
        log_failure: watch::Sender<Option<Failure>>,
    ) -> Result<Arc<Joined>, Failure> {
        let membership = self.find_cluster().await?;
        let open::Opened { log, engine, files } = self.open(&membership, log_failure).await?;
        if membership.alone {
            self.begin_log_after_restore(&log, &*engine, &membership)
                .await?;
        }
        let is_pristine = log.is_pristine();

        // The state machine applies entries to the engine, and gives their events to the hub.
        let applied = state_machine::applied(&*engine)?.map_or(0, |position| position.index);
        let max_memory = self.config.max_memory.0;
        let memory = MemorySpace::new(Arc::clone(&engine), max_memory, memory::available());
        let hub = self.new_hub(&memory, applied);
        let machine = Machine::new(
            Arc::clone(&engine),
            membership.cluster_id,
            files.clone(),
            self.identity.store == Store::Memory,
            clock::monotonic(),
            hub.clone(),
        )?;

        // Start consensus. The member may learn at once that it must not take part.
        let space = FreeSpace::new(Arc::clone(&self.disk), log.clone(), memory, adds_data);
        let settings = self.raft_settings(&membership);
        let raft = RaftMember::start(settings, log, machine, files, space, &self.peers).await?;
        let consensus = raft.consensus();
        if let Some(reason) = consensus.must_stop().now_or_never() {
            return Err(self.stopped_by(reason));
        }

        // A founder writes the first membership into its new log. A member that joins gets it from the leader.
        let founders = match membership.alone {
            true => vec![self.member_info()],
            false => membership.founders,
        };
        if is_pristine && !founders.is_empty() {
            consensus.initialize(founders).await?;
        }
        self.spawn_upkeep(&raft, &engine);

        // Hand the replica to the service, which runs requests from now on.
        let dead_tokens = tokens::dead(
            self.directory.path(),
            &*engine,
            self.keys.as_deref(),
            self.has_new_ca,
        )?;
        let joined = self.service.join(Replica {
            cluster_id: membership.cluster_id,
            raft: Arc::clone(&raft),
            consensus: Arc::clone(consensus),
            dead_tokens,
            engine,
            hub,
        });
        self.tasks.extend(joined.spawn_tasks());

        systemd::status(&systemd::describe(consensus));
        self.service.lifecycle().set_ready();
        Ok(joined)
    }

    /// A restored state has data, but no members and no log yet. Begins the log after that state, with this member as
    /// the only one. Does nothing for any other state.
    async fn begin_log_after_restore(
        &self,
        log: &LogStore,
        engine: &dyn Engine,
        membership: &Membership,
    ) -> Result<(), Failure> {
        let is_new = state_machine::membership(engine)?.is_none() && !log.has_entries();
        let Some(applied) = state_machine::applied(engine)?.filter(|_| is_new) else {
            return Ok(());
        };

        let beginning = log.begin_after(applied, membership.node_id, self.member_info());
        beginning.await.map_err(Failure::log)?;
        Ok(())
    }

    /// Creates the hub for the events after the entry `applied`.
    fn new_hub(&self, memory: &MemorySpace, applied: u64) -> Hub {
        let max_value_bytes = self.service.bounds().max_value_bytes;
        let messages = memory.pools().for_messages(max_value_bytes);
        let history_bytes = self.config.watch_history.0 as usize;

        Hub::new(history_bytes, applied).with_messages(messages)
    }

    /// Spawns the tasks that look after the state and the files.
    fn spawn_upkeep(&mut self, raft: &Arc<RaftMember>, engine: &Arc<dyn Engine>) {
        compat::sweep(self.directory.path(), Arc::clone(raft));

        let damaged = self.damage_files();
        self.tasks.extend(upkeep::start(raft, engine));
        let set_aside = SetAside {
            by_repair: damaged.aside(),
            by_recoveries: self.directory.kept_by_recoveries(),
        };
        let (directory, certificate) = (
            Arc::clone(&self.directory),
            self.service.certificate().cloned(),
        );
        let mend = Arc::new(move || vital::mend(&directory, certificate.as_deref()));
        self.tasks
            .extend(raft.spawn_background_tasks(set_aside, mend));

        let free_space = raft.consensus().free_space();
        let discard = move |space| repair::discard_later(damaged.clone(), space);
        self.tasks
            .push(restarting("deleting damaged files", free_space, discard));
    }

    fn raft_settings(&self, membership: &Membership) -> Settings {
        let (config, capacity) = (&self.config, Capacity::of(self.directory.path()));
        Settings {
            member: membership.member_id(self.identity.incarnation),
            boot: self.info().boot,
            client_address: self.info().client_address.clone(),
            peer_address: self.info().peer_address.clone(),
            hints: self.hints(membership),
            keys: self.keys.clone(),
            member_keys: membership.keys.clone(),
            heartbeat: config.heartbeat.0,
            election_timeout: config.election_timeout.0,
            append_in_flight: config.append_in_flight as usize,
            compaction: Compaction {
                incremental: self.identity.store == Store::Rocksdb
                    || simulated::machine().is_some_and(|machine| machine.compacts_often),
                snapshot_every: capacity.spare(config.snapshot_every.0),
                retain: capacity.spare(config.log_retain.0),
            },
        }
    }

    /// Opens log and state. It waits while the disk has no space for that.
    async fn open(
        &mut self,
        membership: &Membership,
        log_failure: watch::Sender<Option<Failure>>,
    ) -> Result<open::Opened, Failure> {
        self.service.lifecycle().set_stage(Stage::Loading);
        let mut pause = disk::RETRY_EVERY;

        // The cluster rises to the base level without asking each member. So bar the programs that lack it first.
        while let Err(failure) = self.directory.raise(BASE_LEVEL) {
            self.await_space(failure, &mut pause).await?;
        }

        // Open the log. A damaged one is repaired from the other members, but only once.
        let mut has_repaired = false;
        let (files, log) = loop {
            let failure = match self.open_log(membership, log_failure.clone()).await {
                Ok(opened) => break opened,
                Err(failure) if failure.is_damage && has_repaired => {
                    return Err(Failure::replace_member(format!(
                        "{failure}. This log was just written, so the disk is probably failing;"
                    )));
                }
                Err(failure) if failure.is_damage => self
                    .repair_log(&failure.to_string(), membership)
                    .await
                    .err(),
                Err(failure) => Some(failure),
            };
            match failure {
                Some(failure) => self.await_space(failure, &mut pause).await?,
                None => has_repaired = true,
            }
        };

        // Check the log before the state is opened, because a repair of the state could hide that entries are missing.
        self.check_log(membership, &log).await?;

        let engine = loop {
            match self.open_state(membership, &files, &log).await {
                Ok(engine) => break engine,
                // A repair writes to the log. Once that has failed, only a restart opens it again.
                Err(failure) if log_failure.borrow().is_some() => return Err(failure),
                Err(failure) => self.await_space(failure, &mut pause).await?,
            }
        };

        self.engine = Some(Arc::clone(&engine));
        Ok(open::Opened { log, engine, files })
    }

    pub(super) fn log_options(&self) -> wal::Options {
        wal::Options {
            segment_bytes: Capacity::of(self.directory.path()).file(self.config.log_segment.0)
                as u32,
            fsync: self.config.fsync == Fsync::Always,
        }
    }

    async fn open_log(
        &self,
        membership: &Membership,
        log_failure: watch::Sender<Option<Failure>>,
    ) -> Result<(SnapshotFiles, LogStore), Failure> {
        let path = self.directory.path().to_owned();
        let (options, marks) = (self.log_options(), self.damage_files());
        let seal = marks.seal(membership.member_id(self.identity.incarnation));
        let on_failure = Box::new(move |error: &io::Error| {
            log_failure.send_replace(Some(Failure::log(error)));
        });

        self.blocking(move || {
            let files = open::snapshot_files(&path)?;
            marks.settle()?;
            let log = LogStore::open_sealed(path.join("wal"), options, on_failure, seal)?;
            Ok((files, log))
        })
        .await
    }

    /// Works on the data directory on a thread that may block.
    pub(super) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let done = common::task::blocking(work).await;
        done.map_err(|error| Failure::io("open", self.directory.path())(error.into()))?
    }

    /// Waits until another attempt may find disk space, and doubles `pause`. Returns the failure if it has another
    /// cause. A service manager would not repeat a start that has failed.
    pub(super) async fn await_space(
        &self,
        failure: Failure,
        pause: &mut Duration,
    ) -> Result<(), Failure> {
        if !failure.lacks_space() {
            return Err(failure);
        }

        tracing::warn!(error = %failure, "waiting for disk space");
        systemd::status("waits for disk space");
        self.service.lifecycle().set_stage(Stage::WaitingForSpace);

        tokio::time::sleep(*pause).await;
        *pause = MAX_PAUSE.min(*pause * 2);
        while self.disk.free() < MIN_FREE {
            tokio::time::sleep(disk::RETRY_EVERY).await;
        }

        self.service.lifecycle().set_stage(Stage::Loading);
        Ok(())
    }
}
