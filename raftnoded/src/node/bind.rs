//! The first part of a start: it opens the data directory, the ports and the keys.

use std::sync::Arc;

use common::transport::HostPort;
use raftnoded_base::{
    limits::Scale,
    process::{
        disk::Disk,
        failure::{Failure, SETTINGS},
        memory,
        open_files::Files,
        owners::OwnerCheck,
        shell, tasks,
    },
    tls::{GivenCertificate, Keys, Origin},
};
use raftnoded_raft::{NodeInfo, NodeState, PeerServer};
use tokio::sync::watch;

use super::{
    Node,
    collision::{Wait, Wanted},
    ignored::ignored_settings,
    ports::Ports,
    systemd, vital,
};
use crate::{
    config::{self, Config, Fsync},
    data_dir::{
        compat,
        identity::{DataDirectory, Identity},
        open,
    },
    server::Server,
    service::{Bounds, LocalNode, Service, check_cluster_settings, open_audit_log},
};

impl Node {
    /// Opens the data directory and the ports, and answers from then on.
    pub(crate) async fn bind(config: Config) -> Result<Self, Failure> {
        // Ask the service manager to extend its start timeout until the member is ready.
        let ready = watch::Sender::new(false);
        tasks::essential("the service manager", systemd::start(ready.subscribe()));

        check_cluster_settings(&config.shared)
            .map_err(|error| Failure::new(SETTINGS, format!("--redis-databases: {error}")))?;

        // Lock the data directory, open the ports, and store the settings for the next start.
        check_new_member(&config)?;
        let directory = open_directory(&config).await?;
        let mut identity =
            directory.identity(config.name.as_deref(), &config.default_name, config.store)?;
        let ports = open_ports(&config).await?;
        let has_unsaved = save_settings(&config, &directory, &mut identity)?;

        // Open the certificate and the keys. `open_keys` may create a CA, so check first whether there already is one.
        let files = config.tls_cert.as_deref().zip(config.tls_key.as_deref());
        let certificate = files.map(|(certificate, key)| GivenCertificate::open(certificate, key));
        let certificate = certificate.transpose()?.map(Arc::new);
        let is_ca_given = config.ca.is_some() || Keys::has_authority(directory.path());
        let keys = open_keys(&config, &mut identity, &directory, &ports)?;
        vital::remember(&directory);

        if config.fsync == Fsync::Never {
            tracing::warn!("--fsync never: a power cut can lose acknowledged writes");
        }

        if let Some(file) = &config.audit_log {
            let cannot = format!("--audit-log: cannot open {}", file.display());
            let failure = |error| Failure::new(SETTINGS, format!("{cannot}: {error}"));
            open_audit_log(file).map_err(failure)?;
        }

        // Create the service, and the server that passes the requests of clients to it.
        let reserve = config.disk_reserve.map(|size| size.0);
        let disk =
            Disk::new(directory.path(), reserve).map_err(Failure::io("use", directory.path()))?;
        let service = Service::new(LocalNode {
            ignored_settings: ignored_settings(&config, &identity.name, keys.as_deref()),
            certificate: certificate.clone(),
            name: identity.name.clone(),
            client_address: ports.client_address.clone(),
            redis_address: ports.redis_address(config.listen),
            peer_address: ports.peer_address.clone(),
            keys: keys.clone(),
            store: identity.store,
            disk: Arc::clone(&disk),
            required: directory.clone(),
            bounds: bounds(&config),
            config: config.clone(),
        });

        let owners = owner_check(&config, &ports);
        let server = Server::new(Arc::clone(&service), &config, owners.clone())?;

        // `node` is the description of this process that other nodes get.
        let node = describe(&config, &identity, &ports, keys.as_deref());

        // Watch the free space and the files of the given certificate in the background.
        let mut tasks = vec![tasks::restarting("disk space", &disk, Disk::watch)];
        let reload = |given| tasks::restarting("--tls-cert", given, GivenCertificate::watch_files);
        tasks.extend(certificate.as_ref().map(reload));

        // Start to answer clients and other nodes.
        Ok(Self {
            clients: server.serve(ports.clients, ports.special),
            peers: PeerServer::start(ports.peers, node, keys.clone(), owners, directory.clone())?,
            keys,
            has_new_ca: !is_ca_given && Keys::has_authority(directory.path()),
            ready,
            config,
            directory,
            identity,
            service,
            engine: None,
            tasks,
            disk,
            has_unsaved,
        })
    }
}

