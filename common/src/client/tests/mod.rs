//! Tests the client with fake members that misbehave, over real sockets.

mod clusters;
mod exactly_once;
mod local;
mod stale;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{SinkExt, StreamExt, future::join_all};
use parking_lot::Mutex;
use tarpc::{ClientMessage, Response};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::{
    protocol::{DataRequest, DataResponse},
    transport::{
        Connection, Hello, HelloReply, MAX_HANDSHAKE_BYTES, PROTOCOL_VERSION, Welcome, framed,
        reframe,
    },
    types::{Command, Leader, Outcome, Put, PutReply, Query, QueryReply, Rejection, Tag},
};

/// Longer than any operation takes.
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A timeout that the client must not wait for. If it does, the test fails after [`TEST_TIMEOUT`].
const NEVER: Duration = Duration::from_secs(3600);

/// How a member replies to a greeting.
#[derive(Clone)]
enum Greeting {
    /// It does not reply, like a stopped process.
    Silence,
    Busy,
    /// It names this leader.
    Follows(Option<Leader>),
    Leads,
    /// It knows no leader at first, and then leads itself.
    Elected,
}

/// How a member replies to requests.
#[derive(Clone)]
enum Behaviour {
    Silence,
    /// It replies to all requests except those for the key "void".
    Done,
    Error(Error),
    /// It closes the connection after it has read the request.
    HangUp,
    /// It replies only to an attempt that allows this much time.
    Needs(Duration),
}

struct Script {
    greeting: Greeting,
    behaviour: Behaviour,
    hellos: Vec<Hello>,
    requests: usize,
    /// The tags of the puts.
    tags: Vec<Option<Tag>>,
    cluster: &'static str,
    protocol: u32,
}

/// A fake member.
struct Played {
    leader: Leader,
    script: Arc<Mutex<Script>>,
}

impl Played {
    async fn start(id: u64, greeting: Greeting, behaviour: Behaviour) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let leader = Leader {
            id,
            name: format!("n{id}"),
            address: listener.local_addr().unwrap().to_string(),
        };
        let script = Arc::new(Mutex::new(Script {
            greeting,
            behaviour,
            hellos: Vec::new(),
            requests: 0,
            tags: Vec::new(),
            cluster: "",
            protocol: PROTOCOL_VERSION,
        }));
        let (me, playing) = (leader.clone(), Arc::clone(&script));
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(play(socket, me.clone(), Arc::clone(&playing)));
            }
        });
        Self { leader, script }
    }

    fn becomes(&self, greeting: Greeting, behaviour: Behaviour) {
        let mut script = self.script.lock();
        script.greeting = greeting;
        script.behaviour = behaviour;
    }

    /// Changes the cluster of the member, for new connections.
    fn belongs_to(&self, cluster: &'static str) {
        self.script.lock().cluster = cluster;
    }

    fn greeted(&self) -> usize {
        self.script.lock().hellos.len()
    }

    fn requests(&self) -> usize {
        self.script.lock().requests
    }

    fn tags(&self) -> Vec<Option<Tag>> {
        self.script.lock().tags.clone()
    }

    /// Whether a connection requested forwarding.
    fn forwards(&self) -> bool {
        let script = self.script.lock();
        script.hellos.iter().any(|hello| !hello.follow_leader)
    }
}

async fn greet(me: &Leader, script: &Mutex<Script>) -> HelloReply {
    let greeting = {
        let mut script = script.lock();
        let greeting = script.greeting.clone();
        if matches!(greeting, Greeting::Elected) {
            script.greeting = Greeting::Leads;
        }
        greeting
    };
    let leader = match greeting {
        Greeting::Silence => return std::future::pending().await,
        Greeting::Busy => {
            return HelloReply::Busy {
                message: "full".to_owned(),
                retry_after: Duration::from_millis(10),
            };
        }
        Greeting::Elected => None,
        Greeting::Follows(leader) => leader,
        Greeting::Leads => Some(me.clone()),
    };
    let script = script.lock();
    let welcome = Welcome {
        protocol: script.protocol,
        cluster_id: script.cluster.to_owned(),
        node_id: me.id,
        leader,
        members: Vec::new(),
        max_request_bytes: 5_000,
        lineage: None,
    };
    HelloReply::Welcome(welcome)
}

