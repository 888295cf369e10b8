//! The directories of the databases, and the pointer to the current one.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::EngineError;
use crate::process::disk::may_get_space;
use crate::process::files::{self, ignore_missing};

const POINTER: &str = "CURRENT";
const TEMPORARY: &str = "CURRENT.new";
const DATABASE: &str = "db-";

#[derive(Clone)]
pub struct Directory {
    path: PathBuf,
}

impl Directory {
    /// Opens the directory, or creates it.
    pub fn open(path: &Path) -> Result<Self, EngineError> {
        fs::create_dir_all(path).map_err(failed_cleanly("create", path))?;
        Ok(Self {
            path: path.to_owned(),
        })
    }

    /// Returns the path of a database.
    pub fn database(&self, generation: u64) -> PathBuf {
        self.path.join(format!("{DATABASE}{generation}"))
    }

    /// Returns the number of the current database. In an empty directory it is the first one. The
    /// pointer is written before the database, so a database without a pointer means damage.
    pub fn current(&self) -> Result<u64, EngineError> {
        let pointer = self.path.join(POINTER);
        let bytes = match fs::read(&pointer) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                if !self.databases()?.is_empty() {
                    return Err(damaged(&pointer, "it is missing, although databases exist"));
                }
                self.switch(1)?;
                return Ok(1);
            }
            Err(error) => return Err(failed("read", &pointer)(error)),
        };
        let generation = String::from_utf8_lossy(&bytes)
            .trim()
            .strip_prefix(DATABASE)
            .and_then(|number| number.parse().ok())
            .ok_or_else(|| damaged(&pointer, "it does not name a database"))?;
        let database = self.database(generation);
        // After a crash between pointer and database, the first one may be missing.
        if !database.is_dir() && (generation != 1 || !self.databases()?.is_empty()) {
            return Err(damaged(&pointer, "the database it names is missing"));
        }
        // RocksDB would start empty, and delete the tables.
        let is_table = |file: fs::DirEntry| file.path().extension().is_some_and(|it| it == "sst");
        let mut files = fs::read_dir(&database).into_iter().flatten().flatten();
        if !database.join(POINTER).exists() && files.any(is_table) {
            return Err(damaged(&database, "its file CURRENT is missing"));
        }
        Ok(generation)
    }

    /// Checks the pointer of a directory that is in use.
    pub fn verify(&self) -> Result<(), EngineError> {
        let pointer = self.path.join(POINTER);
        // `current` would take the directory for a new one.
        if !pointer.exists() {
            return Err(damaged(&pointer, "it is missing"));
        }
        self.current().map(drop)
    }

    /// Returns the current database without changing anything. If the pointer is damaged, that is the oldest one,
    /// because a later one may be incomplete.
    pub fn guess_current(path: &Path) -> io::Result<PathBuf> {
        let path = path.to_owned();
        let pointer = fs::read_to_string(path.join(POINTER)).unwrap_or_default();
        let directory = Self { path };
        let all = directory.databases().map_err(io::Error::other)?;
        let named = all
            .iter()
            .find(|it| pointer.trim() == format!("{DATABASE}{it}"));
        let generation = named.or(all.iter().min()).ok_or(io::ErrorKind::NotFound)?;
        Ok(directory.database(*generation))
    }

    /// Points to another database, atomically and durably.
    pub fn switch(&self, generation: u64) -> Result<(), EngineError> {
        // The database's directory entry must be durable first.
        self.sync()?;
        let (pointer, temporary) = (self.path.join(POINTER), self.path.join(TEMPORARY));
        let write = || {
            let mut file = File::create(&temporary)?;
            writeln!(file, "{DATABASE}{generation}")?;
            file.sync_all()
        };
        write().map_err(failed_cleanly("write", &temporary))?;
        failpoint!(SnapshotRenameBefore, failed("replace", &pointer));
        fs::rename(&temporary, &pointer).map_err(failed("replace", &pointer))?;
        failpoint!(SnapshotRenameAfter, failed("replace", &pointer));
        self.sync()
    }

    /// Makes the entries of the directory durable.
    pub fn sync(&self) -> Result<(), EngineError> {
        files::sync(&self.path).map_err(failed("sync", &self.path))
    }

    /// Deletes what an interrupted replacement left.
    pub fn remove_all_but(&self, generation: u64) -> Result<(), EngineError> {
        for other in self.databases()? {
            if other != generation {
                self.remove(other)?;
            }
        }
        Ok(())
    }

    /// Deletes a database, if it exists.
    pub fn remove(&self, generation: u64) -> Result<(), EngineError> {
        let path = self.database(generation);
        ignore_missing(fs::remove_dir_all(&path)).map_err(failed("delete", &path))
    }

    /// Returns the bytes of all files, except those that are deleted during the call.
    pub fn bytes(&self) -> u64 {
        let sizes = |path: PathBuf| -> u64 {
            fs::read_dir(path)
                .into_iter()
                .flatten()
                .flatten()
                .filter_map(|file| file.metadata().ok())
                .filter(|metadata| metadata.is_file())
                .map(|metadata| metadata.len())
                .sum()
        };
        let databases = self.databases().unwrap_or_default();
        databases.into_iter().map(|n| sizes(self.database(n))).sum()
    }

    /// Returns the tables of a database, and all other databases.
    pub fn data_files(&self, database: &Path) -> Result<Vec<PathBuf>, EngineError> {
        let all = self.databases()?.into_iter().map(|it| self.database(it));
        let mut found: Vec<_> = all.filter(|it| it != database).collect();
        for entry in fs::read_dir(database).map_err(failed("list", database))? {
            let path = entry.map_err(failed("list", database))?.path();
            if path.extension().is_some_and(|it| it == "sst") {
                found.push(path);
            }
        }
        Ok(found)
    }

    fn databases(&self) -> Result<Vec<u64>, EngineError> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.path).map_err(failed("list", &self.path))? {
            let name = entry.map_err(failed("list", &self.path))?.file_name();
            let number = name.to_str().and_then(|name| name.strip_prefix(DATABASE));
            found.extend(number.and_then(|number| number.parse::<u64>().ok()));
        }
        Ok(found)
    }
}

/// Returns the bytes of all tables of a database, including those that are being written.
pub fn table_bytes(database: &Path) -> u64 {
    let files = fs::read_dir(database).into_iter().flatten().flatten();
    let tables = files.filter(|file| file.path().extension().is_some_and(|it| it == "sst"));
    tables
        .filter_map(|it| Some(it.metadata().ok()?.len()))
        .sum()
}

/// Like [`failed`], for a step that changes nothing if it fails. It can be repeated when the disk has space.
pub fn failed_cleanly<'a>(
    action: &'static str,
    path: &'a Path,
) -> impl Fn(io::Error) -> EngineError + 'a {
    move |source| match may_get_space(&source) {
        true => EngineError::Full {
            reason: format!("cannot {action} {}: {source}", path.display()),
        },
        false => failed(action, path)(source),
    }
}

pub fn failed<'a>(action: &'static str, path: &'a Path) -> impl Fn(io::Error) -> EngineError + 'a {
    move |source| EngineError::Io {
        action,
        path: path.to_owned(),
        source,
    }
}

pub fn damaged(path: &Path, reason: &str) -> EngineError {
    EngineError::Damaged {
        what: path.display().to_string(),
        reason: reason.into(),
    }
}
