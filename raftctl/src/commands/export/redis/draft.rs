//! The commands that build a collection in Redis.
//!
//! A collection is first written to a *draft*: a key with another name, which expires if the export is killed. Redis may
//! evict a draft, and the next element would then start it again. So the export counts the elements of the draft before
//! it gives that the real name. A short collection needs no count, because one transaction builds and renames it.

use std::time::{Duration, Instant};

use bytes::Bytes;
use common::{
    protocol::GroupRow,
    types::{Collection, CollectionKind, Element, StreamId},
};
use redis::{Cmd, Pipeline, cmd};

use super::target::{Content, Key};

/// How long a draft outlives its last write.
const DRAFT_TTL: Duration = Duration::from_secs(3600);

/// The most elements in one command.
const MAX_ELEMENTS: usize = 1000;

/// The buffered commands for drafts.
#[derive(Default)]
pub(super) struct Commands {
    pub(super) pipeline: Pipeline,
    /// The drafts that these commands create.
    pub(super) started: Vec<Bytes>,
}

/// The collection whose elements are being read.
pub(super) struct Draft {
    pub(super) key: Bytes,
    pub(super) name: Bytes,
    collection: Collection,
    last_id: Option<StreamId>,
    end: Option<Instant>,
    /// The command that collects the next elements, and their number.
    open: Option<(Cmd, usize)>,
    /// Whether some commands for it have left.
    is_started: bool,
    /// The number of its elements so far. For a bitmap, it is the number of bits that are set.
    count: u64,
}

impl Draft {
    pub(super) fn new(
        key: &Bytes,
        collection: Collection,
        last_id: Option<StreamId>,
        end: Option<Instant>,
    ) -> Self {
        let suffix = format!(":loading:{:016x}", rand::random::<u64>());
        Self {
            key: key.clone(),
            name: Bytes::from([key, suffix.as_bytes()].concat()),
            collection,
            last_id,
            end,
            open: None,
            is_started: false,
            count: 0,
        }
    }

    /// Adds an element. Returns false if it is of an unknown kind.
    ///
    /// `counts_reads` says whether the consumer groups of the server count their reads, as they do from Redis 7 on.
    pub(super) fn add(
        &mut self,
        element: &Element,
        counts_reads: bool,
        commands: &mut Commands,
    ) -> bool {
        // `open` collects many elements in one command, and counts them. A block of a bitmap and an item of a stream
        // each need a separate command, so their arms update the count themselves.
        match (self.collection.kind, element) {
            (CollectionKind::List, Element::Plain(value)) => {
                _ = self.open("RPUSH", commands).arg(&value[..])
            }
            (CollectionKind::Set, Element::Plain(member)) => {
                _ = self.open("SADD", commands).arg(&member[..])
            }
            (_, Element::Scored(member, score)) => {
                self.open("ZADD", commands)
                    .arg((score.to_string(), &member[..]));
            }
            // The name of a block is its position, so it serves as the offset for `SETRANGE`.
            (CollectionKind::Bitmap, Element::Field(start, bytes)) => {
                self.count += bytes
                    .iter()
                    .map(|byte| u64::from(byte.count_ones()))
                    .sum::<u64>();
                let pipeline = self.start(commands);
                pipeline
                    .cmd("SETRANGE")
                    .arg((&self.name[..], &start[..], &bytes[..]));
            }
            (_, Element::Field(field, value)) => {
                _ = self.open("HSET", commands).arg((&field[..], &value[..]))
            }
            (_, Element::Item(id, fields)) => {
                self.count += 1;
                let fields =
                    Vec::from_iter(fields.iter().map(|(field, value)| (&field[..], &value[..])));
                let pipeline = self.start(commands);
                pipeline
                    .cmd("XADD")
                    .arg((&self.name[..], id.to_string(), fields));
            }
            (_, Element::OfGroup(row)) => self.add_group_row(row, counts_reads, commands),
            _ => return false,
        }

        true
    }

    /// Returns the command that takes one more element.
    fn open(&mut self, name: &str, commands: &mut Commands) -> &mut Cmd {
        if self
            .open
            .as_ref()
            .is_some_and(|(_, count)| *count == MAX_ELEMENTS)
        {
            self.close(commands);
        }

        let (command, count) = self.open.get_or_insert_with(|| {
            let mut command = cmd(name);
            command.arg(&self.name[..]);
            (command, 0)
        });
        (*count, self.count) = (*count + 1, self.count + 1);
        command
    }

