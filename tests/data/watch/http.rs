//! Watches over HTTP: streams and long polls, each across several members.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use common::{json::change_type, types::Event};
use hyper::{Method, Response, StatusCode};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::harness::cluster::{Cluster, Http, wait_for};

/// Number of changes after which a watcher moves to the next member.
const CHANGES_PER_MEMBER: usize = 100;

/// Pause after a member did not respond.
const PAUSE: Duration = Duration::from_millis(20);

/// Type, key and revision of a change.
pub(super) type Change = (String, String, u64);

/// Collects the changes of a watch in the background.
pub(super) struct Watcher {
    changes: Arc<Mutex<Vec<Change>>>,
    task: JoinHandle<()>,
}

/// Converts an event of the Rust client.
pub(super) fn change(event: &Event) -> Change {
    let key = String::from_utf8(event.key.to_vec()).expect("key in UTF-8");
    let item = common::client::WatchItem::Event(event.clone());
    (change_type(&item).to_owned(), key, event.revision)
}

fn parse_change(change: &Value) -> Change {
    let text = |field: &str| change[field].as_str().unwrap_or_default().to_owned();
    let revision = text("revision").parse().expect("revision");
    (text("type"), text("key"), revision)
}

impl Watcher {
    /// Watches all keys with server-sent events, starting with the current entries. Waits until they
    /// are read, because a key that is written earlier arrives as an entry and not as a change.
    pub(super) async fn stream(cluster: &Cluster, namespace: &str) -> Self {
        let path = format!("/v1/watch/{namespace}?initial");
        let is_ready = Arc::new(AtomicBool::new(false));
        let watcher = Self::start(cluster, |addresses, changes| {
            stream(addresses, path, changes, Arc::clone(&is_ready))
        });
        wait_for("the watch over HTTP is ready", async || {
            is_ready.load(Ordering::Relaxed).then_some(())
        })
        .await;
        watcher
    }

    /// Watches all keys with long polls, starting at a revision.
    pub(super) fn poll(cluster: &Cluster, namespace: &str, from: u64) -> Self {
        let path = format!("/v1/watch/{namespace}?wait=10s");
        let from = from.to_string();
        Self::start(cluster, |addresses, changes| {
            poll(addresses, path, from, changes)
        })
    }

