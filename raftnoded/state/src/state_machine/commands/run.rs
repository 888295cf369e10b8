//! Several steps in one log entry or read, each with its own result.

use bytes::Bytes;
use common::{
    protocol::{
        Actions, Command, Effects, ExpiringWrite, Fault, Lookup, Outcome, Run, RunReply, Step,
        StepResult, StepsReply, TypedPut,
    },
    types::{Rejection, Touch},
};
use raftnoded_base::engine::Reader;
use raftnoded_base::limits::{MAX_KEPT_READS, RUN_WORK, Scale, max_large_read};

use super::{
    bloom,
    collections::{self, series, shrink},
    delete, edit,
    executor::{Mode, execute},
    float, moves, put, script, txn, value_types,
};
use crate::state_machine::context::{
    Origin, bits,
    elements::State,
    lookup,
    meter::{Meter, check_limit},
};
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::{globals::clock, proposal::Policy, record::Life};
use crate::state_machine::reads::filter;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::{Store, net};

pub fn run(store: &mut Store<'_>, run: &Run) -> Result<RunReply, StoreError> {
    prepare(store, &run.steps);
    let mode = Mode::atomic_if(run.all_or_none, 0);
    let holds = txn::all_hold(store, &run.compare)?;

    Ok(RunReply {
        results: holds.then(|| act(store, &run.steps, mode)).transpose()?,
        revision: store.index,
    })
}

/// Takes only the first of some actions. [`OpenRun`](crate::state_machine::apply::actions::OpenRun) takes the others.
pub(crate) fn first_action(
    store: &mut Store<'_>,
    actions: &Actions,
) -> Result<RunReply, StoreError> {
    prepare(store, &actions.run.steps);
    let mode = Mode::atomic_if(actions.run.all_or_none, 0);
    let first = actions.each().next().unwrap_or_default();

    Ok(RunReply {
        results: Some(act(store, first, mode)?),
        revision: store.index,
    })
}

/// Prepares the lookups of the puts among some steps.
fn prepare(store: &mut Store<'_>, steps: &[Step]) {
    let puts = steps.iter().map(|step| {
        let (Step::Put(put) | Step::PutTyped(TypedPut { put, .. })) = step else {
            return None;
        };
        Some((&*put.namespace, &*put.key))
    });
    lookup::prepare(&mut store.batch, puts, &mut |_, _| {});
}

/// Takes the steps of one log entry. Returns the results of those that have run.
pub(crate) fn act(
    store: &mut Store<'_>,
    steps: &[Step],
    mode: Mode,
) -> Result<Vec<StepResult>, StoreError> {
    store.origin = Origin::Step;
    let mut joiner = Joiner::default();
    let is_whole = mode == Mode::Atomic && store.has(Feature::NetEffects);
    let results = take_all(store, steps, mode, |store, steps, results| {
        let done = results.len();
        joiner.take(store, steps, results)?;
        match is_whole {
            true => Ok(check_limits(steps, &results[done..])?),
            false => Ok(()),
        }
    })?;

    store.events.note_pops(steps, &results);
    Ok(results)
}

