//! Runs scripts on the leader, and turns them into the steps that they took.
//!
//! Lua is not deterministic, and a script can hang. So no script is in the log. The leader applies the entries of
//! its next batch to a scratch copy of the state, and replaces each script by its [`Effects`].
//!
//! The leader thereby knows the [net effect](crate::state_machine::store::net) before it logs anything. A full cluster
//! admits a script by that, and rehearses a transaction that both adds and removes data for the same reason.
//!
//! A [`WatchedRun`] is rehearsed, too. The state does not show each change of a key, but the leader knows the latest ones,
//! and those of the earlier entries in its batch.
//!
//! # Invariants
//!
//! - A rehearsed entry names its index. At that index, it follows the same entries as in the rehearsal, because a
//!   batch is appended as a whole. Anywhere else it changes nothing.
//! - It has the fingerprint of the request, so a retry gets the first reply.
//! - A script or a transaction that one of our limits refuses changes nothing.
//! - A refusal that depends on the data goes through the log, because this member may no longer lead.
//! - The scratch state is made by applying the final entries, exactly as the members will.

use std::{collections::BTreeSet, mem, ops::RangeInclusive};

use bytes::Bytes;
use common::{
    Error,
    protocol::{
        Command, Effects, Run, Script, Step, StepResult, TextChange, TypedPage, WatchedRun,
    },
    types::{Count, Delete, List, Operator, Target},
};
use raftnoded_base::engine::{EngineError, Reader, Slice};
use raftnoded_base::limits::{INDEX_WORK, MAX_ENTRY, MAX_REPLY, Scale, ScriptLimits};

use super::{applier::Applier, retry};
use crate::state_machine::commands::executor::{Mode, execute};
use crate::state_machine::commands::script::{self, ScriptId};
use crate::state_machine::commands::{self, eviction, run, txn};
use crate::state_machine::context::{lookup, meter::Meter};
use crate::state_machine::derived::events::Scope;
use crate::state_machine::layout::globals::applied;
use crate::state_machine::layout::proposal::{self, Action, Proposal, Upkeep};
use crate::state_machine::layout::{keys::Key, namespace};
use crate::state_machine::reads::kv;
use crate::state_machine::refusal::{Refusal, StoreError};
use crate::state_machine::store::Store;
use crate::state_machine::store::net::{self, NetEffect};

/// A run that may end early does so after this many bytes of effects and replies.
const RUN_BYTES: u64 = 1 << 20;

/// The size of the events that one entry of the batch may keep. Beyond it, all keys count as changed.
const EVENT_BYTES: usize = 8 << 20;

/// Runs the scripts of one request, and decides whether the cluster has room for it.
pub trait Interpreter: Send {
    /// Runs a script, and returns its reply. It fails if the script has exceeded a limit.
    fn run(&mut self, script: &Script, stage: &mut Stage<'_, '_>) -> Result<Bytes, Error>;

    /// Checks that memory and disk have room for the steps since the last call.
    fn admit(&mut self, effect: NetEffect) -> Result<(), Error>;

    /// Forgets the steps that were not admitted. Returns the reply that tells the client why.
    fn refuse(&mut self, error: &Error) -> Bytes;

    /// Returns whether the applied entries with these revisions may have a change with one of these scopes.
    fn has_changes(&self, revisions: RangeInclusive<u64>, scopes: &BTreeSet<Scope>) -> bool;

    /// Returns the largest scale that its request can have.
    fn scale(&self) -> Scale {
        Scale::SMALL
    }
}

/// Why a script must stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Halt {
    /// Its writes are too large for a log entry.
    TooManyEffects,
    /// Its steps have done more work than a transaction may.
    TooMuchWork,
    /// A step was refused, or the state cannot be read. The [`Stage`] keeps the reason.
    Refused,
}

/// The state as a script sees it.
pub struct Stage<'a, 'b> {
    store: &'a mut Store<'b>,
    steps: Vec<u8>,
    texts: TextChange,
    error: Option<StoreError>,
}

