//! Runs the commands that one connection has sent together, and writes their replies in order.
//!
//! Each command is planned as steps, and a [`Call`] that makes its reply from their results. A [`Batch`] collects
//! the steps of many commands. [`Connection::finish`] then goes through the commands. Whenever one lacks results, it
//! sends the next steps to the [`pipeline`](super::pipeline), as many whole commands as fit in a request.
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
//! | a read is too large for one request | It runs in pages, which may see different states. |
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
//! - Each command gets one reply, in the order of the commands.
//! - A step that changes something runs at most once. Only reads are repeated.

use std::{collections::VecDeque, io, ops::Range};

use common::{
    Rejection,
    protocol::{Run, StepResult},
    types::MAX_DELETE_BYTES,
};
use futures::future::join_all;
use raftnoded_base::limits::MAX_COMMAND_BYTES;

use super::{
    Failed, Outcome,
    connection::Connection,
    pipeline::{MAX_BYTES, MAX_STEPS, Window, only_read},
};
use crate::{
    redis::{
        commands::{Call, Draft, Results, Steps, results_size},
        reply::{Reply, Version},
    },
    service::{
        budget::{ALLOWANCE, Use},
        is_from_worker, returned_values,
    },
};

/// The size of the steps up to which a command reads all its keys from one state.
const MAX_ATOMIC_BYTES: usize = MAX_DELETE_BYTES;

/// The usual size of a reply without its values.
const REPLY_BYTES: usize = 16;

/// Commands with their replies in order.
#[derive(Default)]
pub(super) struct Batch {
    /// The MSETs before all other commands. Each stores all its keys or none.
    stores: Vec<(Version, Call, Steps)>,
    pub(super) steps: Steps,
    /// Each has the version of the protocol at its command, because HELLO can change it.
    replies: Vec<(Version, Pending)>,
    /// The position after the last step of each command.
    ends: Vec<usize>,
    ready_bytes: usize,
}

/// The reply to a command.
pub(super) enum Pending {
    Ready(Reply),
    /// It needs the results of steps.
    Waiting(Call),
}

impl Batch {
    /// Creates a batch with room for commands of one step each.
    pub(super) fn with_capacity(commands: usize) -> Self {
        Self {
            steps: Steps::with_capacity(commands),
            replies: Vec::with_capacity(commands),
            ends: Vec::with_capacity(commands),
            ..Self::default()
        }
    }

    /// Adds a command after its steps were added.
    pub(super) fn push(&mut self, version: Version, pending: Pending) {
        match &pending {
            Pending::Ready(reply) => self.ready_bytes += reply.size(),
            Pending::Waiting(_) => self.ends.push(self.steps.len()),
        }
        self.replies.push((version, pending));
    }

    /// Adds an MSET that fits in a transaction. The batch must have no other commands.
    pub(super) fn push_store(&mut self, version: Version, call: Call, steps: Steps) {
        self.stores.push((version, call, steps));
    }

    pub(super) fn has_only_stores(&self) -> bool {
        self.replies.is_empty()
    }

    /// Returns whether the replies that are known already should be sent.
    pub(super) fn is_full(&self) -> bool {
        self.ready_bytes > MAX_BYTES
    }
}

/// The steps of a batch while they run.
struct Work {
    steps: Steps,
    ends: Vec<usize>,
    /// The results from the first step of the current command on.
    results: Results,
    window: Window,
    /// Whether results were dropped because there was no memory for them.
    needs_room: bool,
}

impl Work {
    /// Returns the end of the next request from a step on. It has whole commands, and at least one.
    fn end_of_commands(&self, from: usize) -> usize {
        let later = &self.ends[self.ends.partition_point(|end| *end <= from)..];
        let fitting = later.partition_point(|end| {
            end - from <= self.window.steps() && self.steps.size(from..*end) <= MAX_BYTES
        });
        later.get(fitting.max(1) - 1).map_or(from, |end| *end)
    }

