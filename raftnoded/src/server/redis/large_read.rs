//! Repeats the reads of collections that were too large for the [`pipeline`](super::pipeline), or for the reply to a
//! transaction.
//!
//! Few reads are that large, so only the second attempt waits for its memory. It fills the pool of results on most
//! members, so such reads take turns.
//!
//! A transaction may read a large collection and then change it, as in `LRANGE` and `DEL`. This member then takes those
//! reads, and the log entry with the other steps requires that their keys are unchanged. If a producer has changed one, a
//! second log entry [rereads](KnownElements) them, and returns only the difference.

use std::collections::BTreeSet;

use common::{
    Rejection,
    protocol::{Answer, Feature, Lookup, Run, Step, StepResult},
    types::{Comparison, Get, Operator, Target},
};
use raftnoded_base::limits::{MAX_REPLY, max_local_reply};
use raftnoded_state::state_machine::KnownElements;

use super::{Outcome, TIMEOUT, connection::Connection, transaction::Watched};
use crate::{
    redis::{commands::results_size, reply::Reply},
    service::{Call, budget::Use},
};

/// How often a transaction reads again before feature level 5, because another client has changed what it has read.
const ATTEMPTS: usize = 5;

const KEEPS_CHANGING: &str = "the transaction reads more than 8 MiB of a key that keeps changing, and changed nothing; RENAME the key first, or read less";

const WRONG_PATCH: &str = "the transaction has run, but its reply belongs to another request";

/// Returns whether this member can take a step for a transaction. It can if the result depends only on the revisions of
/// its keys. That excludes consumer groups, which have idle times.
fn is_separable(step: &Step) -> bool {
    matches!(step, Step::Lookup(it) if !matches!(it.operation, Lookup::Bits(_) | Lookup::Groups(_)))
}

/// Returns the steps before the first write.
fn leading_reads(run: &Run) -> &[Step] {
    let count = run.steps.iter().take_while(|it| it.only_reads()).count();
    &run.steps[..count]
}

/// Returns whether [`Connection::run_with_large_reads`] can lift the limit of a transaction.
pub(super) fn may_read_large(run: &Run) -> bool {
    leading_reads(run).iter().any(is_separable) && !run.has_scripts()
}

/// Returns a read of each key that lookups depend on.
fn keys_of(lookups: &[Step]) -> Vec<Get> {
    let mut keys = BTreeSet::new();
    for step in lookups {
        if let Step::Lookup(it) = step {
            let all = [&it.key].into_iter().chain(it.operation.sources());
            keys.extend(all.map(|key| (&it.namespace, key)));
        }
    }
    let keys = keys.into_iter();
    keys.map(|(namespace, key)| Get::new(namespace, key.clone()))
        .collect()
}

/// Returns the comparison that holds while a read has this result.
fn unchanged(get: &Get, result: StepResult) -> Comparison {
    let revision = match result {
        StepResult::Entry(Some(entry)) => entry.revision,
        _ => 0,
    };
    Comparison {
        namespace: get.namespace.clone(),
        key: get.key.clone(),
        target: Target::Revision(Operator::Equal, revision),
    }
}

