//! Turns the keys of an export into commands for Redis, and sends them in batches.

use std::{collections::HashSet, time::Instant};

use bytes::Bytes;
use common::{
    json::Fields,
    types::{BloomBlock, Collection, CollectionKind, Element, Entry, StreamId, ValueType},
};
use indicatif::ProgressBar;

use super::{
    OnConflict,
    draft::{Commands, Draft},
    target::{Content, Key, Target, exists},
};
use crate::{
    formats::read::excerpt,
    operations::export::Receiver,
    output::{Failure, Output, Tally},
};

/// The most keys in a transaction. Commands are sent when there are as many, or when they have [`BATCH_BYTES`].
const BATCH: usize = 1000;

const BATCH_BYTES: u64 = 1 << 20;

/// The buffered commands and keys.
#[derive(Default)]
struct Batch {
    drafts: Commands,
    keys: Vec<Key>,
    bytes: u64,
}

pub(super) struct Keys<'a> {
    target: &'a Target,
    skips_unfit: bool,
    bar: &'a ProgressBar,
    output: &'a Output,
    batch: Batch,
    draft: Option<Draft>,
    /// The drafts that Redis may have.
    sent_drafts: HashSet<Bytes>,
    /// The time from which the TTLs count.
    read_at: Instant,
    /// The collections of the current page that Redis has, and that must stay.
    existing: HashSet<Bytes>,
    warnings: Tally,
    pub(super) stored: u64,
    pub(super) skipped: u64,
}

impl<'a> Keys<'a> {
    pub(super) fn new(
        target: &'a Target,
        skips_unfit: bool,
        bar: &'a ProgressBar,
        output: &'a Output,
    ) -> Self {
        Self {
            target,
            skips_unfit,
            bar,
            output,
            batch: Batch::default(),
            draft: None,
            sent_drafts: HashSet::new(),
            read_at: Instant::now(),
            existing: HashSet::new(),
            warnings: Tally::default(),
            stored: 0,
            skipped: 0,
        }
    }

    /// Counts a warning about a key. `text` follows its name.
    fn remark(&mut self, key: &[u8], text: &str) {
        let warning = format!("key {} {text}", excerpt(key));
        self.bar.suspend(|| self.output.verbose(&warning));
        self.warnings.add(text, &warning);
    }

    /// Prints a warning for each kind of remark.
    pub(super) fn warn(self) {
        self.warnings
            .lines()
            .for_each(|line| self.output.warn(&line));
    }

    fn end_of(&self, entry: &Entry) -> Option<Instant> {
        entry.ttl.map(|ttl| self.read_at + ttl)
    }

    fn begin_draft(&mut self, entry: &Entry, collection: Collection, last_id: Option<StreamId>) {
        let end = self.end_of(entry);
        self.draft = Some(Draft::new(&entry.key, collection, last_id, end));
    }

    /// Sends the batch: first the elements, and then the keys that are complete.
    pub(super) async fn send(&mut self) -> Result<(), Failure> {
        let Batch {
            mut drafts, keys, ..
        } = std::mem::take(&mut self.batch);
        if let Some(draft) = &mut self.draft {
            draft.flush(&mut drafts);
        }

        self.sent_drafts.extend(drafts.started);
        self.target.run(drafts.pipeline).await?;

        // Each draft has a transaction of its own, because its rename fails if Redis has just evicted it.
        let groups = keys.chunk_by(|first, next| first.draft().or(next.draft()).is_none());
        for keys in groups.flat_map(|group| group.chunks(BATCH)) {
            let outcomes = self.target.store(keys).await?;
            self.bar.inc(keys.len() as u64);
            self.count(keys, outcomes)?;
        }
        Ok(())
    }

    /// Counts the keys of a transaction. Fails if one exists and must not.
    fn count(&mut self, keys: &[Key], outcomes: Vec<bool>) -> Result<(), Failure> {
        let mut first_existing = None;
        for (key, is_stored) in keys.iter().zip(outcomes) {
            if let Some(draft) = key.draft() {
                self.sent_drafts.remove(draft);
            }

            if is_stored {
                self.stored += 1;
            } else if self.target.on_conflict == OnConflict::Fail {
                first_existing.get_or_insert(&key.name);
            } else {
                self.skipped += 1;
            }
        }
        first_existing.map_or(Ok(()), |key| Err(exists(key)))
    }

