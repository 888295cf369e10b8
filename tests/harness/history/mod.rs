//! Recorded calls of the clients: request, response and times. All checks use them.
//!
//! The clients of a run share a [`Recorder`], which has the clock and the counters. Each workload has
//! its own [`History`], because its requests and responses have their own types.
//!
//! A call ends in one of three ways:
//!
//! - **acknowledged** with a response: it took effect between its start and its end;
//! - **rejected** with an error that means "not applied": it never takes effect;
//! - **unknown**: it may take effect at any time after its start, or never.
//!
//! Any other error fails the run.

mod progress;

use std::{
    fmt::Debug,
    io::{self, Write},
    sync::Arc,
    time::Instant,
};

use common::{Error, Rejection};
use parking_lot::{Mutex, MutexGuard};
use serde_json::json;

pub(crate) use progress::{Counts, Progress};

/// How a call ended.
#[derive(Clone, Debug)]
pub(crate) enum Outcome<A> {
    /// The call took effect.
    Acknowledged(A),
    /// The call had no effect.
    Rejected(Error),
    /// The call may have taken effect.
    Unknown(Error),
}

/// How to interpret an error.
enum Meaning {
    Rejected,
    Unknown,
    Unexpected,
}

fn meaning(error: &Error) -> Meaning {
    match error {
        Error::OutcomeUnknown { .. } | Error::Rejected(Rejection::SessionExpired { .. }) => {
            Meaning::Unknown
        }
        // Not retryable, but not applied either.
        Error::ReadOnly { .. } => Meaning::Rejected,
        error if error.is_retryable() => Meaning::Rejected,
        _ => Meaning::Unexpected,
    }
}

/// One call. Times are in nanoseconds since the start of the run.
#[derive(Clone, Debug)]
pub(crate) struct Recorded<Q, A> {
    /// The number of the client.
    pub(crate) client: u32,
    /// The request of the client.
    pub(crate) action: Q,
    /// The time before the request was sent.
    pub(crate) start: u64,
    /// The time when the response arrived, or the client gave up.
    pub(crate) end: Option<u64>,
    /// `None` while the call is pending.
    pub(crate) outcome: Option<Outcome<A>>,
}

/// The clock and the counters of a run.
pub(crate) struct Recorder {
    epoch: Instant,
    progress: Mutex<Progress>,
}

impl Default for Recorder {
    fn default() -> Self {
        Self {
            epoch: Instant::now(),
            progress: Mutex::default(),
        }
    }
}

impl Recorder {
    /// Returns the nanoseconds since the start of the run.
    pub(crate) fn now(&self) -> u64 {
        u64::try_from(self.epoch.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Returns the counters.
    pub(crate) fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock()
    }
}

/// The calls of one workload.
pub(crate) struct History<Q, A> {
    workload: &'static str,
    recorder: Arc<Recorder>,
    calls: Mutex<Vec<Recorded<Q, A>>>,
}

impl<Q: Clone + Debug, A: Clone + Debug> History<Q, A> {
    /// An empty history.
    pub(crate) fn new(workload: &'static str, recorder: Arc<Recorder>) -> Self {
        Self {
            workload,
            recorder,
            calls: Mutex::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Recorded<Q, A>>> {
        self.calls.lock()
    }

    /// Makes a call and records it. Returns the response if the call was acknowledged. If the future is
    /// dropped, the outcome is unknown. `kind` names the calls in the report.
    pub(crate) async fn record(
        &self,
        client: u32,
        kind: &'static str,
        action: Q,
        call: impl Future<Output = Result<A, Error>>,
    ) -> Option<A> {
        let ticket = self.begin(client, action);
        let result = call.await;
        self.end(ticket, kind, result)
    }

    fn begin(&self, client: u32, action: Q) -> usize {
        let mut calls = self.lock();
        calls.push(Recorded {
            client,
            action,
            start: self.recorder.now(),
            end: None,
            outcome: None,
        });
        calls.len() - 1
    }

    fn end(&self, ticket: usize, kind: &'static str, result: Result<A, Error>) -> Option<A> {
        let end = self.recorder.now();
        let mut progress = self.recorder.progress();
        let (outcome, response) = match result {
            Ok(response) => {
                progress.acknowledged(self.workload, kind);
                (Outcome::Acknowledged(response.clone()), Some(response))
            }
            Err(error) => match meaning(&error) {
                Meaning::Rejected => {
                    progress.rejected(self.workload, kind);
                    (Outcome::Rejected(error), None)
                }
                Meaning::Unknown => {
                    progress.unknown(self.workload, kind);
                    (Outcome::Unknown(error), None)
                }
                Meaning::Unexpected => {
                    progress.unexpected(format!("{} {kind}: {error}", self.workload));
                    (Outcome::Unknown(error), None)
                }
            },
        };
        drop(progress);
        let mut calls = self.lock();
        let call = &mut calls[ticket];
        call.end = Some(end);
        call.outcome = Some(outcome);
        response
    }

    /// Returns all calls so far, ordered by start.
    pub(crate) fn calls(&self) -> Vec<Recorded<Q, A>> {
        self.lock().clone()
    }

    /// Writes all calls as JSON lines.
    pub(crate) fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        for call in &*self.lock() {
            let (outcome, response) = match &call.outcome {
                None => ("pending", String::new()),
                Some(Outcome::Acknowledged(response)) => ("acknowledged", format!("{response:?}")),
                Some(Outcome::Rejected(error)) => ("rejected", error.to_string()),
                Some(Outcome::Unknown(error)) => ("unknown", error.to_string()),
            };
            let line = json!({
                "workload": self.workload,
                "client": call.client,
                "start": call.start,
                "end": call.end,
                "request": format!("{:?}", call.action),
                "outcome": outcome,
                "response": response,
            });
            writeln!(to, "{line}")?;
        }
        Ok(())
    }
}