impl Connection<'_> {
    /// Returns whether a step has this result only because it returns too much for the pipeline.
    pub(super) fn is_large_read(&self, step: &Step, result: &StepResult) -> bool {
        let (Step::Lookup(step), StepResult::Rejected(Rejection::ReplyTooLarge { size, .. })) =
            (step, result)
        else {
            return false;
        };
        // Bitmaps have a limit of their own.
        !matches!(step.operation, Lookup::Bits(_))
            && *size <= max_local_reply(self.session.bounds.scale)
    }

    /// Runs steps that only read on one state, and counts their results for the connection. It waits for the memory
    /// of the largest possible results.
    pub(super) async fn read_large(&mut self, steps: Vec<Step>) -> Outcome<Vec<StepResult>> {
        let most = max_local_reply(self.session.bounds.scale);
        let _reserved = self.expect(most as usize).await?;
        let (service, call) = (
            &self.server.gateway.service,
            Call::new(self.sender, TIMEOUT),
        );
        let results = self
            .attend(service.read_large_steps(&call, steps))
            .await??;
        self.link.usage.resume();
        self.link.usage.hold(Use::Results, results_size(&results));
        Ok(results)
    }

    /// Like [`read_large`](Self::read_large), but fails if the results are too large.
    async fn read_all(&mut self, steps: Vec<Step>) -> Outcome<Vec<StepResult>> {
        let results = self.read_large(steps).await?;
        match results.first() {
            Some(StepResult::Rejected(limit @ Rejection::ReplyTooLarge { .. })) => {
                Err(Reply::from(limit).into())
            }
            _ => Ok(results),
        }
    }

    /// Repeats a transaction whose reply was too large. Returns `None` if a watched key has changed.
    pub(super) async fn run_with_large_reads(
        &mut self,
        run: Run,
        mut watched: Watched,
    ) -> Outcome<Option<Vec<StepResult>>> {
        let reads = leading_reads(&run).len();
        if run.compare.is_empty() && reads == run.steps.len() {
            return self.read_all(run.steps).await.map(Some);
        }
        let (mut lookups, mut others, mut is_lookup) = (Vec::new(), Vec::new(), Vec::new());
        for (at, step) in run.steps.iter().cloned().enumerate() {
            is_lookup.push(at < reads && is_separable(&step));
            match is_lookup[at] {
                true => lookups.push(step),
                false => others.push(step),
            }
        }
        let keys = keys_of(&lookups);
        let count = lookups.len();
        lookups.extend(keys.iter().cloned().map(Step::Get));
        for _ in 0..ATTEMPTS {
            let mut found = self.read_all(lookups.clone()).await?;
            let revisions = keys.iter().zip(found.split_off(count));
            let revisions = revisions.map(|(get, result)| unchanged(get, result));
            // A hash may be a value. The reply could not hold more of those, and the writes may delete them.
            let values = found.iter().filter(|it| matches!(it, StepResult::Entry(_)));
            if results_size(values) > MAX_REPLY as usize {
                return Err(Reply::too_large().into());
            }
            if self.has_changed(&mut watched).await? {
                return Ok(None);
            }
            let rest = Run {
                compare: run.compare.iter().cloned().chain(revisions).collect(),
                steps: others.clone(),
                all_or_none: true,
            };
            match self.submit(rest).await? {
                Some(taken) => {
                    let (mut found, mut taken) = (found.into_iter(), taken.into_iter());
                    let results = is_lookup.iter().filter_map(|is_lookup| match is_lookup {
                        true => found.next(),
                        false => taken.next(),
                    });
                    let results = Vec::from_iter(results);
                    self.link.usage.hold(Use::Results, results_size(&results));
                    return Ok(Some(results));
                }
                None if self.server.gateway.service.has(Feature::Rereads) => {
                    let places = (0..reads).filter(|at| is_lookup[*at]);
                    return self
                        .run_with_rereads(run, places.zip(found).collect())
                        .await;
                }
                None => self.link.usage.hold(Use::Results, 0),
            }
        }
        Err(Reply::error(KEEPS_CHANGING).into())
    }

    /// Runs a whole transaction, given earlier results of its lookups with their places among the steps.
    async fn run_with_rereads(
        &mut self,
        mut run: Run,
        earlier: Vec<(usize, StepResult)>,
    ) -> Outcome<Option<Vec<StepResult>>> {
        let mut known = Vec::new();
        for (at, result) in &earlier {
            if let (Step::Lookup(lookup), StepResult::Found(Answer::Elements(elements))) =
                (&run.steps[*at], result)
            {
                let elements = KnownElements::new(elements, rand::random());
                run.steps[*at] = Step::Reread(Box::new(elements.step(lookup.clone())));
                known.push((*at, elements));
            }
        }

        let earlier_bytes = results_size(earlier.iter().map(|(_, result)| result));
        self.link.usage.hold(Use::Results, earlier_bytes);
        let Some(mut results) = self.submit(run).await? else {
            return Ok(None);
        };

        for (at, known) in known {
            if let StepResult::Found(answer) = &mut results[at]
                && let Answer::Patch(patch) = answer
            {
                let elements = known.complete(std::mem::take(patch));
                *answer = Answer::Elements(elements.ok_or_else(|| Reply::error(WRONG_PATCH))?);
            }
        }
        self.link.usage.hold(Use::Results, results_size(&results));
        Ok(Some(results))
    }
}