    /// Returns the end of the next request among the remaining steps of one command.
    fn end_of_page(&self, rest: Range<usize>) -> usize {
        let ends = (rest.start + 1..=rest.end).take(self.window.steps());
        let fitting = ends.take_while(|end| self.steps.size(rest.start..*end) <= MAX_BYTES);
        fitting.last().unwrap_or(rest.start + 1)
    }

    /// Returns whether the current command has all its results, and none is a rejection that may need another attempt.
    fn has_plain_results(&self, command: &Range<usize>) -> bool {
        let results = &self.results.0;
        let is_rejected = |result: &StepResult| matches!(result, StepResult::Rejected(_));
        results.len() >= command.len() && !results.iter().take(command.len()).any(is_rejected)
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
}

fn exceeds_quota(result: &StepResult) -> bool {
    matches!(
        result,
        StepResult::Rejected(Rejection::QuotaExceeded { .. })
    )
}

impl Connection<'_> {
    /// Runs the steps of a batch, and writes its replies. The batch is empty afterwards.
    pub(super) async fn finish(&mut self, batch: &mut Batch) -> io::Result<()> {
        let batch = std::mem::take(batch);
        if !batch.stores.is_empty() {
            // Boxed to keep the connection's future small.
            Box::pin(self.store_all(batch.stores)).await?;
        }
        let mut work = Work {
            steps: batch.steps,
            ends: batch.ends,
            results: Results(VecDeque::new()),
            window: Window::new(),
            needs_room: false,
        };
        let mut failed: Option<Reply> = None;
        let mut end = 0;
        for (version, pending) in batch.replies {
            let reply = match (pending, &failed) {
                (Pending::Ready(reply), _) => reply,
                (Pending::Waiting(_), Some(failed)) => failed.clone(),
                (Pending::Waiting(call), None) => {
                    let command = end..end + call.steps;
                    end = command.end;
                    let fetched = match work.has_plain_results(&command) {
                        true => Ok(None),
                        false => self.fetch_or_refuse(&mut work, command).await,
                    };
                    match fetched {
                        Ok(None) => self.answer(call, &mut work.results).await?,
                        Ok(Some(refusal)) => refusal,
                        // The rest of the batch does not run.
                        Err(Failed::Reply(reply)) => failed.insert(reply).clone(),
                        Err(Failed::Connection(error)) => return Err(error),
                    }
                }
            };
            // First the reply: in between, the connection would give up its overdraft.
            self.link.usage.hold(Use::Reply, reply.size());
            if work.results.0.is_empty() {
                self.link.usage.hold(Use::Results, 0);
            }
            self.link.reply(reply, version).await?;
        }
        self.link.usage.hold(Use::Reply, 0);
        self.link.usage.hold(Use::Results, 0);
        Ok(())
    }

    /// Runs one command, and returns its reply.
    pub(super) async fn run_alone(&mut self, draft: Draft) -> Outcome<Reply> {
        let mut steps = Steps::default();
        let call = match self.add_permitted(draft, &mut steps).await? {
            Pending::Ready(reply) => return Ok(reply),
            Pending::Waiting(call) => call,
        };
        let mut work = Work {
            ends: vec![steps.len()],
            steps,
            results: Results(VecDeque::new()),
            window: Window::new(),
            needs_room: false,
        };
        let reply = match self.fetch(&mut work, 0..call.steps).await {
            Ok(true) => Ok(self.answer(call, &mut work.results).await?),
            Ok(false) => Ok(Reply::too_large()),
            Err(failed) => Err(failed),
        };
        self.link.usage.hold(Use::Results, 0);
        reply
    }

