//! Applies the committed entries that the state lacks after a restart.
//!
//! openraft would read 64 entries at once, whatever their size. A member could then need more memory
//! to restart than it ran with.

use std::io;

use futures::TryStreamExt;
use openraft::{
    RaftLogReader,
    storage::{RaftLogStorage, RaftStateMachine},
};

use super::Machine;
use crate::storage::log::LogStore;

pub async fn replay(mut log: LogStore, machine: &mut Machine) -> io::Result<()> {
    let (applied, _) = machine.applied_state().await?;
    let start = applied.map_or(0, |id| id.index() + 1);
    let end = log.committed().map_or(0, |entry| entry.index + 1);
    if start >= end {
        return Ok(());
    }
    let mut reader = log.get_log_reader().await;
    let entries = reader.entries_stream(start..end).await;
    let entries = Box::pin(entries.map_ok(|entry| (entry, None)));
    machine.apply(entries).await
}
