//! Work that may block its thread.

use std::io;

/// Runs work on a thread that may block, so that other members get their replies in time.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    common::task::blocking(work).await.map_err(io::Error::other)
}
