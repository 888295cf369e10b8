//! The second part of a start: it opens log and state, and starts consensus and the background tasks.

use std::{io, sync::Arc, time::Duration};

use futures::FutureExt;
use tokio::sync::watch;

use super::{Node, repair, systemd, tokens, upkeep};
use crate::{
    config::{Fsync, Store},
    data_dir::{
        compat,
        identity::Membership,
        open::{self, Opened},
    },
    hub::Hub,
    process::{
        disk::{self, Capacity, Disk},
        failure::Failure,
        memory, simulated, tasks,
    },
    raft::{
        Compaction, Consensus, FreeSpace, MemorySpace, Settings, clock,
        log::LogStore,
        machine::{Machine, files::SnapshotFiles},
    },
    service::{Replica, Service, Stage, adds_data},
    state_machine, wal,
};

impl Node {
    /// Finds the cluster, opens log and state, and starts consensus. `log_failure` gets the reason
    /// if the log can no longer be written.
    pub(super) async fn start(
        &mut self,
        log_failure: watch::Sender<Option<String>>,
    ) -> Result<Consensus, Failure> {
        let membership = self.find_cluster().await?;
        let Opened { log, engine, files } = self.open(&membership, log_failure).await?;
        if membership.alone {
            // A restored state has no members yet.
            let is_new = state_machine::membership(&*engine)?.is_none() && !log.has_entries();
            if let Some(applied) = state_machine::applied(&*engine)?.filter(|_| is_new) {
                let begun = log.begin_after(applied, membership.node_id, self.member_info());
                begun.await.map_err(Failure::log)?;
            }
        }
        let pristine = log.is_pristine();
        let applied = state_machine::applied(&*engine)?.map_or(0, |position| position.index);
        let limit = self.config.max_memory.0;
        let memory = MemorySpace::new(Arc::clone(&engine), limit, memory::available());
        let messages = memory
            .pools()
            .for_messages(self.config.max_value_bytes.0 as usize);
        let hub = Hub::new(self.config.watch_history.0 as usize, applied).with_messages(messages);
        let machine = Machine::new(
            Arc::clone(&engine),
            membership.cluster_id,
            files.clone(),
            self.identity.store == Store::Memory,
            clock::monotonic(),
            hub.clone(),
        )?;
        let space = FreeSpace::new(Arc::clone(&self.disk), log.clone(), memory, adds_data);
        let settings = self.raft_settings(&membership);
        let consensus = Consensus::start(settings, log, machine, files, space, &self.peers).await?;
        if let Some(reason) = consensus.must_stop().now_or_never() {
            return Err(self.stopped_by(reason));
        }
        let founders = match membership.alone {
            true => vec![self.member_info()],
            false => membership.founders,
        };
        if pristine && !founders.is_empty() {
            consensus.initialize(founders).await?;
        }
        compat::sweep(self.directory.path(), consensus.clone());
        let (member, state) = (consensus.clone(), Arc::clone(&engine));
        let reclaim = tasks::restarting("reclaiming space", move || {
            upkeep::reclaim(member.clone(), Arc::clone(&state))
        });
        let member = consensus.clone();
        let expire = tasks::restarting("expiry", move || upkeep::expire(member.clone()));
        let (member, state) = (consensus.clone(), Arc::clone(&engine));
        let trim = tasks::restarting("trimming histories", move || {
            upkeep::trim(member.clone(), Arc::clone(&state))
        });
        let (member, state) = (consensus.clone(), Arc::clone(&engine));
        let evict = tasks::restarting("eviction", move || {
            upkeep::evict(member.clone(), Arc::clone(&state))
        });
        self.tasks.extend([reclaim, expire, trim, evict]);
        let member = consensus.clone();
        let sweep = tasks::restarting("sweeping replies", move || member.clone().sweep_regularly());
        let (member, aside) = (consensus.clone(), self.damage_files().aside());
        let scrub = tasks::restarting("scrubbing files", move || {
            member.clone().scrub_regularly(aside.clone())
        });
        let (damaged, disk) = (self.damage_files(), Arc::clone(&self.disk));
        let discard = tasks::restarting("deleting damaged files", move || {
            repair::discard_later(damaged.clone(), Arc::clone(&disk))
        });
        let member = consensus.clone();
        let check = tasks::restarting("checking files", move || {
            member.clone().check_files_regularly()
        });
        self.tasks.extend([sweep, scrub, discard, check]);
        let member = consensus.clone();
        let measure = tasks::restarting("headroom", move || member.clone().measure_regularly());
        let member = consensus.clone();
        let shrink = tasks::restarting("freeing disk space", move || {
            member.clone().reclaim_regularly()
        });
        self.tasks.extend([measure, shrink]);
        let member = consensus.clone();
        let compare =
            tasks::restarting("comparing data", move || member.clone().compare_regularly());
        self.tasks.push(compare);
        self.service.join(Replica {
            cluster_id: membership.cluster_id,
            consensus: consensus.clone(),
            dead_tokens: tokens::dead(self.directory.path(), &*engine, self.has_new_ca)?,
            engine,
            hub,
        });
        let service = Arc::clone(&self.service);
        let resize = tasks::restarting("memory pools", move || Arc::clone(&service).resize_pools());
        let service = Arc::clone(&self.service);
        let jobs = tasks::restarting("large changes", move || Arc::clone(&service).run_jobs());
        let service = Arc::clone(&self.service);
        let judge = tasks::restarting("judging fitness", move || {
            Arc::clone(&service).judge_regularly()
        });
        self.tasks.extend([resize, jobs, judge]);
        systemd::status(&systemd::describe(&consensus));
        self.service.set_ready();
        Ok(consensus)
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
                    || simulated::machine().is_some_and(|it| it.compacts_often),
                snapshot_every: capacity.log(config.snapshot_every.0),
                retain: capacity.log(config.log_retain.0),
            },
        }
    }

    /// Opens log and state. It waits while the disk has no space for that.
    async fn open(
        &mut self,
        membership: &Membership,
        log_failure: watch::Sender<Option<String>>,
    ) -> Result<Opened, Failure> {
        self.service.set_stage(Stage::Loading);
        let mut wait = SpaceWait::new(self);
        let (files, log) = loop {
            match self.open_log(log_failure.clone()).await {
                Ok(opened) => break opened,
                Err(failure) => wait.after(failure).await?,
            }
        };
        // Before a repair, which could hide that entries are missing.
        self.check_log(membership, &log).await?;
        let engine = loop {
            match self.open_state(membership, &files, &log).await {
                Ok(engine) => break engine,
                Err(failure) => wait.after(failure).await?,
            }
        };
        self.engine = Some(Arc::clone(&engine));
        Ok(Opened { log, engine, files })
    }

    async fn open_log(
        &self,
        log_failure: watch::Sender<Option<String>>,
    ) -> Result<(SnapshotFiles, LogStore), Failure> {
        let path = self.directory.path().to_owned();
        let options = wal::Options {
            segment_bytes: Capacity::of(&path).file(self.config.log_segment.0) as u32,
            fsync: self.config.fsync == Fsync::Always,
        };
        let on_failure = Box::new(move |error: &io::Error| {
            log_failure.send_replace(Some(error.to_string()));
        });
        self.blocking(move || {
            let files = open::snapshot_files(&path)?;
            Ok((
                files,
                LogStore::open(path.join("wal"), options, on_failure)?,
            ))
        })
        .await
    }

    /// Works on the data directory on a thread that may block.
    pub(super) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let done = tokio::task::spawn_blocking(work).await;
        done.map_err(|error| Failure::io("open", self.directory.path())(error.into()))?
    }
}

