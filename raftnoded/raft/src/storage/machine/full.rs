//! Waits while the engine finds no disk space.
//!
//! The member must not skip an entry, and openraft stops at an error. During the wait, the log keeps the entries. The
//! member counts as exhausted, so that it gets no more of them.

use std::{error::Error, io, sync::atomic::Ordering, thread};

use raftnoded_base::{
    engine::EngineError,
    process::disk::{RETRY_EVERY, is_disk_full, may_get_space},
};
use raftnoded_state::state_machine::SnapshotError;

use super::Progress;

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

/// Returns whether an error, or one of its causes, ends when other files are deleted.
fn ends_with_more_space(error: &(dyn Error + 'static)) -> bool {
    // `source` would skip the errors that these two wrap.
    if let Some(error) = error.downcast_ref::<io::Error>() {
        return may_get_space(error)
            || error
                .get_ref()
                .is_some_and(|cause| ends_with_more_space(cause));
    }
    if let Some(SnapshotError::Engine(cause)) = error.downcast_ref() {
        return ends_with_more_space(cause);
    }
    matches!(error.downcast_ref(), Some(EngineError::Full { .. }))
        || error.source().is_some_and(ends_with_more_space)
}

impl Progress {
    /// Notes the cause of an error on its way to openraft, which keeps only its text.
    pub(super) fn note_fatal(&self, error: io::Error) -> io::Error {
        self.ran_out_of_space
            .fetch_or(ends_with_more_space(&error), Ordering::AcqRel);
        error
    }

    /// Returns whether a full disk has stopped the state machine.
    pub(crate) fn ran_out_of_space(&self) -> bool {
        self.ran_out_of_space.load(Ordering::Acquire)
    }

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
    fn the_type_of_an_error_tells_a_full_disk_and_its_words_do_not() {
        let is_full = |error| {
            let progress = Progress::default();
            let _ = progress.note_fatal(error);
            progress.ran_out_of_space()
        };
        let full = EngineError::Full {
            reason: String::new(),
        };
        assert!(is_full(io::Error::other(SnapshotError::Engine(full))));
        let quota = io::Error::from(io::ErrorKind::QuotaExceeded);
        assert!(is_full(io::Error::other(quota)));
        assert!(!is_full(io::Error::other("No space left on device")));
        assert!(!is_full(io::ErrorKind::FileTooLarge.into()));
    }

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
