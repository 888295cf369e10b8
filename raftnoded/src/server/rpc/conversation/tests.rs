use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use common::{
    protocol::{DataRequest, DataResponse},
    transport::{framed, tune},
    types::{Consistency, Entry, Get, GetReply, Query, QueryReply},
};
use raftnoded_base::process::{deadline, memory::Pools};
use tarpc::{ClientMessage, Request, Response, context};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
};

use super::*;
use crate::service::{Protocol, budget::Budget};

/// Longer than any operation takes.
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

type Far = Connection<Response<DataResponse>, ClientMessage<DataRequest>>;

/// The requests that the server has received.
#[derive(Default)]
struct Seen {
    started: AtomicUsize,
    running: AtomicUsize,
    most: AtomicUsize,
    taken: AtomicUsize,
    /// The maximum number of requests that were read but not started.
    ahead: AtomicUsize,
}

struct Server {
    far: Far,
    seen: Arc<Seen>,
    /// One permit lets one request finish.
    finish: Arc<Semaphore>,
    stopping: CancellationToken,
    ended: tokio::task::JoinHandle<()>,
}

/// Starts a conversation with at most `limit` requests. Each reply has `reply` bytes.
async fn start(limit: usize, reply: usize) -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let far = TcpStream::connect(listener.local_addr().unwrap())
        .await
        .unwrap();
    let (near, _) = listener.accept().await.unwrap();
    tune(&near).unwrap();
    let seen = Arc::new(Seen::default());
    let finish = Arc::new(Semaphore::new(0));
    let stopping = CancellationToken::new();
    let (counting, gate) = (Arc::clone(&seen), Arc::clone(&finish));
    let answer = move |_, request| {
        let taken = counting.taken.fetch_add(1, Ordering::SeqCst) + 1;
        let ahead = taken - counting.started.load(Ordering::SeqCst);
        counting.ahead.fetch_max(ahead, Ordering::SeqCst);
        let (seen, gate) = (Arc::clone(&counting), Arc::clone(&gate));
        async move {
            seen.started.fetch_add(1, Ordering::SeqCst);
            let running = seen.running.fetch_add(1, Ordering::SeqCst) + 1;
            seen.most.fetch_max(running, Ordering::SeqCst);
            // This also runs when the request is cancelled or expires.
            let _running = Running(&seen);
            let DataRequest::Read {
                query: Query::Get(get),
                ..
            } = request
            else {
                unreachable!("only gets are sent");
            };
            if get.key == "alarm" {
                deadline::passed(Instant::now() + Duration::from_millis(20)).await;
            } else {
                gate.acquire().await.unwrap().forget();
            }
            assert_ne!(get.key, "bug", "this request is meant to panic");
            let reply = QueryReply::Entry(entry(get.key, reply));
            (DataResponse::Read(Ok(reply)), Reserved::default())
        }
    };
    let near = framed(near.into(), 1 << 20);
    let stopped = stopping.clone();
    let ended = tokio::spawn(async move {
        let limits = Limits {
            requests: limit,
            frame: 1 << 20,
            account: &Account::new(&Arc::new(Budget::new(Pools::SMALL)), Protocol::Rpc),
        };
        // The client may have closed the connection first.
        let _ = serve_requests(near, limits, stopped, answer, Ok).await;
    });
    let far: Far = framed(far.into(), 1 << 20);
    Server {
        far,
        seen,
        finish,
        stopping,
        ended,
    }
}

struct Running<'a>(&'a Seen);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Ordering::SeqCst);
    }
}

fn entry(key: Bytes, size: usize) -> GetReply {
    GetReply {
        entry: Some(Entry {
            key,
            value: vec![7; size].into(),
            size: size as u64,
            create_revision: 1,
            revision: 1,
            version: 1,
            ttl: None,
            lease: None,
            bloom: None,
        }),
        revision: 1,
        staleness: None,
    }
}

fn get(id: u64, timeout: Duration) -> ClientMessage<DataRequest> {
    get_key(id, id.to_string(), timeout)
}

fn get_key(id: u64, key: impl Into<Bytes>, timeout: Duration) -> ClientMessage<DataRequest> {
    let mut context = context::current();
    context.deadline = Instant::now() + timeout;
    ClientMessage::Request(Request {
        context,
        id,
        message: DataRequest::Read {
            on_behalf_of: None,
            consistency: Consistency::STALE,
            query: Get::new("default", key).into(),
        },
    })
}