/// Lets a start wait for disk space. A service manager would not repeat a start that has failed.
pub(super) struct SpaceWait {
    disk: Arc<Disk>,
    service: Arc<Service>,
    pause: Duration,
}

impl SpaceWait {
    /// A failed attempt may leave small files. So attempts need some free space, and get rarer.
    const MIN_FREE: u64 = 1 << 20;
    const MAX_PAUSE: Duration = Duration::from_secs(30);

    pub(super) fn new(node: &Node) -> Self {
        Self {
            disk: Arc::clone(&node.disk),
            service: Arc::clone(&node.service),
            pause: disk::RETRY_EVERY,
        }
    }

    /// Waits until another attempt may succeed. Returns the failure if it has another cause.
    pub(super) async fn after(&mut self, failure: Failure) -> Result<(), Failure> {
        if !failure.lacks_space() {
            return Err(failure);
        }
        tracing::warn!(error = %failure, "waiting for disk space");
        systemd::status("waits for disk space");
        self.service.set_stage(Stage::WaitingForSpace);
        tokio::time::sleep(self.pause).await;
        self.pause = Self::MAX_PAUSE.min(self.pause * 2);
        while self.disk.free() < Self::MIN_FREE {
            tokio::time::sleep(disk::RETRY_EVERY).await;
        }
        self.service.set_stage(Stage::Loading);
        Ok(())
    }
}
