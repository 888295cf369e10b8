//! Exchanges the files of a data directory for those of a recovered cluster. The directory may be a mount
//! point, so its parts move one by one.
//!
//! 1. The draft, with the complete `new/` and an empty `old/`, becomes `recovery/`. From now on no member
//!    starts, and [`resume_recovery`] continues after a crash.
//! 2. The old files move to `old/`, and then the new ones out of `new/`. The identity moves last.
//! 3. `old/` is a complete data directory. It moves beside the data directory, or else into it.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use raftnoded_base::process::{
    failure::{DATA, Failure},
    shell,
};

use super::{give_to_owner, remove};
use crate::{
    config::remembered::FILE as SETTINGS,
    data_dir::identity::{BEFORE_RECOVERY, DataDirectory, RECOVERY_MARK},
};

/// The directory of the new files in a draft.
pub(super) const NEW: &str = "new";

/// The directory of the survivor's copy in a draft.
pub(super) const COPY: &str = "copy";

const WORK: &str = "recovery";
const IDENTITY: &str = "identity.toml";

/// What belongs to a cluster. All other files stay.
const PARTS: [&str; 6] = ["wal", "snapshot", "db", "tls", "migration", IDENTITY];

/// Replaces the files of a locked data directory by those in [`NEW`] of a draft. Returns where the old ones
/// are.
pub(super) fn replace(data_dir: &Path, draft: &Path) -> Result<PathBuf, Failure> {
    let swap = Swap::new(data_dir, &|| {});
    swap.begin(draft)?;
    swap.complete()
}

/// Completes an interrupted recovery, if there is one. Returns where the old files are.
pub(crate) fn resume_recovery(data_dir: &Path) -> Result<Option<PathBuf>, Failure> {
    if !data_dir.join(RECOVERY_MARK).exists() {
        return Ok(None);
    }
    let data_dir = fs::canonicalize(data_dir).map_err(Failure::io("find", data_dir))?;
    let _lock = DataDirectory::open(&data_dir)?;
    Swap::new(&data_dir, &|| {}).complete().map(Some)
}

struct Swap<'a> {
    data_dir: &'a Path,
    /// Lets tests see what a crash after each step leaves.
    after_step: &'a dyn Fn(),
}

impl<'a> Swap<'a> {
    fn new(data_dir: &'a Path, after_step: &'a dyn Fn()) -> Self {
        Self {
            data_dir,
            after_step,
        }
    }

    fn begin(&self, draft: &Path) -> Result<(), Failure> {
        let device = |path: &Path| fs::symlink_metadata(path).ok().map(|found| found.dev());
        for part in PARTS.map(|part| self.data_dir.join(part)) {
            if device(&part).is_some_and(|found| Some(found) != device(self.data_dir))
                && part.is_dir()
            {
                let message = format!(
                    "{} is on another file system; copy the data directory (cp -a), and recover the \
                     copy. Nothing was changed",
                    part.display()
                );
                return Err(Failure::new(DATA, message));
            }
        }
        let work = self.data_dir.join(WORK);
        // A crash after the last step leaves them.
        remove(&work.join(NEW))?;
        remove(&work.join(COPY))?;
        let begin = || {
            fs::create_dir(draft.join("old"))?;
            File::create(draft.join("old/LOCK"))?;
            // Both clusters keep the settings, if there are any.
            let _ = fs::hard_link(
                self.data_dir.join(SETTINGS),
                draft.join("old").join(SETTINGS),
            );
            self.rename(draft, &work)
        };
        begin().map_err(Failure::io("create", &work))
    }