impl Stage<'_, '_> {
    fn or_halt<T>(&mut self, result: Result<T, StoreError>) -> Result<T, Halt> {
        result.map_err(|error| {
            self.error.get_or_insert(error);
            Halt::Refused
        })
    }

    /// Fails the script if one of its commands does not pass a limit or a check of rights.
    pub fn require<T>(&mut self, checked: Result<T, Error>) -> Result<T, Halt> {
        self.or_halt(checked.map_err(|error| Refusal::from(error).into()))
    }

    /// Takes the steps of a command, which have passed their limits and rights.
    pub fn take(&mut self, steps: &[Step]) -> Result<Vec<StepResult>, Halt> {
        let shorter = self.without_missing_keys(steps);
        let shorter = self.or_halt(shorter)?;
        let steps = shorter.as_ref().map_or(steps, std::slice::from_ref);

        let taken = execute(
            self.store,
            steps,
            Mode::atomic_if(steps.len() > 1, 0),
            StepResult::size,
            |store, rest, results| {
                let result = run::take(store, &rest[0])?;
                run::check_limits(rest, std::slice::from_ref(&result))?;
                results.push(result);
                Ok(())
            },
        );

        // Check the total work of the script, but do not let that hide a fault of the engine.
        if !matches!(taken, Err(StoreError::Engine(_))) {
            self.store.check_cost().map_err(|_| Halt::TooMuchWork)?;
        }
        let results = self.or_halt(taken)?;
        debug_assert_eq!(results.len(), steps.len());

        // Record the steps for the log entry. Leave out reads, failed steps and deletes that found nothing, because the
        // members need not repeat them.
        for (step, result) in steps.iter().zip(&results) {
            if !step.only_reads()
                && !matches!(result, StepResult::Rejected(_) | StepResult::Failed(_))
                && !matches!(result, StepResult::Deleted(it) if it.deleted == 0)
            {
                self.steps = proposal::extend(mem::take(&mut self.steps), step);
            }
        }
        if self.steps.len() > self.limits().effects {
            return Err(Halt::TooManyEffects);
        }

        Ok(results)
    }

    /// Returns a delete of several keys with only those that exist. Libraries name all keys that a job may have, and the
    /// missing ones would take most of the log entry.
    fn without_missing_keys(&self, steps: &[Step]) -> Result<Option<Step>, StoreError> {
        let [
            Step::Delete(
                delete @ Delete {
                    condition: None, ..
                },
            ),
        ] = steps
        else {
            return Ok(None);
        };
        if delete.keys.len() < 2 {
            return Ok(None);
        }
        let mut keys = Vec::new();
        if let Some(space) = namespace::find(&self.store.batch, &delete.namespace)? {
            for key in &delete.keys {
                let found = lookup::find_live(self.store, Key::Entry(space.id, key))?;
                keys.extend(found.map(|_| key.clone()));
            }
        }
        self.store
            .charge((delete.keys.len() - keys.len()) as u64 * INDEX_WORK)?;
        let mut shorter = Delete::new(&delete.namespace, keys);
        shorter.previous = delete.previous;
        Ok(Some(Step::Delete(shorter)))
    }

    /// Returns the limits of the script.
    pub fn limits(&self) -> ScriptLimits {
        let policy = self.store.policy;
        ScriptLimits::new(policy.max_value_bytes as usize, policy.scale)
    }

    /// Returns a page of keys. A missing namespace has none.
    pub fn list(&mut self, list: &List) -> Result<Option<TypedPage>, Halt> {
        self.store.store_clock();
        let (batch, clock) = (&self.store.batch, self.store.clock);
        let page = match kv::list_typed(batch, list, RUN_BYTES as usize, clock) {
            Err(StoreError::Refused(_)) => Ok(None),
            page => page.map(Some),
        };
        self.or_halt(page)
    }

