//! Tests of connected parts, without a server or a `Service`.

use std::{path::Path, sync::Arc, time::Duration};

use common::{
    Error,
    protocol::{Command, Outcome, Query, QueryReply},
    token::{Token, TokenKind},
    types::{Consistency, Cursor, Get, Put, WatchRequest, WatchTarget},
};
use raftnoded_base::{
    engine::{Batch, Engine, Memory},
    limits::Scale,
    process::{disk::Disk, memory, owners::OwnerCheck},
    tls::{Keys, Origin},
    wal,
};
use raftnoded_raft::{
    Compaction, FreeSpace, MemorySpace, NodeInfo, NodeState, PeerServer, RaftMember, RequiredLevel,
    Settings, clock,
    log::LogStore,
    machine::Machine,
    types::{MemberId, MemberInfo, TargetRole},
};
use raftnoded_state::{hub::Hub, state_machine};
use tokio::net::TcpListener;

use super::{joined::Joined, local::LocalParts};
use crate::{
    config::{Config, Options, Store},
    data_dir::{identity::DataDirectory, open},
    service::{
        Bounds, Call, Caller, Identity, LocalNode, Protocol, Replica, access::login::Claim,
        adds_data,
    },
};

const CLUSTER: u128 = 1;
const MIB: u64 = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(30);

/// The address that the status shows. Nothing connects to it.
const ADDRESS: &str = "127.0.0.1:1";

fn node(path: &Path) -> LocalNode {
    let options = Options {
        data_dir: Some(path.to_owned()),
        ..Options::default()
    };
    let directory = DataDirectory::try_open(path)
        .unwrap()
        .expect("the directory is not in use");
    directory.raise(state_machine::SUPPORTED_LEVEL).unwrap();

    LocalNode {
        config: Config::new(&options).unwrap(),
        ignored_settings: Vec::new(),
        name: "a".to_owned(),
        client_address: ADDRESS.to_owned(),
        redis_address: None,
        peer_address: ADDRESS.to_owned(),
        keys: None,
        certificate: None,
        store: Store::Memory,
        disk: Disk::new(path, Some(MIB)).unwrap(),
        required: Arc::new(directory),
        bounds: Bounds {
            max_value_bytes: MIB as usize,
            max_connections: 10,
            max_in_flight: 10,
            scale: Scale::SMALL,
        },
    }
}

/// Starts consensus for a new cluster that has only this member.
async fn found_cluster(node: &LocalNode, path: &Path) -> (Replica, PeerServer) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();

    let member = MemberId {
        cluster: CLUSTER,
        node: 1,
        incarnation: 1,
    };
    let info = NodeInfo {
        name: node.name.clone(),
        incarnation: member.incarnation,
        boot: 1,
        client_address: address.clone(),
        peer_address: address.clone(),
        learner: false,
        replaces: None,
        key: None,
        token: None,
        state: NodeState::Starting,
    };
    let required = Arc::clone(&node.required);
    let peers = PeerServer::start(listener, info, None, OwnerCheck::default(), required).unwrap();

    let options = wal::Options {
        segment_bytes: 4 << 20,
        fsync: false,
    };
    let log = LogStore::open(path.join("wal"), options, Box::new(|_| {})).unwrap();
    log.set_owner(member).await.unwrap();

    let engine: Arc<dyn Engine> = Arc::new(Memory::new());
    let mut batch = Batch::new(&*engine);
    state_machine::initialize(&mut batch).unwrap();
    engine.write(batch.into_writes()).unwrap();

    let files = open::snapshot_files(path).unwrap();
    let hub = Hub::new(MIB as usize, 0);
    let machine = Machine::new(
        Arc::clone(&engine),
        CLUSTER,
        files.clone(),
        true,
        clock::monotonic(),
        hub.clone(),
    );
    let memory = MemorySpace::new(
        Arc::clone(&engine),
        node.config.max_memory.0,
        memory::available(),
    );
    let space = FreeSpace::new(Arc::clone(&node.disk), log.clone(), memory, adds_data);

    let settings = Settings {
        member,
        boot: 1,
        client_address: address.clone(),
        peer_address: address.clone(),
        hints: Vec::new(),
        keys: None,
        member_keys: Vec::new(),
        heartbeat: node.config.heartbeat.0,
        election_timeout: node.config.election_timeout.0,
        append_in_flight: 1,
        compaction: Compaction {
            incremental: false,
            snapshot_every: MIB,
            retain: MIB,
        },
    };
    let raft = RaftMember::start(settings, log, machine.unwrap(), files, space, &peers)
        .await
        .unwrap();

    let founder = MemberInfo {
        name: node.name.clone(),
        incarnation: member.incarnation,
        client_address: address.clone(),
        peer_address: address.clone(),
        target: TargetRole::Voter,
        key: None,
    };
    let consensus = Arc::clone(raft.consensus());
    consensus.initialize(vec![founder]).await.unwrap();

    let replica = Replica {
        cluster_id: CLUSTER,
        raft,
        consensus,
        engine,
        hub,
        dead_tokens: Vec::new(),
    };
    (replica, peers)
}

