//! Reverts changes, as a new revision.
//!
//! A preview, a small undo and a large one all make the same [`plan`](mod@plan), so a dry run agrees with the real one.
//!
//! | file | job |
//! | --- | --- |
//! | [`scope`] | Finds the changes to revert, and conflicts. |
//! | [`trails`] | Follows the keys that have moved. |
//! | [`moves`] | Decides whether each of those moves back. |
//! | [`plan`](mod@plan) | Decides the effect on each other key. |
//! | [`parts`] | The rules for collections and Bloom filters. |
//! | [`last_states`] | Finds the collections that one revision has both changed and deleted. |
//! | [`tally`] | Adds up the effects, and checks the quotas. |
//! | [`deletes`] | Finds the losses of collections that the user may mean. |
//! | [`restore`], [`move_back`] | Apply a piece of a plan. |
//! | [`compat`] | The undo of feature level 1, for old logs. |
//!
//! # Invariants
//!
//! - An undo changes only keys that the selected actions have changed, and discards no other action.
//! - It frees no lock and gives none back, unless the user names its key.
//! - An undo replaces only what the history can keep. So it can be undone, and never removes the only copy of an
//!   element.
//! - An undo removes the new name of a moved key only if the old name gets the key back.
//! - A user gets only the contents and the names of keys that the user may read.
//! - Expiry is nobody's decision. So it is never the latest change, and never a conflict.

pub(crate) mod compat;
mod deletes;
mod last_states;
mod move_back;
mod moves;
mod parts;
mod plan;
mod restore;
mod scope;
pub(crate) mod tally;
mod trails;

use common::protocol::{Outcome, Revert, Reverted, Undo};
use raftnoded_base::engine::{EngineError, Reader};
use raftnoded_base::limits::{MAX_PLAN_WORK, PIECE_KEYS};

use super::large_change::{self, postpone};
use crate::state_machine::context::{Context, locks::require_unlocked};
use crate::state_machine::derived::history::{
    limits,
    log::{ChangePosition, Log},
    retention::{self, Shortage},
};
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::large_change::{Piece, Task};
use crate::state_machine::layout::user::KeyRights;
use crate::state_machine::range::KeyRange;
use crate::state_machine::reads::past::moment::revision_at;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;
pub(crate) use move_back::Misses;
use tally::Plan;

pub(crate) fn undo(store: &mut Store<'_>, undo: &Undo) -> Result<Outcome, StoreError> {
    match store.has(Feature::SafeUndo) {
        true => revert(store, &undo.clone().into()),
        false => Ok(Outcome::Undone(Box::new(compat::undo(store, undo)?))),
    }
}

pub(crate) fn revert(store: &mut Store<'_>, request: &Revert) -> Result<Outcome, StoreError> {
    let name = &request.namespace;
    let log = Log::open(&store.batch, name, store.index - 1)?;
    store.locks.require_none(log.space.id)?;
    let mut revert = request.clone();
    // A large undo is planned later, when a duration would name another moment.
    if let Reverted::After(moment) | Reverted::AfterBeside(moment, _) = &mut revert.changes {
        *moment = revision_at(&log, *moment, store.date)?.into();
    }
    let space = log.space;
    let Some(plan) = plan_if_small(store, &revert)? else {
        let (target, task) = (request.target.keys.clone(), Task::Plan(revert));
        return Ok(large_change::start(store, (name, &space), target, task)?);
    };
    store.atomically(|store| {
        let mut pieces = plan.pieces.iter();
        pieces.try_for_each(|piece| apply_piece(store, name, piece, store.index).map(drop))
    })?;
    let mut reply = Box::new(plan.preview.effects);
    reply.revision = store.index;
    Ok(Outcome::Undone(reply))
}

/// The result of a piece.
#[derive(Default)]
pub(crate) struct AppliedPiece {
    /// The changes whose entries are current again.
    pub restored: Vec<ChangePosition>,
    /// The number of keys that have moved back.
    pub moved: u64,
    pub misses: Misses,
}

/// Applies a piece of an undo in the log entry `index`.
pub(crate) fn apply_piece(
    store: &mut Store<'_>,
    name: &str,
    piece: &Piece,
    index: u64,
) -> Result<AppliedPiece, StoreError> {
    let mut applied = AppliedPiece::default();
    match move_back::has_moves(piece) {
        true => (applied.moved, applied.misses) = move_back::apply(store, name, piece, index)?,
        false => applied.restored = restore::apply(store, name, piece)?,
    }
    Ok(applied)
}

/// Returns the plan of an undo, unless making or applying it would delay other writes.
fn plan_if_small(store: &Store<'_>, revert: &Revert) -> Result<Option<Plan>, StoreError> {
    let mut state = Context::new(&store.batch)?;
    (state.clock, state.date) = (store.clock, store.date);
    state.batch.interrupt_at(MAX_PLAN_WORK);
    let log = Log::open(&state.batch, &revert.namespace, store.index - 1)?;
    match plan::plan(&state, &log, revert, store.author.user, PIECE_KEYS) {
        Err(StoreError::Engine(EngineError::Interrupted)) if state.batch.work() > MAX_PLAN_WORK => {
            Ok(None)
        }
        plan => Ok(Some(plan?).filter(|plan| {
            retention::is_small(
                plan.needs.keys,
                plan.needs.recorded + plan.needs.copied,
                store.max_small_keys,
            )
        })),
    }
}

/// Plans the undo of a user on a view, in pieces of at most `piece_keys`. It ignores locks. `now_ms` is today's date.
///
/// # Errors
/// Those that the undo would have.
pub fn plan_revert(
    view: &dyn Reader,
    revert: &Revert,
    user: u64,
    now_ms: u64,
    piece_keys: u32,
) -> Result<Plan, StoreError> {
    let mut state = Context::new(view)?;
    state.date = now_ms;
    state.clock = postpone::start_in(view, &revert.namespace)?.unwrap_or(state.clock);
    let log = Log::of_view(view, &revert.namespace)?;
    plan::plan(&state, &log, revert, user, piece_keys)
}

/// Plans an undo for a client.
///
/// # Errors
/// Those that the undo would have.
pub fn preview_undo(
    view: &dyn Reader,
    revert: &Revert,
    user: u64,
    now_ms: u64,
    shortage: Shortage,
) -> Result<Plan, StoreError> {
    require_unlocked(view, &revert.namespace, KeyRange::from(&revert.target.keys))?;
    let mut plan = plan_revert(view, revert, user, now_ms, PIECE_KEYS)?;
    let log = Log::of_view(view, &revert.namespace)?;
    plan.preview.is_at_risk = limits::is_at_risk(&log, plan.first, shortage)?;

    let deletes = deletes::notes(&log, revert, &plan, &KeyRights::new(view, user))?;
    plan.preview.notes.extend(deletes);
    Ok(plan)
}
