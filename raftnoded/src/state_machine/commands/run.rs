//! Several steps in one log entry, each with its own result.

use common::{
    protocol::Outcome,
    types::{Run, RunReply, Step, StepResult},
};

use super::{bloom, delete, edit, put, txn};
use crate::state_machine::{
    StoreError,
    apply::{Applier, Reply},
    cost::{MAX_REPLY, check_reply},
    layout::entry,
};

/// The maximum size of the values that were read and are kept for a retry.
const MAX_KEPT: u64 = 4096;

pub(crate) fn run(applier: &mut Applier<'_>, run: &Run) -> Result<RunReply, StoreError> {
    let revision = applier.index;
    if !txn::all_hold(applier, &run.compare)? {
        return Ok(RunReply {
            revision,
            results: None,
        });
    }
    let results = match run.all_or_none {
        true => {
            applier.cost.track_changes();
            applier.atomically(|applier| take_all(applier, run))?
        }
        false => take_all(applier, run)?,
    };
    Ok(RunReply {
        revision,
        results: Some(results),
    })
}

fn take_all(applier: &mut Applier<'_>, run: &Run) -> Result<Vec<StepResult>, StoreError> {
    let mut results = Vec::with_capacity(run.steps.len());
    let mut size = 0;
    let start = applier.cost.work();
    for step in &run.steps {
        if !run.all_or_none && (size > MAX_REPLY || applier.has_run_enough(start)) {
            break;
        }
        let result = match take(applier, step) {
            Ok(result) => result,
            Err(StoreError::Rejected(rejection)) => StepResult::Rejected(rejection),
            Err(error @ (StoreError::Refused(_) | StoreError::Engine(_))) => return Err(error),
        };
        size += value_bytes(&result);
        if run.all_or_none {
            check_reply(size)?;
            applier.check_cost()?;
        }
        results.push(result);
    }
    Ok(results)
}

fn take(applier: &mut Applier<'_>, step: &Step) -> Result<StepResult, StoreError> {
    Ok(match step {
        Step::Get(get) => {
            bloom::charge(applier, &get.items)?;
            let found = entry::shown(applier, &get.namespace, &get.key)?;
            let answer = found.map(|found| found.answer(&applier.batch, get, applier.clock));
            StepResult::Entry(answer.transpose()?)
        }
        Step::Put(put) => StepResult::Put(put::put(applier, put)?),
        Step::Delete(delete) => StepResult::Deleted(delete::delete(applier, delete)?),
        Step::Touch(touch) => StepResult::Touched(put::touch(applier, touch)?),
        Step::Increment(add) => StepResult::Incremented(put::increment(applier, add)?),
        Step::Edit(edit) => StepResult::Edited(edit::edit(applier, edit)?),
        Step::Rename(rename) => StepResult::Renamed(edit::rename(applier, rename)?),
        Step::AddItems(add) => StepResult::ItemsAdded(bloom::add(applier, add)?),
    })
}

fn value_bytes(result: &StepResult) -> u64 {
    let entries = match result {
        StepResult::Entry(entry) => entry.as_slice(),
        StepResult::Put(reply) => reply.previous.as_slice(),
        StepResult::Deleted(reply) => &reply.previous,
        StepResult::Touched(_)
        | StepResult::Incremented(_)
        | StepResult::Edited(_)
        | StepResult::Renamed(_)
        | StepResult::Rejected(_)
        | StepResult::Forgotten
        | StepResult::ItemsAdded(_) => &[],
    };
    entries.iter().map(|entry| entry.value.len() as u64).sum()
}

/// Removes large values that were read from a reply that is kept for a retry. Otherwise each pipeline
/// that reads would write what it has read. Values that a step has replaced or deleted stay, because the
/// reply is their last copy.
pub(crate) fn without_large_values(reply: &Reply) -> Option<Reply> {
    let Ok(Outcome::Ran(ran)) = reply else {
        return None;
    };
    let results = ran.results.as_ref()?;
    let read_bytes = |result: &StepResult| match result {
        StepResult::Entry(_) => value_bytes(result),
        StepResult::Put(_)
        | StepResult::Deleted(_)
        | StepResult::Touched(_)
        | StepResult::Incremented(_)
        | StepResult::Edited(_)
        | StepResult::Renamed(_)
        | StepResult::Rejected(_)
        | StepResult::Forgotten
        | StepResult::ItemsAdded(_) => 0,
    };
    if results.iter().map(read_bytes).sum::<u64>() <= MAX_KEPT {
        return None;
    }
    let mut size = 0;
    let kept = results.iter().map(|result| {
        let bytes = read_bytes(result);
        size += bytes;
        match bytes > 0 && size > MAX_KEPT {
            true => StepResult::Forgotten,
            false => result.clone(),
        }
    });
    Some(Ok(Outcome::Ran(RunReply {
        revision: ran.revision,
        results: Some(kept.collect()),
    })))
}
