//! Reads the source as an export does, and turns its keys into the batches of an import.
//!
//! The next page is read while the batches are written, and only a few wait in between.

use std::time::Instant;
use std::{cell::RefCell, collections::HashSet, future::pending};

use bytes::Bytes;
use common::types::{BloomBlock, Element, Entry, StreamId, ValueType, WatchTarget};
use tokio::sync::mpsc::{self, Sender};

use super::Job;
use crate::{
    formats::{Batches, FilterPart, Item, Origin, Parts, read::excerpt},
    operations::{
        export::{Export, Reading, Receiver, Resumable},
        transfer::lifetime_of,
    },
    output::{Exit, Failure, Tally, text::counted},
};

/// The most keys in a batch of a copy. Their size usually ends it earlier.
const COPIED_KEYS: usize = 5000;

/// The most keys in a batch of a move. One key that changes makes the whole batch fail.
const MOVED_KEYS: usize = 1000;

/// A part of the source. The items have their new names.
pub(super) enum Event {
    /// Keys that fit into a transaction, or one part of a collection or Bloom filter.
    Batch(Vec<Item>),
    /// The parts of a collection end early. It comes again if it still exists.
    Abandoned,
}

/// The keys that are left out, and why.
#[derive(Default)]
pub(super) struct Left {
    /// Whether `--verbose` lists them.
    is_listed: bool,
    all: RefCell<(u64, Tally)>,
}

impl Left {
    pub(super) fn listed() -> Self {
        Self {
            is_listed: true,
            ..Self::default()
        }
    }

    pub(super) fn add(&self, key: &[u8], reason: &str, job: &Job) {
        let text = format!("key {} is not {}: {reason}", excerpt(key), job.verb.past());
        if self.is_listed {
            job.bar.suspend(|| job.output().verbose(&text));
        }
        let (count, tally) = &mut *self.all.borrow_mut();
        *count += 1;
        tally.add(reason, &text);
    }

    pub(super) fn count(&self) -> u64 {
        self.all.borrow().0
    }

    /// Prints a warning for each reason.
    pub(super) fn warn(&self, job: &Job) {
        let tally = std::mem::take(&mut self.all.borrow_mut().1);
        tally.lines().for_each(|line| job.output().shortfall(&line));
    }
}

/// What a reading has noticed besides its keys.
#[derive(Clone, Copy, Default)]
pub(super) struct Seen {
    /// The keys of the source that are within the destination.
    pub(super) at_destination: u64,
    leased: u64,
    /// Whether the keys are of several revisions.
    pub(super) is_mixed: bool,
}

impl Seen {
    pub(super) fn warn_of_leases(&self, job: &Job) {
        if self.leased > 0 {
            let keys = counted(self.leased, "key");
            job.output().caution(format!(
                "a copy has no lease, so it expires even if its original is renewed; this applies to {keys}"
            ));
        }
    }
}

/// Passes each part of the targets to `take`. An error of the reader comes after the parts before it.
pub(super) async fn read(
    job: &Job<'_>,
    targets: &[WatchTarget],
    keys_only: bool,
    left: &Left,
    mut take: impl AsyncFnMut(Event) -> Result<(), Failure>,
) -> Result<Seen, Failure> {
    let (sender, mut events) = mpsc::channel(2);
    let limit = if job.is_move() {
        MOVED_KEYS
    } else {
        COPIED_KEYS
    };

    // The reader leaves its result in `ended`, and never completes. So its error cannot cancel `taking` while parts are
    // still in the channel.
    let ended = RefCell::new(Ok(Seen::default()));
    let reading = async {
        let mut source = Source {
            job,
            left,
            keys_only,
            batches: Batches::new(limit),
            ready: Vec::new(),
            sender,
            keys: 0,
            read_at: None,
            last: None,
            parts: None,
            filter: None,
            seen: Seen::default(),
        };
        let read = source.run(targets).await;
        *ended.borrow_mut() = read.map(|()| source.seen);

        // Dropping the source closes the channel, so `taking` ends after the last part.
        drop(source);
        pending().await
    };

    let taking = async {
        while let Some(event) = job.patiently(events.recv()).await {
            take(event).await?;
        }
        Ok::<_, Failure>(())
    };

    // Run both concurrently. An error of `take` returns at once, and cancels the reader.
    tokio::select! {
        taken = taking => taken?,
        () = reading => {}
    }
    ended.into_inner()
}

struct Source<'a> {
    job: &'a Job<'a>,
    left: &'a Left,
    keys_only: bool,
    batches: Batches,
    /// The events of the current page.
    ready: Vec<Event>,
    sender: Sender<Event>,
    keys: u64,
    /// The time from which the TTLs of the current page count.
    read_at: Option<Instant>,
    /// The last key that is done with.
    last: Option<Bytes>,
    /// The collection that is being read.
    parts: Option<Parts>,
    /// The Bloom filter that is being read.
    filter: Option<Item>,
    seen: Seen,
}

