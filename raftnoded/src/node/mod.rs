//! Opens everything in order, connects it, and stops it in order.
//!
//! Start: lock the data directory, open both ports, form or join a cluster if there is none yet,
//! ask other nodes whether this member may take part, open log and state, and start consensus. So
//! clients get a reply from the beginning, and members can start in any order. A member is ready
//! when it knows a leader.
//!
//! Stop: send waiting clients away, reject new requests, hand leadership over, finish the current requests, stop consensus,
//! and close the files. The member stays in the membership. One that has found damage stops in the same way, and
//! [repairs](repair) its state at the next start.

mod cluster;
mod repair;
mod systemd;
mod tokens;
mod upkeep;

use std::{
    io,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::FutureExt;
use tokio::{net::TcpListener, sync::watch};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    config::{self, Config, Fsync, Store, remembered},
    data_dir::{
        compat,
        identity::{DataDirectory, Identity, Membership, RELEASE_TIMEOUT, RETRY_EVERY},
        open::{self, Opened},
    },
    engine::Engine,
    hub::Hub,
    limits::Scale,
    process::{
        connections::Connections,
        disk::{self, Capacity, Disk},
        failure::{Failure, PORT, SETTINGS},
        memory,
        open_files::Files,
        shell, simulated, tasks,
    },
    raft::{
        Compaction, Consensus, FreeSpace, MemorySpace, NodeInfo, NodeState, PeerServer, Settings,
        clock,
        log::LogStore,
        machine::{Machine, files::SnapshotFiles},
    },
    server::Server,
    service::{
        Bounds, LocalNode, Protocol, Replica, Service, Stage, adds_data, check_name, open_audit_log,
    },
    state_machine,
    tls::{self, GivenCertificate, Keys, Origin},
    wal,
};

/// How long current requests may take when the member stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the handover of leadership may take when the member stops.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before a restart for lack of space, which may be needed again at once.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// Why a node has ended without a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Stopped,
    /// It has found damage, and must start again to repair its state.
    Damaged,
    /// A sync or RocksDB has found no space, and can only continue after the files are opened again.
    OutOfSpace,
}

/// A node with open ports.
pub(crate) struct Node {
    config: Config,
    directory: Arc<DataDirectory>,
    identity: Identity,
    /// The keys of this member, if the cluster is closed.
    keys: Option<Arc<Keys>>,
    /// Whether this start has created the CA of the cluster.
    has_new_ca: bool,
    service: Arc<Service>,
    clients: Connections,
    peers: PeerServer,
    /// Whether the member has known a leader.
    ready: watch::Sender<bool>,
    disk: Arc<Disk>,
    /// Whether a full disk has kept the identity or the settings from being stored.
    has_unsaved: bool,
    /// The state, once it is open.
    engine: Option<Arc<dyn Engine>>,
    /// Background tasks, which end with the node.
    tasks: Vec<AbortOnDropHandle<()>>,
}

