//! The directories and backups of each release, and the messages of the previous one.
//!
//! `docs/internals/compatibility.md` says how to record the fixtures.

mod collections;
mod content;
mod data;
mod history;
mod level2;
mod level3;
mod level4;
mod log;
mod messages;
mod record;
mod setup;
mod unequal;