fn cancel(id: u64) -> ClientMessage<DataRequest> {
    ClientMessage::Cancel {
        trace_context: Default::default(),
        request_id: id,
    }
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + TEST_TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "{what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

async fn receive(far: &mut Far) -> Option<u64> {
    let received = tokio::time::timeout(TEST_TIMEOUT, far.next()).await;
    let reply = received.expect("in time")?.expect("a reply");
    Some(reply.request_id)
}

#[tokio::test]
async fn requests_beyond_the_bound_wait_and_each_is_answered_once() {
    let mut server = start(8, 10).await;
    for id in 0..200 {
        server.far.feed(get(id, TEST_TIMEOUT)).await.unwrap();
    }
    server.far.flush().await.unwrap();
    until("eight run", || {
        server.seen.running.load(Ordering::SeqCst) == 8
    })
    .await;
    server.finish.add_permits(200);
    let mut answered = Vec::new();
    for _ in 0..200 {
        answered.push(receive(&mut server.far).await.expect("a reply"));
    }
    answered.sort_unstable();
    assert_eq!(answered, (0..200).collect::<Vec<_>>());
    assert_eq!(server.seen.most.load(Ordering::SeqCst), 8);
}

#[tokio::test]
async fn each_request_starts_before_the_next_one_is_taken() {
    const KEY: usize = 16 << 10;
    let mut server = start(100, 10).await;
    server.finish.add_permits(100);
    for id in 0..100 {
        let message = get_key(id, vec![7; KEY], TEST_TIMEOUT);
        server.far.feed(message).await.unwrap();
    }
    server.far.flush().await.unwrap();
    for _ in 0..100 {
        receive(&mut server.far).await.expect("a reply");
    }
    assert_eq!(server.seen.ahead.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn large_and_small_frames_can_follow_each_other() {
    let mut server = start(100, 10).await;
    server.finish.add_permits(100);
    let sizes = [1, 100_000, 1, 70_000, 200_000, 1];
    for (id, size) in (0..).zip(sizes) {
        let message = get_key(id, vec![7; size], TEST_TIMEOUT);
        server.far.feed(message).await.unwrap();
    }
    server.far.flush().await.unwrap();
    let mut answered = Vec::new();
    for _ in sizes {
        answered.push(receive(&mut server.far).await.expect("a reply"));
    }
    answered.sort_unstable();
    assert_eq!(answered, [0, 1, 2, 3, 4, 5]);
}

#[tokio::test]
async fn a_cancelled_request_frees_its_place() {
    let mut server = start(4, 10).await;
    for id in 0..3 {
        server.far.feed(get(id, TEST_TIMEOUT)).await.unwrap();
    }
    for id in 0..3 {
        server.far.feed(cancel(id)).await.unwrap();
        // One request has finished, and the other one never existed.
        server.far.feed(cancel(id)).await.unwrap();
        server.far.feed(cancel(1000 + id)).await.unwrap();
    }
    for id in 10..20 {
        server.far.feed(get(id, TEST_TIMEOUT)).await.unwrap();
    }
    server.far.flush().await.unwrap();
    until("four run", || {
        server.seen.running.load(Ordering::SeqCst) == 4
    })
    .await;
    server.finish.add_permits(10);
    for _ in 10..20 {
        assert!(receive(&mut server.far).await.expect("a reply") >= 10);
    }
    assert!(server.seen.most.load(Ordering::SeqCst) <= 4);
}

#[tokio::test]
async fn a_request_that_panics_frees_its_place_and_spares_the_others() {
    let mut server = start(1, 10).await;
    server.finish.add_permits(2);
    let bug = get_key(0, "bug", TEST_TIMEOUT * 2);
    server.far.feed(bug).await.unwrap();
    server.far.send(get(1, TEST_TIMEOUT)).await.unwrap();
    assert_eq!(receive(&mut server.far).await, Some(1));
}

/// They may hold a lock or a thread that other connections wait for.
#[tokio::test]
async fn requests_continue_while_the_client_reads_no_replies() {
    let mut server = start(4, 32 << 20).await;
    for id in 0..2 {
        server.far.send(get(id, TEST_TIMEOUT * 2)).await.unwrap();
    }
    let seen = Arc::clone(&server.seen);
    let running = || seen.running.load(Ordering::SeqCst);
    until("both run", || running() == 2).await;
    server.finish.add_permits(1);
    server.far.get_ref().tcp().readable().await.unwrap();
    server.finish.add_permits(1);
    until("both have ended", || running() == 0).await;
}

#[tokio::test]
async fn the_timer_of_the_connection_wakes_a_request_before_its_deadline() {
    let mut server = start(4, 10).await;
    server.far.send(get(0, 2 * TEST_TIMEOUT)).await.unwrap();
    for id in 1..3 {
        let message = get_key(id, "alarm", 2 * TEST_TIMEOUT);
        server.far.send(message).await.unwrap();
        assert_eq!(receive(&mut server.far).await, Some(id));
    }
}

#[tokio::test]
async fn what_expired_makes_room_without_a_word_from_anyone() {
    let mut server = start(4, 10).await;
    for id in 0..4 {
        let message = get(id, Duration::from_millis(50));
        server.far.feed(message).await.unwrap();
    }
    // A second request with the id of a running one is ignored.
    server.far.feed(get(0, TEST_TIMEOUT)).await.unwrap();
    for id in 10..14 {
        server.far.feed(get(id, TEST_TIMEOUT)).await.unwrap();
    }
    server.far.flush().await.unwrap();
    until("those behind are reached", || {
        server.seen.started.load(Ordering::SeqCst) >= 8
            && server.seen.running.load(Ordering::SeqCst) == 4
    })
    .await;
    server.finish.add_permits(10);
    for _ in 0..4 {
        receive(&mut server.far).await.expect("a reply");
    }
    assert!(server.seen.most.load(Ordering::SeqCst) <= 4);
}

#[tokio::test]
async fn requests_are_not_read_while_the_client_reads_no_replies() {
    const REPLY: usize = 256 * 1024;
    const SENT: u64 = 20_000;
    let mut server = start(16, REPLY).await;
    server.finish.add_permits(SENT as usize);
    // Sends until the server reads no more, or all requests are sent.
    for id in 0..SENT {
        let sending = server.far.send(get(id, Duration::from_secs(600)));
        match tokio::time::timeout(Duration::from_secs(2), sending).await {
            Ok(outcome) => outcome.unwrap(),
            Err(_) => break,
        }
    }
    let started = || server.seen.started.load(Ordering::SeqCst);
    let mut steady = (started(), Instant::now());
    while steady.1.elapsed() < Duration::from_millis(300) {
        if started() != steady.0 {
            steady = (started(), Instant::now());
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    // The buffers of the sockets and of the server are much smaller than all replies.
    let started = steady.0;
    assert!(started * REPLY < 64 << 20, "{started} replies");
    // When the client reads, it gets all replies.
    for _ in 0..started.min(500) {
        receive(&mut server.far).await.expect("a reply");
    }
    until("it goes on", || {
        server.seen.started.load(Ordering::SeqCst) > started
    })
    .await;
}

#[tokio::test]
async fn a_stopping_member_answers_requests_before_it_closes_the_connection() {
    let mut server = start(64, 100_000).await;
    for id in 0..20 {
        server.far.feed(get(id, TEST_TIMEOUT)).await.unwrap();
    }
    server.far.flush().await.unwrap();
    until("they run", || {
        server.seen.running.load(Ordering::SeqCst) == 20
    })
    .await;
    server.stopping.cancel();
    // This request is not read, and must not affect the other replies.
    server.far.send(get(99, TEST_TIMEOUT)).await.unwrap();
    server.finish.add_permits(100);
    let mut answered = Vec::new();
    while let Some(id) = receive(&mut server.far).await {
        answered.push(id);
    }
    answered.sort_unstable();
    answered.retain(|id| *id < 20);
    assert_eq!(answered, (0..20).collect::<Vec<_>>());
    drop(server.far);
    let ended = tokio::time::timeout(TEST_TIMEOUT, server.ended).await;
    ended.expect("it ends").unwrap();
}

#[tokio::test]
async fn an_idle_connection_ends_at_once_when_the_member_stops() {
    let mut server = start(4, 10).await;
    server.stopping.cancel();
    assert_eq!(receive(&mut server.far).await, None);
}