    /// Runs MSETs in order, and writes their replies. They share log entries.
    async fn store_all(&mut self, stores: Vec<(Version, Call, Steps)>) -> io::Result<()> {
        let (backend, id) = (self.backend.clone(), self.session.origin.id);
        let pipeline = backend.pipeline_for(&self.session.settings.namespace);
        let queued = stores.into_iter().map(|(version, call, steps)| {
            let bytes = steps.size(0..steps.len());
            let stored = pipeline.store(id, steps.into_vec(), bytes);
            async move { (version, call, stored.await) }
        });
        for (version, call, stored) in self.attend(join_all(queued.collect::<Vec<_>>())).await? {
            let reply = match stored {
                Ok(results) => self.answer(call, &mut Results(results.into())).await?,
                Err(error) => Reply::from(&error),
            };
            self.link.reply(reply, version).await?;
        }
        self.link.usage.resume();
        Ok(())
    }

    /// Like [`fetch`](Self::fetch), but returns an error that concerns only this command.
    ///
    /// A full cluster rejects a request with any step that adds data. Reads and deletes must still work, so
    /// the command then runs alone. A worker may also [`requeue`](crate::service::TakenJobs) a job.
    async fn fetch_or_refuse(
        &mut self,
        work: &mut Work,
        command: Range<usize>,
    ) -> Outcome<Option<Reply>> {
        let mut is_alone = false;
        let refusal = loop {
            match self.fetch(work, command.clone()).await {
                Err(Failed::Reply(full)) if full.is_full() && work.results.0.is_empty() => {
                    if is_alone {
                        break Some(full);
                    }
                    (is_alone, work.window) = (true, Window::one());
                }
                Ok(true) if work.may_repeat(&command) => break None,
                Ok(true) if self.needs_large_read(work, &command) => {
                    // The later reads run again, so that none sees an older state.
                    work.results.0.clear();
                    let steps = work.steps[command].to_vec();
                    // Boxed to keep the connection's future small.
                    work.results.0 = Box::pin(self.read_large(steps)).await?.into();
                    return Ok(None);
                }
                Ok(true) if command.len() == 1 && work.results.0.len() == 1 => {
                    let (step, result) = (&work.steps[command.clone()][0], &mut work.results.0[0]);
                    if let Some(part) = self.part_of(step, result) {
                        // Boxed to keep the connection's future small.
                        *result =
                            Box::pin(self.shrink(part, step.clone(), work.steps.size(command)))
                                .await?;
                    }
                    return Ok(None);
                }
                fetched => return Ok((!fetched?).then(Reply::too_large)),
            }
        };
        let (steps, bytes) = (&work.steps[command.clone()], work.steps.size(command));
        if steps.len() != 1 || !self.jobs.redeem(&self.server.gateway.service, steps, bytes) {
            return Ok(refusal);
        }
        // Boxed to keep the connection's future small.
        match Box::pin(self.requeue(steps[0].clone())).await {
            Ok(Some(result)) => {
                work.results.0.pop_front();
                work.results.0.push_front(result);
                Ok(None)
            }
            Ok(None) => Ok(refusal),
            Err(Failed::Reply(error)) => {
                work.results.0.pop_front();
                Ok(Some(error))
            }
            Err(failed) => Err(failed),
        }
    }

    /// Returns whether a step of the current command is a large read, and no later write has run.
    fn needs_large_read(&self, work: &Work, command: &Range<usize>) -> bool {
        let ran = &work.steps[command.start..command.start + work.results.0.len()];
        let mut own = ran.iter().zip(&work.results.0).take(command.len());
        own.any(|(step, result)| self.is_large_read(step, result)) && only_read(ran)
    }

    /// Makes the reply to a command from the next results.
    pub(super) async fn answer(&mut self, call: Call, results: &mut Results) -> io::Result<Reply> {
        if let Some(result) = results.0.front() {
            self.jobs.earn(result);
        }
        if !call.takes_long(results) {
            return Ok(call.answer(results));
        }
        // The reply can be much larger than the results.
        self.link.room().await?;
        let mut moved = Results(std::mem::take(&mut results.0));
        let answer = move || (call.answer(&mut moved), moved);
        let reply;
        (reply, *results) = self.offload(answer).await?;
        self.link.usage.resume();
        Ok(reply)
    }

