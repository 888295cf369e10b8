//! Runs scripts on the leader, and turns them into the steps that they took.
//!
//! Lua is not deterministic, and a script can hang. So no script is in the log. The leader applies the entries of
//! its next batch to a scratch copy of the state, and replaces each script by its [`Effects`].
//!
//! # Invariants
//!
//! - A rehearsed entry names its index. At that index, it follows the same entries as in the rehearsal, because a
//!   batch is appended as a whole. Anywhere else it changes nothing.
//! - It has the fingerprint of the request, so a retry gets the first reply.
//! - The scratch state is made by applying the final entries, exactly as the members will.

use bytes::Bytes;
use common::{
    protocol::{Command, Effects, Run, Script, Step, StepResult, TextChange},
    types::{List, ListReply, Rejection},
};

use super::{
    Action, Applier, Proposal, Refusal, ScriptId, StoreError, applied,
    commands::{kv, run, script},
    cost,
    executor::{Mode, execute},
    proposal, retry,
};
use crate::{
    engine::{EngineError, Reader, Slice},
    limits::{MAX_ENTRY, MAX_REPLY, max_script_effects},
};

/// A run that may end early does so after this many bytes of effects and replies.
const RUN_BYTES: u64 = 1 << 20;

/// Runs the scripts of one request.
pub trait Interpreter: Send {
    /// Runs a command, and returns its reply. `Err` undoes its steps, and has the reply, too.
    fn run(&mut self, script: &Script, stage: &mut Stage<'_, '_>) -> Result<Bytes, Bytes>;
}

/// Why a script must stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Halt {
    /// Its writes are too large for a log entry.
    TooManyEffects,
    /// Its steps have done more work than a transaction may.
    TooMuchWork,
    /// The state cannot be read.
    Broken,
}

/// The state as a script sees it.
pub struct Stage<'a, 'b> {
    applier: &'a mut Applier<'b>,
    steps: Vec<u8>,
    texts: TextChange,
    error: Option<StoreError>,
}

impl Stage<'_, '_> {
    fn or_halt<T>(&mut self, result: Result<T, StoreError>) -> Result<T, Halt> {
        result.map_err(|error| {
            self.error = Some(error);
            Halt::Broken
        })
    }

    /// Takes the steps of a command, which have passed their limits and rights. If a quota rejects one of several,
    /// none has an effect.
    pub fn take(&mut self, steps: &[Step]) -> Result<Vec<StepResult>, Halt> {
        let is_atomic = steps.len() > 1;
        let mode = Mode::atomic_if(is_atomic);
        let taken = execute(
            self.applier,
            steps,
            mode,
            StepResult::size,
            |applier, rest, results| {
                let result = run::take(applier, &rest[0])?;
                if is_atomic
                    && let StepResult::Rejected(quota @ Rejection::QuotaExceeded { .. }) = result
                {
                    return Err(quota.into());
                }
                results.push(result);
                Ok(())
            },
        );
        let results = match taken {
            Err(StoreError::Refused(Refusal::Rejected(rejection))) => {
                vec![StepResult::Rejected(rejection); steps.len()]
            }
            taken => self.or_halt(taken)?,
        };
        debug_assert_eq!(results.len(), steps.len());
        for (step, result) in steps.iter().zip(&results) {
            if !step.only_reads()
                && !matches!(result, StepResult::Rejected(_) | StepResult::Failed(_))
            {
                self.steps = proposal::extend(std::mem::take(&mut self.steps), step);
            }
        }
        if self.steps.len() as u64 > max_script_effects(self.applier.policy.max_value_bytes) {
            return Err(Halt::TooManyEffects);
        }
        self.applier.check_cost().map_err(|_| Halt::TooMuchWork)?;
        Ok(results)
    }

    /// Returns a page of keys. A missing namespace has none.
    pub fn list(&mut self, list: &List) -> Result<Option<ListReply>, Halt> {
        let page = match kv::list(
            &self.applier.batch,
            list,
            RUN_BYTES as usize,
            self.applier.clock,
        ) {
            Err(StoreError::Refused(_)) => Ok(None),
            page => page.map(Some),
        };
        self.or_halt(page)
    }

    /// Returns a stored script.
    pub fn text(&mut self, id: ScriptId) -> Result<Option<Slice>, Halt> {
        let text = script::text(&self.applier.batch, id);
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
    /// The index of the next entry.
    index: u64,
}

impl<'a> Rehearsal<'a> {
    /// Starts after the last entry that a state has applied.
    pub fn new(state: &'a dyn Reader) -> Result<Self, EngineError> {
        let mut applier = Applier::new(state)?;
        applier.limit_events(0);
        let index = applied(state)?.map_or(0, |last| last.index + 1);
        Ok(Self { applier, index })
    }