    fn complete(&self) -> Result<PathBuf, Failure> {
        let (work, old) = (self.data_dir.join(WORK), self.data_dir.join(RECOVERY_MARK));
        let failed = |error| {
            let message = format!(
                "cannot replace the files in {}: {error}; remove the cause, and run `raftnoded recover \
                 {}` again",
                self.data_dir.display(),
                shell::data_dir(self.data_dir)
            );
            Failure::new(DATA, message)
        };
        if !old.join(IDENTITY).try_exists().map_err(failed)? {
            self.move_parts(self.data_dir, &old).map_err(failed)?;
        }
        self.move_parts(&work.join(NEW), self.data_dir)
            .map_err(failed)?;
        give_to_owner(self.data_dir)?;
        let permissions = fs::metadata(self.data_dir).map_err(failed)?.permissions();
        // The old files must not become readable by more users.
        let _ = fs::set_permissions(&old, permissions);
        let mut beside = self.data_dir.as_os_str().to_owned();
        beside.push(format!(".{BEFORE_RECOVERY}"));
        let mut kept = numbered(beside.as_ref());
        if fs::rename(&old, &kept).is_err() {
            kept = numbered(&self.data_dir.join(BEFORE_RECOVERY));
            fs::rename(&old, &kept).map_err(failed)?;
        }
        self.sync([&kept, &old]).map_err(failed)?;
        remove(&work)?;
        Ok(kept)
    }

    fn move_parts(&self, from: &Path, to: &Path) -> io::Result<()> {
        for part in PARTS {
            if from.join(part).try_exists()? {
                self.rename(&from.join(part), &to.join(part))?;
            }
        }
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)?;
        self.sync([to, from])
    }

    /// Makes a change of two names durable.
    fn sync(&self, paths: [&Path; 2]) -> io::Result<()> {
        for directory in paths.into_iter().filter_map(Path::parent) {
            File::open(directory)?.sync_all()?;
        }
        (self.after_step)();
        Ok(())
    }
}

/// Returns the first of `PATH-1`, `PATH-2`, ... that does not exist.
fn numbered(path: &Path) -> PathBuf {
    let mut candidates = (1..u32::MAX).map(|number| {
        let mut name = path.as_os_str().to_owned();
        name.push(format!("-{number}"));
        PathBuf::from(name)
    });
    let free = candidates.find(|path| fs::symlink_metadata(path).is_err());
    free.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;
    use crate::{data_dir::compat::read_identity, program::offline::recovery::copy_all};

    const OLD_FILES: [&str; 4] = ["wal/a", "db/a", "tls/a", IDENTITY];
    const NEW_FILES: [&str; 3] = ["db/a", "tls/a", IDENTITY];

    fn write(directory: &Path, files: &[&str], text: &str) {
        for path in files.iter().map(|file| directory.join(file)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
    }

    fn read(directory: &Path) -> [String; 4] {
        OLD_FILES.map(|file| fs::read_to_string(directory.join(file)).unwrap_or_default())
    }

    #[test]
    fn a_crash_after_any_step_loses_nothing() {
        let root = tempfile::tempdir().unwrap();
        let data_dir = root.path().join("data");
        let draft = data_dir.join(".draft");
        write(&data_dir, &OLD_FILES, "old");
        write(&data_dir, &["LOCK", "notes"], "other");
        write(&draft.join(NEW), &NEW_FILES, "new");
        write(
            &data_dir.join(WORK).join(COPY),
            &OLD_FILES,
            "left by a crash",
        );
        let crashed = RefCell::new(Vec::new());
        let crash = || {
            let copy = root.path().join(crashed.borrow().len().to_string());
            copy_all(&data_dir, &copy).unwrap();
            crashed.borrow_mut().push(copy);
        };
        let swap = Swap::new(&data_dir, &crash);
        swap.begin(&draft).unwrap();
        assert_eq!(read(&swap.complete().unwrap()), ["old"; 4]);

        let mut crashed = crashed.into_inner();
        let done = crashed.pop().unwrap();
        assert_eq!(resume_recovery(&done).unwrap(), None);
        assert_eq!(crashed.len(), 1 + OLD_FILES.len() + NEW_FILES.len());
        for copy in &crashed {
            let refused = read_identity(copy).unwrap_err().to_string();
            assert!(refused.contains("was interrupted"), "{refused}");
            assert_eq!(read(&resume_recovery(copy).unwrap().unwrap()), ["old"; 4]);
        }
        for directory in crashed.iter().chain([&done, &data_dir]) {
            assert_eq!(read(directory), ["", "new", "new", "new"]);
            assert!(directory.join("notes").exists());
        }
    }
}