async fn play(socket: TcpStream, me: Leader, script: Arc<Mutex<Script>>) {
    let mut connection: Connection<Hello, HelloReply> = framed(socket.into(), MAX_HANDSHAKE_BYTES);
    let Some(Ok(hello)) = connection.next().await else {
        return;
    };
    script.lock().hellos.push(hello);
    let _ = connection.send(greet(&me, &script).await).await;
    let mut connection: Connection<ClientMessage<DataRequest>, Response<DataResponse>> =
        reframe(connection, 5_000);
    let mut count = None;
    while let Some(Ok(message)) = connection.next().await {
        let ClientMessage::Request(request) = message else {
            continue;
        };
        let respond = |message| Response {
            request_id: request.id,
            message: Ok(message),
        };
        let (tag, put) = match request.message {
            DataRequest::Write {
                tag,
                command: Command::Put(put),
                ..
            } => (tag, put),
            DataRequest::Write {
                command: Command::OpenSession(_),
                ..
            } => {
                let session = Outcome::Session(me.id * 100);
                let _ = connection
                    .send(respond(DataResponse::Write(Ok(session))))
                    .await;
                continue;
            }
            // The client asks what became of a write. This member cannot tell.
            DataRequest::Write {
                command: Command::Run(_),
                ..
            } => {
                let expired = Rejection::SessionExpired {
                    session: me.id * 100,
                };
                let reply = DataResponse::Write(Err(expired.into()));
                let _ = connection.send(respond(reply)).await;
                continue;
            }
            // A count takes until the second probe, which is longer than an attempt.
            DataRequest::Read {
                query: Query::Count(_),
                ..
            } => {
                script.lock().requests += 1;
                count = Some((request.id, 0));
                continue;
            }
            DataRequest::Read {
                query: Query::GetRevision(_),
                ..
            } if count.is_some() => {
                let revision = DataResponse::Read(Ok(QueryReply::Revision(1)));
                let _ = connection.send(respond(revision)).await;
                count = count.map(|(id, probes)| (id, probes + 1));
                if let Some((request_id, 2)) = count {
                    let message = Ok(DataResponse::Read(Err(Error::ViewNotFound)));
                    let _ = connection
                        .send(Response {
                            request_id,
                            message,
                        })
                        .await;
                }
                continue;
            }
            DataRequest::Read { .. } => {
                let reply = stale::reply(&me, &script);
                let _ = connection.send(respond(DataResponse::Read(reply))).await;
                continue;
            }
            DataRequest::Greet { .. } => {
                let HelloReply::Welcome(welcome) = greet(&me, &script).await else {
                    return;
                };
                let _ = connection
                    .send(respond(DataResponse::Greet(Ok(welcome))))
                    .await;
                continue;
            }
            _ => panic!("only puts and gets are sent"),
        };
        let behaviour = {
            let mut script = script.lock();
            script.requests += 1;
            script.tags.push(tag);
            script.behaviour.clone()
        };
        let reply = match behaviour {
            Behaviour::Silence => continue,
            Behaviour::Done if put.key == "void" => continue,
            Behaviour::Needs(time) if request.context.deadline < Instant::now() + time => continue,
            Behaviour::Done | Behaviour::Needs(_) => Ok(Outcome::Put(PutReply {
                revision: me.id,
                version: 1,
                namespace_created: false,
                previous: None,
            })),
            Behaviour::Error(error) => Err(error),
            Behaviour::HangUp => return,
        };
        let _ = connection.send(respond(DataResponse::Write(reply))).await;
    }
}

fn config<'a>(members: impl IntoIterator<Item = &'a Played>) -> ClientConfig {
    let addresses: Vec<_> = members
        .into_iter()
        .map(|member| member.leader.address.clone())
        .collect();
    let mut config = ClientConfig::new(addresses);
    config.timeout = TEST_TIMEOUT;
    config.exactly_once = false;
    config
}

fn put(key: &'static str) -> Put {
    Put::new("default", key, "value")
}

#[tokio::test]
async fn a_silent_leader_is_replaced_by_the_new_one() {
    let old = Played::start(1, Greeting::Leads, Behaviour::Done).await;
    let named = Greeting::Follows(Some(old.leader.clone()));
    let new = Played::start(2, named, Behaviour::Done).await;
    let mut config = config([&old, &new]);
    config.connect_timeout = NEVER;
    let client = Client::connect(config).await.unwrap();
    assert_eq!(client.write(put("k")).await.unwrap().revision, 1);

    old.becomes(Greeting::Silence, Behaviour::Silence);
    new.becomes(Greeting::Leads, Behaviour::Done);
    let hasty = client.with_timeout(Duration::from_millis(200));
    let cut_off = hasty.write(put("k")).await;
    assert!(
        matches!(cut_off, Err(Error::OutcomeUnknown { .. })),
        "{cut_off:?}"
    );
    // The silent member is tried last, so its timeout does not matter.
    for _ in 0..3 {
        assert_eq!(client.write(put("k")).await.unwrap().revision, 2);
    }
}