    /// Applies the next entry, so that later scripts see its effects.
    pub fn pass(&mut self, entry: &[u8]) -> Result<(), EngineError> {
        // The members will report the reply.
        let _ = self.applier.apply(self.index, decode(entry)?)?;
        self.index += 1;
        Ok(())
    }

    /// Returns the entry that replaces the next one. It starts no second script unless `has_time`, which learns
    /// whether the run is atomic.
    ///
    /// The new entry has only the steps that ran. An atomic run that does not fit has none.
    pub fn rehearse(
        &self,
        entry: &[u8],
        interpreter: &mut dyn Interpreter,
        has_time: impl Fn(bool) -> bool,
    ) -> Result<Vec<u8>, EngineError> {
        let mut proposal = decode(entry)?;
        let mut scratch = self.applier.scratch(self.index, &proposal)?;
        if let Action::Write {
            command: Command::Run(run),
            tag,
            ..
        } = &mut proposal.action
        {
            // A retry gets the first reply, and must not hold up the cluster again.
            if tag.map_or(Ok(false), |tag| retry::is_answered(&scratch, tag))? {
                run.steps.clear();
            }
            run.steps = match take_all(&mut scratch, run, interpreter, has_time) {
                Ok(steps) if !run.all_or_none || steps.len() == run.steps.len() => steps,
                Err(StoreError::Engine(error)) => return Err(error),
                Ok(_) | Err(StoreError::Refused(_)) => Vec::new(),
            };
            debug_assert!(!run.has_scripts(), "no script is in the log");
        }
        let entry = proposal::encode_rehearsed(&proposal, self.index);
        if entry.len() <= MAX_ENTRY {
            return Ok(entry);
        }
        if let Action::Write {
            command: Command::Run(run),
            ..
        } = &mut proposal.action
        {
            run.steps.clear();
        }
        Ok(proposal::encode_rehearsed(&proposal, self.index))
    }
}

fn decode(entry: &[u8]) -> Result<Proposal, EngineError> {
    Proposal::decode(entry).map_err(|error| EngineError::Corrupt {
        what: "a new log entry".to_owned(),
        reason: error.to_string(),
    })
}

/// Takes the steps of a run, and returns those for the log.
fn take_all(
    scratch: &mut Applier<'_>,
    run: &Run,
    interpreter: &mut dyn Interpreter,
    has_time: impl Fn(bool) -> bool,
) -> Result<Vec<Step>, StoreError> {
    let (mut steps, mut bytes, mut scripts) = (Vec::with_capacity(run.steps.len()), 0, 0);
    let mut joiner = run::Joiner::default();
    run::take_all(scratch, run, |applier, rest, results| {
        let Step::Script(script) = &rest[0] else {
            let done = results.len();
            joiner.take(applier, rest, results)?;
            steps.extend_from_slice(&rest[..results.len() - done]);
            return Ok(());
        };
        let is_full = match run.all_or_none {
            true => bytes > MAX_REPLY,
            false => bytes > RUN_BYTES,
        };
        if scripts > 0 && (is_full || !has_time(run.all_or_none)) {
            return Ok(());
        }
        let effects = perform(applier, script, interpreter)?;
        bytes += (effects.steps.len() + effects.reply.len()) as u64;
        scripts += 1;
        results.push(StepResult::Scripted(effects.reply.clone()));
        steps.push(Step::Effects(effects));
        Ok(())
    })?;
    Ok(steps)
}

/// Runs a script. If it fails, its steps are undone, but it still has a reply and may change the stored texts.
fn perform(
    applier: &mut Applier<'_>,
    script: &Script,
    interpreter: &mut dyn Interpreter,
) -> Result<Effects, EngineError> {
    let play = |applier: &mut Applier<'_>| {
        let mut stage = Stage {
            applier,
            steps: Vec::new(),
            texts: TextChange::Keep,
            error: None,
        };
        let reply = interpreter.run(script, &mut stage);
        let texts = stage.texts;
        let (steps, reply, has_succeeded) = match (stage.error, reply) {
            (Some(error), _) => return Err(error),
            (None, Ok(reply)) => (stage.steps.into(), reply, true),
            (None, Err(reply)) => (Bytes::new(), reply, false),
        };
        Ok((
            Effects {
                texts,
                steps,
                reply,
            },
            has_succeeded,
        ))
    };
    // A script has the limits of a transaction. Its reads are not in the log, so they do not count for the run.
    let spent = std::mem::replace(&mut applier.cost, cost::Spent::tracking());
    let played = applier.tentatively(play, |played| matches!(played, Ok((_, true))));
    applier.cost = spent;
    let effects = match played {
        Ok((effects, _)) => effects,
        Err(StoreError::Refused(_)) => Effects::default(),
        Err(StoreError::Engine(error)) => return Err(error),
    };
    script::change_texts(applier, &effects.texts)?;
    Ok(effects)
}
