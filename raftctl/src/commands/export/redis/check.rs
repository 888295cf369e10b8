//! Looks for keys that Redis already has, before an export writes.

use bytes::Bytes;
use common::types::{BloomBlock, Element, Entry, Revision, StreamId, ValueType};
use indicatif::ProgressBar;

use super::target::{Target, exists};
use crate::{
    operations::export::{Export, Reading, Receiver, Resumable},
    output::Failure,
};

/// Fails if Redis has one of the keys.
pub(super) async fn refuse_existing(
    export: &Export<'_>,
    target: &Target,
    bar: &ProgressBar,
) -> Result<(), Failure> {
    let mut check = Check {
        target,
        bar,
        keys: Vec::new(),
        last: None,
    };
    let reading = Reading {
        keys_only: true,
        ..Reading::default()
    };
    export.read_all(reading, &mut check).await?;
    check.flush().await
}

struct Check<'a> {
    target: &'a Target,
    bar: &'a ProgressBar,
    /// The keys that are not looked up yet.
    keys: Vec<Bytes>,
    last: Option<Bytes>,
}

impl Resumable for Check<'_> {
    fn last(&self) -> Option<Bytes> {
        self.last.clone()
    }

    fn resume(&mut self) {}
}

impl Receiver for Check<'_> {
    fn begin(&mut self, _: &[u8], _: Revision) -> Result<(), Failure> {
        Ok(())
    }

    fn entry(&mut self, entry: &Entry, _: Option<ValueType>) -> Result<(), Failure> {
        // A Bloom filter is not exported.
        self.keys
            .extend(entry.bloom.is_none().then(|| entry.key.clone()));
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
        let found = self.target.first_existing(&keys).await?;
        found.map_or(Ok(()), |key| Err(exists(key)))
    }
}
