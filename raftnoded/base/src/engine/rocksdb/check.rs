//! Checks the files of a running database, and rewrites them.
//!
//! The database itself reads from its caches, and from open files that may be deleted. So a secondary instance does the
//! check. For the same reason, the first one may still have all records, and a restart would lose them.
//!
//! RocksDB allows a secondary instance beside one that writes, but not a read-only one.

use std::{collections::BTreeSet, ffi::CStr, ops::Bound::Unbounded, ptr};

use ::rocksdb::{self as rdb, AsRawPtr};

use super::{
    RocksDb, block_cache,
    directory::damaged,
    handle::{self, fault},
    manifest, options,
    replacement::Replacement,
    view::{Pinned, Usage},
};
use crate::engine::{Aborted, Draft, Engine, EngineError, ReplaceError};

/// The resources of the secondary instance.
const CACHE_BYTES: usize = 1 << 20;
const OPEN_FILES: i32 = 20;

/// After this many different errors, the next check must decide.
const ATTEMPTS: usize = 4;

/// See [`Engine::verify`].
pub(super) fn verify(engine: &RocksDb) -> Result<(), EngineError> {
    verify_tables(engine)?;
    Pinned::new(engine.handle(), Usage::Bulk).verify_values()
}

fn verify_tables(engine: &RocksDb) -> Result<(), EngineError> {
    let check = || match read_tables(engine, true) {
        // Not each file system can bypass the page cache.
        Err(EngineError::RocksDb { .. }) => read_tables(engine, false),
        result => result,
    };

    // A compaction may delete a table during a check, but not the same one twice.
    let mut last = String::new();
    for _ in 0..ATTEMPTS {
        match check() {
            Err(error) if error.to_string() != last => last = error.to_string(),
            result => return result,
        }
    }
    Ok(())
}

fn read_tables(engine: &RocksDb, is_direct: bool) -> Result<(), EngineError> {
    let current = engine.handle();
    engine.directory.verify()?;
    manifest::check(current.path())?;

    // An iterator keeps its tables from being deleted. So the secondary instance need not keep all of them open.
    let before = table_names(&current.db)?;
    let _tables = current.db.raw_iterator();

    let mut options = options(&block_cache(CACHE_BYTES), engine.sizes)?;
    options.create_if_missing(false);
    options.set_max_open_files(OPEN_FILES);
    options.set_use_direct_reads(is_direct);
    // With a logger, it writes no file, and so needs no directory of its own.
    let silent = rdb::InfoLogger::new_callback_logger(rdb::LogLevel::Fatal, |_, _| {});
    options.set_info_logger(silent);
    let secondary = rdb::DB::open_as_secondary(&options, current.path(), current.path());
    let secondary = secondary.map_err(|error| match error.kind() {
        // RocksDB assumes that the list has just been replaced. Then the next attempt succeeds.
        rdb::ErrorKind::TryAgain => damaged(current.path(), "its list of tables is missing"),
        _ => fault("open its files", error),
    })?;

    // A secondary instance does not fail for a lost table. It goes back to a state without that one.
    let (found, after) = (table_names(&secondary)?, table_names(&current.db)?);
    if let Some(lost) = before.intersection(&after).find(|it| !found.contains(*it)) {
        let reason = format!("a restart would not find its table {lost}, or an older one");
        return Err(damaged(current.path(), &reason));
    }

    verify_checksums(&secondary).map_err(|message| {
        if handle::names_damage(&message) {
            EngineError::Damaged {
                what: "a file of RocksDB".into(),
                reason: message,
            }
        } else {
            EngineError::RocksDb {
                action: "check its files",
                message,
            }
        }
    })
}

pub(super) fn table_names(db: &rdb::DB) -> Result<BTreeSet<String>, EngineError> {
    let tables = db
        .live_files()
        .map_err(|error| fault("list its files", error))?;
    let names = tables.iter().map(|it| it.name.trim_start_matches('/'));
    Ok(names.map(str::to_owned).collect())
}

/// Reads the blocks of all tables.
#[expect(unsafe_code, reason = "the crate has no wrapper for this function")]
fn verify_checksums(db: &rdb::DB) -> Result<(), String> {
    let mut error = ptr::null_mut();
    // SAFETY: the database is open during the call. An error is a C string that the caller must free.
    unsafe {
        librocksdb_sys::rocksdb_verify_checksum(db.as_raw_ptr(), &raw mut error);
        if error.is_null() {
            return Ok(());
        }
        let message = CStr::from_ptr(error).to_string_lossy().into_owned();
        librocksdb_sys::rocksdb_free(error.cast());
        Err(message)
    }
}

/// See [`Engine::renew`].
pub(super) fn renew(engine: &RocksDb) -> Result<(), EngineError> {
    let _writer = engine.writer.lock();
    let view = engine.bulk_snapshot();
    let mut unreadable = EngineError::Interrupted;
    let mut replacement = Replacement::new(engine);
    let loaded = replacement.load(&mut view.scan(Unbounded, Unbounded, false).map(|record| {
        record.map_err(|error| {
            unreadable = error;
            Aborted
        })
    }));
    match loaded {
        Ok(()) => replacement.switch(),
        Err(ReplaceError::Aborted) => Err(unreadable),
        Err(ReplaceError::Engine(error)) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        os::unix::fs::FileExt,
        path::{Path, PathBuf},
    };

    use super::*;
    use crate::engine::{Batch, Reader};

    #[test]
    fn damage_behind_a_cache_or_an_open_file_is_found_and_healed() {
        /// Returns the list of tables that is beside a table.
        fn list_of(table: &Path) -> PathBuf {
            let current = fs::read_to_string(table.with_file_name("CURRENT")).unwrap();
            table.with_file_name(current.trim())
        }

        let damages: [fn(&Path); 5] = [
            |table| fs::remove_file(list_of(table)).unwrap(),
            |table| fs::write(list_of(table), [7; 1000]).unwrap(),
            |table| {
                let list = fs::File::options()
                    .write(true)
                    .open(list_of(table))
                    .unwrap();
                list.set_len(list.metadata().unwrap().len() - 20).unwrap();
            },
            |table| fs::remove_file(table).unwrap(),
            |table| {
                fs::File::options()
                    .write(true)
                    .open(table)
                    .unwrap()
                    .write_all_at(b"XXXX", 8)
                    .unwrap()
            },
        ];
        for damage in damages {
            let directory = tempfile::tempdir().unwrap();
            let engine = RocksDb::open(directory.path()).unwrap();
            engine
                .handle()
                .db
                .set_options(&[("disable_auto_compactions", "true")])
                .unwrap();
            let mut batch = Batch::new(&engine);
            batch.put(&b"key"[..], &b"value"[..]);
            engine.write(batch.into_writes()).unwrap();
            engine.persist().unwrap();
            assert_eq!(engine.scan(Unbounded, Unbounded, false).count(), 1);
            engine.verify().unwrap();

            damage(&engine.directory.data_files(engine.handle().path()).unwrap()[0]);
            assert!(matches!(engine.verify(), Err(EngineError::Damaged { .. })));
            engine.renew().unwrap();
            engine.verify().unwrap();
            drop(engine);
            let value = RocksDb::open(directory.path())
                .unwrap()
                .get(b"key")
                .unwrap();
            assert_eq!(value.as_deref(), Some(&b"value"[..]));
        }
    }
}