    /// Returns the number of keys in a namespace. A missing one has none.
    pub fn count(&mut self, namespace: &str) -> Result<u64, Halt> {
        let all = Count {
            namespace: namespace.to_owned(),
            prefix: Bytes::new(),
        };
        let count = match kv::count(&self.store.batch, &all) {
            Err(StoreError::Refused(_)) => Ok(0),
            count => count,
        };
        self.or_halt(count)
    }

    /// Returns a stored script.
    pub fn text(&mut self, id: ScriptId) -> Result<Option<Slice>, Halt> {
        let text = script::text(&self.store.batch, id);
        self.or_halt(text.map_err(StoreError::from))
    }

    /// Changes the stored scripts, even if the steps are undone.
    pub fn change_texts(&mut self, change: TextChange) {
        self.texts = change;
    }
}

/// The next batch of the leader.
pub struct Rehearsal<'a> {
    applier: Applier<'a>,
    /// The index of the last entry before the batch.
    applied: u64,
    /// The index of the next entry.
    index: u64,
}

impl<'a> Rehearsal<'a> {
    /// Starts after the last entry that a state has applied.
    pub fn new(state: &'a dyn Reader) -> Result<Self, EngineError> {
        let mut applier = Applier::new(state)?;
        applier.limit_events(EVENT_BYTES);
        applier.close_run()?;
        applier.flush_sessions();

        let index = applied(state)?.map_or(0, |last| last.index + 1);
        Ok(Self {
            applier,
            applied: index.saturating_sub(1),
            index,
        })
    }

    /// Applies the next entry and its continuations, so that later scripts see its effects.
    pub fn pass(&mut self, entry: &[u8]) -> Result<(), EngineError> {
        // The members will report the reply.
        let mut next = decode(entry)?;
        for _ in 0..=proposal::continuations(entry) {
            let _ = self.applier.apply(self.index, &next)?;
            next.action = Action::Upkeep(Upkeep::Continue);
            self.index += 1;
        }
        self.applier.flush_sessions();
        Ok(())
    }

    /// Returns the entry that replaces the next one, or why the cluster has no room for it. It starts no second script
    /// unless `has_time`, which gets the scale if the run is atomic.
    ///
    /// The new entry has only the steps that ran. If an atomic run with scripts is refused, one step with the reason
    /// replaces all. If it does not fit, it has none.
    pub fn rehearse(
        &self,
        entry: &[u8],
        interpreter: &mut dyn Interpreter,
        has_time: impl Fn(Option<Scale>) -> bool,
    ) -> Result<Result<Vec<u8>, Error>, EngineError> {
        let mut proposal = decode(entry)?;
        let mut scratch = self.applier.scratch(self.index, &proposal)?;

        if let Action::Write { command, tag, .. } = &mut proposal.action {
            // A retry gets the first reply. Do not run it again, because that would hold up the cluster.
            let is_retry = tag.map_or(Ok(false), |tag| retry::is_answered(&scratch, tag))?;
            if let Command::WatchedRun(watched) = command {
                *command = Command::Run(self.settle(mem::take(watched), interpreter));
            }

            if command.as_run().is_some_and(Run::has_scripts) {
                let steps = match is_retry {
                    true => Vec::new(),
                    false => replace_scripts(&mut scratch, command, interpreter, has_time)?,
                };
                set_steps(command, steps);
            } else if !is_retry {
                // Run the command only to learn its net effect, which decides whether the cluster has room.
                match net::as_whole(&mut scratch, |store| commands::run(store, command)) {
                    Ok((_, effect)) => {
                        if let Err(error) = interpreter.admit(effect) {
                            return Ok(Err(error));
                        }
                    }
                    // Log the command unchanged. The members will refuse it, too.
                    Err(StoreError::Refused(_)) => {}
                    Err(StoreError::Engine(error)) => return Err(error),
                }
            }
        }

        let entry = proposal::encode_rehearsed(&proposal, self.index);
        if entry.len() <= MAX_ENTRY {
            return Ok(Ok(entry));
        }

        // The entry is too large for the log, so remove the steps of the run.
        if let Action::Write { command, .. } = &mut proposal.action {
            set_steps(command, Vec::new());
        }
        Ok(Ok(proposal::encode_rehearsed(&proposal, self.index)))
    }

