//! Reads the state and the whole log of one member, without taking part in a cluster.

use std::{io, sync::atomic::AtomicU64};

use common::types::Member;
use openraft::{EntryPayload, storage::RaftLogStorage};
use raftnoded_base::engine::Engine;
use raftnoded_state::state_machine::{self, Position};

use crate::{
    storage::{
        log::{LogStore, RawEntry, damaged::DamagedLog},
        machine::{self, DecodedEntry},
    },
    types::{AppliedMembers, LogId, position},
};

/// Bytes of entries applied at a time.
const RUN_BYTES: usize = 4 << 20;

/// The state of a member after it has applied its whole log.
#[derive(Clone, Debug, PartialEq)]
pub struct Salvaged {
    /// The position of the state on disk.
    pub applied: Option<Position>,
    /// The last entry that is known to be committed.
    pub committed: Option<Position>,
    /// The last log entry, which the state contains now.
    pub last: Option<Position>,
    /// The members of the latest membership.
    pub members: Vec<Member>,
    /// The highest id that a member has had so far.
    pub highest_id: u64,
    /// The date of the last write, in milliseconds since 1970. Early releases have stored none.
    pub date: Option<u64>,
}

impl Salvaged {
    /// Returns the number of entries that may not have been committed.
    pub fn uncertain(&self) -> u64 {
        let index = |position: Option<Position>| position.map_or(0, |position| position.index);
        index(self.last).saturating_sub(index(self.committed).max(index(self.applied)))
    }
}

/// Applies the whole log to the state, committed or not. Blocks.
pub async fn salvage(log: &mut LogStore, engine: &dyn Engine) -> io::Result<Salvaged> {
    let applied = machine::applied_state(engine)?.last;
    let committed = log.read_committed().await?;
    let held = log.get_log_state().await?;
    let next = |id: Option<LogId>| id.map_or(0, |id| id.index() + 1);
    let (mut from, end) = (next(applied), next(held.last_log_id));
    while from < end {
        let run = log.read_files(from, end, RUN_BYTES)?;
        if run.first().map(|entry| entry.log_id.index()) != Some(from) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("entry {from} of the log is missing"),
            ));
        }
        from += run.len() as u64;
        let steps = run.into_iter().map(DecodedEntry::new);
        let steps = steps.collect::<io::Result<_>>()?;
        machine::apply(engine, steps, &AtomicU64::default())?;
    }

    // A state without dates counts them like its clock, from zero.
    let state = engine.snapshot();
    let date = state_machine::date(&*state).map_err(io::Error::other)?;
    let has_dates = date > state_machine::clock(&*state).map_err(io::Error::other)?;

    let AppliedMembers {
        membership,
        highest_id,
        ..
    } = machine::applied_state(engine)?.members;
    let voters: Vec<u64> = membership.voter_ids().collect();
    Ok(Salvaged {
        applied: applied.map(position),
        committed: committed.map(position),
        last: held.last_log_id.max(applied).map(position),
        members: membership
            .nodes()
            .map(|(id, info)| info.to_member(*id, voters.contains(id)))
            .collect(),
        highest_id,
        date: has_dates.then_some(date),
    })
}

/// Applies entries of a backup, up to the first that this program cannot decode. Returns their number. Blocks.
pub fn apply_stored(engine: &dyn Engine, entries: &[RawEntry]) -> io::Result<usize> {
    let decode = |entry: &RawEntry| entry.clone().decode().and_then(DecodedEntry::new).ok();
    let steps = Vec::from_iter(entries.iter().map_while(decode));
    let count = steps.len();
    machine::apply(engine, steps, &AtomicU64::default())?;
    Ok(count)
}

/// Visits the readable commands after the base of a log, committed or not. Blocks.
pub fn for_each_command(
    log: &DamagedLog,
    mut visit: impl FnMut(Position, &[u8]),
) -> io::Result<()> {
    let Some(mut from) = log.first_kept() else {
        return Ok(());
    };
    loop {
        let run = log.entries(from, u64::MAX)?;
        let Some(last) = run.last() else {
            return Ok(());
        };
        from = last.log_id.index() + 1;
        for entry in &run {
            if let EntryPayload::Normal(command) = &entry.payload {
                visit(position(entry.log_id), &command.0[..]);
            }
        }
    }
}
