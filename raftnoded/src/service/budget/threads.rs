//! Small pools of threads that may block.
//!
//! Each thread keeps megabytes for its stack and in the allocators. The pool of the runtime starts another one
//! whenever none is idle at that moment, so limiting the running tasks does not limit its threads.

use std::sync::Arc;

use common::{Error, task};
use parking_lot::Mutex;
use tokio::{
    runtime::{Builder, Handle, Runtime},
    sync::Semaphore,
};

use crate::service::context::internal;

/// At most a number of threads. They start when they are needed, and end when they are idle.
pub(crate) struct Threads {
    count: usize,
    free: Arc<Semaphore>,
    /// Only its pool of blocking threads is used.
    pool: Mutex<Option<Runtime>>,
}

impl Threads {
    pub(crate) fn new(count: usize) -> Self {
        Self {
            count,
            free: Arc::new(Semaphore::new(count)),
            pool: Mutex::default(),
        }
    }

    /// Waits for a thread, and runs the work that `prepare` returns then. So waiting work pins no state, and
    /// work that nobody waits for does not start.
    pub(crate) async fn run<T, W>(&self, prepare: impl FnOnce() -> W) -> Result<T, Error>
    where
        T: Send + 'static,
        W: FnOnce() -> T + Send + 'static,
    {
        let thread = Arc::clone(&self.free).acquire_owned().await;
        let work = prepare();
        // The result takes memory, too, until the caller has it.
        let work = Box::new(move || (work(), thread));
        let done = task::blocking_on(&self.runtime()?, work).await;
        done.map(|(result, _)| result).map_err(internal)
    }

    fn runtime(&self) -> Result<Handle, Error> {
        let mut pool = self.pool.lock();
        let runtime = match pool.take() {
            Some(runtime) => runtime,
            None => Builder::new_current_thread()
                .max_blocking_threads(self.count)
                .thread_name("raftnoded-read")
                .build()
                .map_err(internal)?,
        };
        Ok(pool.insert(runtime).handle().clone())
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        // Dropping it would wait for the threads, which a task must not.
        if let Some(runtime) = self.pool.get_mut().take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[tokio::test]
    async fn much_work_starts_few_threads() {
        let threads = Threads::new(2);
        let runs = (0..500).map(|_| threads.run(|| || std::thread::current().id()));
        let used = futures::future::try_join_all(runs).await.unwrap();
        assert!(HashSet::<_>::from_iter(used).len() <= 2);
    }
}
