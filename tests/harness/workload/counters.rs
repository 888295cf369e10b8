//! Counters: every increment is applied exactly once, however often it is sent.
//!
//! Roaming clients retry on their own. Pinned and HTTP clients retry here with the same tag.

use std::{
    io::{self, Write},
    sync::Arc,
};

use bytes::Bytes;
use checker::{
    models::{Counter, counter::Operation},
    partition, revisions,
};
use common::{
    Error, Rejection,
    types::{Get, Increment, IncrementReply, Lifetime, Revision},
};
use rand::RngExt;

use super::{
    Caller, Checked, PAUSE, Recording, Workload,
    check::{call, linearizable, writes},
};
use crate::harness::history::{History, Recorder};

const COUNTERS: usize = 2;

/// How often an increment is sent at most.
const ATTEMPTS: usize = 4;

#[derive(Clone, Debug)]
enum Action {
    Get,
    Add(i64),
}

#[derive(Clone, Debug)]
enum Response {
    Sum(i64),
    Added(i64, Revision),
}

/// The workload and its history. Actions include the number of the counter.
pub(super) struct Counters {
    namespace: String,
    history: History<(usize, Action), Response>,
}

fn key(counter: usize) -> Bytes {
    format!("c{counter}").into()
}

impl Counters {
    pub(super) fn new(number: usize, recorder: &Arc<Recorder>) -> Self {
        Self {
            namespace: format!("counters-{number}"),
            history: History::new("counters", Arc::clone(recorder)),
        }
    }

    pub(super) fn namespace(&self) -> &str {
        &self.namespace
    }

    async fn get(&self, caller: &mut Caller, counter: usize) -> bool {
        let request = Get::new(&self.namespace, key(counter));
        let client = caller.id;
        let call = async {
            let entry = match caller.read(request).await {
                // The namespace does not exist before the first increment.
                Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => None,
                reply => reply?.entry,
            };
            let sum = entry.map_or(0, |entry| {
                let text = std::str::from_utf8(&entry.value).expect("number");
                text.parse().expect("number")
            });
            Ok(Response::Sum(sum))
        };
        let action = (counter, Action::Get);
        let response = self.history.record(client, "get", action, call).await;
        response.is_some()
    }

    async fn add(&self, caller: &mut Caller, counter: usize, by: i64) -> bool {
        let request = Increment {
            namespace: self.namespace.clone(),
            key: key(counter),
            by,
            lifetime: Lifetime::Keep,
        };
        let client = caller.id;
        let call = async {
            let reply = increment(caller, request).await?;
            Ok(Response::Added(reply.value, reply.revision))
        };
        let action = (counter, Action::Add(by));
        let response = self.history.record(client, "add", action, call).await;
        response.is_some()
    }

    /// Reads every counter through one member. Returns whether all reads succeeded.
    pub(super) async fn read_back(&self, caller: &mut Caller) -> bool {
        let mut ok = true;
        for counter in 0..COUNTERS {
            ok &= self.get(caller, counter).await;
        }
        ok
    }
}

/// Sends an increment, and retries with the same tag while the outcome is unknown.
async fn increment(caller: &mut Caller, request: Increment) -> Result<IncrementReply, Error> {
    let Some(tag) = caller.tag().await? else {
        return caller.write(None, request).await;
    };
    let mut unknown = None;
    for _ in 0..ATTEMPTS {
        match caller.write(Some(tag), request.clone()).await {
            Err(error @ Error::OutcomeUnknown { .. }) => unknown = Some(error),
            // This attempt was rejected, but an earlier one may have been applied.
            Err(Error::ReadOnly { .. }) if unknown.is_some() => {}
            Err(error) if unknown.is_some() && error.is_retryable() => {}
            response => return response,
        }
        tokio::time::sleep(PAUSE).await;
    }
    Err(unknown.expect("attempt with an unknown outcome"))
}

impl Workload for Counters {
    async fn work(&self, caller: &mut Caller) -> bool {
        let counter = caller.rng.random_range(0..COUNTERS);
        if caller.rng.random_bool(0.2) {
            return self.get(caller, counter).await;
        }
        let by = caller.rng.random_range(1..=5);
        self.add(caller, counter, by).await
    }
}

impl Recording for Counters {
    /// Also checks that every response is a possible sum at that time.
    fn check(&self) -> Checked {
        let calls = self.history.calls();
        let histories = partition(calls.iter().filter_map(|recorded| {
            let call = call(recorded, |(_, action), response| match (action, response) {
                (Action::Get, Some(Response::Sum(sum))) => Some(Operation::Get { sum: *sum }),
                (Action::Add(by), Some(Response::Added(sum, _))) => {
                    Some(Operation::Add { by: *by, sum: *sum })
                }
                (Action::Add(by), None) => Some(Operation::pending_add(*by)),
                _ => None,
            })?;
            Some((recorded.action.0, call))
        }));
        let mut checked = Checked::default();
        for (counter, calls) in histories {
            let what = format!("counter {counter}");
            checked.absorb(linearizable(&what, &Counter::default(), &calls));
        }
        checked
    }

    fn written(&self) -> Vec<revisions::Write<String>> {
        writes(&self.history.calls(), |response| match response {
            Response::Added(_, revision) => Some(*revision),
            _ => None,
        })
    }

    fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        self.history.write(to)
    }
}
