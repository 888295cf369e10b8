//! Turns the keys of an export into commands for Redis.
//!
//! A collection is first written to a *draft*: a key with another name, which expires if the export ends early. The
//! draft is renamed once Redis has confirmed all its elements. So no program sees a part of a collection.

use std::time::{Duration, Instant};

use bytes::Bytes;
use common::{
    json::Fields,
    protocol::GroupRow,
    types::{
        BloomBlock, Collection, CollectionKind, Element, Entry, Revision, StreamId, ValueType,
    },
};
use indicatif::ProgressBar;
use redis::{Pipeline, Value};

use super::{
    OnConflict,
    target::{Content, Key, Target, exists},
};
use crate::{
    formats::read::excerpt,
    operations::export::{Receiver, Resumable},
    output::{Failure, Output, Tally},
};

/// The most keys in a transaction. Commands are sent when there are as many, or when they have [`BATCH_BYTES`].
const BATCH: usize = 1000;

const BATCH_BYTES: u64 = 1 << 20;

/// How long a draft outlives its last write.
const DRAFT_TTL: Duration = Duration::from_secs(3600);

/// The collection whose elements are being read.
struct Draft {
    key: Bytes,
    name: Bytes,
    collection: Collection,
    last_id: Option<StreamId>,
    end: Option<Instant>,
}

/// The buffered commands and keys.
#[derive(Default)]
struct Batch {
    /// The commands for drafts.
    parts: Pipeline,
    /// The position of each command that adds a pending item, and the name of its stream.
    claims: Vec<(usize, Bytes)>,
    keys: Vec<Key>,
    bytes: u64,
}

pub(super) struct Keys<'a> {
    target: &'a Target,
    bar: &'a ProgressBar,
    output: &'a Output,
    batch: Batch,
    draft: Option<Draft>,
    last: Option<Bytes>,
    /// The time from which the TTLs count.
    read_at: Instant,
    /// Whether the keys come from the history, where TTLs count from the read of each page.
    is_past: bool,
    warnings: Tally,
    /// The last warning. A stream may repeat it for each of its pending items.
    last_warning: String,
    pub(super) stored: u64,
    pub(super) skipped: u64,
    pub(super) revision: Revision,
}

impl<'a> Keys<'a> {
    pub(super) fn new(
        target: &'a Target,
        bar: &'a ProgressBar,
        output: &'a Output,
        is_past: bool,
    ) -> Self {
        Self {
            target,
            bar,
            output,
            batch: Batch::default(),
            draft: None,
            last: None,
            read_at: Instant::now(),
            is_past,
            warnings: Tally::default(),
            last_warning: String::new(),
            stored: 0,
            skipped: 0,
            revision: 0,
        }
    }

    /// Counts a warning about a key. `text` follows its name.
    fn remark(&mut self, key: &[u8], text: &str) {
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
        let suffix = format!(":loading:{:016x}", rand::random::<u64>());
        let name = Bytes::from([&entry.key, suffix.as_bytes()].concat());
        if collection.kind == CollectionKind::Stream && collection.length == 0 {
            // No other command creates an empty stream.
            let parts = &mut self.batch.parts;
            parts
                .cmd("XGROUP")
                .arg(("CREATE", &name[..], "empty", 0, "MKSTREAM"));
            parts.cmd("XGROUP").arg(("DESTROY", &name[..], "empty"));
        }
        self.draft = Some(Draft {
            key: entry.key.clone(),
            end: self.end_of(entry),
            name,
            collection,
            last_id,
        });
    }

    /// Deletes the draft of a collection that ends early.
    fn abandon(&mut self) {
        if let Some(draft) = self.draft.take() {
            self.batch.parts.cmd("UNLINK").arg(&draft.name[..]);
        }
    }

    /// Sends the batch: first the elements, and then the keys that are complete.
    pub(super) async fn send(&mut self) -> Result<(), Failure> {
        let mut batch = std::mem::take(&mut self.batch);
        if let Some(draft) = &self.draft {
            keep(&mut batch.parts, draft);
        }
        let replies = self.target.run(batch.parts).await?;
        for (at, stream) in batch.claims {
            if replies.get(at) == Some(&Value::Array(Vec::new())) {
                self.remark(
                    &stream,
                    "loses the pending items that were deleted from the stream",
                );
            }
        }
        for keys in batch.keys.chunks(BATCH) {
            let stored = self.target.store(keys).await?;
            self.stored += stored.iter().filter(|it| **it).count() as u64;
            self.bar.inc(keys.len() as u64);
            for (key, _) in keys.iter().zip(stored).filter(|(_, is_stored)| !is_stored) {
                if self.target.on_conflict == OnConflict::Fail {
                    return Err(exists(&key.name));
                }
                self.skipped += 1;
            }
        }
        Ok(())
    }
}

