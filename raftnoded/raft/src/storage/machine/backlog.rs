//! Keeps committed entries out of memory until it is their turn.
//!
//! openraft reads all entries of a commit before it applies the first, and up to 1,024 more while it applies them,
//! whatever their size.
//!
//! A member that applies more slowly than it receives could need gigabytes for them. So the log
//! [leaves out](LogStore::limit_read_ahead) the commands that are far ahead of the state, and they are read again here.

use std::{io, vec};

use raftnoded_base::limits::BATCH_BYTES;

use crate::{
    storage::log::LogStore,
    types::{Entry, Payload},
};

/// Bytes of entries that may wait in memory. The cache of the log has about as many.
pub(crate) const READ_AHEAD_BYTES: u64 = 8 << 20;

/// Reads the commands that were left out of a series of committed entries.
pub(super) struct Backlog<'a> {
    log: Option<&'a LogStore>,
    next: vec::IntoIter<Entry>,
}

impl<'a> Backlog<'a> {
    pub(super) fn new(log: Option<&'a LogStore>) -> Self {
        let next = vec::IntoIter::default();
        Self { log, next }
    }

    /// Puts the command back into an entry, if it was left out.
    pub(super) async fn complete(&mut self, entry: &mut Entry) -> io::Result<()> {
        let is_left_out =
            matches!(&entry.payload, Payload::Normal(command) if command.0.is_empty());
        let Some(log) = self.log.filter(|_| is_left_out) else {
            return Ok(());
        };

        // An earlier call may have read this entry already.
        let id = entry.log_id;
        let index = id.index();
        let mut found = self.next.find(|read| read.log_id == id);

        // Otherwise read a batch. It ends at the commit index, because later entries may be truncated during the read.
        if found.is_none() {
            let last = log
                .committed()
                .map_or(index, |committed| committed.index.max(index));
            self.next = log.read(index, last + 1, BATCH_BYTES).await?.into_iter();
            found = self.next.find(|read| read.log_id == id);
        }

        let missing = || io::Error::other(format!("committed entry {index} is not in the log"));
        *entry = found.ok_or_else(missing)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt;
    use openraft::{
        RaftLogReader,
        storage::{IOFlushed, RaftLogStorage},
    };
    use raftnoded_base::wal::Options;
    use tokio::sync::watch;

    use super::*;
    use crate::types::{Proposal, codec::size_of, log_id};

    #[tokio::test]
    async fn commands_far_ahead_of_the_state_wait_in_the_log() {
        let directory = tempfile::tempdir().unwrap();
        let options = Options {
            segment_bytes: 8 << 20,
            fsync: false,
        };
        let on_failure = Box::new(|error: &io::Error| panic!("{error}"));
        let mut log = LogStore::open(directory.path().join("wal"), options, on_failure).unwrap();
        let entry = |index: u8| Entry {
            log_id: log_id(1, index.into()),
            payload: match index % 10 {
                0 => Payload::Blank,
                _ => Payload::Normal(Proposal(vec![index; 300 << 10].into())),
            },
        };
        let written = Vec::from_iter((0..100).map(entry));
        log.append(written.clone(), IOFlushed::noop())
            .await
            .unwrap();
        log.save_committed(Some(log_id(1, 99))).await.unwrap();
        // Waits until the entries are in the files.
        log.truncate_after(Some(log_id(1, 99))).await.unwrap();
        let applied = watch::Sender::new(0);
        log.limit_read_ahead(applied.subscribe(), 1 << 20);
        let mut reader = log.get_log_reader().await;

        let stream = reader.entries_stream(1..100).await;
        let mut entries: Vec<Entry> = stream.try_collect().await.unwrap();
        let bytes: usize = entries.iter().map(size_of).sum();
        assert!((1 << 20..6 << 20).contains(&bytes), "{bytes}");
        let mut backlog = Backlog::new(Some(&log));
        for entry in &mut entries {
            backlog.complete(entry).await.unwrap();
        }
        assert!(entries == written[1..]);

        applied.send_replace(89);
        let stream = reader.entries_stream(91..100).await;
        let entries: Vec<Entry> = stream.try_collect().await.unwrap();
        assert!(entries == written[91..]);
    }
}
