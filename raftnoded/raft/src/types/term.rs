//! The term of openraft. From feature level 6 on, each new one is [unique](common::protocol::Lineage).

use std::{fmt, sync::Arc};

use common::{protocol::unique_term_after, types::FeatureLevel};
use openraft::vote::RaftTerm;
use raftnoded_base::engine::Engine;
use raftnoded_state::state_machine;

/// The feature level from which members have unique terms and lineages. A member of 0.6 would show such a term to users.
const LINEAGE_LEVEL: FeatureLevel = 6;

tokio::task_local! {
    /// The state of the member to which a task of openraft belongs. [`RaftTerm::next`] has no argument for it.
    static STATE: Option<Arc<dyn Engine>>;
}

/// Returns whether all members know lineages, according to a state.
pub(crate) fn has_lineages(state: &dyn Engine) -> bool {
    // If the state cannot be read, the member stops when it applies the next entry.
    state_machine::level(state).is_ok_and(|level| level >= LINEAGE_LEVEL)
}

/// Runs code of openraft for the member with this state.
pub(crate) fn scope<F: Future>(state: Arc<dyn Engine>, work: F) -> impl Future<Output = F::Output> {
    STATE.scope(Some(state), work)
}

/// Gives a new task the state of the current one.
pub(super) fn inherit<F: Future>(task: F) -> impl Future<Output = F::Output> {
    STATE.scope(STATE.try_with(Clone::clone).ok().flatten(), task)
}

/// A term, as it is stored and sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Term(pub u64);

impl RaftTerm for Term {
    fn next(&self) -> Self {
        // A member that lags may know a unique term before it knows the level.
        let has_level = STATE.try_with(|state| state.as_deref().is_some_and(has_lineages));
        match common::protocol::is_unique_term(self.0) || has_level.unwrap_or(false) {
            true => Self(unique_term_after(self.0, rand::random())),
            false => Self(self.0 + 1),
        }
    }

    fn as_u64(&self) -> Option<u64> {
        Some(self.0)
    }
}

impl From<u64> for Term {
    fn from(term: u64) -> Self {
        Self(term)
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
