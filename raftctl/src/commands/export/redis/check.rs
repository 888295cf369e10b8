//! Looks up the keys of an export in Redis: those in the way before it, and those that were evicted after it.

use std::time::Instant;

use bytes::Bytes;
use common::types::{BloomBlock, Element, Entry, Revision, StreamId, ValueType};
use indicatif::ProgressBar;

use super::target::Target;
use crate::{
    operations::export::{Export, Reading, Receiver, Resumable},
    output::Failure,
};

/// A key of the export, and whether Redis has it.
pub(super) struct Found {
    pub(super) key: Bytes,
    pub(super) create_revision: Revision,
    /// When it expires.
    pub(super) end: Option<Instant>,
    pub(super) is_in_redis: bool,
}

/// Passes each key of an export to `visit`.
pub(super) async fn look_up(
    export: &Export<'_>,
    target: &Target,
    bar: &ProgressBar,
    visit: &mut dyn FnMut(Found) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut check = Check {
        target,
        bar,
        visit,
        keys: Vec::new(),
        last: None,
        read_at: Instant::now(),
    };
    let reading = Reading {
        keys_only: true,
        ..Reading::default()
    };

    bar.set_message("checking");
    bar.set_position(0);
    export.read_all(reading, &mut check).await?;
    check.flush().await
}

struct Check<'a> {
    target: &'a Target,
    bar: &'a ProgressBar,
    visit: &'a mut dyn FnMut(Found) -> Result<(), Failure>,
    /// The keys that are not looked up yet.
    keys: Vec<Found>,
    last: Option<Bytes>,
    /// No TTL counts from before this time.
    read_at: Instant,
}

impl Resumable for Check<'_> {
    fn last(&self) -> Option<Bytes> {
        self.last.clone()
    }

    fn resume(&mut self) {}
}

impl Receiver for Check<'_> {
    fn entry(&mut self, entry: &Entry, _: Option<ValueType>) -> Result<(), Failure> {
        // A Bloom filter is not exported.
        self.keys.extend(entry.bloom.is_none().then(|| Found {
            key: entry.key.clone(),
            create_revision: entry.create_revision,
            end: entry.ttl.map(|ttl| self.read_at + ttl),
            is_in_redis: false,
        }));
        self.last = Some(entry.key.clone());
        Ok(())
    }

    fn block(&mut self, _: &BloomBlock) -> Result<(), Failure> {
        Ok(())
    }

    fn collection(&mut self, entry: &Entry, _: Option<StreamId>) -> Result<(), Failure> {
        self.entry(entry, None)
    }

    fn element(&mut self, _: &Element) -> Result<(), Failure> {
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), Failure> {
        let keys = std::mem::take(&mut self.keys);
        self.bar.inc(keys.len() as u64);

        let answers = self.target.has(keys.iter().map(|found| &found.key)).await?;
        for (found, is_in_redis) in keys.into_iter().zip(answers) {
            (self.visit)(Found {
                is_in_redis,
                ..found
            })?;
        }
        Ok(())
    }
}
