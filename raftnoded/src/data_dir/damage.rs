//! The files of a repair.
//!
//! ```text
//! snapshot/damage         why the state needs a repair; it exists until the repair ends
//! snapshot/seal           how far the log has come; it tells damage at its end from a torn write
//! snapshot/log.draft/     a new log, until it is complete
//! snapshot/log.repaired/  the complete new log, until it has replaced the old one
//! db/incoming/            a new RocksDB store, until it is complete
//! damaged-state/          the files of the state and of the log before their last repair
//! ```

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs, io,
    path::{Path, PathBuf},
};

use raftnoded_base::process::{
    failure::Failure,
    files::{remove, sync},
    private_file,
};
use raftnoded_raft::{log::seal::SealFile, types::MemberId};

use super::identity::Store;

/// The files of a repair in a data directory. All methods may block.
#[derive(Clone)]
pub(crate) struct DamageFiles(pub(crate) PathBuf);

impl DamageFiles {
    fn mark(&self) -> PathBuf {
        self.0.join("snapshot/damage")
    }

    fn seal_path(&self) -> PathBuf {
        self.0.join("snapshot/seal")
    }

    /// Returns the file that tells how far the log of a member has come.
    pub(crate) fn seal(&self, owner: MemberId) -> SealFile {
        let path = self.seal_path();
        SealFile { path, owner }
    }

    /// Returns the directory for damaged files.
    pub(crate) fn aside(&self) -> PathBuf {
        self.0.join("damaged-state")
    }

    /// Returns the damage, if a repair has begun.
    pub(crate) fn pending(&self) -> Option<String> {
        let bytes = fs::read(self.mark()).ok()?;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Begins a repair. Each start continues it, and does not open the state.
    pub(crate) fn begin(&self, damage: &str) -> Result<(), Failure> {
        private_file::replace(&self.mark(), damage).map_err(|error| {
            let message = format!("{damage}. The repair cannot begin: {error}");
            Failure::new(error.exit_code, message).for_lack_of_space(error.lacks_space())
        })
    }

    /// Ends a repair. The next start opens the state.
    pub(crate) fn end(&self) -> Result<(), Failure> {
        let mark = self.mark();
        let removed = fs::remove_file(&mark).and_then(|()| sync(&self.0.join("snapshot")));
        removed.map_err(Failure::io("remove", &mark))
    }

    /// Moves the files of the state aside, in place of those of the last repair. The caller has a replacement, so
    /// they are deleted if they must not stay, or cannot be moved.
    pub(crate) fn set_aside(&self, store: Store, keeps: bool) -> Result<(), Failure> {
        let aside = self.aside();
        let directory = self.0.join(match store {
            Store::Memory => "snapshot",
            Store::Rocksdb => "db",
        });
        let work = || {
            fs::create_dir_all(&aside)?;
            for name in names_in(&aside)?.into_iter().filter(|name| name != "wal") {
                remove(&aside.join(name))?;
            }
            fs::create_dir_all(&directory)?;
            // One by one, because the directory may be a link or a mount point.
            for name in names_in(&directory)? {
                let is_state = name.to_str().is_some_and(is_state_file);
                let path = directory.join(&name);
                if is_state && (!keeps || fs::rename(&path, aside.join(&name)).is_err()) {
                    remove(&path)?;
                }
            }
            sync(&aside).and_then(|()| sync(&directory))
        };
        work().map_err(Failure::io("set aside the files in", &directory))
    }

    /// Deletes the files that were set aside.
    pub(crate) fn discard(&self) -> io::Result<()> {
        remove(&self.aside())
    }

    /// Returns the data directory of a new RocksDB store. It is on the file system of the old one.
    pub(crate) fn incoming(&self) -> PathBuf {
        self.0.join("db/incoming")
    }

    /// Deletes the new store, if there is one.
    pub(crate) fn discard_incoming(&self) -> Result<(), Failure> {
        remove(&self.incoming()).map_err(Failure::io("remove", &self.incoming()))
    }

    /// Moves the new store into the place of the one that was set aside.
    pub(crate) fn adopt_incoming(&self) -> Result<(), Failure> {
        let directory = self.0.join("db");
        let work = || {
            for entry in fs::read_dir(self.incoming().join("db"))? {
                let entry = entry?;
                fs::rename(entry.path(), directory.join(entry.file_name()))?;
            }
            sync(&directory)
        };
        work().map_err(Failure::io("move the new files into", &directory))?;
        self.discard_incoming()
    }

    /// Returns the directory in which a new log is written.
    pub(crate) fn log_draft(&self) -> PathBuf {
        self.0.join("snapshot/log.draft")
    }

    fn repaired_log(&self) -> PathBuf {
        self.0.join("snapshot/log.repaired")
    }

    /// Returns the directory that has the whole log, even if a repair was interrupted.
    pub(crate) fn current_log(&self) -> PathBuf {
        Some(self.repaired_log())
            .filter(|it| it.exists())
            .unwrap_or_else(|| self.0.join("wal"))
    }

    /// Makes the draft the log of this member. [`settle`](Self::settle) moves it into its place.
    pub(crate) fn commit_log(&self) -> Result<(), Failure> {
        let work = || {
            remove(&self.aside().join("wal"))?;
            fs::rename(self.log_draft(), self.repaired_log())?;
            sync(&self.0.join("snapshot"))
        };
        work().map_err(Failure::io("rename", &self.log_draft()))
    }

    /// Moves a repaired log into its place, and deletes unfinished drafts. It can be repeated after a crash.
    pub(crate) fn settle(&self) -> Result<(), Failure> {
        let log = self.0.join("wal");
        if self.repaired_log().exists() {
            self.replace_log(&log)
                .map_err(Failure::io("replace the files in", &log))?;
        }
        remove(&self.log_draft()).map_err(Failure::io("remove", &self.log_draft()))?;
        self.discard_incoming()
    }

    /// Replaces the files one by one, because their directory may be a link or a mount point.
    fn replace_log(&self, log: &Path) -> io::Result<()> {
        let (repaired, aside) = (self.repaired_log(), self.aside().join("wal"));
        fs::create_dir_all(&aside)?;
        for name in names_in(log)? {
            let (old, kept) = (log.join(&name), aside.join(&name));
            if kept.exists() || fs::rename(&old, kept).is_err() {
                remove(&old)?;
            }
        }
        // Newest first, so that no part of the log looks complete.
        for name in names_in(&repaired)?.into_iter().rev() {
            let (from, to) = (repaired.join(&name), log.join(&name));
            if fs::hard_link(&from, &to).is_err() {
                fs::copy(&from, &to)?;
            }
            sync(&to)?;
        }
        sync(log)?;
        // The new log may lack entries of the old one that a later leader has replaced.
        remove(&self.seal_path())?;
        fs::rename(&repaired, self.log_draft())?;
        sync(&self.0.join("snapshot"))
    }
}

/// Returns whether a store has given a file this name. An operator may keep copies next to it.
fn is_state_file(name: &str) -> bool {
    let number = name.strip_prefix("db-");
    ["current.snap", "CURRENT", "CURRENT.new"].contains(&name)
        || number.is_some_and(|it| it.parse::<u64>().is_ok())
}

/// Returns the names in a directory, in order.
fn names_in(directory: &Path) -> io::Result<BTreeSet<OsString>> {
    fs::read_dir(directory)?
        .map(|entry| Ok(entry?.file_name()))
        .collect()
}
