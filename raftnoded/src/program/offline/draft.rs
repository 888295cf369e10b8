//! Fills an empty data directory so that an interruption does no harm.
//!
//! 1. The directory gets the folder [`DRAFT`]. From now on no member starts, because it would found an empty cluster.
//! 2. All work happens in that folder. A later attempt discards it, and starts over.
//! 3. The new files move into the directory, which may be a mount point. The identity moves last, and ends the work.

use std::{
    ffi::{OsStr, OsString},
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::DirBuilderExt,
    path::{self, Path, PathBuf},
};

use raftnoded_base::process::{
    failure::{DATA, Failure},
    files, shell,
};

use super::{give_to_owner, remove, scratch, sync_all};
use crate::{
    backup::{self, log},
    config::remembered,
    data_dir::identity::{DRAFT, DataDirectory, is_vacant},
};

const LOCK: &str = "LOCK";
const IDENTITY: &str = "identity.toml";

/// The files of a new cluster, in the order in which they move.
const PARTS: [&str; 5] = ["snapshot", "db", "tls", remembered::FILE, IDENTITY];

/// A data directory that is being filled. If this is dropped early, the directory is as it was before.
pub(crate) struct Draft {
    data_dir: PathBuf,
    /// Whether an earlier attempt was interrupted, or the new files have begun to move. The mark must stay then.
    is_unfinished: bool,
    is_committed: bool,
    /// The lock file and the directories that this attempt has created, the innermost first.
    created: Vec<PathBuf>,
    _lock: DataDirectory,
}

impl Draft {
    /// Claims an empty or missing data directory. It may hold the `backups`, because the volume of a container may be
    /// the only place for them.
    pub(crate) fn begin(data_dir: &Path, backups: Option<&Path>) -> Result<Self, Failure> {
        require_vacant(data_dir, backups)?;

        let absolute =
            path::absolute(data_dir.join(LOCK)).map_err(Failure::io("find", data_dir))?;
        let missing = absolute.ancestors().take_while(|path| !path.exists());
        let created = Vec::from_iter(missing.map(Path::to_owned));

        // Only the lock file makes a directory with other files a data directory.
        let mark_directory = || {
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(data_dir)?;
            File::options().append(true).create(true).open(&absolute)
        };
        mark_directory().map_err(Failure::io("create", data_dir))?;
        let lock = DataDirectory::open(data_dir)?;

        // Another process may have filled it while this one waited for the lock.
        require_vacant(data_dir, backups)?;
        let draft = Self {
            data_dir: data_dir.to_owned(),
            is_unfinished: data_dir.join(DRAFT).exists(),
            is_committed: false,
            created,
            _lock: lock,
        };
        draft.start_over().map_err(Failure::io("write", data_dir))?;
        Ok(draft)
    }

    /// Leaves an empty draft folder, and nothing of an earlier attempt.
    fn start_over(&self) -> io::Result<()> {
        fs::create_dir_all(self.workplace())?;
        files::sync(&self.data_dir)?;

        scratch::remove_abandoned(&self.data_dir);
        for part in PARTS.iter().filter(|_| self.is_unfinished) {
            files::remove(&self.data_dir.join(part))?;
        }
        for entry in fs::read_dir(self.workplace())? {
            files::remove(&entry?.path())?;
        }
        Ok(())
    }

    /// Returns a folder for temporary files.
    pub(crate) fn workplace(&self) -> PathBuf {
        self.data_dir.join(DRAFT)
    }

    /// Returns where the new data directory is prepared.
    pub(crate) fn new_files(&self) -> PathBuf {
        self.workplace().join("new")
    }

    /// Moves the new files into place. Temporary ones must be gone, because nothing would remove them after a crash.
    pub(crate) fn commit(mut self) -> Result<(), Failure> {
        let (new, data_dir) = (self.new_files(), self.data_dir.clone());
        give_to_owner(&data_dir)?;
        sync_all(&new).map_err(Failure::io("sync", &new))?;

        self.is_unfinished = true;
        for part in PARTS.iter().filter(|part| new.join(part).exists()) {
            let moved = fs::rename(new.join(part), data_dir.join(part));
            let synced = moved.and_then(|()| files::sync(&data_dir));
            synced.map_err(Failure::io("write", &data_dir))?;
        }

        self.is_committed = true;
        remove(&self.workplace())
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if self.is_committed {
            return;
        }
        if self.is_unfinished {
            let _ = self.start_over();
            return;
        }

        let _ = fs::remove_dir_all(self.workplace());
        for path in &self.created {
            let _ = fs::remove_file(path).or_else(|_| fs::remove_dir(path));
        }
    }
}