/// The parts of a member that is alone in its cluster.
struct Alone {
    local: LocalParts,
    joined: Joined,
    peers: PeerServer,
}

impl Alone {
    async fn start(path: &Path) -> Self {
        let local = LocalParts::assemble(node(path));
        let (replica, peers) = found_cluster(&local.node, path).await;

        let joined = Joined::assemble(&local, Arc::new(replica));
        local.lifecycle.join(&joined.replica);
        local.lifecycle.set_ready();
        Self {
            local,
            joined,
            peers,
        }
    }

    async fn stop(self) {
        self.local.lifecycle.close();
        self.peers.shutdown().await;
        self.joined.replica.consensus.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_and_a_watch_see_a_write() {
    let directory = tempfile::tempdir().unwrap();
    let member = Alone::start(directory.path()).await;
    let Joined {
        writes,
        reads,
        watcher,
        ..
    } = &member.joined;
    let call = Call::new(Identity::Cluster, TIMEOUT);

    let put = Command::from(Put::new("n", "k", "v"));
    let Outcome::Put(written) = writes.write(&call, &put).await.unwrap() else {
        panic!("a put has another outcome");
    };

    let get = Query::from(Get::new("n", "k"));
    let reading = reads.read(&call, Consistency::Linearizable, &get);
    let QueryReply::Entry(found) = reading.await.unwrap() else {
        panic!("a get has another reply");
    };
    assert_eq!(found.entry.unwrap().revision, written.revision);

    // The watch may reply without events if the hub does not have them yet.
    member.joined.catch_up.current_hub().await.unwrap();
    let watch = WatchRequest {
        namespace: "n".to_owned(),
        target: WatchTarget::Key("k".into()),
        from: Cursor::at(written.revision),
        previous: false,
        keys_only: false,
        max_wait: TIMEOUT,
    };
    let events = watcher.watch(&call, watch).await.unwrap().events;
    assert_eq!(events.last().unwrap().revision, written.revision);

    member.stop().await;
}

/// A cycle among the parts would keep the engine and the files of a member that has stopped.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_part_or_job_outlives_its_member() {
    let directory = tempfile::tempdir().unwrap();
    let member = Alone::start(directory.path()).await;
    let replica = Arc::downgrade(&member.joined.replica);

    let mut jobs = member.joined.spawn_tasks();
    jobs.push(member.joined.spawn_backups());
    member.joined.catch_up.wait().await.unwrap();
    drop(jobs);
    member.stop().await;

    // An aborted task drops its parts a moment later.
    let released = async {
        while replica.strong_count() > 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    assert!(tokio::time::timeout(TIMEOUT, released).await.is_ok());
}

#[tokio::test]
async fn a_member_reports_its_status_before_it_has_joined() {
    let directory = tempfile::tempdir().unwrap();
    let local = LocalParts::assemble(node(directory.path()));

    let status = local.status.status();
    assert_eq!((status.name.as_str(), status.ready), ("a", false));
    assert!(local.status.check_live().is_ok());
    assert!(local.status.check_ready(true).is_err());

    let of_namespaces = local.metrics.of_namespaces("").await;
    assert_eq!(of_namespaces, Err(local.lifecycle.not_started()));
}

#[tokio::test]
async fn a_closed_cluster_needs_tls_and_the_token_of_a_client() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = node(directory.path());
    let names = vec!["localhost".to_owned()];
    let keys = Keys::open(directory.path(), Origin::New, None, ADDRESS, names).unwrap();
    let ca = keys.ca();
    node.keys = Some(Arc::new(keys));
    let logins = LocalParts::assemble(node).logins;

    let examine = |is_encrypted, kind: Option<TokenKind>| {
        let caller = Caller {
            address: None,
            protocol: Protocol::Http,
            is_encrypted,
            key: None,
            refusal: None,
        };
        logins.examine(caller, kind.map(|kind| Ok(Token::generate(kind, ca))))
    };

    let accepted = examine(true, Some(TokenKind::Client));
    assert!(matches!(accepted, Ok(Some(Claim::Token(..)))));
    for refused in [
        examine(false, Some(TokenKind::Client)),
        examine(true, Some(TokenKind::Join)),
        examine(true, None),
    ] {
        assert!(matches!(refused, Err(Error::Unauthenticated { .. })));
    }
}
