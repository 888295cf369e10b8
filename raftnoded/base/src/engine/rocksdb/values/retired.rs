//! The files in which no value has a key. They are deleted or recycled once no view has them.
//!
//! A new file needs fresh pages of memory and fresh blocks of the disk. Getting those can take longer than writing the
//! values. So a busy store keeps a few retired files as *spares*, and overwrites them.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;

use super::file::{Appender, ValueFile};

/// The most spares. They last from one flush to the next.
const SPARES: usize = 6;

#[derive(Default)]
pub struct Retired {
    files: Mutex<Vec<Arc<ValueFile>>>,
    /// Whether a spare was wanted since the last [`tidy`](Self::tidy).
    is_busy: AtomicBool,
    /// Each clone forbids spares.
    ban: NoSpares,
}

/// No file is kept as a spare or recycled while this exists.
#[derive(Clone, Default)]
pub struct NoSpares(Arc<()>);

/// Returns whether a view or a flush still has a retired file.
fn is_in_use(file: &Arc<ValueFile>) -> bool {
    Arc::strong_count(file) > 1
}

impl Retired {
    /// Forbids spares for a while. An erasure needs that, because a spare has old values.
    pub fn forbid_spares(&self) -> NoSpares {
        self.ban.clone()
    }

    fn allows_spares(&self) -> bool {
        Arc::strong_count(&self.ban.0) == 1
    }

    /// Adds the file that `take` returns. [`paths`](Self::paths) waits for that, so an erasure misses no file.
    pub(super) fn add(&self, take: impl FnOnce() -> Option<Arc<ValueFile>>) {
        self.files.lock().extend(take());
    }

    pub(super) fn paths(&self) -> Vec<PathBuf> {
        let files = self.files.lock();
        files.iter().map(|file| file.path.clone()).collect()
    }

    pub(super) fn bytes(&self) -> u64 {
        let files = self.files.lock();
        files.iter().map(|file| file.usage().size).sum()
    }

    pub fn open_files(&self) -> usize {
        let files = self.files.lock();
        files.iter().filter(|file| file.is_open()).count()
    }

    /// Opens a spare for new values, if there is one. It is cut to at most `bytes`, and is no longer retired.
    pub(super) fn recycle(&self, bytes: u64) -> Option<Appender> {
        self.is_busy.store(true, Relaxed);
        if !self.allows_spares() {
            return None;
        }

        // After an error, the file stays retired, and the caller creates a new one.
        let mut files = self.files.lock();
        let position = files.iter().position(|file| !is_in_use(file))?;
        let appender = Appender::recycle(&files[position], bytes).ok()?;
        files.swap_remove(position);
        Some(appender)
    }

    /// Deletes the files that are not in use. The last view does not do that itself, because it may be in a hurry.
    pub fn delete_all(&self) {
        self.delete_all_but(0);
    }

    /// The same, except for the spares.
    pub fn delete_surplus(&self) {
        self.delete_all_but(if self.allows_spares() { SPARES } else { 0 });
    }

    /// Deletes what is not needed. It runs regularly, so a store that has become idle or full loses its spares.
    pub fn tidy(&self) {
        match self.is_busy.swap(false, Relaxed) {
            true => self.delete_surplus(),
            false => self.delete_all(),
        }
    }

    fn delete_all_but(&self, spares: usize) {
        let mut unused = 0;
        self.files.lock().retain(|file| {
            if is_in_use(file) {
                return true;
            }

            unused += 1;
            unused <= spares || !file.delete()
        });
    }
}
