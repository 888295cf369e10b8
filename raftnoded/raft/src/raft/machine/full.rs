//! Waits while the engine finds no disk space.
//!
//! The member must not skip an entry, and openraft stops at an error. During the wait, the log keeps the entries. The
//! member counts as exhausted, so that it gets no more of them.

use std::{io, sync::atomic::Ordering, thread};

use super::Progress;
use crate::{
    engine::EngineError,
    process::disk::{RETRY_EVERY, is_disk_full},
    state_machine::SnapshotError,
};

/// Returns whether an error of a file or of the engine only means that there was no space.
pub(super) fn lacks_space(error: &io::Error) -> bool {
    let is_full = error.get_ref().is_some_and(|cause| {
        let engine = match cause.downcast_ref() {
            Some(SnapshotError::Engine(error)) => Some(error),
            _ => cause.downcast_ref::<EngineError>(),
        };
        matches!(engine, Some(EngineError::Full { .. }))
    });
    is_full || is_disk_full(error)
}

impl Progress {
    /// Repeats a change of the engine until the disk has space for it. Blocks.
    pub(super) fn with_space<T>(&self, mut change: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        loop {
            match change() {
                Err(error) if lacks_space(&error) => {
                    if !self.lacks_space.swap(true, Ordering::Relaxed) {
                        tracing::warn!(%error, "waiting for disk space");
                    }
                    thread::sleep(RETRY_EVERY);
                }
                result => {
                    self.lacks_space.store(false, Ordering::Relaxed);
                    return result;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_that_lacks_space_is_repeated() {
        let full = || EngineError::Full {
            reason: String::new(),
        };
        let mut errors = vec![
            io::Error::other(EngineError::Released),
            io::Error::other(SnapshotError::Engine(full())),
            io::Error::other(full()),
        ];
        let (progress, mut seen) = (Progress::default(), Vec::new());
        let is_waiting = || progress.lacks_space.load(Ordering::Relaxed);
        let result = progress.with_space::<()>(|| {
            seen.push(is_waiting());
            Err(errors.pop().unwrap())
        });
        assert!(result.is_err() && !is_waiting());
        assert_eq!(seen, [false, true, true]);
    }
}
