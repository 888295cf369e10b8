//! The directory for file systems, and cleanup after killed runs.
//!
//! A killed process does not unmount its file systems. Each run holds a lock in its directory, and a new
//! run removes the directories without a lock.

use std::{
    fs::{self, File},
    path::Path,
};

use rustix::fs::{FlockOperation, flock};
use tempfile::TempDir;

use super::volume::unmount;

/// Prefix of all directories.
const PREFIX: &str = "raftnode-disks-";

/// Lock file for creating and removing directories.
const LOCK: &str = "raftnode-disks.lock";

/// Lock file in each directory. The run holds it until it exits.
const IN_USE: &str = "in-use";

/// A directory for file systems. Removed when dropped.
pub(super) struct Place {
    directory: TempDir,
    _in_use: File,
}

impl Place {
    /// Creates a directory, and removes those of killed runs.
    ///
    /// # Errors
    /// Says what failed.
    pub(super) fn new() -> Result<Self, String> {
        Self::below(&std::env::temp_dir())
    }

    /// Like [`new`](Self::new), but in another parent directory.
    pub(super) fn below(root: &Path) -> Result<Self, String> {
        let make = || {
            let lock = File::create(root.join(LOCK))?;
            flock(&lock, FlockOperation::LockExclusive)?;
            remove_leftovers(root)?;
            let directory = tempfile::Builder::new().prefix(PREFIX).tempdir_in(root)?;
            let in_use = File::create(directory.path().join(IN_USE))?;
            flock(&in_use, FlockOperation::LockExclusive)?;
            Ok(Self {
                directory,
                _in_use: in_use,
            })
        };
        make().map_err(|error: std::io::Error| format!("no directory for file systems: {error}"))
    }

    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Skips the cleanup, as a killed process does.
    pub(super) fn abandon(self) -> std::path::PathBuf {
        self.directory.keep()
    }
}

fn remove_leftovers(root: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(root)? {
        let entry = entry?;
        if !entry.file_name().to_string_lossy().starts_with(PREFIX) {
            continue;
        }
        let path = entry.path();
        // Without a lock file, the run was killed before it created a file system.
        if let Ok(in_use) = File::open(path.join(IN_USE))
            && flock(&in_use, FlockOperation::NonBlockingLockExclusive).is_err()
        {
            continue;
        }
        for below in fs::read_dir(&path)? {
            let below = below?.path();
            if below.is_dir() {
                unmount(&below);
            }
        }
        fs::remove_dir_all(&path)?;
    }
    Ok(())
}