/// Checks the settings of a node that belongs to no cluster yet, before it creates any file.
fn check_new_member(config: &Config) -> Result<(), Failure> {
    let found = compat::read_identity(&config.data_dir)?;
    if found.is_some_and(|identity| identity.membership.is_some()) {
        return Ok(());
    }
    // A member cannot change its store.
    open::check_store(config.store.unwrap_or_default())?;
    if config.may_create_cluster() {
        return Ok(());
    }
    let mut flags = vec![shell::data_dir(&config.data_dir)];
    flags.extend(config.name.as_ref().map(|name| shell::flag("name", name)));
    flags.extend(config.store.map(|store| format!("--store {store}")));
    let message = format!(
        "{} belongs to no cluster yet. This member can be reached from other machines, so it \
         does not create a cluster unless you say so. If it had data before, check --data-dir. \
         Otherwise choose one: --peers n1=HOST:PORT,n2=HOST:PORT,... creates a cluster of these \
         members, --join HOST:PORT joins an existing one, --wait waits for `raftctl members \
         add`, and `raftnoded init {}` creates a new cluster of one. A new cluster is secured, \
         with TLS and tokens, unless you start it with --insecure",
        config.data_dir.display(),
        flags.join(" ")
    );
    Err(Failure::new(SETTINGS, message))
}

/// Locks the data directory, and converts it if it has an old format.
async fn open_directory(config: &Config) -> Result<Arc<DataDirectory>, Failure> {
    let mut wait = Wait::new(config, Wanted::Directory);
    loop {
        let (path, segment_bytes) = (config.data_dir.clone(), config.log_segment.0 as u32);
        let opening = common::task::blocking(move || {
            let Some(directory) = DataDirectory::try_open(&path)? else {
                return Ok(None);
            };
            directory.discard_draft();
            compat::convert_in_place(&directory, segment_bytes).map(|()| Some(directory))
        });
        let opened = opening.await;
        match opened.map_err(|error| Failure::io("open", &config.data_dir)(error.into()))?? {
            Some(directory) => return Ok(Arc::new(directory)),
            None => wait.pause().await?,
        }
    }
}

async fn open_ports(config: &Config) -> Result<Ports, Failure> {
    let mut wait = Wait::new(config, Wanted::Ports);
    loop {
        match Ports::try_open(config).await? {
            Some(ports) => return Ok(ports),
            None => wait.pause().await?,
        }
    }
}

/// Stores the addresses and the settings. Returns whether a full disk has prevented that.
fn save_settings(
    config: &Config,
    directory: &DataDirectory,
    identity: &mut Identity,
) -> Result<bool, Failure> {
    let (addresses, mut has_unsaved) = (Some(config.addresses()), false);
    if identity.addresses != addresses {
        identity.addresses = addresses;
        match directory.write(identity) {
            Err(failure) if failure.lacks_space() => has_unsaved = true,
            written => written?,
        }
    }
    if let Err(error) = config.lasting.write(&config.data_dir) {
        tracing::warn!(%error, "cannot store the settings for the next start");
        has_unsaved |= error.lacks_space();
    }
    Ok(has_unsaved)
}