    /// Returns the run for the log. If one of its compared keys has changed, it gets a comparison that never holds.
    fn settle(
        &self,
        WatchedRun { mut run, since }: WatchedRun,
        interpreter: &dyn Interpreter,
    ) -> Run {
        let compared = run.compare.iter();
        let scopes = compared.flat_map(|watched| Scope::around(&watched.namespace, &watched.key));
        let scopes = BTreeSet::from_iter(scopes);

        let mut in_batch = self.applier.so_far().changes();
        let has_changed = interpreter.has_changes(since.saturating_add(1)..=self.applied, &scopes)
            || in_batch.any(|(_, scope)| scopes.contains(&scope));

        if has_changed && let Some(first) = run.compare.first_mut() {
            first.target = Target::Revision(Operator::Less, 0);
        }
        run
    }
}

fn set_steps(command: &mut Command, steps: Vec<Step>) {
    if let Some(run) = command.as_run_mut() {
        run.steps = steps;
        debug_assert!(!run.has_scripts(), "no script is in the log");
    }
}

fn decode(entry: &[u8]) -> Result<Proposal, EngineError> {
    Proposal::decode(entry).map_err(|error| EngineError::Corrupt {
        what: "a new log entry".to_owned(),
        reason: error.to_string(),
    })
}

/// Runs `change` as a whole, and undoes it unless the cluster has room for its net effect.
fn admitted<T>(
    store: &mut Store<'_>,
    interpreter: &mut dyn Interpreter,
    change: impl FnOnce(&mut Store<'_>, &mut dyn Interpreter) -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    store.atomically(|store| {
        let (result, effect) = net::as_whole(store, |store| change(store, interpreter))?;
        interpreter.admit(effect).map_err(Refusal::from)?;
        Ok(result)
    })
}

/// Returns the effects of a script, or of an atomic run, that was refused.
fn refused(interpreter: &mut dyn Interpreter, refusal: Refusal) -> Effects {
    Effects {
        reply: interpreter.refuse(&refusal.into()),
        ..Effects::default()
    }
}

/// Takes the steps of a run, and returns those for the log.
fn replace_scripts(
    scratch: &mut Store<'_>,
    command: &Command,
    interpreter: &mut dyn Interpreter,
    has_time: impl Fn(Option<Scale>) -> bool,
) -> Result<Vec<Step>, EngineError> {
    let Some(run) = command.as_run() else {
        return Ok(Vec::new());
    };
    let mut actions = vec![&run.steps[..]];
    if let Command::Actions(several) = command {
        actions = several.each().collect();
    }

    let taken = match run.all_or_none {
        true => admitted(scratch, interpreter, |store, interpreter| {
            take_all(store, run, &actions, interpreter, has_time)
        }),
        false => take_all(scratch, run, &actions, interpreter, has_time),
    };
    match taken {
        Ok(steps) if !run.all_or_none || steps.len() == run.steps.len() => Ok(steps),
        Ok(_) => Ok(Vec::new()),
        Err(StoreError::Refused(refusal)) if run.all_or_none => {
            Ok(vec![Step::Effects(refused(interpreter, refusal))])
        }
        Err(StoreError::Refused(_)) => Ok(Vec::new()),
        Err(StoreError::Engine(error)) => Err(error),
    }
}

