//! Programs and data of earlier releases keep working.

mod command_line;
mod formats;
pub(crate) mod levels;
mod migration;
mod released;
mod rolling;
