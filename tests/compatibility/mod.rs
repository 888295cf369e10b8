//! Programs and data of earlier releases keep working.

mod command_line;
mod migration;
mod released;
