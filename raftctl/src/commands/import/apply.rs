//! Writes the plan of `raftctl import --replace`.
//!
//! Each write and delete holds only if its key is as it was read. So the write of another client is either part of
//! the differences that the user sees, or it stays.

use std::collections::VecDeque;

use common::{
    Client, Error, ErrorCode,
    types::{Comparison, Entry, Get, GetMany, Operator, Target},
};

use super::{
    Args, guard,
    plan::{Change, Plan},
    write::Import,
};
use crate::{
    formats::Batches,
    output::{Failure, Output, Tally, warning},
};

/// The number of keys in a delete. They fit at any length, together with their comparisons.
const DELETE_BATCH: usize = 100;

/// Changes that are sent as one transaction.
type Part<'a> = Vec<Change<'a>>;

/// How a plan has ended.
pub(super) enum Applied {
    Whole,
    /// Other clients have written some of the keys first, and a warning has said so.
    Partly,
    /// Another client was faster, and nothing was written.
    Outdated,
}

/// The writing of a plan.
pub(super) struct Writer<'a, 'i> {
    pub(super) import: &'a mut Import<'i>,
    pub(super) client: &'a Client,
    pub(super) args: &'a Args,
    pub(super) output: &'a Output,
}

impl Writer<'_, '_> {
    /// Makes the changes, in one transaction if they fit.
    pub(super) async fn apply(mut self, plan: &Plan<'_>) -> Result<Applied, Failure> {
        let all = Part::from_iter(plan.changes());
        match self.send(&all, &plan.unchanged).await {
            Ok(true) => return Ok(Applied::Whole),
            Ok(false) => return Ok(Applied::Outdated),
            Err(error) if error.code() == ErrorCode::TooLarge => {}
            Err(error) => return Err(error.into()),
        }
        let mut skipped = Tally::default();
        let applied = self.apply_large(all, plan.is_small(), &mut skipped).await;
        let warnings = Vec::from_iter(skipped.lines());
        warnings.iter().for_each(|line| warning(line));
        match applied? {
            Applied::Whole if !warnings.is_empty() => Ok(Applied::Partly),
            applied => Ok(applied),
        }
    }

    /// Makes the changes without comparing the keys that stay as they are.
    ///
    /// A new plan of so many keys would take long, so a busy key could defeat each one. Such a key is skipped instead.
    /// The result is the same as if its write had come just after the import.
    async fn apply_large(
        &mut self,
        all: Part<'_>,
        may_delete_first: bool,
        skipped: &mut Tally,
    ) -> Result<Applied, Failure> {
        let (mut parts, mut is_split) = (VecDeque::from([all]), false);
        while let Some(part) = parts.pop_front() {
            let rest = match self.send(&part, &[]).await {
                Ok(true) => continue,
                Ok(false) if self.args.unless_changed_since.is_none() => {
                    self.without_newer(part, skipped).await?
                }
                Ok(false) if !self.import.has_written() => return Ok(Applied::Outdated),
                Ok(false) => {
                    let message = "another client has changed a key during the import".to_owned();
                    return Err(guard::conflict(message)
                        .with_hint("export the keys again, and repeat the rest of your edit"));
                }
                Err(error) if error.code() == ErrorCode::TooLarge && part.len() > 1 => {
                    if std::mem::replace(&mut is_split, true) {
                        halves(part)
                    } else {
                        warning(
                            "the changes do not fit into one transaction, so watchers may see a part of them",
                        );
                        batches(part, self.args.batch as usize)
                    }
                }
                // The check has counted on the room that the deletes make.
                Err(error) if error.code() == ErrorCode::QuotaExceeded && may_delete_first => {
                    let deletes = parts.pop_back().filter(|last| last[0].new.is_none());
                    vec![deletes.ok_or(error)?, part]
                }
                Err(error) => return Err(error.into()),
            };
            let rest = rest.into_iter().filter(|part| !part.is_empty());
            rest.rev().for_each(|part| parts.push_front(part));
        }
        Ok(Applied::Whole)
    }

    async fn send(&mut self, part: &[Change<'_>], others: &[&Entry]) -> Result<bool, Error> {
        send(self.import, &self.args.namespace, part, others).await
    }

    /// Skips the keys that other clients have changed, after a comparison has failed. Returns what is left to try.
    async fn without_newer<'a>(
        &mut self,
        part: Part<'a>,
        skipped: &mut Tally,
    ) -> Result<Vec<Part<'a>>, Error> {
        let get = |it: &Change| Get::new(&self.args.namespace, it.key.clone());
        let keys = part
            .iter()
            .take(self.args.batch as usize)
            .map(get)
            .collect();
        let found = self.client.read(GetMany { keys }, Default::default());
        let found = found.await?.entries;
        let mut rest = Part::new();
        for (index, change) in part.iter().enumerate() {
            // The reply may end early.
            let now = found.get(index).map(Option::as_ref);
            let is_newer = now.is_some_and(|now| {
                part.len() == 1 || now.map(|it| it.revision) != change.old.map(|it| it.revision)
            });
            if !is_newer {
                rest.push(*change);
                continue;
            }
            self.import.skipped += 1;
            if now.flatten().map(|it| &it.value) != change.new.map(|it| &it.value) {
                let text = super::replace::overtaken(change.key);
                self.output.verbose(&text);
                skipped.add("newer", &text);
            }
        }
        Ok(match rest.len() < part.len() {
            true => vec![rest],
            false => halves(rest),
        })
    }
}

/// Sends changes as one transaction. Returns false if one of their keys, or of `others`, has changed.
pub(crate) async fn send(
    import: &mut Import<'_>,
    namespace: &str,
    changes: &[Change<'_>],
    others: &[&Entry],
) -> Result<bool, Error> {
    let read = changes.iter().map(|it| (it.key, it.old));
    let read = read.chain(others.iter().map(|old| (&old.key, Some(*old))));
    let compare = read.map(|(key, old)| Comparison {
        namespace: namespace.to_owned(),
        key: key.clone(),
        target: Target::Revision(Operator::Equal, old.map_or(0, |old| old.revision)),
    });
    let deletes = changes.iter().filter(|it| it.new.is_none());
    let deletes = Vec::from_iter(deletes.map(|it| it.key.clone()));
    let puts = Vec::from_iter(changes.iter().filter_map(|it| it.new.cloned()));
    import.change(compare.collect(), &deletes, &puts).await
}

/// Splits changes into transactions. The deletes come last, so that an interrupted import lacks no setting.
fn batches(part: Part<'_>, limit: usize) -> Vec<Part<'_>> {
    let (puts, deletes): (Part, Part) = part.into_iter().partition(|it| it.new.is_some());
    let (mut parts, mut batch) = (Vec::new(), Part::new());
    let mut sizes = Batches::new(limit);
    for put in puts {
        if put.new.and_then(|item| sizes.push(item.clone())).is_some() {
            parts.push(std::mem::take(&mut batch));
        }
        batch.push(put);
    }
    parts.push(batch);
    parts.extend(deletes.chunks(DELETE_BATCH).map(Part::from));
    parts
}

fn halves(mut part: Part<'_>) -> Vec<Part<'_>> {
    let second = part.split_off(part.len() / 2);
    vec![part, second]
}