/// Takes steps within the limits of a run. See [`execute`] for `take`.
pub(crate) fn take_all(
    store: &mut Store<'_>,
    steps: &[Step],
    mode: Mode,
    take: impl FnMut(&mut Store<'_>, &[Step], &mut Vec<StepResult>) -> Result<(), StoreError>,
) -> Result<Vec<StepResult>, StoreError> {
    if mode == Mode::Atomic {
        store.cost.track_changes();
    }
    execute(store, steps, mode, StepResult::size, take)
}

/// Fails if one of our limits has refused a step.
///
/// Redis continues a transaction after an error such as a wrong type. But it lacks these limits, so programs do not
/// expect that they cut a transaction or a script in two.
pub(crate) fn check_limits(steps: &[Step], results: &[StepResult]) -> Result<(), Rejection> {
    for (step, result) in steps.iter().zip(results) {
        let StepResult::Rejected(rejection) = result else {
            continue;
        };
        // They only change existing keys, so a missing namespace is like a missing key.
        let needs_key = matches!(
            step,
            Step::Delete(_) | Step::Touch(_) | Step::TouchValue(_) | Step::Rename(_)
        ) || matches!(step, Step::Dated(it) if !matches!(it.write, ExpiringWrite::Put(_)));
        let is_limit = matches!(
            rejection,
            Rejection::QuotaExceeded { .. }
                | Rejection::ValueTooLarge { .. }
                | Rejection::ReplyTooLarge { .. }
                | Rejection::NamespacesExhausted
        );
        if is_limit || (!needs_key && matches!(rejection, Rejection::NamespaceNotFound { .. })) {
            return Err(rejection.clone());
        }
    }
    Ok(())
}

/// Takes the steps of one run, and joins those that are a [series](collections::series::mutate_series).
#[derive(Default)]
pub(crate) struct Joiner {
    /// Further attempts could repeat the work of a failed series for each of its steps.
    has_failed: bool,
}

impl Joiner {
    /// Takes at least one of the steps, and adds the results.
    pub fn take(
        &mut self,
        store: &mut Store<'_>,
        steps: &[Step],
        results: &mut Vec<StepResult>,
    ) -> Result<(), StoreError> {
        let done = results.len();
        if !self.has_failed {
            let notifications = store.notifications.len();
            match series::mutate_series(store, steps) {
                Ok(answers) => {
                    store
                        .notifications
                        .call_after(notifications, &steps[..answers.len()]);
                    results.extend(answers.into_iter().map(StepResult::Mutated));
                }
                Err(StoreError::Engine(error)) => return Err(error.into()),
                // Single steps show which one fails.
                Err(StoreError::Refused(_)) => self.has_failed = true,
            }
        }
        if let Some(first) = steps.first().filter(|_| results.len() == done) {
            results.push(take(store, first)?);
        }
        Ok(())
    }
}

/// Takes a step. A refusal is its result.
pub(crate) fn take(store: &mut Store<'_>, step: &Step) -> Result<StepResult, StoreError> {
    let notifications = store.notifications.len();
    let result = store.checked(|store| attempt(store, step));
    // The steps of a script have named their notifications.
    if !matches!(step, Step::Effects(_)) {
        store
            .notifications
            .call_after(notifications, std::slice::from_ref(step));
    }
    debug_assert!(
        result.iter().all(|it| step.expects(it)),
        "{result:?} is not in the table"
    );
    as_result(result)
}

fn as_result(attempt: Result<StepResult, StoreError>) -> Result<StepResult, StoreError> {
    match attempt {
        Err(StoreError::Refused(refusal)) => Ok(refusal.into_step_result()?),
        other @ (Ok(_) | Err(StoreError::Engine(_))) => other,
    }
}

/// Runs one step. A refusal is returned as an error, which [`as_result`] turns into the step's result if it can.
fn attempt(store: &mut Store<'_>, step: &Step) -> Result<StepResult, StoreError> {
    value_types::check(store, step)?;

    Ok(match step {
        Step::Get(get) => {
            bloom::charge(store, &get.items)?;
            let found = lookup::shown(store, &get.namespace, &get.key)?;
            let answer = found.map(|found| filter::answer(&store.batch, &found, get, store.clock));
            StepResult::Entry(answer.transpose()?)
        }
        Step::Put(put) => StepResult::Put(put::put(store, put)?),
        Step::PutTyped(typed) => StepResult::Put(put::typed(store, typed, None)?),
        Step::Delete(delete) => StepResult::Deleted(delete::delete(store, delete)?),
        Step::Touch(touch) => StepResult::Touched(put::touch(store, touch)?),
        Step::Increment(add) => StepResult::Incremented(put::increment(store, add)?),
        Step::Edit(edit) => StepResult::Edited(edit::edit(store, edit)?),
        Step::Rename(rename) => StepResult::Renamed(moves::rename(store, rename)?),
        Step::Move(step) => StepResult::Put(moves::move_key(store, step)?),
        Step::AddItems(add) => StepResult::ItemsAdded(bloom::add(store, add)?),
        Step::Lookup(lookup) => {
            // The work of the read counts even if the read fails.
            let meter = store.cost.of_read(store.policy);
            let result = collections::look_up(State::of(store, &meter), lookup, store.clock);
            store.cost.add(meter.work());
            result?
        }
        Step::Reread(reread) => collections::reread::reread(store, reread)?,
        Step::Mutate(mutation) => StepResult::Mutated(collections::mutate(store, mutation)?),
        Step::Shrink(mutation) => StepResult::Mutated(shrink::shrink(store, mutation)?),
        Step::AddFloat(add) => StepResult::Float(float::add(store, add)?),
        Step::TouchValue(touch) => touch_value(store, touch, None)?,
        Step::Dated(dated) => {
            let life = Some(Life::Date(dated.date));
            match &dated.write {
                ExpiringWrite::Put(typed) => StepResult::Put(put::typed(store, typed, life)?),
                ExpiringWrite::Touch(touch) => {
                    StepResult::Touched(put::touch_with(store, touch, life)?)
                }
                ExpiringWrite::TouchValue(touch) => touch_value(store, touch, life)?,
            }
        }
        Step::GetDate(get) => {
            let found = lookup::shown(store, &get.namespace, &get.key)?;
            StepResult::Date(found.and_then(|it| it.date()))
        }
        Step::GetType(get) => {
            let found = lookup::shown(store, &get.namespace, &get.key)?;
            let value_type = found.map_or(Ok(None), |it| bits::value_type(&store.batch, &it))?;
            StepResult::Type(value_type)
        }
        Step::Publish(message) => {
            store.cost.add(message.content.len() as u64);
            store.events.publish(message.clone());
            StepResult::Published
        }
        Step::Bookmark(bookmark) => {
            store.events.note_bookmark(bookmark.clone());
            StepResult::Published
        }
        // This step only marks the run as one that has taken a job, which matters for the quotas.
        Step::Requeue(_) => {
            store.quotas.count_taken(true);
            StepResult::Requeued
        }
        // The leader replaces each script by its effects, so no script runs here.
        Step::Script(_) => return Err(Fault::Unsupported.into()),
        Step::Effects(effects) => StepResult::Scripted(apply_effects(store, effects)?),
    })
}

fn touch_value(
    store: &mut Store<'_>,
    touch: &Touch,
    life: Option<Life>,
) -> Result<StepResult, StoreError> {
    if let Some(found) = lookup::shown(store, &touch.namespace, &touch.key)?
        && found.bitmap().is_none()
    {
        found.value(&touch.namespace, &touch.key)?;
    }
    put::touch_with(store, touch, life).map(StepResult::Touched)
}

/// Takes the first steps that only read, until their results have `max_bytes`. TTLs are from `now` on.
pub fn read_steps(
    reader: &dyn Reader,
    steps: &[Step],
    max_bytes: u64,
    now: u64,
) -> Result<StepsReply, StoreError> {
    let clock = clock(reader)?;
    let (mut results, mut has_expired) = (Vec::new(), false);
    let (mut bytes, mut work) = (0, 0);
    for step in steps {
        if bytes > max_bytes || work > RUN_WORK {
            break;
        }
        let meter = &Meter::default();
        let result = as_result(read(State::new(reader, clock, meter), step, now))?;
        has_expired |= meter.has_expired(now);
        (bytes, work) = (bytes + result.size(), work + meter.work());
        results.push(result);
    }
    Ok(StepsReply {
        results,
        has_expired,
    })
}

/// Takes steps that only read, and may return more than a frame holds. If they exceed a limit together, each result is
/// that rejection.
pub fn read_large(
    reader: &dyn Reader,
    steps: &[Step],
    scale: Scale,
    now: u64,
) -> Result<StepsReply, StoreError> {
    let meter = Meter::local(Policy {
        scale,
        ..Policy::default()
    });
    let state = State::new(reader, clock(reader)?, &meter);
    let mut results = Vec::with_capacity(steps.len());
    let mut bytes = 0;
    for step in steps {
        let result = as_result(read(state, step, now).and_then(|result| {
            // A lookup has counted its elements, but no value and no bits. A get has only the limit of all results.
            if let Step::Lookup(lookup) = step
                && (matches!(lookup.operation, Lookup::Bits(_))
                    || !matches!(result, StepResult::Found(_)))
            {
                meter.hold(0, result.size())?;
            }

            bytes += result.size();
            check_limit(bytes, max_large_read(scale))?;
            Ok(result)
        }))?;
        if let StepResult::Rejected(Rejection::ReplyTooLarge { .. }) = result {
            results = vec![result; steps.len()];
            break;
        }
        results.push(result);
    }
    Ok(StepsReply {
        results,
        has_expired: meter.has_expired(now),
    })
}

fn read(state: State<'_>, step: &Step, now: u64) -> Result<StepResult, StoreError> {
    if let Step::Lookup(lookup) = step {
        return collections::look_up(state, lookup, now);
    }
    let (Step::Get(get) | Step::GetDate(get) | Step::GetType(get)) = step else {
        return Err(Fault::Unsupported.into());
    };
    let found = state.find(&get.namespace, &get.key)?;
    if let Step::GetDate(_) = step {
        return Ok(StepResult::Date(found.and_then(|it| it.date())));
    }
    if let Step::GetType(_) = step {
        let value_type = found.map_or(Ok(None), |it| bits::value_type(state.reader, &it))?;
        return Ok(StepResult::Type(value_type));
    }
    let entry = found.map(|found| filter::answer(state.reader, &found, get, now));
    Ok(StepResult::Entry(entry.transpose()?))
}

/// Removes large values that were read from a reply that is kept for a retry. Otherwise each pipeline
/// that reads would write what it has read. Values that a step has replaced or removed stay, because the
/// reply is their last copy. So do the replies of scripts, and the elements that a transaction has read: programs take
/// a batch with a read and a trim.
pub(crate) fn without_large_values(command: &Command, outcome: &Outcome) -> Option<Outcome> {
    let Outcome::Ran(ran) = outcome else {
        return None;
    };
    let results = ran.results.as_ref()?;
    let may_take = command.as_run().is_some_and(|run| run.all_or_none) && !command.only_reads();
    let read_bytes = |result: &StepResult| {
        let is_found = matches!(result, StepResult::Found(_));
        match matches!(result, StepResult::Entry(_)) || (is_found && !may_take) {
            true => result.size(),
            false => 0,
        }
    };
    if results.iter().map(read_bytes).sum::<u64>() <= MAX_KEPT_READS {
        return None;
    }
    let mut size = 0;
    let kept = results.iter().map(|result| {
        let bytes = read_bytes(result);
        size += bytes;
        match bytes > 0 && size > MAX_KEPT_READS {
            true => StepResult::Forgotten,
            false => result.clone(),
        }
    });
    Some(Outcome::Ran(RunReply {
        revision: ran.revision,
        results: Some(kept.collect()),
    }))
}

/// Repeats what a script did, and returns its reply.
fn apply_effects(store: &mut Store<'_>, effects: &Effects) -> Result<Bytes, StoreError> {
    // The rehearsal has checked the quotas on the same state.
    let mut steps = effects.steps().filter(|it| !matches!(it, Step::Effects(_)));
    store.origin = Origin::Script;
    let taken = net::deferring_quotas(store, |store| {
        steps.try_for_each(|step| take(store, &step).map(drop))
    });
    store.origin = Origin::Step;
    taken?;

    script::change_texts(store, &effects.texts)?;
    Ok(effects.reply.clone())
}
