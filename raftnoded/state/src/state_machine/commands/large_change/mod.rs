//! Large changes: deletes by prefix and undos that do not fit in one log entry.
//!
//! The command stores a [`LargeChange`], which [locks](crate::state_machine::context::locks) a range of keys. The
//! leader then proposes [steps](crate::state_machine::Upkeep::Advance) until it is complete, and other entries
//! run in between. A new leader continues, because the state has what is left. An undo first waits for a decision: the
//! leader plans it on a view, while the lock keeps that plan valid. [`postpone`] keeps its keys from expiring until it
//! ends.
//!
//! # Invariants
//!
//! - All changes in the range have the revision of the first entry, until the large change is complete. That includes
//!   the expiry of its keys, unless that is postponed.
//! - No command and no read sees the range until then. So the whole change appears to happen at its revision.
//! - A large change cannot fail after its first piece.
//! - A namespace has at most one large change. It keeps its id and its history until that is complete.

pub(crate) mod postpone;

use common::{protocol::Outcome, types::WatchTarget};
use raftnoded_base::engine::EngineError;
use raftnoded_base::limits::MAX_LARGE_CHANGES;

use crate::state_machine::derived::history;
use crate::state_machine::layout::large_change::{LargeChange, Task};
use crate::state_machine::layout::record::NamespaceRecord;
use crate::state_machine::store::Store;

/// Turns the current command into a large change.
pub(crate) fn start(
    store: &mut Store<'_>,
    (name, space): (&str, &NamespaceRecord),
    target: WatchTarget,
    task: Task,
) -> Result<Outcome, EngineError> {
    store.locks.require_none(space.id)?;
    if store.locks.holders().len() >= MAX_LARGE_CHANGES {
        return Err(store.locks.holders()[0].locked());
    }
    let (revision, is_delete) = (store.index, matches!(task, Task::Delete(_)));
    let large = LargeChange {
        revision,
        date: store.date,
        user: store.author.user,
        id: space.id,
        namespace: name.to_owned(),
        total: (is_delete && target.prefix().is_empty()).then_some(space.keys),
        target,
        task,
        done: 0,
        growth: (0, 0),
    };
    history::large::begin(&mut store.recorder, &mut store.cx, &large)?;
    postpone::begin(store, &large);
    store.events.note_start(&large);
    store.cx.locks.put(&mut store.cx.batch, large);
    Ok(Outcome::Started(revision))
}
