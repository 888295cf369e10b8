//! Shows a simulation the whole result of a replay. The stream of a [`Source`] omits the histories.

use std::sync::Arc;

use raftnoded_base::{
    engine::{Engine, Memory},
    process::failure::Failure,
};
use raftnoded_state::state_machine;

use crate::program::offline::{Source, rejected};

impl Source {
    /// Returns an engine with all records of the state.
    pub(crate) fn whole_state(&self) -> Result<Arc<dyn Engine>, Failure> {
        if let Self::Replayed { scratch, .. } = self {
            return Ok(Arc::clone(&scratch.engine));
        }
        let engine = Memory::new();
        let restored = state_machine::restore(self.open()?, &engine, None);
        restored.map_err(|error| rejected(error, self))?;
        Ok(Arc::new(engine))
    }
}
