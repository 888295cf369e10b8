//! Gets the results for the steps of one connection, command by command.
//!
//! Whenever a command lacks results, the [`Fetcher`] sends the next steps to the [`pipeline`](super::pipeline), as many
//! whole commands as fit in a request. So the first of 100 pipelined GETs usually fetches the results of all.
//!
//! # Requests that end early
//!
//! A request may end after any step, because its reply or its work has reached a limit. The other steps are sent
//! again. They would take space in the log each time, so a [`Window`] sends about twice as many as ran last. The
//! pipeline has a window, too, but it only decides how many connections share a request. It never divides the steps
//! of one, because it does not know where their commands end.
//!
//! | case | what happens |
//! | --- | --- |
//! | a command was cut before it changed anything | It runs again alone, so that all its steps see one state. |
//! | a read is too large for one request | It runs [on one state of this member](super::large_read). |
//! | a read returns more than [`MAX_COMMAND_BYTES`] | It gets an error, and the next commands still run. |
//! | the read of a collection is too large | It [runs again](super::large_read) with a higher limit. |
//! | a full cluster rejects a request | The command runs alone, because reads and deletes must still work. |
//! | a removal is too large | It runs [in parts](super::shrink). Its work has ended the request, so the order holds. |
//! | any other error | The command and all later ones with steps get it. |
//!
//! # Memory
//!
//! The connection reports results and replies to its account, and waits for buffers before it asks for more. A
//! connection within its allowance does not wait to run writes that return no value. It also tries a read, and drops
//! the results if they are large.
//!
//! # Invariants
//!
//! A step that changes something runs at most once. Only reads are repeated.

use std::{collections::VecDeque, ops::Range};

use common::{
    Rejection,
    protocol::{Run, StepResult},
    types::MAX_DELETE_BYTES,
};
use raftnoded_base::limits::MAX_COMMAND_BYTES;

use super::{
    context::Context,
    direct, large_read,
    limits::{MAX_BYTES, MAX_STEPS},
    outcome::{Failed, Outcome},
    pipeline::{Window, only_read},
    shrink,
    steps::{Pending, add_permitted, answer},
};
use crate::{
    redis::{
        commands::{Draft, Results, Steps, results_size},
        reply::Reply,
    },
    service::{
        budget::{ALLOWANCE, Use},
        is_from_worker, returned_values,
    },
};

/// The size of the steps up to which a read is tried as an ordinary request.
const MAX_READ_BYTES: usize = MAX_DELETE_BYTES;

/// The usual size of a reply without its values.
const REPLY_BYTES: usize = 16;

/// Runs one command outside a batch, and returns its reply.
pub(super) async fn run_alone(context: &mut Context<'_>, draft: Draft) -> Outcome<Reply> {
    let mut steps = Steps::default();
    let call = match add_permitted(context, draft, &mut steps).await? {
        Pending::Ready(reply) => return Ok(reply),
        Pending::Waiting(call) => call,
    };

    let ends = vec![steps.len()];
    let mut fetcher = Fetcher::new(steps, ends);
    let reply = match fetcher.fetch(context, 0..call.steps).await {
        Ok(true) => Ok(answer(context, call, fetcher.results()).await?),
        Ok(false) => Ok(Reply::too_large()),
        Err(failed) => Err(failed),
    };

    context.link.usage.hold(Use::Results, 0);
    reply
}

/// The steps of a batch while they run. Its methods name a command by the range of its steps.
pub(super) struct Fetcher {
    steps: Steps,
    /// The position after the last step of each command.
    ends: Vec<usize>,
    /// The results from the first step of the current command on.
    results: Results,
    window: Window,
    /// Whether results were dropped because there was no memory for them.
    needs_room: bool,
}

impl Fetcher {
    pub(super) fn new(steps: Steps, ends: Vec<usize>) -> Self {
        Self {
            steps,
            ends,
            results: Results(VecDeque::new()),
            window: Window::new(),
            needs_room: false,
        }
    }

    /// Returns the results that no command has taken yet.
    pub(super) fn results(&mut self) -> &mut Results {
        &mut self.results
    }

    /// Returns whether the current command has all its results, and none is a rejection that may need another attempt.
    pub(super) fn has_plain_results(&self, command: &Range<usize>) -> bool {
        let results = &self.results.0;
        let is_rejected = |result: &StepResult| matches!(result, StepResult::Rejected(_));
        results.len() >= command.len() && !results.iter().take(command.len()).any(is_rejected)
    }