/// Adds the command that keeps a draft for [`DRAFT_TTL`].
fn keep(parts: &mut Pipeline, draft: &Draft) {
    parts
        .cmd("EXPIRE")
        .arg(&draft.name[..])
        .arg(DRAFT_TTL.as_secs());
}

/// Adds the command for a part of the consumer groups of a stream.
fn add_group_row(batch: &mut Batch, draft: &Draft, row: &GroupRow, counts_reads: bool) {
    let (parts, stream) = (&mut batch.parts, &draft.name[..]);
    match row {
        GroupRow::Group(group) => {
            // The copy has never had other items than those that it has now.
            let read = group
                .lag
                .and_then(|lag| draft.collection.length.checked_sub(lag));
            parts.cmd("XGROUP").arg((
                "CREATE",
                stream,
                &group.name[..],
                group.last_delivered.to_string(),
            ));
            parts.arg(
                read.filter(|_| counts_reads)
                    .map(|read| ("ENTRIESREAD", read)),
            );
        }
        GroupRow::Consumer(it) => {
            parts
                .cmd("XGROUP")
                .arg(("CREATECONSUMER", stream, &it.group[..], &it.name[..]));
        }
        GroupRow::Pending(it) => {
            batch.claims.push((parts.len(), draft.key.clone()));
            parts.cmd("XCLAIM").arg((
                stream,
                &it.group[..],
                &it.consumer[..],
                0,
                it.id.to_string(),
            ));
            parts.arg((
                "IDLE",
                it.idle,
                "RETRYCOUNT",
                it.deliveries,
                "FORCE",
                "JUSTID",
            ));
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
        (self.revision, self.read_at) = (revision, Instant::now());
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
        let Some(draft) = &self.draft else {
            return Ok(());
        };
        self.batch.bytes += element.size();
        let (parts, name) = (&mut self.batch.parts, &draft.name[..]);
        match (draft.collection.kind, element) {
            (CollectionKind::List, Element::Plain(value)) => {
                parts.cmd("RPUSH").arg((name, &value[..]))
            }
            (CollectionKind::Set, Element::Plain(member)) => {
                parts.cmd("SADD").arg((name, &member[..]))
            }
            (_, Element::Scored(member, score)) => {
                parts
                    .cmd("ZADD")
                    .arg((name, score.to_string(), &member[..]))
            }
            // A block is named after its position.
            (CollectionKind::Bitmap, Element::Field(start, bytes)) => {
                parts.cmd("SETRANGE").arg((name, &start[..], &bytes[..]))
            }
            (_, Element::Field(field, value)) => {
                parts.cmd("HSET").arg((name, &field[..], &value[..]))
            }
            (_, Element::Item(id, fields)) => {
                let fields =
                    Vec::from_iter(fields.iter().map(|(field, value)| (&field[..], &value[..])));
                parts.cmd("XADD").arg((name, id.to_string(), fields))
            }
            (_, Element::OfGroup(row)) => {
                add_group_row(&mut self.batch, draft, row, self.target.counts_reads);
                return Ok(());
            }
            _ => {
                let message = format!("key {} has an unknown kind of element", excerpt(&draft.key));
                return Err(Failure::usage(
                    message,
                    "use the raftctl of the cluster's version",
                ));
            }
        };
        Ok(())
    }

    fn end_key(&mut self, entry: &Entry, is_whole: bool) {
        self.last = Some(entry.key.clone());
        if !is_whole {
            return self.abandon();
        }
        let Some(draft) = self.draft.take() else {
            return;
        };
        if let Some(last) = draft.last_id.filter(|id| *id != StreamId::MIN) {
            self.batch
                .parts
                .cmd("XSETID")
                .arg((&draft.name[..], last.to_string()));
        }
        keep(&mut self.batch.parts, &draft);
        self.batch.keys.push(Key {
            name: draft.key,
            content: Content::Draft(draft.name),
            end: draft.end,
        });
    }

    async fn flush(&mut self) -> Result<(), Failure> {
        let batch = &self.batch;
        if batch.keys.len() + batch.parts.len() >= BATCH || batch.bytes >= BATCH_BYTES {
            self.send().await?;
        }
        if self.is_past && self.draft.is_none() {
            self.read_at = Instant::now();
        }
        Ok(())
    }
}