    fn close(&mut self, commands: &mut Commands) {
        if let Some((command, _)) = self.open.take() {
            self.start(commands).add_command(command);
        }
    }

    /// Notes that Redis gets the draft. Returns the pipeline for its commands.
    fn start<'c>(&mut self, commands: &'c mut Commands) -> &'c mut Pipeline {
        if !std::mem::replace(&mut self.is_started, true) {
            commands.started.push(self.name.clone());

            // No other command creates an empty stream.
            if self.collection.kind == CollectionKind::Stream && self.collection.length == 0 {
                let (pipeline, name) = (&mut commands.pipeline, &self.name[..]);
                pipeline
                    .cmd("XGROUP")
                    .arg(("CREATE", name, "empty", 0, "MKSTREAM"));
                pipeline.cmd("XGROUP").arg(("DESTROY", name, "empty"));
            }
        }
        &mut commands.pipeline
    }

    /// Adds the commands for the elements so far, and keeps the draft for [`DRAFT_TTL`].
    pub(super) fn flush(&mut self, commands: &mut Commands) {
        self.close(commands);
        if self.is_started {
            let expire = commands.pipeline.cmd("EXPIRE");
            expire.arg(&self.name[..]).arg(DRAFT_TTL.as_secs());
        }
    }

    /// Ends the draft after its last element.
    pub(super) fn finish(mut self, commands: &mut Commands) -> Key {
        let content = match self.open.take_if(|_| !self.is_started) {
            Some((fill, _)) => Content::Short {
                draft: self.name.clone(),
                fill,
            },
            None => {
                self.start(commands);
                if let Some(last) = self.last_id.filter(|id| *id != StreamId::MIN) {
                    commands
                        .pipeline
                        .cmd("XSETID")
                        .arg((&self.name[..], last.to_string()));
                }
                self.flush(commands);

                Content::Draft {
                    draft: self.name.clone(),
                    counter: counter_of(self.collection.kind),
                    count: self.count,
                }
            }
        };
        Key {
            name: self.key,
            content,
            end: self.end,
        }
    }

    /// Adds the command for a part of the consumer groups of a stream.
    fn add_group_row(&mut self, row: &GroupRow, counts_reads: bool, commands: &mut Commands) {
        self.start(commands);
        let (pipeline, stream) = (&mut commands.pipeline, &self.name[..]);

        match row {
            GroupRow::Group(group) => {
                // The copy has never had other items than those that it has now.
                let read = group
                    .lag
                    .and_then(|lag| self.collection.length.checked_sub(lag));
                let last = group.last_delivered.to_string();
                pipeline
                    .cmd("XGROUP")
                    .arg(("CREATE", stream, &group.name[..], last));
                pipeline.arg(
                    read.filter(|_| counts_reads)
                        .map(|read| ("ENTRIESREAD", read)),
                );
            }
            GroupRow::Consumer(consumer) => {
                let names = (&consumer.group[..], &consumer.name[..]);
                pipeline
                    .cmd("XGROUP")
                    .arg(("CREATECONSUMER", stream, names));
            }
            GroupRow::Pending(item) => {
                // Redis ignores this if the item was deleted from the stream, as it does when a consumer claims it.
                let names = (&item.group[..], &item.consumer[..]);
                pipeline
                    .cmd("XCLAIM")
                    .arg((stream, names, 0, item.id.to_string()));
                pipeline.arg((
                    "IDLE",
                    item.idle,
                    "RETRYCOUNT",
                    item.deliveries,
                    "FORCE",
                    "JUSTID",
                ));
            }
        }
    }
}

/// Returns the command that counts the elements of a collection.
fn counter_of(kind: CollectionKind) -> &'static str {
    match kind {
        CollectionKind::List => "LLEN",
        CollectionKind::Set => "SCARD",
        CollectionKind::SortedSet => "ZCARD",
        CollectionKind::Stream => "XLEN",
        CollectionKind::Bitmap => "BITCOUNT",
        _ => "HLEN",
    }
}
