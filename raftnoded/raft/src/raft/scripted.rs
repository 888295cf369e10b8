//! Prepares a batch of writes that has scripts. See [`Rehearsal`].
//!
//! Scripts block other writes, so a batch has a time budget. Scripts stop themselves at their limits. One that
//! is stuck in a library function is abandoned with its thread.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use common::Error;
use tokio::sync::Semaphore;

use super::{ProposeError, run_blocking};
use crate::{
    engine::{Engine, EngineError, Reader},
    state_machine::{Interpreter, Rehearsal},
};

/// After this time, the other scripts of a batch wait for the next one.
const BATCH_TIME: Duration = Duration::from_millis(50);

/// After this time, a transaction starts no further script, and fails.
const TRANSACTION_TIME: Duration = Duration::from_secs(1);

/// After this many bytes, the other scripts of a batch wait for the next one.
const BATCH_BYTES: usize = 2 << 20;

/// After this time, a rehearsal is abandoned. It is longer than a transaction and its last script may take.
const STUCK: Duration = Duration::from_secs(4);

/// The maximum number of rehearsals. All but the latest one are abandoned.
const THREADS: usize = 2;

/// A stamped log entry, with an interpreter if it has scripts.
pub(super) type Draft = (Vec<u8>, Option<Box<dyn Interpreter>>);

/// Runs the scripts of one batch at a time.
pub(super) struct Rehearsals {
    engine: Arc<dyn Engine>,
    threads: Arc<Semaphore>,
}

impl Rehearsals {
    pub(super) fn new(engine: Arc<dyn Engine>) -> Self {
        Self {
            engine,
            threads: Arc::new(Semaphore::new(THREADS)),
        }
    }

    /// Returns the final entry for each draft with scripts, or `None` if it must wait for the next batch.
    pub(super) async fn run(
        &self,
        drafts: Vec<Draft>,
    ) -> Result<Vec<Option<Vec<u8>>>, ProposeError> {
        // A retry of an applied write must not be reported as failed, so both errors are retryable.
        let overloaded = |reason: &str| {
            ProposeError::Rejected(Error::Overloaded {
                reason: reason.to_owned(),
                retry_after: STUCK,
            })
        };
        let thread = Arc::clone(&self.threads).try_acquire_owned();
        let thread = thread.map_err(|_| overloaded("earlier scripts have not ended"))?;
        let state = self.engine.snapshot();
        let running = run_blocking(move || {
            let _thread = thread;
            rehearse(&*state, drafts)
        });
        let failed = |message: String| ProposeError::Rejected(Error::Internal { message });
        match tokio::time::timeout(STUCK, running).await {
            Ok(Ok(entries)) => entries.map_err(|error| failed(error.to_string())),
            Ok(Err(error)) => Err(failed(format!("a script crashed: {error}"))),
            Err(_) => {
                tracing::warn!("a script does not stop, and is abandoned");
                Err(overloaded("a script does not stop"))
            }
        }
    }
}

fn rehearse(state: &dyn Reader, drafts: Vec<Draft>) -> Result<Vec<Option<Vec<u8>>>, EngineError> {
    let (began, mut rehearsal) = (Instant::now(), Rehearsal::new(state)?);
    let (mut entries, mut bytes) = (Vec::new(), 0);
    let mut drafts = drafts.into_iter().peekable();
    while let Some((mut entry, interpreter)) = drafts.next() {
        if let Some(mut interpreter) = interpreter {
            let started = Instant::now();
            let has_time = |is_atomic| match is_atomic {
                true => started.elapsed() < TRANSACTION_TIME,
                false => began.elapsed() < BATCH_TIME,
            };
            entry = rehearsal.rehearse(&entry, &mut *interpreter, has_time)?;
            bytes += entry.len();
            entries.push(Some(entry.clone()));
        }
        let is_over = began.elapsed() >= BATCH_TIME || bytes > BATCH_BYTES;
        if drafts.peek().is_none() || (is_over && !entries.is_empty()) {
            break;
        }
        rehearsal.pass(&entry)?;
    }
    entries.extend(drafts.filter(|(_, it)| it.is_some()).map(|_| None));
    Ok(entries)
}
