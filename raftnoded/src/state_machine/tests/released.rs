//! The commands and records that 3b6a2a9 stores.
