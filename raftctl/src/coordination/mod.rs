//! Holds a lock, an office or a registered key for as long as a command runs.

pub(crate) mod hold;
pub(crate) mod tenure;