    /// Runs steps until a command has its results. Returns a reply instead if only this command has failed. An error
    /// concerns the later commands, too.
    pub(super) async fn fetch_or_refuse(
        &mut self,
        context: &mut Context<'_>,
        command: Range<usize>,
    ) -> Outcome<Option<Reply>> {
        // The loop ends with `break` only if the cluster or a quota has no room for the command.
        let mut is_alone = false;
        let refusal = loop {
            match self.fetch(context, command.clone()).await {
                // A full cluster rejects a request with any step that adds data. Reads and deletes must still work, so
                // try the command alone.
                Err(Failed::Reply(full)) if full.is_full() && self.results.0.is_empty() => {
                    if is_alone {
                        break Some(full);
                    }
                    is_alone = true;
                    self.window = Window::one();
                }

                Ok(true) if self.may_repeat(&command) => break None,

                Ok(true) if self.needs_large_read(context, &command) => {
                    // The later reads run again, so that none sees an older state.
                    self.results.0.clear();
                    let steps = self.steps[command].to_vec();

                    // Boxed to keep the connection's future small.
                    self.results.0 = Box::pin(large_read::read_large(context, steps))
                        .await?
                        .into();
                    return Ok(None);
                }

                // No later step has run, so a removal that was too large can run in parts without changing the order.
                Ok(true) if command.len() == 1 && self.results.0.len() == 1 => {
                    let step = &self.steps[command.clone()][0];
                    let result = &mut self.results.0[0];

                    if let Some(part) = shrink::part_of(step, result) {
                        let bytes = self.steps.size(command);
                        // Boxed to keep the connection's future small.
                        *result =
                            Box::pin(shrink::shrink(context, part, step.clone(), bytes)).await?;
                    }
                    return Ok(None);
                }

                Ok(true) => return Ok(None),
                Ok(false) => return Ok(Some(Reply::too_large())),
                Err(failed) => return Err(failed),
            }
        };

        // A worker may put back a job that it has taken, even if there is no room.
        let steps = &self.steps[command.clone()];
        let bytes = self.steps.size(command);
        let service = context.service();
        if steps.len() != 1 || !context.jobs.redeem(service, steps, bytes) {
            return Ok(refusal);
        }

        // Boxed to keep the connection's future small.
        match Box::pin(direct::requeue(context, steps[0].clone())).await {
            Ok(Some(result)) => {
                self.results.0.pop_front();
                self.results.0.push_front(result);
                Ok(None)
            }
            Ok(None) => Ok(refusal),
            Err(Failed::Reply(error)) => {
                self.results.0.pop_front();
                Ok(Some(error))
            }
            Err(failed) => Err(failed),
        }
    }

    /// Runs steps until a command has its results. Returns false if they are too large, and forgets them.
    async fn fetch(&mut self, context: &mut Context<'_>, command: Range<usize>) -> Outcome<bool> {
        if self.results.0.len() >= command.len() {
            return Ok(true);
        }

        // If the last request ended within this command, start it again. Most likely, the commands before it have
        // used up that request.
        self.forget_cut(&command);

        // Run all its steps on one state. Only a read may be larger than a request.
        let reads = only_read(&self.steps[command.clone()]);
        if !reads || self.steps.size(command.clone()) <= MAX_READ_BYTES {
            match self.fetch_whole(context, command.clone()).await? {
                Some(refusal) if !reads => return Err(refusal.into()),
                Some(_) => {}
                None => return Ok(true),
            }
        }

        // Boxed to keep the connection's future small.
        let steps = self.steps[command].to_vec();
        let results = Box::pin(large_read::read_large(context, steps)).await?;

        // The limit of a large read grows with the scale, but that of a command does not.
        let bytes: u64 = results.iter().map(StepResult::size).sum();
        let fits =
            large_read::exceeded_limit(&results).is_none() && bytes <= MAX_COMMAND_BYTES as u64;
        if fits {
            self.results.0 = results.into();
        }
        Ok(fits)
    }

