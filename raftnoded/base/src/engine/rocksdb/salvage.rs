//! Opens a damaged database without changing its files.

use std::{
    fs, io,
    ops::Bound,
    os::unix::fs::symlink,
    path::{self, Path},
    sync::Arc,
};

use ::rocksdb as rdb;
use tempfile::TempDir;

use super::{
    RocksDb, Sizes, block_cache,
    directory::Directory,
    handle::Handle,
    options,
    values::Values,
    view::{Pinned, Usage},
};
use crate::engine::{EngineError, Reader, Scan, Slice, View, remains::Remains};

impl RocksDb {
    /// Returns the records that an open would find, or `None` if the directory has no database that opens.
    ///
    /// A real open deletes the files that the list of tables does not name. If that list has lost its end, they have
    /// the only copy of some records.
    pub fn peek(path: &Path) -> Option<View> {
        let database = Directory::guess_current(path).ok()?;
        Some(Tables::open(&database, None).ok()?)
    }

    /// Returns what is left of the engine in a directory.
    ///
    /// If the list of its tables is damaged, it reads all sound ones, and also returns that damage. They may have
    /// outdated records.
    pub fn remains(path: &Path) -> io::Result<(Remains, Option<EngineError>)> {
        let database = path::absolute(Directory::guess_current(path)?)?;
        match Tables::open(&database, None) {
            Ok(all) => {
                let hints = move || Some(Tables::sound(&database).ok()? as View);
                Ok((all.into_remains(hints), None))
            }
            Err(damage) => {
                let sound = Tables::sound(&database)?;
                Ok((sound.into_remains(|| None), Some(damage)))
            }
        }
    }
}

/// A database that is only read.
struct Tables {
    view: Arc<Pinned>,
    /// Declared last, so that it is removed after the database is closed.
    _links: Option<TempDir>,
}

impl Tables {
    /// Opens the tables in `links`, or else those of the database.
    fn open(database: &Path, links: Option<TempDir>) -> Result<Arc<Self>, EngineError> {
        let mut options = options(&block_cache(Sizes::FULL.cache), Sizes::FULL)?;
        options.create_if_missing(false);
        // A table that cannot be opened then fails only the reads that need it. Checksums are still verified.
        options.set_paranoid_checks(false);

        let tables = links.as_ref().map_or(database, TempDir::path).to_owned();
        let values = Values::list_readable(database, Sizes::FULL.value_limits(|_| false))?;
        let handle = Handle::open_read_only(&options, tables, values)?;
        Ok(Arc::new(Self {
            view: Arc::new(Pinned::new(Arc::new(handle), Usage::Salvage)),
            _links: links,
        }))
    }

    fn into_remains(
        self: Arc<Self>,
        hints: impl FnOnce() -> Option<View> + Send + 'static,
    ) -> Remains {
        let tables = Arc::clone(&self);
        let resolve = move |key: &[u8], stored| tables.view.salvage(key, stored);
        Remains::new(self, Box::new(hints), Box::new(resolve))
    }

    /// Returns a temporary database with links to the tables that have no damage.
    fn sound(database: &Path) -> io::Result<Arc<Self>> {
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
        Self::open(database, Some(links)).map_err(io::Error::other)
    }
}

impl Reader for Tables {
    fn get(&self, key: &[u8]) -> Result<Option<Slice>, EngineError> {
        self.view.get(key)
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, reverse: bool) -> Scan<'_> {
        Arc::clone(&self.view).into_scan(start, end, reverse)
    }
}