/// Fails unless a directory has only backups, and what an interrupted attempt has left.
fn require_vacant(data_dir: &Path, backups: Option<&Path>) -> Result<(), Failure> {
    let has_identity = data_dir.join(IDENTITY).exists();
    let is_unfinished = data_dir.join(DRAFT).exists() && !has_identity;
    let holds_backups = BackupEntries::of(data_dir, backups);

    let is_expected = |name: &OsStr| {
        let is_leftover =
            name == DRAFT || (is_unfinished && PARTS.iter().any(|part| name == *part));
        is_leftover || scratch::is_scratch(name) || holds_backups.contains(name)
    };
    match is_vacant(data_dir, is_expected) {
        Ok(true) => return Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(Failure::io("read", data_dir)(error)),
        Ok(false) => {}
    }

    // Only a start creates the log.
    let has_new_cluster = has_identity && !data_dir.join("wal").exists();
    let state = match has_new_cluster {
        true => format!(
            ". It has a complete member that has not run yet, which `raftnoded {}` starts. A",
            shell::data_dir(data_dir)
        ),
        false => ", and a".to_owned(),
    };
    let message = format!(
        "{} is not empty{state} restore makes a new data directory; name one that does not exist, or move the files \
         in this one away",
        data_dir.display()
    );
    Err(Failure::new(DATA, message))
}

/// The entries of a data directory that have the backups.
enum BackupEntries {
    None,
    /// The file or the folder that the user has named lies in this one.
    One(OsString),
    /// The user has named the directory itself, or a folder above it.
    ByName,
}

impl BackupEntries {
    fn of(data_dir: &Path, backups: Option<&Path>) -> Self {
        let canonical = |path| fs::canonicalize(path).ok();
        let Some((data_dir, backups)) = canonical(data_dir).zip(backups.and_then(canonical)) else {
            return Self::None;
        };
        if data_dir.starts_with(&backups) {
            return Self::ByName;
        }

        let entry = backups
            .strip_prefix(data_dir)
            .ok()
            .and_then(|below| below.iter().next());
        entry.map_or(Self::None, |name| Self::One(name.to_owned()))
    }

    fn contains(&self, name: &OsStr) -> bool {
        match self {
            Self::None => false,
            Self::One(entry) => entry == name,
            Self::ByName => name.to_str().is_some_and(|name| {
                backup::is_cluster(name) || name == log::FOLDER || name.ends_with(".snap")
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dir::compat::read_identity;

    #[test]
    fn no_member_starts_after_a_crash_at_any_step_and_the_next_attempt_starts_over() {
        for moved in 0..PARTS.len() {
            let directory = tempfile::tempdir().unwrap();
            let data_dir = directory.path();
            let backup = data_dir.join("a.snap");
            fs::create_dir_all(data_dir.join(DRAFT).join("new/db")).unwrap();
            for file in PARTS[..moved].iter().chain(&[LOCK, "a.snap"]) {
                fs::write(data_dir.join(file), "").unwrap();
            }
            let is_refused = || {
                let refused = read_identity(data_dir).unwrap_err().to_string();
                refused.contains("is not finished")
            };
            assert!(is_refused());

            // An attempt that fails must not clear the way for an empty cluster.
            drop(Draft::begin(data_dir, Some(&backup)).unwrap());
            assert!(is_refused());
            assert_eq!(fs::read_dir(data_dir).unwrap().count(), 3);
            assert_eq!(fs::read_dir(data_dir.join(DRAFT)).unwrap().count(), 0);
        }
    }

    #[test]
    fn files_of_a_member_are_never_taken_for_leftovers() {
        for files in [
            &["snapshot"][..],
            &[DRAFT, "db", IDENTITY],
            &[DRAFT, "db", "wal"],
        ] {
            let directory = tempfile::tempdir().unwrap();
            for file in files {
                fs::create_dir(directory.path().join(file)).unwrap();
            }
            assert!(Draft::begin(directory.path(), None).is_err(), "{files:?}");
            assert_eq!(fs::read_dir(&directory).unwrap().count(), files.len());
        }
    }
}