    /// Runs a command on one state, if possible with the next commands. Returns the error of a command that
    /// cannot run as one request.
    async fn fetch_whole(
        &mut self,
        context: &mut Context<'_>,
        command: Range<usize>,
    ) -> Outcome<Option<Reply>> {
        while self.results.0.len() < command.len() {
            let from = command.start + self.results.0.len();
            let next = from..self.end_of_commands(from);
            self.run_steps(context, next).await?;

            // The request ended within the command. Repeat the command in a request that cannot end early.
            if self.forget_cut(&command) {
                let run = Run {
                    steps: self.steps[command.clone()].to_vec(),
                    all_or_none: true,
                    ..Run::default()
                };
                let reads = only_read(&run.steps);

                match direct::run_all_or_none(context, run).await {
                    Ok(Some(results)) if !(reads && results.contains(&StepResult::Forgotten)) => {
                        self.results.0 = results.into();
                    }
                    Ok(_) => return Ok(Some(Reply::forgotten())),
                    Err(Failed::Reply(refusal)) => return Ok(Some(refusal)),
                    Err(failed) => return Err(failed),
                }
            }
        }
        Ok(None)
    }

    /// Runs steps, and adds the results of the first ones.
    async fn run_steps(&mut self, context: &mut Context<'_>, range: Range<usize>) -> Outcome<()> {
        let count = range.len();
        let bytes = self.steps.size(range.clone());
        let backend = context.backend().clone();

        // When memory is short, a connection within its allowance still runs small commands. A write is small if it
        // returns no value. The size of a read is unknown, so it runs on trial.
        let usage = &context.link.usage;
        let next = &self.steps[range.clone()];
        let may_try = !usage.has_room() && !usage.is_charged() && !self.needs_room;
        let is_trial = may_try && only_read(next);
        let skips_wait =
            is_trial || (may_try && next.iter().all(|step| returned_values(step) == 0));

        let mut limited_by = None;
        if !skips_wait {
            context.link.room().await?;
            limited_by = context.link.usage.limited_by();
        }

        // Submit a copy, because the steps that do not run are sent again.
        let later = &self.ends[self.ends.partition_point(|end| *end <= range.start)..];
        let starts = later.iter().take_while(|end| **end < range.end);
        let starts = starts.map(|end| end - range.start).collect();
        let steps = self.steps[range].to_vec();
        let pipeline = backend.pipeline_for(&context.session.settings.namespace);
        let results = context
            .attend(pipeline.run_commands(steps, starts, bytes, limited_by))
            .await??;

        // Drop the results of a trial that was too large. The next attempt waits for memory.
        let size = results_size(&results);
        if is_trial && size > ALLOWANCE {
            self.needs_room = true;
            return Ok(());
        }

        if !results.is_empty() {
            self.window.adapt(count.min(MAX_STEPS), results.len());
        }
        context.link.usage.resume();
        context.link.usage.hold(Use::Results, size);
        context.link.expect(size + results.len() * REPLY_BYTES);

        // The first results bring their buffer, which saves a copy.
        match self.results.0.capacity() == 0 {
            true => self.results.0 = results.into(),
            false => self.results.0.extend(results),
        }
        Ok(())
    }

    /// Returns the end of the next request from a step on. It has whole commands, and at least one.
    fn end_of_commands(&self, from: usize) -> usize {
        let later = &self.ends[self.ends.partition_point(|end| *end <= from)..];
        let fitting = later.partition_point(|end| {
            end - from <= self.window.steps() && self.steps.size(from..*end) <= MAX_BYTES
        });
        later.get(fitting.max(1) - 1).map_or(from, |end| *end)
    }

    /// Forgets the results of a command that was cut before it changed anything. Returns whether it was.
    fn forget_cut(&mut self, command: &Range<usize>) -> bool {
        let done = command.start..command.start + self.results.0.len();
        let is_cut = !done.is_empty() && done.end < command.end && only_read(&self.steps[done]);
        if is_cut {
            self.results.0.clear();
        }
        is_cut
    }

    /// Returns whether a quota has refused the current command, and it may run again.
    ///
    /// That keeps the order only if the commands behind it have changed nothing, either. A worker's job matters more.
    fn may_repeat(&self, command: &Range<usize>) -> bool {
        let (results, first) = (&self.results.0, self.steps[command.clone()].first());
        results.front().is_some_and(exceeds_quota)
            && first.is_some_and(|step| results.iter().all(exceeds_quota) || is_from_worker(step))
    }

    /// Returns whether a step of the current command is a large read, and no later write has run.
    fn needs_large_read(&self, context: &Context<'_>, command: &Range<usize>) -> bool {
        let ran = &self.steps[command.start..command.start + self.results.0.len()];
        let mut own = ran.iter().zip(&self.results.0).take(command.len());
        own.any(|(step, result)| large_read::is_large_read(context, step, result)) && only_read(ran)
    }
}

fn exceeds_quota(result: &StepResult) -> bool {
    matches!(
        result,
        StepResult::Rejected(Rejection::QuotaExceeded { .. })
    )
}
