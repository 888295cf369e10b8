//! Gives each of the [`Actions`] in one command its own revision.
//!
//! A revision is the index of a log entry, so each action needs an entry. But the actions of a request share one tag,
//! one rehearsal and one reply. So the first entry has the whole command, and the others only say "continue":
//!
//! | index | entry | effect |
//! | --- | --- | --- |
//! | 7 | `SET a`, `DEL b`, `SET c` | Opens the run, and sets `a`. |
//! | 8 | continue | Deletes `b`. |
//! | 9 | continue | Sets `c`, keeps the reply for a retry, and returns it. |
//!
//! A continuation also stands for those before it. So a caller that has several in a row may pass only the last one.
//!
//! A new leader may have only the first of these entries. Any other entry therefore ends the run, and keeps the
//! results so far as its reply. A retry gets that reply, and its client sends the other actions again, as after any
//! run that has ended early.
//!
//! # Invariants
//!
//! - At most one run is open. Its actions have consecutive revisions, and the time of its first entry.
//! - A batch stores the run only if it ends within it. So the records depend only on the entries.

use std::mem;

use common::{
    protocol::{Actions, Command, Outcome, RunReply, StepResult},
    types::Tag,
};
use raftnoded_base::engine::{EngineError, Reader};
use raftnoded_base::limits::{MAX_REPLY, RUN_WORK, Scale};
use serde::{Deserialize, Serialize};

use super::retry::{self, session::Sessions};
use crate::state_machine::commands::{executor::Mode, run};
use crate::state_machine::context::Context;
use crate::state_machine::layout::proposal::Policy;
use crate::state_machine::layout::user::Author;
use crate::state_machine::layout::{keys::Key, record};
use crate::state_machine::refusal::{self, Reply, StoreError, StoredReply};
use crate::state_machine::store::Store;

/// A command whose last log entry is not applied yet.
#[derive(Serialize, Deserialize)]
pub(crate) struct OpenRun {
    /// The index of its next entry.
    next: u64,
    /// The index of its last entry.
    last: u64,
    progress: Progress,
}

#[derive(Serialize, Deserialize)]
enum Progress {
    Running(Box<Running>),
    /// No further action runs. The reply waits for the last entry, because the client does.
    Ended(Box<StoredReply>),
}

/// The actions that are left, and the results of the others.
#[derive(Serialize, Deserialize)]
struct Running {
    /// The tag and the fingerprint of the request.
    request: (Option<Tag>, u64),
    author: Author,
    date: u64,
    /// The policy, and the fields that its own encoding omits.
    policy: (Policy, Option<u64>, u64),
    actions: Actions,
    /// The number of actions that are complete.
    done: usize,
    /// The first revision.
    revision: u64,
    results: Vec<StepResult>,
    /// The size of the results.
    replied: u64,
    work: u64,
}

impl OpenRun {
    /// Returns the run that is open in a state.
    pub(super) fn find(state: &dyn Reader) -> Result<Option<Self>, EngineError> {
        record::find(state, Key::OpenRun)
    }

    /// Opens a run that ends with the `reply` of its first entry, such as a retry or a refusal.
    pub(super) fn ended(store: &Store<'_>, actions: &Actions, reply: &Reply) -> Self {
        Self::new(store, actions, Progress::ended(reply))
    }

    /// Opens a run whose first action has the results in `first`. Its reply is not kept yet.
    pub(super) fn running(
        store: &Store<'_>,
        actions: &Actions,
        request: (Option<Tag>, u64),
        first: RunReply,
    ) -> Self {
        let mut running = Running {
            request,
            author: store.author,
            date: store.date,
            policy: (store.policy, store.policy.room, store.policy.scale.get()),
            actions: actions.clone(),
            done: 0,
            revision: first.revision,
            results: Vec::with_capacity(actions.run.steps.len()),
            replied: 0,
            work: 0,
        };
        running.add(store, first.results.unwrap_or_default());
        Self::new(store, actions, Progress::Running(Box::new(running)))
    }

    fn new(store: &Store<'_>, actions: &Actions, progress: Progress) -> Self {
        Self {
            next: store.index + 1,
            last: store.index + actions.lengths.len().saturating_sub(1) as u64,
            progress,
        }
    }

    /// Returns the index of its next entry, if the continuation at `index` is that or a later one of this run.
    pub(super) fn next_up_to(&self, index: u64) -> Option<u64> {
        (self.next..=self.last)
            .contains(&index)
            .then_some(self.next)
    }

