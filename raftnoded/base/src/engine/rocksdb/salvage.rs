//! Opens a damaged database without changing its files.

use std::{
    fs, io, iter,
    ops::Bound,
    os::unix::fs::symlink,
    path::{self, Path},
    sync::Arc,
};

use ::rocksdb as rdb;
use tempfile::TempDir;

use super::{
    RocksDb, Sizes, block_cache, directory::Directory, handle::Handle, options, view::Rows,
};
use crate::engine::{EngineError, Reader, Scan, Slice, View, is_empty_range, remains::Remains};

impl RocksDb {
    /// Returns what is left of the engine in a directory.
    ///
    /// If the list of its tables is damaged, it reads all sound ones, and also returns that damage. They may have
    /// outdated records.
    pub fn remains(path: &Path) -> io::Result<(Remains, Option<EngineError>)> {
        let database = path::absolute(Directory::guess_current(path)?)?;
        match Tables::open(&database, None) {
            Ok(all) => {
                let hints = Box::new(move || Tables::sound(&database).ok());
                Ok((Remains::new(all, hints), None))
            }
            Err(damage) => {
                let sound = Tables::sound(&database)?;
                Ok((Remains::new(sound, Box::new(|| None)), Some(damage)))
            }
        }
    }
}

/// A database that is only read.
struct Tables {
    handle: Arc<Handle>,
    /// Declared last, so that it is removed after the database is closed.
    _links: Option<TempDir>,
}

impl Tables {
    fn open(database: &Path, links: Option<TempDir>) -> Result<View, EngineError> {
        let mut options = options(&block_cache(Sizes::FULL.cache), Sizes::FULL)?;
        options.create_if_missing(false);
        // A table that cannot be opened then fails only the reads that need it. Checksums are still verified.
        options.set_paranoid_checks(false);
        Ok(Arc::new(Self {
            handle: Arc::new(Handle::open_read_only(&options, database.to_owned())?),
            _links: links,
        }))
    }

    /// Returns a temporary database with links to the tables that have no damage.
    fn sound(database: &Path) -> io::Result<View> {
        let links = TempDir::with_prefix("raftnoded-tables-")?;
        let path = links.path().to_owned();
        for entry in fs::read_dir(database)? {
            let entry = entry?;
            if entry.path().extension().is_some_and(|it| it == "sst") {
                symlink(entry.path(), path.join(entry.file_name()))?;
            }
        }
        // It writes a new list of tables, and moves the links to damaged ones away.
        rdb::DB::repair(&rdb::Options::default(), &path).map_err(io::Error::other)?;
        Self::open(&path, Some(links)).map_err(io::Error::other)
    }
}

impl Reader for Tables {
    fn get(&self, key: &[u8]) -> Result<Option<Slice>, EngineError> {
        self.handle.get(key, &rdb::ReadOptions::default())
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, reverse: bool) -> Scan<'_> {
        if is_empty_range(start, end) {
            return Box::new(iter::empty());
        }
        Box::new(Rows::owned(Arc::clone(&self.handle), start, end, reverse))
    }
}
