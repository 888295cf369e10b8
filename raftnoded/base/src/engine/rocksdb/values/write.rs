//! Takes the large values out of a batch on its way into RocksDB.

use std::borrow::Borrow;

use ::rocksdb as rdb;
use foldhash::HashMap;

use super::{
    Writer,
    file::{Appender, Fingerprint, ValueLocation},
    index::{self, Cursor},
};
use crate::{
    engine::{
        EngineError, RawKey, Slice,
        rocksdb::{handle::Handle, presence},
    },
    limits::LARGE_VALUE_BYTES,
};

/// A batch for RocksDB, with its changes of the index.
#[derive(Default)]
pub(super) struct Change {
    batch: rdb::WriteBatch,
    linked: Vec<ValueLocation>,
    unlinked: Vec<ValueLocation>,
}

impl Change {
    pub(super) fn link(&mut self, key: &[u8], place: ValueLocation) {
        index::link(&mut self.batch, key, place);
        self.linked.push(place);
    }

    pub(super) fn unlink(&mut self, key: &[u8], place: ValueLocation) {
        index::unlink(&mut self.batch, key, place);
        self.unlinked.push(place);
    }
}

impl Handle {
    /// Writes all records into RocksDB, or none. Their keys ascend, and they take at most `bytes`. `None` deletes.
    pub fn write_records(
        &self,
        records: impl Iterator<Item = (impl AsRef<[u8]>, Option<impl Borrow<Slice>>)>,
        bytes: usize,
    ) -> Result<(), EngineError> {
        // Check first that RocksDB takes writes. If it refused the batch, the values would stay in their file as waste.
        self.check_background()?;
        let writer = &mut *self.values.writer.lock();

        // Reserve the whole batch, because growing would copy it into fresh pages several times.
        let mut change = Change {
            batch: rdb::WriteBatch::with_capacity_bytes(bytes),
            ..Change::default()
        };
        let has_files = !self.values.current().is_empty();
        let may_have_files = has_files || self.is_gate_open();
        let mut places = has_files.then(|| Cursor::new(&self.db));

        let (mut large, mut spots) = (Vec::new(), Vec::new());
        for (key, value) in records {
            let key = key.as_ref();

            // If the old value of the key is in a file, the key no longer refers to it.
            if let Some(places) = &mut places
                && let Some(old) = self.damage.remember(places.find(key))?
            {
                change.unlink(key, old);
            }

            // Note where the key belongs in the filter of all keys.
            if value.is_some() {
                spots.extend(self.presence.locate(key));
            }

            // Set large values aside for the files. All other writes go into the batch.
            match value.as_ref().map(Borrow::borrow) {
                Some(value) if may_have_files && value.len() >= LARGE_VALUE_BYTES => {
                    large.push((RawKey::from(key), Slice::clone(value)));
                }
                Some(value) => change.batch.put(key, value),
                None => change.batch.delete(key),
            }
        }
        drop(places);
        presence::insert(&spots);

        // Store the large values durably before the batch, so that no crash leaves a key whose value is missing.
        let new = self.reuse_places(&mut change, large)?;
        self.append(writer, &mut change, new.into_iter().map(Ok))?;
        self.commit(change)
    }

    /// Asks the [gate](super::Gate) about the records that RocksDB has already. So no crash keeps a placeholder, but
    /// loses the record that allows it.
    fn is_gate_open(&self) -> bool {
        let lookup = |key: &[u8]| self.get(key, &rdb::ReadOptions::default()).ok().flatten();
        (self.values.limits.gate)(&lookup)
    }

    /// Links the values that the batch has just unlinked from another key. Returns the others.
    fn reuse_places(
        &self,
        change: &mut Change,
        large: Vec<(RawKey, Slice)>,
    ) -> Result<Vec<NewValue>, EngineError> {
        let files = self.values.current();
        let unlinked = change.unlinked.iter();
        let mut free: HashMap<Fingerprint, ValueLocation> =
            unlinked.map(|place| (place.fingerprint, *place)).collect();

        let mut new = Vec::new();
        for (key, value) in large {
            let fingerprint = Fingerprint::of(&value);

            // Only the bytes prove that it is the same value.
            match free.remove(&fingerprint) {
                Some(place) if self.damage.remember(files.read(place))? == value => {
                    change.link(&key, place);
                }
                _ => new.push(NewValue {
                    key,
                    value,
                    fingerprint,
                }),
            }
        }
        Ok(new)
    }

    /// Writes values to the active file, durably, and links them. After an error, the file is closed.
    pub(super) fn append(
        &self,
        writer: &mut Writer,
        change: &mut Change,
        values: impl ExactSizeIterator<Item = Result<NewValue, EngineError>>,
    ) -> Result<(), EngineError> {
        if values.len() == 0 {
            return Ok(());
        }

        let write = |appender: &mut Appender| {
            for new in values {
                let new = new?;
                change.link(&new.key, appender.append(&new.value, new.fingerprint)?);
            }
            appender.sync()
        };

        let appender = self.values.appender(writer)?;
        let written = write(appender);
        if written.is_err() {
            writer.active.take().into_iter().for_each(Appender::abandon);
        }
        written
    }

    /// Writes the batch, and then counts the values that have got or lost a key. The caller holds the [`Writer`].
    pub(super) fn commit(&self, change: Change) -> Result<(), EngineError> {
        self.write(change.batch)?;

        let files = self.values.current();
        for place in change.linked {
            files.of(place)?.hold(place);
        }
        for place in change.unlinked {
            files.of(place)?.release(place);
        }
        Ok(())
    }
}

/// A value that needs a place.
pub(super) struct NewValue {
    pub key: RawKey,
    pub value: Slice,
    pub fingerprint: Fingerprint,
}
