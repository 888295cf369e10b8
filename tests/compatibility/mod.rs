//! Programs and data of earlier releases keep working.

mod command_line;
mod formats;
mod levels;
mod migration;
mod released;
mod rolling;
