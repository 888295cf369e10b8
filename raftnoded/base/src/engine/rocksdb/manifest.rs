//! Finds damage to the list of tables that RocksDB cannot report.
//!
//! RocksDB keeps that list in its *manifest*, which has the format of its write-ahead log.

use std::{fs, path::Path};

use ::rocksdb as rdb;

use super::{
    check::table_names,
    directory::damaged,
    handle::Handle,
    values::{Limits, Values},
};
use crate::engine::EngineError;

/// Each block starts with a record.
const BLOCK_BYTES: usize = 32 << 10;

/// A record starts with a checksum of four bytes, the length of its content in two, and its type in one.
const HEADER_BYTES: usize = 7;

/// See `RecordType` in RocksDB's `db/log_format.h`.
const RECYCLED_TYPES: [u8; 6] = [5, 6, 7, 8, 11, 131];

/// Fails if RocksDB would never finish reading the manifest of a database. Each open calls this first.
///
/// Some types of record occur only in a recycled log. The reader of RocksDB 11 loops forever if it meets one in a
/// manifest, and one flipped bit is enough for that.
pub(super) fn check(database: &Path) -> Result<(), EngineError> {
    // RocksDB reports a file that it cannot read, and a new database has none.
    let Ok(name) = fs::read_to_string(database.join("CURRENT")) else {
        return Ok(());
    };
    let path = database.join(name.trim());
    let Ok(manifest) = fs::read(&path) else {
        return Ok(());
    };

    match manifest.chunks(BLOCK_BYTES).any(has_recycled_record) {
        true => Err(damaged(&path, "a record has a wrong type")),
        false => Ok(()),
    }
}

fn has_recycled_record(mut block: &[u8]) -> bool {
    while let Some((header, rest)) = block.split_first_chunk::<HEADER_BYTES>() {
        let [.., length_low, length_high, record_type] = *header;
        if RECYCLED_TYPES.contains(&record_type) {
            return true;
        }

        let length = u16::from_le_bytes([length_low, length_high]);
        block = rest.get(length.into()..).unwrap_or_default();
    }
    false
}

/// Fails if the manifest has lost its end, and the state before that has lost values. Changes no file.
///
/// An open deletes the tables that the manifest does not name. Usually they are the remains of a crash. But they may be
/// the only ones that know where values have moved, and a salvage needs them.
pub(super) fn check_end(
    database: &Path,
    options: &rdb::Options,
    limits: Limits,
) -> Result<(), EngineError> {
    let files = fs::read_dir(database).into_iter().flatten().flatten();
    let names = files.map(|file| file.file_name().to_string_lossy().into_owned());
    let tables: Vec<String> = names.filter(|name| name.ends_with(".sst")).collect();
    if tables.is_empty() {
        return Ok(());
    }

    // An open that fails deletes nothing, and reports the reason itself.
    let values = Values::list(database, limits)?;
    let Ok(listed) = Handle::open_read_only(options, database.to_owned(), values) else {
        return Ok(());
    };
    let listed_tables = table_names(&listed.db)?;
    if tables.iter().all(|name| listed_tables.contains(name)) {
        return Ok(());
    }

    match listed.values.probe(&listed.db) {
        Err(loss @ EngineError::Damaged { .. }) => {
            let reason = format!("its list of tables may have lost its end, because {loss}");
            Err(damaged(database, &reason))
        }
        probed => probed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{Batch, Engine, rocksdb::RocksDb};

    #[test]
    fn a_record_of_a_recycled_log_fails_the_check_and_the_open() {
        for record_type in RECYCLED_TYPES {
            let directory = tempfile::tempdir().unwrap();
            let engine = RocksDb::open(directory.path()).unwrap();
            let mut batch = Batch::new(&engine);
            batch.put(&b"key"[..], &b"value"[..]);
            engine.write(batch.into_writes()).unwrap();
            engine.persist().unwrap();

            // The type of the second record changes.
            let database = engine.handle().path().to_owned();
            let name = fs::read_to_string(database.join("CURRENT")).unwrap();
            let path = database.join(name.trim());
            let mut manifest = fs::read(&path).unwrap();
            let first_length = usize::from(u16::from_le_bytes([manifest[4], manifest[5]]));
            manifest[HEADER_BYTES + first_length + HEADER_BYTES - 1] = record_type;
            fs::write(&path, manifest).unwrap();

            assert!(matches!(engine.verify(), Err(EngineError::Damaged { .. })));
            drop(engine);
            let reopened = RocksDb::open(directory.path());
            assert!(matches!(reopened, Err(EngineError::Damaged { .. })));
        }
    }
}