impl Source<'_> {
    async fn run(&mut self, targets: &[WatchTarget]) -> Result<(), Failure> {
        let job = self.job;
        let export = Export {
            client: job.client,
            namespace: &job.route.from.namespace,
            targets,
            moment: None,
            settings: None,
            output: job.output(),
            progress: &|_| {},
        };
        let reading = Reading {
            start: None,
            keys_only: self.keys_only,
            // A move takes only current values.
            uses_history: !job.is_move() && !self.keys_only,
        };
        export.read_all(reading, self).await?;
        self.end_batch();
        self.flush().await
    }

    fn item(&self, entry: &Entry) -> Item {
        let origin = Origin {
            create_revision: entry.create_revision,
            size: entry.size,
            has_parts: has_parts(entry),
        };
        Item {
            lifetime: lifetime_of(entry),
            read_at: self.read_at,
            origin: Some(origin),
            ..Item::new(self.keys + 1, self.job.route.new_key(&entry.key), "")
        }
    }

    fn push(&mut self, item: Item) {
        self.ready.extend(self.batches.push(item).map(Event::Batch));
    }

    fn end_batch(&mut self) {
        let batch = self.batches.take();
        if !batch.is_empty() {
            self.ready.push(Event::Batch(batch));
        }
    }

    fn abandon(&mut self) {
        if self.parts.take().is_some() {
            self.end_batch();
            self.ready.push(Event::Abandoned);
        }
    }

    /// Returns why a key must be left out, if it must.
    fn obstacle(&self, entry: &Entry) -> Option<&'static str> {
        let is_owned = |all: &HashSet<_>| all.contains(&self.job.route.new_key(&entry.key));
        if self.job.is_move() && entry.lease.is_some() {
            Some("it has a lease, so a running program owns it")
        } else if self.job.leased.get().is_some_and(is_owned) {
            Some("its new name has a lease, so a running program owns it")
        } else if self.job.etcd.is_some() && (entry.ttl.is_some() || has_parts(entry)) {
            Some("an etcd namespace has no TTLs, collections or Bloom filters")
        } else {
            None
        }
    }
}

impl Resumable for Source<'_> {
    fn last(&self) -> Option<Bytes> {
        self.last.clone()
    }

    fn resume(&mut self) {
        self.seen.is_mixed |= self.last.is_some();
        self.abandon();
    }
}

impl Receiver for Source<'_> {
    async fn begin_page(&mut self, _: &[Entry], read_at: Instant) -> Result<(), Failure> {
        self.read_at = Some(read_at);
        Ok(())
    }

    fn wants(&mut self, entry: &Entry) -> bool {
        if self.last.as_ref().is_some_and(|last| entry.key <= last) {
            return false;
        }
        if self.job.route.is_at_destination(&entry.key) {
            self.seen.at_destination += 1;
        } else if let Some(reason) = self.obstacle(entry) {
            self.left.add(&entry.key, reason, self.job);
        } else {
            return true;
        }
        self.last = Some(entry.key.clone());
        false
    }

    fn entry(&mut self, entry: &Entry, value_type: Option<ValueType>) -> Result<(), Failure> {
        let mut item = self.item(entry);
        match &entry.bloom {
            _ if self.keys_only => {}
            None => (item.value, item.value_type) = (entry.value.clone(), value_type),
            Some(filter) => {
                item.filter = Some(FilterPart {
                    filter: (**filter).clone(),
                    blocks: Vec::new(),
                });
                // A filter only gains bits, so its newer blocks complete the ones that were written.
                let begun = self.filter.replace(item.clone());
                if begun.is_some_and(|begun| begun.key == item.key) {
                    self.end_batch();
                    return Ok(());
                }
            }
        }
        self.push(item);
        Ok(())
    }

    fn block(&mut self, block: &BloomBlock) -> Result<(), Failure> {
        if let Some(mut item) = self.filter.clone()
            && let Some(part) = &mut item.filter
        {
            part.blocks.push(block.clone());
            self.push(item);
        }
        Ok(())
    }

    fn collection(&mut self, entry: &Entry, last_id: Option<StreamId>) -> Result<(), Failure> {
        let (item, collection) = (self.item(entry), entry.collection());
        self.parts = collection.map(|it| Parts::new(item, it.kind, last_id));
        Ok(())
    }

    fn element(&mut self, element: &Element) -> Result<(), Failure> {
        if let Some(parts) = &mut self.parts
            && let Some(full) = parts.add(self.keys + 1, element.clone())
        {
            self.push(full);
        }
        Ok(())
    }

    fn end_key(&mut self, entry: &Entry, is_whole: bool) {
        self.last = Some(entry.key.clone());
        self.filter = None;
        if !is_whole {
            return self.abandon();
        }
        if let Some(last) = self.parts.take().and_then(Parts::into_last) {
            self.push(last);
        }
        self.keys += 1;
        self.seen.leased += u64::from(entry.lease.is_some());
    }

    async fn flush(&mut self) -> Result<(), Failure> {
        for event in self.ready.drain(..) {
            let sent = self.sender.send(event).await;
            sent.map_err(|_| Failure::Silent(Exit::ERROR))?;
        }
        Ok(())
    }
}

fn has_parts(entry: &Entry) -> bool {
    entry.bloom.is_some() || entry.collection().is_some()
}
