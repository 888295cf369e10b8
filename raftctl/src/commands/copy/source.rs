//! Reads the source as an export does, and turns its keys into the batches of an import.
//!
//! The next page is read while the batches are written, and only a few wait in between.

use std::{cell::RefCell, future::pending, time::Instant};

use bytes::Bytes;
use common::{
    Error,
    types::{BloomBlock, Element, Entry, StreamId, ValueType},
};
use tokio::sync::mpsc::{self, Sender};

use super::Job;
use crate::{
    formats::{Batches, FilterPart, Item, Origin, Parts, read::excerpt},
    operations::{
        export::{Export, Reading, Receiver},
        transfer::lifetime_of,
    },
    output::{Exit, Failure, Tally},
};

/// The most keys in a batch of a copy. Their size usually ends it earlier.
const COPIED_KEYS: usize = 5000;

/// The most keys in a batch of a move. One key that changes makes the whole batch fail.
const MOVED_KEYS: usize = 1000;

/// A part of the source. The items have their new names.
pub(super) enum Event {
    /// Keys that fit into a transaction, or one part of a collection or Bloom filter.
    Batch(Vec<Item>),
    /// The parts of a collection end early, because it has expired.
    Abandoned,
}

/// The keys that are left out, and why.
#[derive(Default)]
pub(super) struct Left {
    count: u64,
    reasons: Tally,
}

impl Left {
    pub(super) fn add(&mut self, key: &[u8], reason: &str, job: &Job) {
        let (key, done) = (excerpt(key), job.verb.past());
        let text = format!("key {key} cannot be {done}: {reason}");
        job.bar.suspend(|| job.output().verbose(&text));
        self.count += 1;
        self.reasons.add(reason, &text);
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Fails if a key is left out. The error names the first key for each reason.
    pub(super) fn require_none(self) -> Result<(), Failure> {
        if self.count == 0 {
            return Ok(());
        }
        let message = Vec::from_iter(self.reasons.lines()).join("; ");
        Err(Failure::new(Exit::PRECONDITION, "incomplete", message))
    }

    /// Names the keys in warnings if the user lets the job go on without them, and else in an error.
    pub(super) fn excuse(self, job: &Job) -> Result<(), Failure> {
        if !job.args.skip_unfit {
            let hint = "--skip-unfit goes on without such keys";
            return self.require_none().map_err(|error| error.with_hint(hint));
        }
        for line in self.reasons.lines() {
            job.bar.suspend(|| job.output().warn(line));
        }
        Ok(())
    }
}

/// Passes each part of the source to `take`, and returns the keys that are unfit for the job.
///
/// All contents are of one revision. An error of the reader comes after the parts before it.
pub(super) async fn read(
    job: &Job<'_>,
    keys_only: bool,
    mut take: impl AsyncFnMut(Event) -> Result<(), Failure>,
) -> Result<Left, Failure> {
    let (sender, mut events) = mpsc::channel(2);
    let limit = if job.is_move() {
        MOVED_KEYS
    } else {
        COPIED_KEYS
    };

    // The reader leaves its result in `ended`, and never completes. So its error cannot cancel `taking` while parts are
    // still in the channel.
    let ended = RefCell::new(Ok(Left::default()));
    let reading = async {
        let mut source = Source {
            job,
            keys_only,
            batches: Batches::new(limit),
            ready: Vec::new(),
            sender,
            keys: 0,
            read_at: None,
            last: None,
            parts: None,
            filter: None,
            unfit: Left::default(),
        };
        let read = source.run().await;
        *ended.borrow_mut() = read.map(|()| std::mem::take(&mut source.unfit));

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
    keys_only: bool,
    batches: Batches,
    /// The events of the current page.
    ready: Vec<Event>,
    sender: Sender<Event>,
    keys: u64,
    /// The time from which the TTLs of the current page count.
    read_at: Option<Instant>,
    /// The last key that the reader has offered.
    last: Option<Bytes>,
    /// The collection that is being read.
    parts: Option<Parts>,
    /// The Bloom filter that is being read.
    filter: Option<Item>,
    unfit: Left,
}

impl Source<'_> {
    async fn run(&mut self) -> Result<(), Failure> {
        let job = self.job;
        let export = Export {
            client: job.client,
            namespace: &job.route.from.namespace,
            targets: &[job.route.source()],
            moment: None,
            settings: None,
            output: job.output(),
            progress: &|_| {},
        };

        loop {
            let reading = Reading {
                start: self.last.clone(),
                keys_only: self.keys_only,
                uses_history: !self.keys_only,
            };
            match export.read(&reading, self).await {
                Ok(_) => break,
                // Names may continue in a newer state, because a move takes whatever a key has when it is renamed.
                Err(Failure::Api(Error::ViewNotFound))
                    if self.keys_only && self.last != reading.start => {}
                Err(failure @ Failure::Api(Error::ViewNotFound)) => {
                    let message = "the leader has changed, and the history lacks the revision at which the source was read";
                    let hint = "start again; a history in the source prevents this";
                    return Err(failure.retold(message.to_owned()).with_hint(hint));
                }
                Err(failure) => return Err(failure),
            }
        }
        self.end_batch();
        self.flush().await
    }

    fn item(&self, entry: &Entry) -> Item {
        let origin = Origin {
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

    /// Returns why a key must be left out, if it must.
    fn obstacle(&self, entry: &Entry) -> Option<&'static str> {
        if self.job.is_move() && entry.lease.is_some() {
            Some("it has a lease, so a running program owns it")
        } else if self
            .job
            .leased
            .contains(&self.job.route.new_key(&entry.key))
        {
            Some("its new name has a lease, so a running program owns it")
        } else if self.job.is_etcd && (entry.ttl.is_some() || has_parts(entry)) {
            Some("an etcd namespace has no TTLs, collections or Bloom filters")
        } else {
            None
        }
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
        self.last = Some(entry.key.clone());

        if self.job.route.is_at_destination(&entry.key) {
            return false;
        }
        let obstacle = self.obstacle(entry);
        if let Some(reason) = obstacle {
            self.unfit.add(&entry.key, reason, self.job);
        }
        obstacle.is_none()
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
                self.filter = Some(item.clone());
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

    fn end_key(&mut self, _: &Entry, is_whole: bool) {
        self.filter = None;
        self.keys += u64::from(is_whole);

        let Some(parts) = self.parts.take() else {
            return;
        };
        if !is_whole {
            self.end_batch();
            self.ready.push(Event::Abandoned);
        } else if let Some(last) = parts.into_last() {
            self.push(last);
        }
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
