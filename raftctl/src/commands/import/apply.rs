//! Writes the plan of `raftctl import --replace`.
//!
//! Each write and delete holds only if its key is as it was read. So the import changes only what the user has seen.

use std::collections::VecDeque;

use common::{Error, ErrorCode};

use crate::{
    formats::{Batches, Item},
    operations::transfer::{
        Action, Change, Guard, Outcome, Report, Rules, Writer,
        plan::{Difference, Plan},
    },
    output::Output,
};

/// The number of keys in a delete. They fit at any length, together with their comparisons.
const DELETE_BATCH: usize = 100;

/// Makes the changes, in one transaction if they fit, or else in batches of at most `limit` keys.
///
/// Returns false if it has stopped at a key that another client has changed.
pub(super) async fn apply(
    plan: &Plan<'_>,
    writer: &mut Writer<'_>,
    limit: usize,
    output: &Output,
) -> Result<bool, Error> {
    let mut changes = Vec::from_iter(plan.changes().map(Difference::guarded));
    let count = changes.len();

    // The first attempt also requires that the other keys are still as they were.
    for old in &plan.unchanged {
        let key = Item::new(0, old.key.clone(), "");
        changes.push(Change::new(key, Action::Keep, Guard::unchanged(Some(old))));
    }
    match writer.write_together(&changes).await {
        Err(error) if error.code() == ErrorCode::TooLarge => changes.truncate(count),
        has_held => return has_held,
    }

    match writer.write_together(&changes).await {
        Err(error) if error.code() == ErrorCode::TooLarge && count > 1 => {}
        has_held => return has_held,
    }

    output.note("the changes take several transactions, so watchers may see a part of them");
    let mut batches = batches(changes, limit);
    while let Some(batch) = batches.pop_front() {
        let Report { outcomes, error } = writer.write(batch, Rules::default()).await;

        let mut rest = Vec::new();
        for (change, outcome) in outcomes {
            match outcome {
                Outcome::Conflict => return Ok(false),
                Outcome::Failed | Outcome::Unsent => rest.push(change),
                _ => {}
            }
        }

        // The check of a small plan has counted on the room that the deletes make.
        let Some(error) = error else { continue };
        let needs_room = error.code() == ErrorCode::QuotaExceeded && plan.is_small();
        let deletes = batches
            .pop_back()
            .filter(|last| needs_room && last[0].action == Action::Delete);
        batches.push_front(rest);
        batches.push_front(deletes.ok_or(error)?);
    }
    Ok(true)
}

/// Splits changes into batches. The deletes come last, so that an interrupted import lacks no setting.
fn batches(changes: Vec<Change>, limit: usize) -> VecDeque<Vec<Change>> {
    let (deletes, puts): (Vec<_>, Vec<_>) = changes
        .into_iter()
        .partition(|change| change.action == Action::Delete);

    let (mut batches, mut batch) = (VecDeque::new(), Vec::new());
    let mut sizes = Batches::new(limit);
    for put in puts {
        if sizes.push(put.item.clone()).is_some() {
            batches.push_back(std::mem::take(&mut batch));
        }
        batch.push(put);
    }

    batches.extend((!batch.is_empty()).then_some(batch));
    batches.extend(deletes.chunks(DELETE_BATCH).map(Vec::from));
    batches
}
