//! Prepares a batch of writes that has scripts, watched keys, or transactions for a full cluster. See [`Rehearsal`].
//!
//! Scripts block other writes, so a batch has a time budget. Scripts stop themselves at their limits. One that
//! is stuck in a library function is abandoned with its thread.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use common::Error;
use parking_lot::Mutex;
use raftnoded_base::{
    engine::{Engine, EngineError, Reader},
    limits::Scale,
};
use raftnoded_state::state_machine::{Interpreter, Refusal, Rehearsal};
use tokio::sync::Semaphore;

use super::script_thread::ScriptThread;
use crate::types::errors::ProposeError;

/// After this time, the other scripts of a batch wait for the next one.
const BATCH_TIME: Duration = Duration::from_millis(50);

/// After this time times its scale, a transaction starts no further script, and fails.
const TRANSACTION_TIME: Duration = Duration::from_secs(1);

/// After this many bytes, the other scripts of a batch wait for the next one.
const BATCH_BYTES: usize = 2 << 20;

/// After this time times its scale, a rehearsal is abandoned. It is longer than a transaction and its last script may take.
const STUCK: Duration = Duration::from_secs(4);

/// The maximum number of threads. All but the latest one are abandoned.
const THREADS: usize = 2;

/// A stamped log entry, with an interpreter if it needs a rehearsal.
pub(crate) type Draft = (Vec<u8>, Option<Box<dyn Interpreter>>);

/// The final entry for a draft. [`Refusal::Misplaced`] says that it must wait for the next batch.
type Rehearsed = Result<Vec<u8>, Refusal>;

/// Runs the scripts of one batch at a time.
pub(crate) struct Rehearsals {
    engine: Arc<dyn Engine>,
    threads: Arc<Semaphore>,
    /// The thread of the last rehearsal, if that has ended.
    idle: Mutex<Option<ScriptThread>>,
}

impl Rehearsals {
    pub(crate) fn new(engine: Arc<dyn Engine>) -> Self {
        Self {
            engine,
            threads: Arc::new(Semaphore::new(THREADS)),
            idle: Mutex::default(),
        }
    }

    /// Returns a result for each draft with an interpreter.
    pub(crate) async fn run(&self, drafts: Vec<Draft>) -> Result<Vec<Rehearsed>, ProposeError> {
        let thread = self.take_thread()?;

        let scales = drafts
            .iter()
            .filter_map(|(_, it)| Some(it.as_ref()?.scale()));
        let patience = STUCK * scales.max().unwrap_or_default().get() as u32;
        let state = self.engine.snapshot();
        let running = thread.run(move || rehearse(&*state, drafts));

        match tokio::time::timeout(patience, running).await {
            Ok(Some(entries)) => {
                *self.idle.lock() = Some(thread);
                entries.map_err(|error| ProposeError::Rejected(error.into()))
            }
            Ok(None) => Err(ProposeError::Rejected(Error::Internal {
                message: "a script crashed; the log of the leader has the cause".to_owned(),
            })),
            Err(_) => {
                tracing::warn!("a script does not stop, and is abandoned");
                Err(overloaded("a script does not stop"))
            }
        }
    }

    /// Returns the idle thread, or starts one.
    fn take_thread(&self) -> Result<ScriptThread, ProposeError> {
        if let Some(thread) = self.idle.lock().take() {
            return Ok(thread);
        }

        let place = Arc::clone(&self.threads).try_acquire_owned();
        let place = place.map_err(|_| overloaded("earlier scripts have not ended"))?;
        ScriptThread::start(place)
            .map_err(|error| overloaded(format!("no thread for scripts can start: {error}")))
    }
}

/// Returns an error that asks for a retry. The write may be the retry of an applied one, so it must not seem to fail.
fn overloaded(reason: impl Into<String>) -> ProposeError {
    ProposeError::Rejected(Error::Overloaded {
        reason: reason.into(),
        retry_after: STUCK,
    })
}

fn rehearse(state: &dyn Reader, drafts: Vec<Draft>) -> Result<Vec<Rehearsed>, EngineError> {
    let (began, mut rehearsal) = (Instant::now(), Rehearsal::new(state)?);
    let (mut entries, mut bytes) = (Vec::new(), 0);
    let mut drafts = drafts.into_iter().peekable();
    while let Some((entry, interpreter)) = drafts.next() {
        let mut entry = Some(entry);
        if let (Some(draft), Some(mut interpreter)) = (&entry, interpreter) {
            let started = Instant::now();
            let has_time = |atomic: Option<Scale>| match atomic {
                Some(scale) => started.elapsed() < TRANSACTION_TIME * scale.get() as u32,
                None => began.elapsed() < BATCH_TIME,
            };
            let rehearsed = match rehearsal.rehearse(draft, &mut *interpreter, has_time) {
                Err(locked @ EngineError::Locked { .. }) => Err(locked.into()),
                rehearsed => rehearsed?,
            };
            entry = rehearsed.as_ref().ok().cloned();
            bytes += entry.as_ref().map_or(0, Vec::len);
            entries.push(rehearsed.map_err(Refusal::from));
        }
        let is_over = began.elapsed() >= BATCH_TIME || bytes > BATCH_BYTES;
        if drafts.peek().is_none() || (is_over && !entries.is_empty()) {
            break;
        }
        if let Some(entry) = entry {
            rehearsal.pass(&entry)?;
        }
    }
    let left_out = drafts.filter(|(_, interpreter)| interpreter.is_some());
    entries.extend(left_out.map(|_| Err(Refusal::Misplaced)));
    Ok(entries)
}
