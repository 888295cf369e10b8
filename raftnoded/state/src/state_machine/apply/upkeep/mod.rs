//! The steps that the leader proposes by itself.
//!
//! No log entry may take long, and no member may act on its own clock or memory. So a command leaves slow work behind,
//! such as the entries of a deleted namespace. The leader reads from the state what is due, and proposes a step with a
//! limit. Two leaders may propose the same step, so a step that is not due does no harm.
//!
//! | layer | job |
//! | --- | --- |
//! | [`relief`] | Decides which caches and histories give up space that is short. |
//! | [`evict`] | Continues the index of a cache, and evicts for lack of space. |
//! | [`sweep`] | Blanks kept replies that have erased values. |
//! | [`reclaim`] | Removes the records of deleted namespaces and collections, and expired replies. |
//! | [`expire`] | Removes expired entries, leases, sessions and tokens. |
//! | [`outage`] | Lets TTLs and tokens run on through an outage. |
//! | [`advance`] | Applies the next piece of a large change. |
//! | [`outcome`] | Keeps the reply of a large change for its client. |

mod advance;
pub(crate) mod evict;
mod expire;
pub(crate) mod outage;
pub(crate) mod outcome;
pub(crate) mod reclaim;
pub(crate) mod relief;
mod sweep;

use raftnoded_base::engine::EngineError;

use super::retry::session::Sessions;
use crate::state_machine::context::{date, meter::Meter};
use crate::state_machine::derived::history::{kept, large, limits};
use crate::state_machine::layout::proposal::Upkeep;
use crate::state_machine::store::Store;

/// Applies a step of upkeep.
pub(super) fn run(
    store: &mut Store<'_>,
    sessions: &mut Sessions,
    upkeep: &Upkeep,
) -> Result<(), EngineError> {
    store.cost = Meter::default();
    store.recorder.begin(0, None);
    // Expiry and sweeps read sessions from the batch.
    sessions.flush(&mut store.batch);
    let (recorder, cx) = (&mut store.recorder, &mut store.cx);
    match *upkeep {
        Upkeep::Reclaim { limit } => reclaim::reclaim(store, limit),
        Upkeep::Expire { limit } => expire::expire(store, sessions, limit),
        Upkeep::Evict { namespace, bytes } => evict::keep_up(store, namespace, bytes),
        Upkeep::Sweep { revision } => sweep::sweep(store, revision),
        Upkeep::Jump { from } => date::note_jump(cx, from),
        Upkeep::Reckon {
            is_outage,
            is_date_certain,
        } => outage::reckon(store, is_outage, is_date_certain),
        Upkeep::Advance { revision, limit } => advance::advance(store, revision, limit),
        Upkeep::Decide {
            revision,
            ref decision,
        } => advance::decide(store, revision, decision),
        Upkeep::Unspare {
            namespace,
            revision,
        } => large::unspare(recorder, cx, namespace, revision),
        Upkeep::Trim { namespace, bytes } => limits::trim(recorder, cx, namespace, bytes),
        Upkeep::Release { namespace, left } => kept::release(recorder, cx, namespace, left),
        // The applier takes those that have a run to continue.
        Upkeep::Continue => Ok(()),
    }
}