#[tokio::test]
async fn a_write_that_needs_more_time_than_an_attempt_gets_it() {
    let slow = Behaviour::Needs(Duration::from_millis(1200));
    let leader = Played::start(1, Greeting::Leads, slow).await;
    let mut config = config([&leader]);
    (config.exactly_once, config.timeout) = (true, Duration::from_secs(3));
    let client = Client::connect(config).await.unwrap();
    let client = client.patient(Arc::default());
    let written = tokio::time::timeout(TEST_TIMEOUT, client.write(put("k"))).await;
    assert_eq!(written.unwrap().unwrap().revision, 1);
}

#[tokio::test]
async fn a_read_leaves_a_leader_that_hangs_before_its_timeout() {
    let old = Played::start(1, Greeting::Leads, Behaviour::Done).await;
    let named = Greeting::Follows(Some(old.leader.clone()));
    let new = Played::start(2, named, Behaviour::Done).await;
    let client = Client::connect(config([&old, &new])).await.unwrap();
    old.becomes(Greeting::Silence, Behaviour::Silence);
    new.becomes(Greeting::Leads, Behaviour::Done);
    // A read with the default timeout sends no probes.
    let client = client.with_timeout(ClientConfig::new([""]).timeout);
    let space = client.namespace("default");
    let counted = tokio::select! {
        counted = space.count("prefix") => Some(counted),
        () = async {
            while new.requests() == 0 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        } => None,
    };
    assert_eq!((counted, old.requests()), (None, 1));
}

#[tokio::test]
async fn a_long_read_is_not_repeated_while_its_member_answers() {
    let member = Played::start(1, Greeting::Leads, Behaviour::Done).await;
    let client = Client::connect(config([&member])).await.unwrap();
    let counted = client.namespace("default").count("prefix").await;
    assert_eq!((counted, member.requests()), (Err(Error::ViewNotFound), 1));
}

