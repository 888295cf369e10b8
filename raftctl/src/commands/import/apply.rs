//! Writes the plan of `raftctl import --replace`.
//!
//! Each write and delete holds only if its key is as it was read. So the write of another client is either part of
//! the differences that the user sees, or it stays.

use std::collections::VecDeque;

use common::{Error, ErrorCode};

use super::{Args, guard, replace::overtaken, write::Import};
use crate::{
    formats::Batches,
    operations::transfer::{
        Action, Change, Outcome, Report, Rules,
        plan::{Difference, Plan},
    },
    output::{Failure, Output, Tally, warning},
};

/// The number of keys in a delete. They fit at any length, together with their comparisons.
const DELETE_BATCH: usize = 100;

/// How a plan has ended.
pub(super) enum Applied {
    Whole,
    /// Other clients have written some of the keys first, and a warning has said so.
    Partly,
    /// Another client was faster, and nothing was written.
    Outdated,
}

/// Makes the changes, in one transaction if they fit.
pub(super) async fn apply(
    plan: &Plan<'_>,
    import: &mut Import<'_>,
    args: &Args,
    output: &Output,
) -> Result<Applied, Failure> {
    let mut changes = Vec::from_iter(plan.changes().map(Difference::guarded));
    let count = changes.len();

    // The first attempt also requires that the other keys are still as they were.
    changes.extend(
        plan.unchanged
            .iter()
            .map(|old| Change::of_read(Action::Keep, old)),
    );
    match import.writer.write_together(&changes).await {
        Ok(true) => return Ok(Applied::Whole),
        Ok(false) => return Ok(Applied::Outdated),
        Err(error) if is_too_large(&error) => changes.truncate(count),
        Err(error) => return Err(error.into()),
    }

    let batches = match import.writer.write_together(&changes).await {
        Ok(true) => return Ok(Applied::Whole),
        Ok(false) => VecDeque::from([changes]),
        Err(error) if is_too_large(&error) && count > 1 => {
            warning(
                "the changes do not fit into one transaction, so watchers may see a part of them",
            );
            batches(changes, args.batch as usize)
        }
        Err(error) => return Err(error.into()),
    };

    let mut large = Large {
        import,
        output,
        skips_newer: args.unless_changed_since.is_none(),
        may_delete_first: plan.is_small(),
        overtaken: Tally::default(),
    };
    let applied = large.write(batches).await;

    let warnings = Vec::from_iter(large.overtaken.lines());
    warnings.iter().for_each(|line| warning(line));
    match applied? {
        Applied::Whole if !warnings.is_empty() => Ok(Applied::Partly),
        applied => Ok(applied),
    }
}

fn is_too_large(error: &Error) -> bool {
    error.code() == ErrorCode::TooLarge
}

/// The writing of a plan that is too large to compare the keys that stay as they are.
///
/// A new plan of so many keys would take long, so a busy key could defeat each one. Such a key is skipped instead. The
/// result is the same as if its write had come just after the import.
struct Large<'a, 'i> {
    import: &'a mut Import<'i>,
    output: &'a Output,
    skips_newer: bool,
    /// Whether the check has counted on the room that the deletes make.
    may_delete_first: bool,
    overtaken: Tally,
}

impl Large<'_, '_> {
    async fn write(&mut self, mut batches: VecDeque<Vec<Change>>) -> Result<Applied, Failure> {
        let rules = Rules {
            skips_conflicts: self.skips_newer,
            ..Rules::default()
        };

        while let Some(batch) = batches.pop_front() {
            let Report { outcomes, error } = self.import.writer.write(batch, rules).await;

            let mut rest = Vec::new();
            for (change, outcome) in outcomes {
                match outcome {
                    Outcome::Conflict { .. } if !self.skips_newer => return self.refuse_newer(),
                    Outcome::Conflict { has_wanted_value } => self.skip(&change, has_wanted_value),
                    Outcome::Failed | Outcome::Unsent => rest.push(change),
                    _ => {}
                }
            }

            // A quota lets the writes pass once some deletes have made room.
            let Some(error) = error else { continue };
            let needs_room = error.code() == ErrorCode::QuotaExceeded && self.may_delete_first;
            let deletes = batches
                .pop_back()
                .filter(|last| needs_room && last[0].action == Action::Delete);
            batches.push_front(rest);
            batches.push_front(deletes.ok_or(error)?);
        }
        Ok(Applied::Whole)
    }

    fn skip(&mut self, change: &Change, has_wanted_value: bool) {
        self.import.skipped += 1;
        if !has_wanted_value {
            let text = overtaken(&change.item.key);
            self.output.verbose(&text);
            self.overtaken.add("newer", &text);
        }
    }

    fn refuse_newer(&self) -> Result<Applied, Failure> {
        if !self.import.writer.has_written() {
            return Ok(Applied::Outdated);
        }
        let message = "another client has changed a key during the import".to_owned();
        Err(guard::conflict(message)
            .with_hint("export the keys again, and repeat the rest of your edit"))
    }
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