    /// Deletes the drafts that an export leaves if it ends early.
    pub(super) async fn remove_drafts(&mut self) {
        // Ignore a failure, because drafts also expire.
        let drafts = Vec::from_iter(self.sent_drafts.drain());
        let _ = self.target.remove(&drafts).await;
    }
}

impl Receiver for Keys<'_> {
    async fn begin_page(&mut self, entries: &[Entry], read_at: Instant) -> Result<(), Failure> {
        self.read_at = read_at;
        if self.target.on_conflict != OnConflict::Skip || !self.target.has_keys {
            return Ok(());
        }

        // The draft of a collection that is skipped in the end would only take room, and might evict the key itself.
        let collections = entries.iter().filter(|entry| entry.collection().is_some());
        let names = Vec::from_iter(collections.map(|entry| &entry.key));
        let answers = self.target.has(names.iter().copied()).await?;

        let found = names.into_iter().zip(answers).filter(|(_, exists)| *exists);
        self.existing = found.map(|(name, _)| name.clone()).collect();
        Ok(())
    }

    fn wants(&mut self, entry: &Entry) -> bool {
        if self.skips_unfit && self.target.check_fit(entry).is_err() {
            self.remark(&entry.key, "is skipped: Redis cannot hold it");
            self.skipped += 1;
            return false;
        }
        if self.existing.contains(&entry.key) {
            self.skipped += 1;
            return false;
        }
        true
    }

    fn entry(&mut self, entry: &Entry, value_type: Option<ValueType>) -> Result<(), Failure> {
        // The key may be newer than the check before the export.
        self.target.check_fit(entry)?;

        // This is what TYPE tells a Redis client. Redis has no empty hashes.
        let fields = (value_type != Some(ValueType::Text)).then(|| Fields::parse(&entry.value));
        let Some(Fields(fields)) = fields.flatten().filter(|fields| !fields.0.is_empty()) else {
            self.batch.bytes += entry.size;
            self.batch.keys.push(Key {
                name: entry.key.clone(),
                content: Content::String(entry.value.clone()),
                end: self.end_of(entry),
            });
            return Ok(());
        };
        if value_type != Some(ValueType::Hash) {
            self.remark(
                &entry.key,
                "is a JSON object of strings, and becomes a hash; GET cannot read that in Redis",
            );
        }

        let hash = Collection::new(CollectionKind::Hash, fields.len() as u64);
        self.begin_draft(entry, hash, None);
        let mut fields = fields.into_iter();
        fields
            .try_for_each(|(name, value)| self.element(&Element::Field(name.into(), value.into())))
    }

    fn block(&mut self, _: &BloomBlock) -> Result<(), Failure> {
        Ok(())
    }

    fn collection(&mut self, entry: &Entry, last_id: Option<StreamId>) -> Result<(), Failure> {
        self.target.check_fit(entry)?;
        if let Some(collection) = entry.collection() {
            self.begin_draft(entry, collection, last_id);
        }
        Ok(())
    }

    fn element(&mut self, element: &Element) -> Result<(), Failure> {
        let Some(draft) = &mut self.draft else {
            return Ok(());
        };

        self.batch.bytes += element.size();
        if !draft.add(element, self.target.counts_reads, &mut self.batch.drafts) {
            let message = format!("key {} has an unknown kind of element", excerpt(&draft.key));
            return Err(Failure::usage(
                message,
                "use the raftctl of the cluster's version",
            ));
        }
        Ok(())
    }

    fn end_key(&mut self, _: &Entry, is_whole: bool) {
        let drafts = &mut self.batch.drafts;
        match self.draft.take() {
            Some(draft) if is_whole => self.batch.keys.push(draft.finish(drafts)),
            // The collection has expired while it was read.
            Some(draft) => _ = drafts.pipeline.cmd("UNLINK").arg(&draft.name[..]),
            None => {}
        }
    }

    async fn flush(&mut self) -> Result<(), Failure> {
        let batch = &self.batch;
        if batch.keys.len() + batch.drafts.pipeline.len() >= BATCH || batch.bytes >= BATCH_BYTES {
            self.send().await?;
        }
        Ok(())
    }
}