#[tokio::test]
async fn one_late_request_does_not_close_a_working_connection() {
    let leader = Played::start(1, Greeting::Leads, Behaviour::Done).await;
    let client = Client::connect(config([&leader])).await.unwrap();
    let hasty = client.with_timeout(Duration::from_millis(300));
    let late = tokio::spawn(async move { hasty.write(put("void")).await });
    while !late.is_finished() {
        client.write(put("k")).await.unwrap();
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let late = late.await.unwrap();
    assert!(
        matches!(late, Err(Error::OutcomeUnknown { .. })),
        "{late:?}"
    );
    client.write(put("k")).await.unwrap();
    assert_eq!(leader.greeted(), 1);
}

#[tokio::test]
async fn members_that_hang_do_not_delay_the_search() {
    let mut members = Vec::new();
    for id in 1..4 {
        members.push(Played::start(id, Greeting::Silence, Behaviour::Silence).await);
    }
    members.push(Played::start(4, Greeting::Leads, Behaviour::Done).await);
    let mut config = config(&members);
    config.connect_timeout = NEVER;
    let client = Client::connect(config).await.unwrap();
    assert_eq!(client.write(put("k")).await.unwrap().revision, 4);
}

#[tokio::test]
async fn an_election_is_noticed_while_the_old_leader_hangs() {
    let hung = Played::start(1, Greeting::Silence, Behaviour::Silence).await;
    let named = Greeting::Follows(Some(hung.leader.clone()));
    let other = Played::start(2, named, Behaviour::Done).await;
    let mut config = config([&other, &hung]);
    config.connect_timeout = NEVER;
    let client = Client::new(config);
    let waiting = tokio::spawn(async move { client.write(put("k")).await });
    while hung.greeted() == 0 {
        tokio::task::yield_now().await;
    }
    other.becomes(Greeting::Leads, Behaviour::Done);
    assert_eq!(waiting.await.unwrap().unwrap().revision, 2);
}

#[tokio::test]
async fn a_member_elected_during_the_search_is_tried_again() {
    let elected = Played::start(1, Greeting::Elected, Behaviour::Done).await;
    let follows = Greeting::Follows(Some(elected.leader.clone()));
    let follower = Played::start(2, follows, Behaviour::Done).await;
    let client = Client::new(config([&elected, &follower]));
    client.write(put("k")).await.unwrap();
    assert_eq!((elected.greeted(), elected.requests()), (1, 1));
    // The client requested no other leader than this one.
    assert_eq!(follower.greeted(), 1);
}

#[tokio::test]
async fn a_member_that_shuts_down_is_left_at_once() {
    let leaving = Played::start(1, Greeting::Leads, Behaviour::Error(Error::ShuttingDown)).await;
    let other = Played::start(2, Greeting::Leads, Behaviour::Done).await;
    let client = Client::connect(config([&leaving])).await.unwrap();
    let known = Leader::clone(&other.leader);
    leaving.becomes(
        Greeting::Follows(Some(known)),
        Behaviour::Error(Error::ShuttingDown),
    );
    assert_eq!(client.write(put("k")).await.unwrap().revision, 2);
    assert_eq!(leaving.requests(), 1);
}

#[tokio::test]
async fn an_endless_pause_is_not_waited_for() {
    let endless = Error::Overloaded {
        reason: "full".to_owned(),
        retry_after: Duration::MAX,
    };
    let member = Played::start(1, Greeting::Leads, Behaviour::Error(endless.clone())).await;
    let client = Client::connect(config([&member])).await.unwrap();
    assert_eq!(client.write(put("k")).await, Err(endless));
    assert_eq!(member.requests(), 1);
}

#[tokio::test]
async fn a_full_member_is_skipped_and_reported_if_all_are_full() {
    let full = Played::start(1, Greeting::Busy, Behaviour::Done).await;
    let other = Played::start(2, Greeting::Leads, Behaviour::Done).await;
    let client = Client::connect(config([&full, &other])).await.unwrap();
    assert_eq!(client.write(put("k")).await.unwrap().revision, 2);

    let refused = Client::connect(config([&full])).await.err();
    assert!(
        matches!(&refused, Some(Error::Overloaded { reason, .. }) if reason == "full"),
        "{refused:?}"
    );
    // A request is retried.
    let client = Client::new(config([&full]));
    let waiting = tokio::spawn(async move { client.write(put("k")).await });
    let before = full.greeted();
    while full.greeted() < before + 2 {
        tokio::task::yield_now().await;
    }
    full.becomes(Greeting::Leads, Behaviour::Done);
    assert_eq!(waiting.await.unwrap().unwrap().revision, 1);
}

#[tokio::test]
async fn an_unreachable_leader_is_reached_through_a_follower_until_it_is_back() {
    let leader = Played::start(1, Greeting::Busy, Behaviour::Done).await;
    let named = Greeting::Follows(Some(leader.leader.clone()));
    let follower = Played::start(2, named, Behaviour::Done).await;
    let client = Client::connect(config([&follower])).await.unwrap();
    assert_eq!(client.write(put("k")).await.unwrap().revision, 2);
    assert!(follower.forwards());

    leader.becomes(Greeting::Leads, Behaviour::Done);
    let deadline = Instant::now() + TEST_TIMEOUT;
    while client.write(put("k")).await.unwrap().revision != 1 {
        assert!(Instant::now() < deadline, "it goes on through the follower");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(!leader.forwards());
}

#[tokio::test]
async fn a_search_for_the_leader_does_not_delay_forwarded_requests() {
    let leader = Played::start(1, Greeting::Busy, Behaviour::Silence).await;
    let named = Greeting::Follows(Some(leader.leader.clone()));
    let follower = Played::start(2, named, Behaviour::Done).await;
    let mut config = config([&follower]);
    config.connect_timeout = NEVER;
    let client = Client::connect(config).await.unwrap();
    client.write(put("k")).await.unwrap();
    leader.becomes(Greeting::Silence, Behaviour::Silence);
    let dialled = leader.greeted();
    let deadline = Instant::now() + TEST_TIMEOUT;
    // When the client looks for the leader again, a connection hangs.
    while leader.greeted() == dialled {
        assert!(Instant::now() < deadline, "it looks again");
        client.write(put("k")).await.unwrap();
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    for _ in 0..50 {
        assert_eq!(client.write(put("k")).await.unwrap().revision, 2);
    }
}

#[tokio::test]
async fn a_member_that_forwards_tries_only_the_leader_and_only_once() {
    let gone = Played::start(1, Greeting::Busy, Behaviour::Silence).await;
    let named = Greeting::Follows(Some(gone.leader.clone()));
    let follower = Played::start(2, named, Behaviour::Done).await;
    let mut config = config([&follower]);
    config.relay = true;
    config.timeout = NEVER;
    let client = Client::new(config);
    // It does not retry. The member that forwards looks for the leader.
    let writing = tokio::time::timeout(TEST_TIMEOUT, client.write(put("k")));
    let outcome = writing.await.expect("no retries");
    assert!(
        matches!(outcome, Err(Error::NoLeader { .. })),
        "{outcome:?}"
    );
    assert!(!follower.forwards());
    assert_eq!(follower.requests(), 0);
}

#[tokio::test]
async fn a_request_too_large_for_a_frame_does_not_affect_others() {
    let leader = Played::start(1, Greeting::Leads, Behaviour::Done).await;
    let client = Client::connect(config([&leader])).await.unwrap();
    let large = Put::new("default", "k", vec![0; 6_000]);
    let Err(Error::TooLarge {
        what,
        size,
        limit,
        setting,
    }) = client.write(large).await
    else {
        panic!("too large for a frame");
    };
    assert_eq!((what.as_str(), limit), ("request", 5_000));
    assert_eq!(setting, "--max-value-bytes");
    assert!((6_000..6_100).contains(&size), "{size}");
    client.write(put("k")).await.unwrap();
    assert_eq!((leader.greeted(), leader.requests()), (1, 1));
}

#[tokio::test]
async fn at_the_deadline_the_error_does_not_name_another_leader() {
    let error = Error::NotLeader { leader: None };
    let member = Played::start(1, Greeting::Leads, Behaviour::Error(error)).await;
    let client = Client::connect(config([&member])).await.unwrap();
    let hasty = client.with_timeout(Duration::from_millis(200));
    let outcome = hasty.write(put("k")).await;
    assert!(
        matches!(outcome, Err(Error::NoLeader { .. })),
        "{outcome:?}"
    );
    assert!(member.requests() > 1, "it tries again");
}

#[tokio::test]
async fn a_request_without_time_is_not_sent() {
    let leader = Played::start(1, Greeting::Leads, Behaviour::Done).await;
    let client = Client::connect(config([&leader])).await.unwrap();
    let outcome = client.with_timeout(Duration::ZERO).write(put("k")).await;
    assert!(
        matches!(outcome, Err(Error::DeadlineExceeded { .. })),
        "{outcome:?}"
    );
    // The next request gets a reply. It would also be counted if the first had been sent.
    client.write(put("k")).await.unwrap();
    assert_eq!(leader.requests(), 1);
}

#[tokio::test]
async fn connecting_has_a_timeout() {
    let hung = Played::start(1, Greeting::Silence, Behaviour::Silence).await;
    let mut config = config([&hung]);
    config.timeout = Duration::from_millis(200);
    config.connect_timeout = NEVER;
    let connecting = tokio::time::timeout(TEST_TIMEOUT, Client::connect(config));
    let outcome = connecting.await.expect("in time").err();
    assert!(
        matches!(outcome, Some(Error::Unreachable { .. })),
        "{outcome:?}"
    );
}

#[tokio::test]
async fn requests_that_wait_for_one_search_share_its_failure() {
    let hung = Played::start(1, Greeting::Silence, Behaviour::Silence).await;
    let mut config = config([&hung]);
    config.timeout = Duration::from_millis(1000);
    config.connect_timeout = Duration::from_millis(200);
    let client = Client::new(config);
    let outcomes = join_all((0..50).map(|_| client.write(put("k")))).await;
    for outcome in outcomes {
        assert!(
            matches!(outcome, Err(Error::Unreachable { .. })),
            "{outcome:?}"
        );
    }
    assert!(hung.greeted() <= 10, "{}", hung.greeted());
}

#[tokio::test]
async fn a_member_of_an_old_release_is_an_error_at_once() {
    let old = Played::start(1, Greeting::Leads, Behaviour::Done).await;
    old.script.lock().protocol = PROTOCOL_VERSION - 1;
    let mut config = config([&old]);
    config.timeout = NEVER;

    let connecting = tokio::time::timeout(TEST_TIMEOUT, Client::connect(config.clone()));
    let error = connecting.await.unwrap().err().unwrap();
    assert_eq!(error.code(), crate::ErrorCode::Incompatible);
    assert!(error.to_string().contains("upgrade the cluster"), "{error}");

    let client = Client::new(config);
    let writing = tokio::time::timeout(TEST_TIMEOUT, client.write(put("k")));
    assert_eq!(writing.await.unwrap(), Err(error));
    assert_eq!(old.requests(), 0);
}
