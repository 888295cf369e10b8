//! Watches of the registers: every watcher receives every change once and in order.
//!
//! A pinned watcher polls one member. A roaming watcher uses the client library, and replaces its watch
//! now and then.
//!
//! After a restart or an installed snapshot, a member may lack old changes and reports the oldest
//! revision that it has. The watcher continues there, and the check ignores the reported gap.

mod check;

use std::{
    io::{self, Write},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use common::{
    Client, Error,
    client::{Start, WatchItem, WatchOptions},
    types::{Cursor, Event, Revision, WatchRequest, WatchTarget},
};
use parking_lot::Mutex;
use serde_json::json;
use tokio::task::JoinHandle;

use super::{Caller, PAUSE, TIMEOUT, registers::Registers};
use crate::harness::cluster::{Cluster, client_config};

/// Maximum duration of a poll without changes.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// Number of changes after which a roaming watcher starts a new watch.
const CHANGES_PER_WATCH: usize = 50;

/// Time for the watchers to receive all changes after the clients have stopped.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// What one watcher has received.
#[derive(Clone, Default)]
struct Received {
    /// The revision at which the watch started.
    from: Revision,
    events: Vec<Event>,
    /// Changes that a member reported as missing: from the first revision up to the second, exclusive.
    gaps: Vec<(Revision, Revision)>,
    /// Errors that faults do not explain.
    unexpected: Vec<String>,
}

impl Received {
    fn last(&self) -> Revision {
        self.events.last().map_or(0, |event| event.revision)
    }

    fn lacks(&self, revision: Revision) -> bool {
        let mut gaps = self.gaps.iter();
        revision < self.from || gaps.any(|(from, to)| (*from..*to).contains(&revision))
    }
}

struct Watcher {
    /// The name of the member for a pinned watcher.
    name: String,
    /// The address of the member for a pinned watcher.
    address: Option<String>,
    received: Arc<Mutex<Received>>,
    task: JoinHandle<()>,
}

/// All watchers.
pub(super) struct Watches {
    registers: Arc<Registers>,
    watchers: Vec<Watcher>,
}

impl Watches {
    /// Starts one pinned watcher for each member, and two roaming watchers. Each has a chance of `share`.
    pub(super) fn start(
        cluster: &Cluster,
        registers: &Arc<Registers>,
        from: Revision,
        share: f64,
    ) -> Self {
        let namespace = registers.namespace();
        let mut watchers = Vec::new();
        let mut addresses = Vec::new();
        for member in cluster.members() {
            let address = member.client().to_owned();
            addresses.push(address.clone());
            let received = received_from(from);
            let task = pinned(address.clone(), namespace.to_owned(), Arc::clone(&received));
            watchers.push(Watcher {
                name: member.name().to_owned(),
                address: Some(address),
                received,
                task: tokio::spawn(task),
            });
        }
        for number in 0..2 {
            let received = received_from(from);
            let mut config = client_config(&addresses);
            config.timeout = TIMEOUT;
            let client = Client::new(config);
            let task = roaming(client, namespace.to_owned(), Arc::clone(&received));
            watchers.push(Watcher {
                name: format!("roaming {number}"),
                address: None,
                received,
                task: tokio::spawn(task),
            });
        }
        for unwanted in watchers.extract_if(.., |_| !rand::random_bool(share)) {
            unwanted.task.abort();
        }
        Self {
            registers: Arc::clone(registers),
            watchers,
        }
    }

    /// Waits until every watcher with a running member has received the last acknowledged change. Call
    /// this after the clients have stopped. Returns the watchers that have not received it.
    pub(super) async fn finish(&self, cluster: &Cluster) -> Vec<String> {
        let changes = self.registers.changes();
        let last = changes.acknowledged.keys().next_back().copied();
        let Some(goal) = last else {
            return Vec::new();
        };
        let running: Vec<&str> = cluster
            .running()
            .into_iter()
            .map(|index| cluster.address(index))
            .collect();
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        let mut late = Vec::new();
        for watcher in &self.watchers {
            let address = watcher.address.as_deref();
            if address.is_some_and(|address| !running.contains(&address)) {
                continue;
            }
            // A gap at the very end is only noticed with the next change.
            while watcher.received.lock().last() < goal && !watcher.received.lock().lacks(goal) {
                if Instant::now() > deadline {
                    let name = &watcher.name;
                    let received = watcher.received.lock().last();
                    late.push(format!(
                        "watcher {name} received changes up to revision {received} instead of {goal} \
                         within {CATCH_UP_TIMEOUT:?}"
                    ));
                    break;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        late
    }

    /// Writes what the watchers have received as JSON lines.
    pub(super) fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        for watcher in &self.watchers {
            let received = watcher.received.lock().clone();
            for (from, oldest) in &received.gaps {
                let line = json!({
                    "workload": "watches",
                    "watcher": watcher.name,
                    "gap": [from, oldest],
                });
                writeln!(to, "{line}")?;
            }
            for event in &received.events {
                let line = json!({
                    "workload": "watches",
                    "watcher": watcher.name,
                    "event": format!("{event:?}"),
                });
                writeln!(to, "{line}")?;
            }
        }
        Ok(())
    }
}

impl Drop for Watches {
    fn drop(&mut self) {
        for watcher in &self.watchers {
            watcher.task.abort();
        }
    }
}

fn received_from(from: Revision) -> Arc<Mutex<Received>> {
    let received = Received {
        from,
        ..Received::default()
    };
    Arc::new(Mutex::new(received))
}

/// Records a reported gap, and returns where to continue.
fn gap(received: &Mutex<Received>, from: Cursor, oldest: Revision) -> Cursor {
    received.lock().gaps.push((from.revision, oldest));
    Cursor::at(oldest.max(from.revision))
}

/// Polls one member forever.
async fn pinned(address: String, namespace: String, received: Arc<Mutex<Received>>) {
    let mut caller = Caller::pinned(0, &address, 0);
    let mut from = Cursor::at(received.lock().from);
    loop {
        let request = WatchRequest {
            namespace: namespace.clone(),
            target: WatchTarget::Prefix(Bytes::new()),
            from,
            previous: false,
            keys_only: false,
            max_wait: MAX_WAIT,
        };
        match caller.watch(request).await {
            Ok(reply) => {
                from = reply.next;
                received.lock().events.extend(reply.events);
                continue;
            }
            Err(Error::Compacted { oldest }) => from = gap(&received, from, oldest),
            Err(error) => record_error(&received, &error),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Records an error, unless faults explain it.
fn record_error(received: &Mutex<Received>, error: &Error) {
    if !error.is_retryable() && !matches!(error, Error::OutcomeUnknown { .. }) {
        received.lock().unexpected.push(error.to_string());
    }
}

/// Watches with the client library forever.
async fn roaming(client: Client, namespace: String, received: Arc<Mutex<Received>>) {
    let mut from = Cursor::at(received.lock().from);
    loop {
        let mut watch = client.watch(WatchOptions {
            namespace: namespace.clone(),
            target: WatchTarget::Prefix(Bytes::new()),
            start: Start::At(from),
            previous: false,
            keys_only: false,
            resync: false,
        });
        let mut changes = 0;
        while changes < CHANGES_PER_WATCH {
            match watch.next().await {
                Ok(WatchItem::Event(event)) => {
                    changes += 1;
                    received.lock().events.push(event);
                    from = watch.cursor().unwrap_or(from);
                }
                Ok(_) => {}
                Err(Error::Compacted { oldest }) => {
                    from = gap(&received, from, oldest);
                    break;
                }
                Err(error) => {
                    record_error(&received, &error);
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }
}
