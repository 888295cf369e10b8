//! Turns the keys of an export into commands for Redis, and sends them in batches.

use std::{collections::HashSet, time::Instant};

use bytes::Bytes;
use common::{
    json::Fields,
    types::{
        BloomBlock, Collection, CollectionKind, Element, Entry, Revision, StreamId, ValueType,
    },
};
use indicatif::ProgressBar;
use redis::Value;

use super::{
    OnConflict,
    draft::{Commands, Draft},
    target::{Content, Key, Stored, Target, exists},
};
use crate::{
    formats::read::excerpt,
    operations::export::{Receiver, Resumable},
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
    bar: &'a ProgressBar,
    output: &'a Output,
    batch: Batch,
    draft: Option<Draft>,
    /// The drafts that Redis may have.
    sent_drafts: HashSet<Bytes>,
    /// The collections whose draft Redis has evicted.
    pub(super) lost: HashSet<Bytes>,
    last: Option<Bytes>,
    /// The time from which the TTLs count.
    read_at: Instant,
    /// The collections of the current page that Redis has, and that must stay.
    existing: HashSet<Bytes>,
    warnings: Tally,
    /// The last warning. A stream may repeat it for each of its pending items.
    last_warning: String,
    pub(super) stored: u64,
    pub(super) skipped: u64,
    pub(super) revision: Revision,
}

impl<'a> Keys<'a> {
    pub(super) fn new(target: &'a Target, bar: &'a ProgressBar, output: &'a Output) -> Self {
        Self {
            target,
            bar,
            output,
            batch: Batch::default(),
            draft: None,
            sent_drafts: HashSet::new(),
            lost: HashSet::new(),
            last: None,
            read_at: Instant::now(),
            existing: HashSet::new(),
            warnings: Tally::default(),
            last_warning: String::new(),
            stored: 0,
            skipped: 0,
            revision: 0,
        }
    }

    /// Counts a warning about a key. `text` follows its name.
    pub(super) fn remark(&mut self, key: &[u8], text: &str) {
        let warning = format!("key {} {text}", excerpt(key));
        if warning != self.last_warning {
            self.bar.suspend(|| self.output.verbose(&warning));
            self.warnings.add(text, &warning);
            self.last_warning = warning;
        }
    }

    /// Prints a warning for each kind of remark.
    pub(super) fn warn(self) {
        self.warnings
            .lines()
            .for_each(|line| self.output.shortfall(&line));
    }

    fn end_of(&self, entry: &Entry) -> Option<Instant> {
        entry.ttl.map(|ttl| self.read_at + ttl)
    }

    fn begin_draft(&mut self, entry: &Entry, collection: Collection, last_id: Option<StreamId>) {
        self.draft = Some(Draft::new(
            &entry.key,
            collection,
            last_id,
            self.end_of(entry),
        ));
    }

    /// Deletes the draft of a collection that ends early.
    fn abandon(&mut self) {
        if let Some(draft) = self.draft.take() {
            self.batch
                .drafts
                .pipeline
                .cmd("UNLINK")
                .arg(&draft.name[..]);
        }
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
        let replies = self.target.run(drafts.pipeline).await?;
        for (at, stream) in drafts.claims {
            if replies.get(at) == Some(&Value::Array(Vec::new())) {
                self.remark(
                    &stream,
                    "loses the pending items that were deleted from the stream",
                );
            }
        }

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
    fn count(&mut self, keys: &[Key], outcomes: Vec<Stored>) -> Result<(), Failure> {
        let mut first_existing = None;
        for (key, outcome) in keys.iter().zip(outcomes) {
            if let Some(draft) = key.draft() {
                self.sent_drafts.remove(draft);
            }

            match outcome {
                Stored::Whole => self.stored += 1,
                Stored::Exists if self.target.on_conflict == OnConflict::Fail => {
                    first_existing.get_or_insert(&key.name);
                }
                Stored::Exists => self.skipped += 1,
                Stored::Evicted => {
                    self.lost.insert(key.name.clone());
                    self.remark(
                        &key.name,
                        "is not exported: Redis has evicted its elements while they arrived",
                    );
                }
            }
        }
        first_existing.map_or(Ok(()), |key| Err(exists(key)))
    }

    /// Deletes the drafts that an export leaves if it ends early. A warning names those that stay.
    pub(super) async fn remove_drafts(&mut self) {
        let drafts = Vec::from_iter(self.sent_drafts.drain());
        if self.target.remove(&drafts).await.is_err() {
            for draft in &drafts {
                self.remark(draft, "is an unfinished draft, and may stay in Redis");
            }
        }
    }
}

impl Resumable for Keys<'_> {
    fn last(&self) -> Option<Bytes> {
        self.last.clone()
    }

    fn resume(&mut self) {
        self.abandon();
        if self.last.is_some() {
            let text = "the leader has changed, so the remaining keys come from a later revision";
            self.bar.suspend(|| self.output.note(text));
        }
    }
}

impl Receiver for Keys<'_> {
    fn begin(&mut self, _: &[u8], revision: Revision) -> Result<(), Failure> {
        self.revision = revision;
        Ok(())
    }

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
        if self.last.as_ref().is_some_and(|last| entry.key <= last) {
            return false;
        }
        if entry.bloom.is_some() {
            self.remark(
                &entry.key,
                "is skipped: Redis cannot take a Bloom filter of raftnode",
            );
            (self.skipped, self.last) = (self.skipped + 1, Some(entry.key.clone()));
            return false;
        }
        if self.existing.contains(&entry.key) {
            (self.skipped, self.last) = (self.skipped + 1, Some(entry.key.clone()));
            return false;
        }
        if entry.lease.is_some() {
            self.remark(&entry.key, "loses its lease, so nothing renews it in Redis");
        }
        true
    }

    fn entry(&mut self, entry: &Entry, value_type: Option<ValueType>) -> Result<(), Failure> {
        // This is what TYPE tells a Redis client. Redis has no empty hashes.
        let fields = (value_type != Some(ValueType::Text)).then(|| Fields::parse(&entry.value));
        let Some(Fields(fields)) = fields.flatten().filter(|it| !it.0.is_empty()) else {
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
        self.begin_draft(
            entry,
            Collection::new(CollectionKind::Hash, fields.len() as u64),
            None,
        );
        let mut fields = fields.into_iter();
        fields
            .try_for_each(|(name, value)| self.element(&Element::Field(name.into(), value.into())))
    }

    fn block(&mut self, _: &BloomBlock) -> Result<(), Failure> {
        Ok(())
    }

    fn collection(&mut self, entry: &Entry, last_id: Option<StreamId>) -> Result<(), Failure> {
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

    fn end_key(&mut self, entry: &Entry, is_whole: bool) {
        self.last = Some(entry.key.clone());
        if !is_whole {
            return self.abandon();
        }
        if let Some(draft) = self.draft.take() {
            self.batch.keys.push(draft.finish(&mut self.batch.drafts));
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
