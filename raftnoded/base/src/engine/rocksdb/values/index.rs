//! The records in RocksDB that connect keys and places.
//!
//! A large value has three of them. One batch changes them together. Numbers are big-endian.
//!
//! ```text
//! key                         PLACEHOLDER
//! RESERVED 0 key              its place: file, offset, stored size, length (8 bytes each), checksum (4 bytes)
//! RESERVED 1 file offset      its place, and then its key
//! ```
//!
//! The second record leads to the value. It also tells a placeholder from a value that happens to have the same bytes.
//! The third one lists the values of a file.

use std::{iter, ops::Range};

use ::rocksdb as rdb;
use bytes::{Buf, BufMut};

use super::file::{Fingerprint, ValueLocation};
use crate::engine::{EngineError, RawKey, rocksdb::handle::fault};

/// The keys from this one on belong to the engine. Scans end before it.
pub const RESERVED: [u8; 8] = [0xff; 8];

/// Stands for a value that is in a file.
pub const PLACEHOLDER: &[u8] = b"\xffin a value file";

/// The byte after [`RESERVED`] in the records by key, and in those by place.
const BY_KEY: u8 = 0;
const BY_PLACE: u8 = 1;

/// Returns the key of the record that has the place of a value.
pub fn place_key(key: &[u8]) -> RawKey {
    RawKey::join(&[&RESERVED, &[BY_KEY], key])
}

/// Returns the key of the record that has the owner of a place.
fn owner_key(file: u64, offset: u64) -> RawKey {
    RawKey::join(&[
        &RESERVED,
        &[BY_PLACE],
        &file.to_be_bytes(),
        &offset.to_be_bytes(),
    ])
}

fn encode(place: ValueLocation) -> Vec<u8> {
    let mut record = Vec::new();
    record.put_u64(place.file);
    record.put_u64(place.offset);
    record.put_u64(place.stored);
    record.put_u64(place.fingerprint.length);
    record.put_u32(place.fingerprint.checksum);
    record
}

/// Returns the place at the start of a record, and the bytes after it.
pub fn decode(mut record: &[u8]) -> Result<(ValueLocation, &[u8]), EngineError> {
    let mut take_place = || {
        Ok(ValueLocation {
            file: record.try_get_u64()?,
            offset: record.try_get_u64()?,
            stored: record.try_get_u64()?,
            fingerprint: Fingerprint {
                length: record.try_get_u64()?,
                checksum: record.try_get_u32()?,
            },
        })
    };

    let place = take_place().map_err(|error: bytes::TryGetError| EngineError::Damaged {
        what: "the index of large values".into(),
        reason: error.to_string(),
    })?;
    Ok((place, record))
}

/// Gives a place to a key.
pub fn link(batch: &mut rdb::WriteBatch, key: &[u8], place: ValueLocation) {
    let mut record = encode(place);
    batch.put(key, PLACEHOLDER);
    batch.put(place_key(key), &record);

    record.extend_from_slice(key);
    batch.put(owner_key(place.file, place.offset), record);
}

/// Takes a place from its key. The batch must also write that key.
pub fn unlink(batch: &mut rdb::WriteBatch, key: &[u8], place: ValueLocation) {
    batch.delete(place_key(key));
    batch.delete(owner_key(place.file, place.offset));
}

/// Returns the places in some files that belong to a key, each with that key.
pub fn owners(
    db: &rdb::DB,
    mut options: rdb::ReadOptions,
    files: Range<u64>,
) -> impl Iterator<Item = Result<(ValueLocation, RawKey), EngineError>> {
    options.fill_cache(false);
    options.set_iterate_upper_bound(&*owner_key(files.end, 0));
    let mut rows = db.raw_iterator_opt(options);
    rows.seek(owner_key(files.start, 0));

    let mut has_ended = false;
    iter::from_fn(move || {
        if has_ended {
            return None;
        }
        let Some(record) = rows.value() else {
            has_ended = true;
            return rows.status().err().map(|error| Err(fault("scan", error)));
        };

        let owned = decode(record).map(|(place, key)| (place, RawKey::from(key)));
        rows.next();
        Some(owned)
    })
}

/// Finds the places of ascending keys.
///
/// Most keys have none. A cursor that already stands behind a key knows that without a lookup.
pub struct Cursor<'a> {
    rows: rdb::DBRawIteratorWithThreadMode<'a, rdb::DB>,
    has_begun: bool,
}

impl<'a> Cursor<'a> {
    pub fn new(db: &'a rdb::DB) -> Self {
        let mut options = rdb::ReadOptions::default();
        options.set_iterate_upper_bound(&*owner_key(0, 0));
        Self {
            rows: db.raw_iterator_opt(options),
            has_begun: false,
        }
    }

    pub fn find(&mut self, key: &[u8]) -> Result<Option<ValueLocation>, EngineError> {
        let is_behind = self.current().is_some_and(|(current, _)| current < key);
        if is_behind || !self.has_begun {
            self.has_begun = true;
            self.rows.seek(place_key(key));
            self.rows.status().map_err(|error| fault("scan", error))?;
        }

        match self.current() {
            Some((current, record)) if current == key => Ok(Some(decode(record)?.0)),
            _ => Ok(None),
        }
    }

    /// Returns the key at which the cursor stands, and the record with its place.
    fn current(&self) -> Option<(&[u8], &[u8])> {
        let (place_key, record) = self.rows.item()?;
        Some((place_key.get(RESERVED.len() + 1..)?, record))
    }
}