/// Takes the actions of a run, and returns the steps that ran, with each script replaced by its effects.
fn take_all(
    scratch: &mut Store<'_>,
    run: &Run,
    actions: &[&[Step]],
    interpreter: &mut dyn Interpreter,
    has_time: impl Fn(Option<Scale>) -> bool,
) -> Result<Vec<Step>, StoreError> {
    if !txn::all_hold(scratch, &run.compare)? {
        return Ok(Vec::new());
    }

    // `bytes` is the size of the effects and replies of the scripts so far, and `scripts` is their number.
    let (mut steps, mut bytes, mut scripts) = (Vec::with_capacity(run.steps.len()), 0, 0);
    let mut joiner = run::Joiner::default();

    let mut take = |store: &mut Store<'_>, rest: &[Step], results: &mut Vec<StepResult>| {
        // Other steps go into the log as they are. The joiner may take several at once.
        let Step::Script(script) = &rest[0] else {
            let done = results.len();
            joiner.take(store, rest, results)?;
            if run.all_or_none {
                run::check_limits(rest, &results[done..])?;
            }
            steps.extend_from_slice(&rest[..results.len() - done]);
            return Ok(());
        };

        // End the run before this script if the earlier ones have used up the size or the time. Returning without a
        // result does that. The first script always runs.
        let is_full = match run.all_or_none {
            true => bytes > MAX_REPLY * store.policy.scale.get(),
            false => bytes > RUN_BYTES,
        };
        if scripts > 0 && (is_full || !has_time(run.all_or_none.then_some(store.policy.scale))) {
            return Ok(());
        }

        // Run the script. The caller admits or refuses an atomic run as a whole. In any other run, each script is
        // admitted separately, and a refusal becomes its reply.
        let mut texts = TextChange::Keep;
        let mut play = |store: &mut Store<'_>, interpreter: &mut dyn Interpreter| {
            perform(store, script, interpreter, &mut texts)
        };
        let played = match run.all_or_none {
            true => play(store, interpreter),
            false => admitted(store, interpreter, play),
        };
        let effects = match played {
            Err(StoreError::Refused(refusal)) if !run.all_or_none => refused(interpreter, refusal),
            played => played?,
        };

        // The change of the stored texts holds even if this script alone was refused.
        script::change_texts(store, &texts)?;

        bytes += (effects.steps.len() + effects.reply.len()) as u64;
        scripts += 1;
        results.push(StepResult::Scripted(effects.reply.clone()));
        steps.push(Step::Effects(Effects { texts, ..effects }));
        Ok(())
    };

    let mut replied = 0;
    for (number, action) in actions.iter().enumerate() {
        // Each action is a separate log entry, so repeat the work that members do between entries.
        if number > 0 {
            eviction::evict_grown(scratch, false)?;
            scratch.index += 1;
        }

        let mode = Mode::atomic_if(run.all_or_none, replied);
        let results = match run::take_all(scratch, action, mode, &mut take) {
            Err(StoreError::Refused(_)) if number > 0 => break,
            results => results?,
        };
        replied += results.iter().map(StepResult::size).sum::<u64>();
        if results.len() < action.len() || replied > MAX_REPLY || scratch.has_run_enough(0) {
            break;
        }
    }

    Ok(steps)
}

/// Runs a script. If it fails, the caller undoes its steps. Its change of the stored `texts` holds in either case.
fn perform(
    store: &mut Store<'_>,
    script: &Script,
    interpreter: &mut dyn Interpreter,
    texts: &mut TextChange,
) -> Result<Effects, StoreError> {
    // A script has the limits of a transaction. Its reads are not in the log, so they do not count for the run, and
    // only its memory limits their size.
    let mut own = Meter::local(store.policy);
    own.track_changes();
    let spent = mem::replace(&mut store.cost, own);
    let mut stage = Stage {
        store,
        steps: Vec::new(),
        texts: TextChange::Keep,
        error: None,
    };
    let reply = interpreter.run(script, &mut stage);
    (stage.store.cost, *texts) = (spent, stage.texts);
    if let Some(error) = stage.error {
        return Err(error);
    }
    Ok(Effects {
        texts: TextChange::Keep,
        steps: stage.steps.into(),
        reply: reply.map_err(Refusal::from)?,
    })
}
