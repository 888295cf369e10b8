//! The latest slow requests.
//!
//! Slow requests have no keys, because the key of a web session is its secret.

use std::{
    collections::VecDeque,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use common::types::SlowRequest;
use parking_lot::Mutex;

use raftnoded_state::state_machine::{self, Author, Policy};

use super::Work;

/// How many slow requests are kept.
const MAX_SLOW: usize = 256;

/// How many slow requests are logged per second.
const LOGGED_PER_SECOND: usize = 10;

/// The latest slow requests, oldest first.
#[derive(Default)]
pub(crate) struct SlowRequests(Mutex<VecDeque<SlowRequest>>);

impl SlowRequests {
    #[cold]
    pub(crate) fn add(&self, work: Work<'_>, took: Duration) {
        let label = work.label();
        let (operation, (namespace, _)) = (label.name, label.footprint.first());
        let bytes = match work {
            Work::Write(command) => Some(
                state_machine::encode(command, None, Policy::default(), Author::default()).len()
                    as u64,
            ),
            Work::Read(_) => None,
        };
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let at_ms = u64::try_from(now.unwrap_or_default().as_millis()).unwrap_or(u64::MAX);
        let mut latest = self.0.lock();
        let before = latest.iter().rev().nth(LOGGED_PER_SECOND - 1);
        if before.is_none_or(|before| before.at_ms + 1000 <= at_ms) {
            let took_ms = took.as_secs_f64() * 1e3;
            tracing::warn!(operation, namespace, bytes, took_ms, "slow request");
        }
        if latest.len() == MAX_SLOW {
            latest.pop_front();
        }
        latest.push_back(SlowRequest {
            at_ms,
            operation: operation.to_owned(),
            namespace: namespace.map(str::to_owned),
            bytes,
            took,
        });
    }

    pub(crate) fn latest(&self) -> Vec<SlowRequest> {
        self.0.lock().iter().cloned().collect()
    }
}