    /// Returns whether its last entry was applied.
    pub(super) fn is_complete(&self) -> bool {
        self.next > self.last
    }

    /// Takes the next action, unless the run has ended.
    pub(super) fn advance(
        &mut self,
        store: &mut Store<'_>,
        sessions: &mut Sessions,
    ) -> Result<(), EngineError> {
        self.next += 1;
        let Progress::Running(running) = &mut self.progress else {
            return Ok(());
        };

        if !running.take_next(store)? {
            self.progress = Progress::ended(&running.keep_reply(store, sessions)?);
        }
        Ok(())
    }

    /// Ends the run, and returns its reply.
    pub(super) fn close(
        self,
        store: &mut Store<'_>,
        sessions: &mut Sessions,
    ) -> Result<Reply, EngineError> {
        match self.progress {
            Progress::Running(mut running) => running.keep_reply(store, sessions),
            Progress::Ended(reply) => Ok(refusal::from_stored(*reply)),
        }
    }
}

impl Progress {
    fn ended(reply: &Reply) -> Self {
        let stored = refusal::to_stored(reply).map(|outcome| outcome.into_owned());
        Self::Ended(Box::new(stored.map_err(Clone::clone)))
    }
}

impl Running {
    /// Gives the store the facts of the first entry, which a new batch lacks.
    fn resume(&self, store: &mut Store<'_>) {
        let (mut policy, room, scale) = self.policy;
        (policy.room, policy.scale) = (room, Scale::new(scale));

        store.date = self.date;
        store.begin(policy, self.author);
        store.recorder.begin(self.author.user, room);
    }

    /// Takes the next action. Returns false if the run must end instead.
    fn take_next(&mut self, store: &mut Store<'_>) -> Result<bool, EngineError> {
        let Actions { run, lengths } = &self.actions;
        let rest = run.steps.get(self.results.len()..).unwrap_or_default();
        let length = lengths.get(self.done).map_or(0, |length| *length as usize);
        let steps = &rest[..length.min(rest.len())];

        // The limits of a run apply to all actions together, so that an expensive pipeline lets other clients pass.
        if steps.is_empty() || self.replied > MAX_REPLY || self.work > RUN_WORK {
            return Ok(false);
        }

        self.resume(store);
        let mode = Mode::atomic_if(run.all_or_none, self.replied);
        match store.respecting_locks(|store| run::act(store, steps, mode)) {
            Ok(results) => self.add(store, results),
            // The action has changed nothing. Its client sends it again, and then gets the reason.
            Err(StoreError::Refused(_) | StoreError::Engine(EngineError::Locked { .. })) => {
                return Ok(false);
            }
            Err(StoreError::Engine(error)) => return Err(error),
        }
        Ok(true)
    }

    /// Adds the results of the next action. If that has ended early, no later one may run.
    fn add(&mut self, store: &Store<'_>, results: Vec<StepResult>) {
        let is_whole = self.actions.lengths.get(self.done) == Some(&(results.len() as u32));
        self.done = if is_whole { self.done + 1 } else { usize::MAX };

        self.work += store.cost.work();
        self.replied += results.iter().map(StepResult::size).sum::<u64>();
        self.results.extend(results);
    }

    /// Keeps the results so far for a retry, and returns them.
    fn keep_reply(
        &mut self,
        store: &mut Store<'_>,
        sessions: &mut Sessions,
    ) -> Result<Reply, EngineError> {
        let reply = Ok(Outcome::Ran(RunReply {
            revision: self.revision,
            results: Some(mem::take(&mut self.results)),
        }));

        // The first entry has found room for the reply, and only this run has changed the state since.
        store.author = self.author;
        let command = Command::Actions(mem::take(&mut self.actions));
        retry::apply(
            store,
            sessions,
            self.request,
            &command,
            |_: &mut Store<'_>| Ok(reply),
        )
    }
}

/// Returns whether a state has the reply for a tag, or will have it after its next entry.
pub fn has_reply(state: &dyn Reader, tag: Tag) -> Result<bool, EngineError> {
    let has_tag = |open: OpenRun| match (open.progress, tag) {
        (Progress::Ended(_), _) => false,
        (Progress::Running(running), Tag::Once(_)) => running.request.0 == Some(tag),
        (Progress::Running(running), Tag::Session { session, seq, .. }) => matches!(
            running.request.0,
            Some(Tag::Session { session: own, seq: own_seq, .. }) if (own, own_seq) == (session, seq)
        ),
    };
    Ok(retry::is_answered(&Context::new(state)?, tag)?
        || OpenRun::find(state)?.is_some_and(has_tag))
}
