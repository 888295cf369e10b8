//! The files of a repair.
//!
//! ```text
//! snapshot/damage    why the state needs a repair; it exists until the repair ends
//! snapshot/repairs   the wall-clock times of the latest repairs
//! db/incoming/       a new RocksDB store, until it is complete
//! damaged-state/     the files of the state before the last repair
//! ```

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use super::identity::Store;
use crate::{process::failure::Failure, tls};

/// How long a repair is remembered, and how long its damaged files are kept.
pub(crate) const DAY: Duration = Duration::from_secs(24 * 3600);

/// The files of a repair in a data directory. All methods may block.
#[derive(Clone)]
pub(crate) struct DamageFiles(pub(crate) PathBuf);

impl DamageFiles {
    fn mark(&self) -> PathBuf {
        self.0.join("snapshot/damage")
    }

    /// Returns the file with the times of the latest repairs.
    pub(crate) fn repairs(&self) -> PathBuf {
        self.0.join("snapshot/repairs")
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
        tls::write(&self.mark(), damage).map_err(|error| {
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

    /// Returns the repairs of the last day, in seconds since 1970.
    pub(crate) fn recent(&self) -> Vec<u64> {
        let text = fs::read_to_string(self.repairs()).unwrap_or_default();
        let times = text.lines().filter_map(|line| line.parse().ok());
        times
            .filter(|at| now().abs_diff(*at) < DAY.as_secs())
            .collect()
    }

    /// Counts a repair.
    pub(crate) fn count(&self) -> Result<(), Failure> {
        let times = self.recent().into_iter().chain([now()]);
        let lines = Vec::from_iter(times.map(|at| at.to_string()));
        tls::write(&self.repairs(), &lines.join("\n"))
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
            remove(&aside)?;
            fs::create_dir(&aside)?;
            fs::create_dir_all(&directory)?;
            // One by one, because the directory may be a link or a mount point.
            for entry in fs::read_dir(&directory)? {
                let name = entry?.file_name();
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
}

/// Returns whether a store has given a file this name. An operator may keep copies next to it.
fn is_state_file(name: &str) -> bool {
    let number = name.strip_prefix("db-");
    ["current.snap", "CURRENT", "CURRENT.new"].contains(&name)
        || number.is_some_and(|it| it.parse::<u64>().is_ok())
}

fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |it| it.as_secs())
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Removes a file or a directory, if it exists.
fn remove(path: &Path) -> io::Result<()> {
    let removed = match path.is_dir() {
        true => fs::remove_dir_all(path),
        false => fs::remove_file(path),
    };
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
