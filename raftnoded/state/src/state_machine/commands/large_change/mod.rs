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

pub(crate) mod postpone;

use common::{protocol::Outcome, types::WatchTarget};

use crate::engine::EngineError;
use crate::limits::MAX_JOBS;
use crate::state_machine::apply::applier::Applier;
use crate::state_machine::derived::history;
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::large_change::{Job, Task};
use crate::state_machine::layout::record::{self, NamespaceRecord};

/// Turns the current command into a job.
pub(crate) fn start(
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

pub(crate) fn store(applier: &mut Applier<'_>) {
    match applier.jobs.is_empty() {
        true => applier.batch.delete(Key::Jobs.encode()),
        false => applier
            .batch
            .put(Key::Jobs.encode(), record::encode(&applier.jobs)),
    }
}
