//! A thread whose stack is large enough for any script.
//!
//! The threads of the runtime have a smaller stack, and the environment can change its size.

use std::{io, sync::mpsc, thread};

use raftnoded_base::limits::SCRIPT_STACK;
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, oneshot},
};

type Job = Box<dyn FnOnce() + Send>;

/// The handle of the thread. After a drop, the thread ends as soon as its work is done.
pub(super) struct ScriptThread {
    jobs: mpsc::Sender<Job>,
}

impl ScriptThread {
    /// Starts a thread, which keeps its `place` until it ends.
    pub(super) fn start(place: OwnedSemaphorePermit) -> io::Result<Self> {
        let (jobs, waiting) = mpsc::channel::<Job>();
        let runtime = Handle::current();

        let work = move || {
            let (_place, _context) = (place, runtime.enter());
            waiting.into_iter().for_each(|job| job());
        };
        thread::Builder::new()
            .name("raftnoded-lua".to_owned())
            .stack_size(SCRIPT_STACK)
            .spawn(work)?;
        Ok(Self { jobs })
    }

    /// Runs work on the thread. Returns `None` if it panics, which ends the thread.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, result) = oneshot::channel();
        let job = move || drop(sender.send(work()));

        self.jobs.send(Box::new(job)).ok()?;
        result.await.ok()
    }
}