impl Node {
    /// Opens the data directory and the ports, and answers from then on.
    pub(crate) async fn bind(config: Config) -> Result<Self, Failure> {
        let ready = watch::Sender::new(false);
        tasks::essential("the service manager", systemd::start(ready.subscribe()));
        let found = compat::read_identity(&config.data_dir)?;
        let is_new = found.is_none_or(|identity| identity.membership.is_none());
        if is_new {
            // A member cannot change its store.
            open::check_store(config.store.unwrap_or_default())?;
        }
        if is_new && !config.may_create_cluster() {
            let message = format!(
                "{} belongs to no cluster yet. This member can be reached from other machines, so it \
                 does not create a cluster unless you say so. If it had data before, check --data-dir. \
                 Otherwise choose one: --peers n1=HOST:PORT,n2=HOST:PORT,... creates a cluster of these \
                 members, --join HOST:PORT joins an existing one, --wait waits for `raftctl members \
                 add`, and `raftnoded init {}` creates a new cluster of one. A new cluster is secured, \
                 with TLS and tokens, unless you start it with --insecure",
                config.data_dir.display(),
                new_member_flags(&config)
            );
            return Err(Failure::new(SETTINGS, message));
        }
        let path = config.data_dir.clone();
        let segment_bytes = config.log_segment.0 as u32;
        let opening = tokio::task::spawn_blocking(move || {
            let directory = DataDirectory::open(&path)?;
            compat::convert_in_place(&directory, segment_bytes).map(|()| directory)
        });
        let directory = opening
            .await
            .map_err(|error| Failure::io("open", &config.data_dir)(error.into()))??;
        let directory = Arc::new(directory);
        let mut identity =
            directory.identity(config.name.as_deref(), &config.default_name, config.store)?;
        let client_listener = listen(config.listen, "listen").await?;
        let mut special_listeners = Vec::new();
        for (address, setting, protocol) in [
            (config.http_listen, "http-listen", Protocol::Http),
            (config.health_listen, "health-listen", Protocol::Health),
            (config.redis_listen, "redis-listen", Protocol::Redis),
        ] {
            if let Some(address) = address {
                special_listeners.push((listen(address, setting).await?, protocol));
            }
        }
        let peer_listener = listen(config.peer_listen, "peer-listen").await?;
        let addresses = Some(config.addresses());
        let mut has_unsaved = false;
        if identity.addresses != addresses {
            identity.addresses = addresses;
            match directory.write(&identity) {
                Err(failure) if failure.lacks_space() => has_unsaved = true,
                written => written?,
            }
        }
        if let Err(error) = remember_settings(&config) {
            tracing::warn!(%error, "cannot store the settings for the next start");
            has_unsaved |= error.lacks_space();
        }
        let client_address = advertised(config.advertise.as_ref(), &client_listener);
        let peer_address = advertised(config.peer_advertise.as_ref(), &peer_listener);
        let redis_address = special_listeners
            .iter()
            .find(|(_, protocol)| *protocol == Protocol::Redis)
            .and_then(|(listener, _)| listener.local_addr().ok())
            .map(|own| advertised_beside(own, config.listen, &client_address));
        let files = config.tls_cert.as_deref().zip(config.tls_key.as_deref());
        let certificate = files.map(|(certificate, key)| GivenCertificate::open(certificate, key));
        let certificate = certificate.transpose()?.map(Arc::new);
        let is_ca_given = config.ca.is_some() || Keys::has_authority(directory.path());
        let keys = open_keys(
            &config,
            &mut identity,
            &directory,
            &client_address,
            &peer_address,
        )?;
        if config.fsync == Fsync::Never {
            tracing::warn!("--fsync never: a power cut can lose acknowledged writes");
        }
        if let Some(file) = &config.audit_log {
            open_audit_log(file).map_err(|error| {
                let file = file.display();
                Failure::new(
                    SETTINGS,
                    format!("--audit-log: cannot open {file}: {error}"),
                )
            })?;
        }
        let reserve = config.disk_reserve.map(|size| size.0);
        let disk =
            Disk::new(directory.path(), reserve).map_err(Failure::io("use", directory.path()))?;
        let service = Service::new(LocalNode {
            certificate: certificate.clone(),
            name: identity.name.clone(),
            client_address: client_address.clone(),
            redis_address,
            peer_address: peer_address.clone(),
            keys: keys.clone(),
            store: identity.store,
            disk: Arc::clone(&disk),
            required: directory.clone(),
            bounds: Bounds {
                max_value_bytes: config.max_value_bytes.0 as usize,
                max_connections: affordable_connections(config.max_connections as usize),
                max_in_flight: config.max_in_flight as usize,
                scale: Scale::new(memory::factor(memory::available(), config.max_memory.0)),
            },
            config: config.clone(),
        });
        for name in &config.redis_databases.0 {
            check_name(name)
                .map_err(|error| Failure::new(SETTINGS, format!("--redis-databases: {error}")))?;
        }
        let server = Server::new(Arc::clone(&service), &config)?;
        let membership = identity.membership.as_ref();
        let node = NodeInfo {
            name: identity.name.clone(),
            incarnation: identity.incarnation,
            boot: rand::random(),
            client_address,
            peer_address,
            learner: config.learner,
            replaces: membership.map(|it| it.replaces).filter(|id| *id != 0),
            key: keys.as_deref().map(Keys::key),
            token: None,
            state: membership.map_or(NodeState::Starting, |membership| NodeState::Member {
                cluster_id: membership.cluster_id,
                id: membership.node_id,
                members: Vec::new(),
                highest_id: 0,
            }),
        };
        let watched = Arc::clone(&disk);
        let disk_watch = tasks::restarting("disk space", move || Arc::clone(&watched).watch());
        let certificate_watch = certificate
            .map(|it| tasks::restarting("--tls-cert", move || Arc::clone(&it).watch_files()));
        Ok(Self {
            clients: server.serve(client_listener, special_listeners),
            peers: PeerServer::start(peer_listener, node, keys.clone(), directory.clone())?,
            keys,
            has_new_ca: !is_ca_given && Keys::has_authority(directory.path()),
            ready,
            config,
            directory,
            identity,
            service,
            engine: None,
            tasks: certificate_watch.into_iter().chain([disk_watch]).collect(),
            disk,
            has_unsaved,
        })
    }