    /// Runs steps until a command has its results. Returns false if they are too large, and forgets them.
    async fn fetch(&mut self, work: &mut Work, command: Range<usize>) -> Outcome<bool> {
        if work.results.0.len() >= command.len() {
            return Ok(true);
        }
        // Most likely, the commands before it have used up the request.
        work.forget_cut(&command);
        let reads = only_read(&work.steps[command.clone()]);
        if !reads || work.steps.size(command.clone()) <= MAX_ATOMIC_BYTES {
            match self.fetch_whole(work, command.clone()).await? {
                Some(refusal) if !reads => return Err(refusal.into()),
                Some(_) => {}
                None => return Ok(true),
            }
        }
        work.results.0.reserve_exact(command.len());
        let mut bytes = 0;
        while work.results.0.len() < command.len() {
            if bytes > MAX_COMMAND_BYTES {
                work.results.0.clear();
                return Ok(false);
            }
            let from = command.start + work.results.0.len();
            let page = from..work.end_of_page(from..command.end);
            let before = work.results.0.len();
            self.run_steps(work, page, bytes).await?;
            bytes += results_size(work.results.0.range(before..));
        }
        Ok(true)
    }

    /// Runs a command on one state, if possible with the next commands. Returns the error of a command that
    /// cannot run as one request.
    async fn fetch_whole(
        &mut self,
        work: &mut Work,
        command: Range<usize>,
    ) -> Outcome<Option<Reply>> {
        while work.results.0.len() < command.len() {
            let from = command.start + work.results.0.len();
            let next = from..work.end_of_commands(from);
            self.run_steps(work, next, 0).await?;
            if work.forget_cut(&command) {
                let run = Run {
                    steps: work.steps[command.clone()].to_vec(),
                    all_or_none: true,
                    ..Run::default()
                };
                let reads = only_read(&run.steps);
                match self.run_all_or_none(run).await {
                    Ok(Some(results)) if !(reads && results.contains(&StepResult::Forgotten)) => {
                        work.results.0 = results.into();
                    }
                    Ok(_) => return Ok(Some(Reply::forgotten())),
                    Err(Failed::Reply(refusal)) => return Ok(Some(refusal)),
                    Err(failed) => return Err(failed),
                }
            }
        }
        Ok(None)
    }

    /// Runs steps, and adds the results of the first ones. `held` is the size of the earlier results.
    async fn run_steps(
        &mut self,
        work: &mut Work,
        steps: Range<usize>,
        held: usize,
    ) -> Outcome<()> {
        let (count, bytes) = (steps.len(), work.steps.size(steps.clone()));
        let backend = self.backend.clone();
        // Small commands do not wait for memory. A read learns its size from its results, and can run again.
        let (usage, next) = (&self.link.usage, &work.steps[steps.clone()]);
        let may_try = !usage.has_room() && !usage.is_charged() && !work.needs_room;
        let is_trial = may_try && only_read(next);
        let mut limited_by = None;
        if !(is_trial || (may_try && next.iter().all(|step| returned_values(step) == 0))) {
            self.link.room().await?;
            limited_by = self.link.usage.limited_by();
        }
        let steps = work.steps[steps].to_vec();
        let pipeline = backend.pipeline_for(&self.session.settings.namespace);
        let more = self
            .attend(pipeline.run(steps, bytes, limited_by))
            .await??;
        let size = results_size(&more);
        if is_trial && size > ALLOWANCE {
            work.needs_room = true;
            return Ok(());
        }
        if !more.is_empty() {
            work.window.adapt(count.min(MAX_STEPS), more.len());
        }
        self.link.usage.resume();
        self.link.usage.hold(Use::Results, held + size);
        self.link.expect(size + more.len() * REPLY_BYTES);
        match work.results.0.capacity() == 0 {
            true => work.results.0 = more.into(),
            false => work.results.0.extend(more),
        }
        Ok(())
    }
}
