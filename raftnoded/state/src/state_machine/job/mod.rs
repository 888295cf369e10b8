//! Jobs: deletes by prefix and undos that are too large for one log entry.
//!
//! The command stores a [`Job`], which locks a range of keys. The leader then proposes
//! [`Upkeep::Advance`](super::Upkeep::Advance) until the job is complete, and other entries run in between. A new
//! leader continues, because the state has what is left. An undo first waits for its [`Decision`]: the leader plans
//! it on a view, while the lock keeps that plan valid.
//!
//! | file | job |
//! | --- | --- |
//! | [`lock`] | Keeps commands and reads away from the keys. |
//! | [`steps`] | The log entries after the first. |
//! | [`postpone`] | Keeps the locked keys of an undo from expiring. |
//! | [`outcome`] | Keeps the reply for the client. |
//!
//! # Invariants
//!
//! - All changes in the range have the revision of the first entry, until the job is complete. That includes the
//!   expiry of its keys, unless that is postponed.
//! - No command and no read sees the range while the job runs. So the whole job appears to happen at its revision.
//! - A job cannot fail after its first piece.
//! - A namespace has at most one job. It keeps its id and its history until then.

pub(super) mod lock;
pub(super) mod outcome;
pub(super) mod postpone;
pub(super) mod steps;

use bytes::Bytes;
use common::{
    protocol::{Outcome, Revert},
    types::{LargeChange, WatchTarget},
};
use serde::{Deserialize, Serialize};

use super::{
    Applier, Event, KeyRange, history,
    layout::{
        keys::{Key, NamespaceId},
        record::{self, NamespaceRecord},
    },
};
use crate::{
    engine::{EngineError, Reader},
    limits::MAX_JOBS,
};
pub use steps::Decision;

/// A change that runs in pieces.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Job {
    /// The index of its first log entry.
    pub revision: u64,
    pub(super) date: u64,
    pub(super) user: u64,
    pub(super) id: NamespaceId,
    namespace: String,
    target: WatchTarget,
    task: Task,
    done: u64,
    total: Option<u64>,
    /// The keys and the bytes that its pieces have added to the namespace. Descriptions subtract them.
    pub(super) growth: (i64, i64),
}

/// The work that a job has left.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Task {
    /// Deletes the keys after this one.
    Delete(Option<Bytes>),
    /// Waits for a [`Decision`].
    Plan(Revert),
    /// Applies the stored pieces with these numbers.
    Restore(std::ops::Range<u32>),
    /// Has its outcome. [Postpones](postpone) the deadlines before a time, from a key of their index on.
    Postpone { until: u64, next: Bytes },
}

/// The starts, events and completions of jobs, for watchers.
#[derive(Debug, Default)]
pub struct JobEvents {
    /// The revision, the namespace and the keys of each job that has started.
    pub started: Vec<(u64, String, WatchTarget)>,
    /// The events of jobs. Watchers get them when their job is complete.
    pub events: Vec<Event>,
    /// The revisions of the jobs that are complete.
    pub completed: Vec<u64>,
}

impl Job {
    fn keys(&self) -> KeyRange<'_> {
        KeyRange::from(&self.target)
    }

    fn has_key(&self, id: NamespaceId, key: &[u8]) -> bool {
        id == self.id && self.keys().contains(key)
    }

    pub(super) fn is_delete(&self) -> bool {
        matches!(self.task, Task::Delete(_))
    }

    /// Returns the bytes that its pieces have removed from the namespace.
    pub fn removed_bytes(&self) -> u64 {
        self.growth.1.min(0).unsigned_abs()
    }

    /// Returns whether it has locked keys of a range.
    pub fn locks(&self, namespace: &str, keys: KeyRange<'_>) -> bool {
        self.namespace == namespace && self.keys().overlaps(keys)
    }

    /// Returns the undo that the leader must plan next, if there is one.
    pub fn unplanned(&self) -> Option<&Revert> {
        match &self.task {
            Task::Plan(revert) => Some(revert),
            Task::Delete(_) | Task::Restore(_) | Task::Postpone { .. } => None,
        }
    }

    /// Returns its progress.
    pub fn describe(&self) -> LargeChange {
        let mut change = LargeChange::default();
        (change.revision, change.prefix) = (self.revision, self.target.prefix().clone());
        change.is_undo = !self.is_delete();
        (change.done, change.total) = (self.done, self.total);
        change
    }
}

/// Returns the running jobs, oldest first.
pub fn jobs(reader: &dyn Reader) -> Result<Vec<Job>, EngineError> {
    Ok(record::find(reader, Key::Jobs)?.unwrap_or_default())
}

/// Turns the current command into a job.
pub(super) fn start(
    applier: &mut Applier<'_>,
    (name, space): (&str, &NamespaceRecord),
    target: WatchTarget,
    task: Task,
) -> Result<Outcome, EngineError> {
    applier.require_no_job(space.id)?;
    if applier.jobs.len() >= MAX_JOBS {
        return Err(applier.jobs[0].locked());
    }
    let (revision, is_delete) = (applier.index, matches!(task, Task::Delete(_)));
    let job = Job {
        revision,
        date: applier.date,
        user: applier.author.user,
        id: space.id,
        namespace: name.to_owned(),
        total: (is_delete && target.prefix().is_empty()).then_some(space.keys),
        target: target.clone(),
        task,
        done: 0,
        growth: (0, 0),
    };
    history::large::begin(applier, &job, !is_delete)?;
    // A delete must free space if that is short.
    if is_delete && applier.recorder.is_short() {
        history::large::abandon(applier, &job)?;
    }
    postpone::begin(applier, &job);
    applier.jobs.push(job);
    store(applier);
    applier
        .job_events
        .started
        .push((revision, name.to_owned(), target));
    Ok(Outcome::Started(revision))
}

fn store(applier: &mut Applier<'_>) {
    match applier.jobs.is_empty() {
        true => applier.batch.delete(Key::Jobs.encode()),
        false => applier
            .batch
            .put(Key::Jobs.encode(), record::encode(&applier.jobs)),
    }
}
