//! The thread that moves the [buffer](super::buffer) into RocksDB.

use std::{
    io,
    sync::{Arc, mpsc},
    thread::{self, JoinHandle},
};

use super::handle::Handle;

/// Dropping it joins the thread, which may have a database open.
pub(super) struct Drainer {
    /// `None` ends the thread.
    requests: mpsc::SyncSender<Option<Arc<Handle>>>,
    thread: Option<JoinHandle<()>>,
}

impl Drainer {
    pub(super) fn start() -> io::Result<Self> {
        // The channel has no capacity, because a request that has waited for a drain would find the buffer nearly empty.
        let (requests, received) = mpsc::sync_channel::<Option<Arc<Handle>>>(0);
        let run = move || {
            while let Ok(Some(handle)) = received.recv() {
                // The check starts the flush of the full memtable. An error loses no write, and the next write reports it.
                if let Err(error) = handle.drain().and_then(|()| handle.check_background()) {
                    tracing::debug!(%error, "buffer of RocksDB not drained");
                }
            }
        };
        let thread = thread::Builder::new()
            .name("rocksdb:drain".into())
            .spawn(run)?;
        Ok(Self {
            requests,
            thread: Some(thread),
        })
    }

    /// Starts to drain the buffer of a database, unless the thread is busy.
    pub(super) fn request(&self, handle: Arc<Handle>) {
        let _ = self.requests.try_send(Some(handle));
    }
}

impl Drop for Drainer {
    fn drop(&mut self) {
        // Both fail only after a panic of the thread.
        let _ = self.requests.send(None);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