    fn start<F: Future<Output = ()> + Send + 'static>(
        cluster: &Cluster,
        watch: impl FnOnce(Vec<String>, Arc<Mutex<Vec<Change>>>) -> F,
    ) -> Self {
        let changes = Arc::default();
        let addresses = cluster.members().iter();
        let addresses = addresses.map(|member| member.client().to_owned());
        let task = tokio::spawn(watch(addresses.collect(), Arc::clone(&changes)));
        Self { changes, task }
    }

    /// Waits for a change with this revision, and returns all changes.
    pub(super) async fn until(&self, revision: u64) -> Vec<Change> {
        wait_for("the watch over HTTP catches up", async || {
            assert!(!self.task.is_finished(), "the watch over HTTP has failed");
            let changes = self.changes.lock();
            let last = changes.last().map_or(0, |(.., revision)| *revision);
            (last >= revision).then(|| changes.clone())
        })
        .await
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn stream(
    addresses: Vec<String>,
    path: String,
    changes: Arc<Mutex<Vec<Change>>>,
    is_ready: Arc<AtomicBool>,
) {
    let mut last_id: Option<String> = None;
    for address in addresses.iter().cycle() {
        let response = Http::new(address).events(&path, last_id.as_deref()).await;
        let Ok(response) = response else {
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        assert_eq!(response.status(), StatusCode::OK);
        let mut events = response.into_body();
        let mut count = 0;
        while count < CHANGES_PER_MEMBER
            && let Ok(Some(event)) = events.next().await
        {
            if event.name == "ready" {
                is_ready.store(true, Ordering::Relaxed);
            } else if !event.data.is_null() {
                count += 1;
                assert_eq!(event.data["type"], event.name);
                changes.lock().push(parse_change(&event.data));
            }
            last_id = event.id.or(last_id);
        }
    }
}

fn parsed(reply: &Response<Bytes>) -> Value {
    serde_json::from_slice(reply.body()).expect("JSON")
}

async fn poll(
    addresses: Vec<String>,
    path: String,
    mut from: String,
    changes: Arc<Mutex<Vec<Change>>>,
) {
    for address in addresses.iter().cycle() {
        let mut member = Http::new(address);
        let mut count = 0;
        while count < CHANGES_PER_MEMBER {
            let path = format!("{path}&from={from}");
            let reply = match member.send(Method::GET, &path, &[], "").await {
                Ok(reply) if reply.status() != StatusCode::SERVICE_UNAVAILABLE => reply,
                _ => {
                    tokio::time::sleep(PAUSE).await;
                    break;
                }
            };
            assert_eq!(reply.status(), StatusCode::OK, "{:?}", reply.body());
            let reply = parsed(&reply);
            let events = reply["events"].as_array().expect("list");
            count += events.len();
            changes.lock().extend(events.iter().map(parse_change));
            let next = reply["next"].as_str().expect("position");
            next.clone_into(&mut from);
        }
    }
}

#[tokio::test]
async fn a_long_poll_returns_the_next_cursor() {
    let cluster = Cluster::single(&[]).await;
    let mut member = Http::new(cluster.address(0));
    let mut put = async |key: &str| {
        let path = format!("/v1/kv/default/{key}");
        let reply = member.send(Method::PUT, &path, &[], "value").await;
        let reply = reply.expect("reply");
        assert_eq!(reply.status(), StatusCode::CREATED);
        parsed(&reply)["revision"]
            .as_str()
            .expect("text")
            .to_owned()
    };
    let (first, other) = (put("a/1").await, put("b").await);
    let mut get = async |options: &str| {
        let path = format!("/v1/watch/default?prefix=a/&{options}");
        let reply = member.send(Method::GET, &path, &[], "").await;
        let reply = reply.expect("reply");
        (reply.status(), parsed(&reply))
    };
    // `from` is inclusive.
    let (_, reply) = get(&format!("from={first}&previous")).await;
    let change = &reply["events"][0];
    assert_eq!(
        (&change["type"], &change["key"], &change["value"]),
        (&"put".into(), &"a/1".into(), &"value".into())
    );
    assert_eq!(reply["events"].as_array().map(Vec::len), Some(1));
    let next = reply["next"].as_str().expect("text").to_owned();
    assert_eq!(
        next.split_once('.')
            .expect("position")
            .0
            .parse::<u64>()
            .expect("revision"),
        other.parse::<u64>().expect("revision") + 1
    );
    let (_, reply) = get(&format!("from={next}&wait=10ms")).await;
    assert_eq!(reply["events"], json!([]));
    let (status, problem) = get("from=0").await;
    assert_eq!(
        (status, &problem["code"]),
        (StatusCode::GONE, &"compacted".into())
    );
    for wrong in ["from=x", "from=1&key=k", "wiat=1s", "initial"] {
        assert_eq!(get(wrong).await.0, StatusCode::BAD_REQUEST, "{wrong}");
    }
}

async fn a_stopping_member_closes_its_streams() {
    let mut cluster = Cluster::single(&[]).await;
    let path = "/v1/watch/default?key=k";
    let opened = Http::new(cluster.address(0)).events(path, None).await;
    let mut events = opened.expect("stream").into_body();
    let first = events.next().await.expect("no error").expect("event");
    // The first event has an id, so a client can resume before it has seen a change.
    assert!(first.id.is_some() && first.data.is_null(), "{first:?}");
    cluster.member(0).terminate();
    while events.next().await.expect("clean end").is_some() {}
    cluster.member(0).exited().await;
}

simulated!(a_stopping_member_closes_its_streams);
