//! Starts tasks of tokio without compiling its scheduler again.
//!
//! tokio instantiates many functions for each type that it spawns, and each closure or `async` block has a type of
//! its own. These functions erase the type first. That costs an allocation for each task.

use futures::future::BoxFuture;
use tokio::{
    runtime::Handle,
    sync::oneshot,
    task::{JoinError, JoinHandle},
};

/// Runs a future in a new task, like [`tokio::spawn`].
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let task: BoxFuture<'static, T> = Box::pin(task);
    tokio::spawn(task)
}

/// Runs work on a thread that may block, like [`tokio::task::spawn_blocking`].
///
/// The work starts at once, and continues if the future is dropped.
pub fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> BoxFuture<'static, Result<T, JoinError>> {
    blocking_on(&Handle::current(), Box::new(work))
}

/// Like [`blocking`], with the threads of another runtime.
pub fn blocking_on<T: Send + 'static>(
    runtime: &Handle,
    work: Box<dyn FnOnce() -> T + Send>,
) -> BoxFuture<'static, Result<T, JoinError>> {
    // The result takes a channel, so that all tasks have the same type of output.
    let (sender, mut receiver) = oneshot::channel();
    let task = start_blocking(runtime, Box::new(move || drop(sender.send(work()))));
    Box::pin(async move {
        task.await?;
        Ok(receiver.try_recv().expect("the work has ended"))
    })
}

fn start_blocking(runtime: &Handle, work: Box<dyn FnOnce() + Send>) -> JoinHandle<()> {
    runtime.spawn_blocking(work)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn blocking_work_starts_at_once_and_reports_a_panic() {
        let (sender, receiver) = oneshot::channel();
        drop(blocking(move || sender.send(7)));
        assert_eq!(receiver.await, Ok(7));

        assert_eq!(blocking(|| 8).await.unwrap(), 8);
        let failed = blocking::<()>(|| panic!("a bug")).await;
        assert!(failed.unwrap_err().is_panic());
    }
}