    /// Describes this process to others.
    pub(crate) fn info(&self) -> &NodeInfo {
        self.peers.node()
    }

    /// Returns a flag that becomes true when the member first knows a leader.
    pub(crate) fn ready(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Runs until `shutdown` is true, or until a fault.
    pub(crate) async fn run(mut self, shutdown: watch::Receiver<bool>) -> Result<Ending, Failure> {
        match self.serve(shutdown.clone()).await {
            Err(failure) if is_out_of_space(&failure) => {
                tracing::warn!(error = %failure, "restarting for lack of disk space");
                self.service.drain(Duration::ZERO).await;
                self.close().await;
                tokio::time::sleep(RESTART_PAUSE).await;
                let is_stopped = *shutdown.borrow();
                (!is_stopped).then_some(Ending::OutOfSpace).ok_or(failure)
            }
            ended => ended,
        }
    }

    async fn serve(&mut self, mut shutdown: watch::Receiver<bool>) -> Result<Ending, Failure> {
        let is_stopped = shutdown.clone();
        let stop = async move {
            if shutdown.wait_for(|stop| *stop).await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        tokio::pin!(stop);
        let (log_failure, mut log_failed) = watch::channel(None);
        let started = tokio::select! {
            () = &mut stop => {
                self.service.drain(Duration::ZERO).await;
                self.close().await;
                return Ok(Ending::Stopped);
            }
            started = self.start(log_failure) => started,
        };
        let engine = self.engine.clone();
        let damage = || engine.as_ref()?.damage();
        let consensus = match started {
            Ok(consensus) => consensus,
            Err(failure) => {
                self.damage_files().begin(&damage().ok_or(failure)?)?;
                return Ok(Ending::Damaged);
            }
        };
        let (observed, ready) = (consensus.clone(), self.ready.clone());
        let observer = tasks::restarting("logging elections", move || {
            observe(observed.clone(), ready.clone())
        });
        let service = Arc::clone(&self.service);
        let measured = tasks::restarting("quotas", move || Arc::clone(&service).measure_quotas());
        // Until the end: a backup that is interrupted removes what it has uploaded.
        let service = Arc::clone(&self.service);
        let _backups = tasks::restarting("backups", move || Arc::clone(&service).make_backups());

        let failure = tokio::select! {
            () = stop => None,
            reason = consensus.must_stop() => Some(self.stopped_by(reason)),
            never = self.note_members(&consensus) => match never {},
            reason = consensus.stopped() => {
                damage().is_none().then(|| Failure::new(1, format!("consensus stopped: {reason}")))
            }
            () = repair::damage_found(engine.as_deref()) => None,
            () = consensus.resume_store() => {
                consensus.hand_over(None, HAND_OVER_TIMEOUT).await;
                Some(Failure::new(1, "RocksDB has stopped: disk quota exceeded"))
            }
            Ok(_) = log_failed.wait_for(Option::is_some) => None,
        };
        drop((observer, measured));
        // A failed write to the log is often the cause of the other failures.
        if let Some(reason) = &*log_failed.borrow() {
            return Err(Failure::log(reason));
        }
        if let Some(failure) = failure {
            return Err(failure);
        }
        let damage = damage();
        if let Some(damage) = &damage {
            tracing::error!(damage, "stopping for a repair");
        } else {
            tracing::info!("stopping");
            systemd::stopping();
        }
        let draining = self.service.drain(DRAIN_TIMEOUT);
        let handing_over = async {
            consensus.hand_over(None, HAND_OVER_TIMEOUT).await;
            // The damage may have stopped consensus. The others elect a leader as soon as this port is closed.
            if damage.is_some() {
                self.peers.shutdown().await;
            }
        };
        tokio::join!(draining, handing_over);
        self.close().await;
        consensus.shutdown().await.map_err(Failure::log)?;
        self.note_end(consensus.log());
        if let Some(damage) = damage {
            self.damage_files().begin(&damage)?;
            if !*is_stopped.borrow() {
                return Ok(Ending::Damaged);
            }
        }
        tracing::info!("stopped");
        Ok(Ending::Stopped)
    }

    async fn close(&self) {
        self.clients.close().await;
        self.peers.shutdown().await;
    }

    /// Finds the cluster, opens log and state, and starts consensus. `log_failure` gets the reason
    /// if the log can no longer be written.
    async fn start(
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
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let done = tokio::task::spawn_blocking(work).await;
        done.map_err(|error| Failure::io("open", self.directory.path())(error.into()))?
    }
}

/// Returns the flags with which `init` prepares the directory for a start with these settings.
fn new_member_flags(config: &Config) -> String {
    let mut flags = vec![shell::data_dir(&config.data_dir)];
    flags.extend(config.name.as_ref().map(|name| shell::flag("name", name)));
    flags.extend(config.store.map(|store| format!("--store {store}")));
    flags.join(" ")
}

/// Stores the settings for a later start without any.
fn remember_settings(config: &Config) -> Result<(), Failure> {
    let dropped = remembered::replace(&config.data_dir, &config.lasting)?.join(", ");
    if !dropped.is_empty() {
        tracing::warn!(dropped, "this start lacks settings of the last one");
    }
    Ok(())
}

/// Returns whether a full disk has caused a failure. openraft and the log pass on only the message of an error.
fn is_out_of_space(failure: &Failure) -> bool {
    let message = failure.to_string();
    // Other messages quote a key or a path of the user, which may have any words.
    let is_ours = failure.exit_code == 1 && !message.contains("damaged data in");
    failure.lacks_space() || (is_ours && disk::names_lack_of_space(&message))
}

/// Lets a start wait for disk space. A service manager would not repeat a start that has failed.
struct SpaceWait {
    disk: Arc<Disk>,
    service: Arc<Service>,
    pause: Duration,
}

impl SpaceWait {
    /// A failed attempt may leave small files. So attempts need some free space, and get rarer.
    const MIN_FREE: u64 = 1 << 20;
    const MAX_PAUSE: Duration = Duration::from_secs(30);

    fn new(node: &Node) -> Self {
        Self {
            disk: Arc::clone(&node.disk),
            service: Arc::clone(&node.service),
            pause: disk::RETRY_EVERY,
        }
    }

    /// Waits until another attempt may succeed. Returns the failure if it has another cause.
    async fn after(&mut self, failure: Failure) -> Result<(), Failure> {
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

/// Opens the keys of a member of a closed cluster, and notes that it is closed.
fn open_keys(
    config: &Config,
    identity: &mut Identity,
    directory: &DataDirectory,
    client_address: &str,
    peer_address: &str,
) -> Result<Option<Arc<Keys>>, Failure> {
    if !config.closed {
        return Ok(None);
    }
    let is_stored = identity.membership.as_ref().is_some_and(|membership| {
        // A restored cluster has no CA yet.
        let is_new = membership.alone && !membership.log_begun;
        membership.closed && (!is_new || Keys::has_authority(directory.path()))
    });
    let origin = match (&config.join_token, &config.ca) {
        _ if is_stored => Origin::Stored,
        (Some(token), _) if config.peers.is_none() => Origin::Cluster(token.ca()),
        (_, Some(path)) => Origin::File(path.clone()),
        (_, None) => Origin::New,
    };
    let host = |address: &str| {
        let (host, _) = address.rsplit_once(':')?;
        Some(host.trim_matches(['[', ']']).to_owned())
    };
    let mut names: Vec<String> = [client_address, peer_address]
        .into_iter()
        .filter_map(host)
        .collect();
    names.extend(["localhost", "127.0.0.1", "::1"].map(str::to_owned));
    names.push(config::host_name());
    names.extend(
        config
            .tls_name
            .iter()
            .flat_map(|names| names.0.iter().cloned()),
    );
    names.sort();
    names.dedup();
    let token = config.join_token.clone();
    let keys = Keys::open(directory.path(), origin, token, client_address, names)?;
    let members = identity.membership.iter().flat_map(|it| &it.keys);
    keys.credentials().set_members(members.map(|it| it.1));
    // An operator who replaces a leaked CA must not believe that this setting has done it.
    if let Some(path) = config.ca.as_ref().filter(|it| is_stored && it.is_file())
        && tls::read_authority(path, &[]).is_ok_and(|(ca, _)| ca != keys.ca())
    {
        tracing::warn!(
            file = %path.display(),
            "--ca is ignored, because this member has another CA in tls/ca.key; to change the CA, replace that file"
        );
    }
    if let Some(membership) = identity.membership.as_mut().filter(|it| !it.closed) {
        membership.closed = true;
        directory.write(identity)?;
    }
    Ok(Some(Arc::new(keys)))
}

/// Binds a port. Another process gets some seconds to release it.
async fn listen(address: SocketAddr, setting: &str) -> Result<TcpListener, Failure> {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    let mut logged = false;
    loop {
        match TcpListener::bind(address).await {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {
                if !logged {
                    tracing::info!(%address, "waiting for another process to release the port");
                    logged = true;
                }
                tokio::time::sleep(RETRY_EVERY).await;
            }
            bound => {
                return bound.map_err(|error| {
                    let message = format!(
                        "cannot listen on {address}: {error}; is another raftnoded running? Give \
                         another --{setting}. {}",
                        crate::data_dir::identity::SECOND_NODE
                    );
                    Failure::new(PORT, message)
                });
            }
        }
    }
}

/// Limits the client connections to what the limit of open files allows.
fn affordable_connections(wanted: usize) -> usize {
    let limit = Files::of_process().clients;
    if wanted > limit {
        tracing::warn!(
            wanted,
            limit,
            "--max-connections lowered: the limit of open files is too low \
             (ulimit -n, LimitNOFILE)"
        );
    }
    wanted.min(limit)
}

/// Returns the given address, or the real one of a listener: its port may have been 0.
fn advertised(given: Option<&String>, listener: &TcpListener) -> String {
    let real = listener.local_addr().map(|address| address.to_string());
    given.cloned().unwrap_or_else(|| real.unwrap_or_default())
}

/// Returns the address of a further port. It has the advertised host of the client port, unless it has its own.
fn advertised_beside(own: SocketAddr, listen: SocketAddr, client_address: &str) -> String {
    match client_address.rsplit_once(':') {
        Some((host, _)) if own.ip().is_unspecified() || own.ip() == listen.ip() => {
            format!("{host}:{}", own.port())
        }
        _ => own.to_string(),
    }
}

/// Logs every new leader, and tells the service manager the state.
async fn observe(consensus: Consensus, ready: watch::Sender<bool>) {
    let mut last = (None, 0);
    let mut told = String::new();
    loop {
        let state = systemd::describe(&consensus);
        if state != told {
            systemd::status(&state);
            told = state;
        }
        let view = consensus.view();
        if view.leader.is_some() {
            ready.send_if_modified(|ready| !std::mem::replace(ready, true));
        }
        let (term, index) = (view.term, view.last_log);
        if (view.leader, term) != last {
            match view.leader {
                Some(leader) => tracing::info!(leader, term, index, "leader elected"),
                None => tracing::warn!(term, index, "no leader"),
            }
            last = (view.leader, term);
        }
        consensus
            .leader_changed(view.leader, Duration::from_secs(1))
            .await;
    }
}
