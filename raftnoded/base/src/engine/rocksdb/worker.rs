//! A thread for one kind of work in the background.

use std::{
    io,
    sync::{Arc, mpsc},
    thread::{self, JoinHandle},
};

use super::{EngineError, handle::Handle};

/// Dropping it joins the thread, which may have a database open.
pub(super) struct Worker {
    /// `None` ends the thread.
    requests: mpsc::SyncSender<Option<Arc<Handle>>>,
    thread: Option<JoinHandle<()>>,
}

impl Worker {
    /// Starts a thread. An error of `work` must lose nothing. If it lasts, a later write, flush or check reports it.
    pub(super) fn start(
        name: &'static str,
        work: fn(&Handle) -> Result<(), EngineError>,
    ) -> io::Result<Self> {
        // The channel has no capacity, because a request that has waited would find its work done.
        let (requests, received) = mpsc::sync_channel::<Option<Arc<Handle>>>(0);
        let run = move || {
            while let Ok(Some(handle)) = received.recv() {
                if let Err(error) = work(&handle) {
                    tracing::debug!(%error, name, "work in the background has failed");
                }
            }
        };

        let thread = thread::Builder::new().name(name.into()).spawn(run)?;
        Ok(Self {
            requests,
            thread: Some(thread),
        })
    }

    /// Starts the work for a database, unless the thread is busy.
    pub(super) fn request(&self, handle: &Arc<Handle>) {
        let _ = self.requests.try_send(Some(Arc::clone(handle)));
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // Both fail only after a panic of the thread.
        let _ = self.requests.send(None);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