/// Opens the keys of a member of a closed cluster, and notes that it is closed.
fn open_keys(
    config: &Config,
    identity: &mut Identity,
    directory: &DataDirectory,
    ports: &Ports,
) -> Result<Option<Arc<Keys>>, Failure> {
    if !config.closed {
        return Ok(None);
    }

    // A cluster that was just restored or recovered may still create its keys. Any other one knows this member by its key.
    let closed = identity.membership.as_ref().filter(|known| known.closed);
    let established = closed.filter(|known| !known.alone || known.log_begun);
    if let Some(known) = established {
        let own = known.keys.iter().find(|(id, _)| *id == known.node_id);
        let expected = own.filter(|_| !known.is_solitary()).map(|(_, key)| *key);
        Keys::require_member_key(directory.path(), expected)?;
    }

    let is_stored =
        established.is_some() || (closed.is_some() && Keys::has_authority(directory.path()));
    let origin = match (&config.join_token, &config.ca) {
        _ if is_stored => Origin::Stored,
        (Some(token), _) if config.peers.is_none() || config.ca.is_none() => {
            Origin::Cluster(token.ca())
        }
        (_, Some(path)) => Origin::File(path.clone()),
        (_, None) => Origin::New,
    };
    let addresses = [&ports.client_address, &ports.peer_address];
    let parsed = addresses
        .into_iter()
        .filter_map(|address| HostPort::parse(address));
    let mut names = Vec::from_iter(parsed.map(|address| address.host().to_owned()));
    names.extend(["localhost", "127.0.0.1", "::1"].map(str::to_owned));
    names.push(config::host_name());
    names.extend(config.tls_name.iter().flat_map(|given| given.0.clone()));
    names.sort();
    names.dedup();
    let token = config.join_token.clone();
    let keys = Keys::open(
        directory.path(),
        origin,
        token,
        &ports.client_address,
        names,
    )?;
    let members = identity.membership.iter().flat_map(|it| &it.keys);
    keys.credentials().set_members(members.map(|it| it.1));

    if let Some(membership) = identity.membership.as_mut().filter(|it| !it.closed) {
        membership.closed = true;
        directory.write(identity)?;
    }
    Ok(Some(Arc::new(keys)))
}

/// Decides which accounts of this machine the ports serve.
fn owner_check(config: &Config, ports: &Ports) -> OwnerCheck {
    if config.closed || config.insecure {
        return OwnerCheck::default();
    }

    // Any other member listens only on loopback, so each of its clients has an account here.
    let check = ports.clients.local_addr().and_then(OwnerCheck::own_account);
    check.unwrap_or_else(|error| {
        tracing::warn!(
            %error,
            "the kernel cannot name the owner of a connection, so every account of this machine has all rights; \
             a secured cluster (--ca) requires tokens"
        );
        OwnerCheck::default()
    })
}

/// Returns the limits of requests. The limit of open files may lower that of connections.
fn bounds(config: &Config) -> Bounds {
    let (wanted, limit) = (config.max_connections as usize, Files::of_process().clients);
    if wanted > limit {
        tracing::warn!(
            wanted,
            limit,
            "--max-connections lowered: the limit of open files is too low (ulimit -n, LimitNOFILE)"
        );
    }
    Bounds {
        max_value_bytes: config.lasting.options.shared().max_value_bytes() as usize,
        max_connections: wanted.min(limit),
        max_in_flight: config.max_in_flight as usize,
        scale: Scale::new(memory::factor(memory::available(), config.max_memory.0)),
    }
}

/// Describes this process to other nodes.
fn describe(config: &Config, identity: &Identity, ports: &Ports, keys: Option<&Keys>) -> NodeInfo {
    let membership = identity.membership.as_ref();
    NodeInfo {
        name: identity.name.clone(),
        incarnation: identity.incarnation,
        boot: rand::random(),
        client_address: ports.client_address.clone(),
        peer_address: ports.peer_address.clone(),
        learner: config.learner,
        replaces: membership.map(|it| it.replaces).filter(|id| *id != 0),
        key: keys.map(Keys::key),
        token: None,
        state: membership.map_or(NodeState::Starting, |membership| NodeState::Member {
            cluster_id: membership.cluster_id,
            id: membership.node_id,
            members: Vec::new(),
            highest_id: 0,
        }),
    }
}
