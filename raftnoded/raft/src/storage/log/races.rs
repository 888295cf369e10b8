//! Reads of the files while the log is purged or truncated.

use std::{io, path::Path};

use openraft::storage::{IOFlushed, RaftLogStorage};
use parking_lot::Mutex;
use raftnoded_base::wal::Options;
use tempfile::TempDir;

use super::LogStore;
use crate::types::{Entry, Payload, log_id};

const OPTIONS: Options = Options {
    segment_bytes: 16 << 10,
    fsync: false,
};

type Race = Box<dyn FnOnce() -> io::Result<()> + Send>;

/// Runs during the next read, which fails if this does.
#[derive(Default)]
pub(super) struct Interruption(Mutex<Option<Race>>);

impl Interruption {
    pub(super) fn run(&self) -> io::Result<()> {
        let race = self.0.lock().take();
        race.map_or(Ok(()), |race| race())
    }
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    runtime.unwrap().block_on(future)
}

fn append(log: &mut LogStore, term: u64, indexes: impl Iterator<Item = u64>) {
    let entries = indexes.map(|index| Entry {
        log_id: log_id(term, index),
        payload: Payload::Blank,
    });
    block_on(log.append(Vec::from_iter(entries), IOFlushed::noop())).unwrap();
}

/// Returns a log with the entries 0 to 5 of term 1. Its first read of the files lets `race` run.
pub(crate) fn interrupted_log(
    directory: &Path,
    race: impl FnOnce(&mut LogStore) -> io::Result<()> + Send + 'static,
) -> LogStore {
    let mut log = LogStore::open(directory.to_owned(), OPTIONS, Box::new(|_| {})).unwrap();
    append(&mut log, 1, 0..6);

    let mut same = log.clone();
    *log.shared.interruption.0.lock() = Some(Box::new(move || race(&mut same)));
    log
}

/// Returns the terms and indexes that a read of the entries 2 to 4 finds, and whether the log then counts as damaged.
fn read_while(
    race: impl FnOnce(&mut LogStore) -> io::Result<()> + Send + 'static,
) -> (Option<Vec<(u64, u64)>>, bool) {
    let directory = TempDir::new().unwrap();
    let log = interrupted_log(directory.path(), race);

    let id = |entry: Entry| {
        (
            entry.log_id.committed_leader_id().term.0,
            entry.log_id.index(),
        )
    };
    let entries = log.read_files(2, 5, usize::MAX).ok();
    let is_damaged = *log.damage_flag().borrow();
    (
        entries.map(|it| it.into_iter().map(id).collect()),
        is_damaged,
    )
}

#[test]
fn a_read_that_fails_is_damage_unless_a_purge_has_taken_its_entry() {
    let unreadable = || Err(io::ErrorKind::InvalidData.into());
    assert_eq!(read_while(move |_| unreadable()), (None, true));

    let purging = move |log: &mut LogStore| block_on(log.purge(log_id(1, 3))).and(unreadable());
    assert_eq!(read_while(purging), (Some(vec![(1, 4)]), false));
}

/// Lets the leader of term 2 replace all entries after 1 with its entries 2 and 3.
pub(crate) fn replace_entries(log: &mut LogStore) -> io::Result<()> {
    block_on(log.truncate_after(Some(log_id(1, 1))))?;
    append(log, 2, 2..4);
    Ok(())
}

#[test]
fn a_read_returns_the_entries_that_have_replaced_the_wanted_ones() {
    assert_eq!(
        read_while(replace_entries),
        (Some(vec![(2, 2), (2, 3)]), false)
    );
}
