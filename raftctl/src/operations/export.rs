//! Reads keys at one revision, and writes them as JSON lines or passes them to another [`Receiver`].

use std::time::{Duration, Instant};

use bytes::Bytes;
use common::{
    Client, Error,
    json::export::Settings,
    protocol::{Rows, WholePage},
    types::{
        BloomBlock, CloseView, Element, Entry, List, Moment, OpenView, ReadBlocks, ReadElements,
        Revision, StreamId, ValueType, ViewId, WatchTarget,
    },
};

use super::state;
use crate::{
    formats::jsonl::Writer,
    output::{Exit, Failure, Output, text::counted},
    system::file::Destination,
    waiting::large,
};

/// How often an export starts again without getting any further.
const ATTEMPTS: u32 = 10;

/// The source of an export.
pub(crate) struct Export<'a> {
    pub(crate) client: &'a Client,
    pub(crate) namespace: &'a str,
    /// In order. There is at least one, and none contains another.
    pub(crate) targets: &'a [WatchTarget],
    pub(crate) moment: Option<Moment>,
    /// The settings for the first line.
    pub(crate) settings: Option<&'a Settings>,
    pub(crate) output: &'a Output,
    /// Receives the number of keys so far.
    pub(crate) progress: &'a dyn Fn(u64),
}

/// The result of an export.
pub(crate) struct Exported {
    pub(crate) keys: u64,
    pub(crate) revision: Revision,
    /// The number of keys of a past state that were omitted, because their TTL has passed.
    pub(crate) expired: u64,
}

/// Takes the keys of an export, in order.
pub(crate) trait Receiver {
    /// Starts with the revision of the keys.
    fn begin(&mut self, _prefix: &[u8], _revision: Revision) -> Result<(), Failure> {
        Ok(())
    }

    /// Starts a page. The TTLs of its entries count from `read_at`.
    async fn begin_page(&mut self, _entries: &[Entry], _read_at: Instant) -> Result<(), Failure> {
        Ok(())
    }

    /// Decides whether a key is read.
    fn wants(&mut self, _: &Entry) -> bool {
        true
    }

    /// Takes a key. If it is a Bloom filter, its blocks follow.
    fn entry(&mut self, entry: &Entry, value_type: Option<ValueType>) -> Result<(), Failure>;

    fn block(&mut self, block: &BloomBlock) -> Result<(), Failure>;

    /// Takes a collection. Its elements follow.
    fn collection(&mut self, entry: &Entry, last_id: Option<StreamId>) -> Result<(), Failure>;

    fn element(&mut self, element: &Element) -> Result<(), Failure>;

    /// Ends a key. A collection is not whole if it has expired while it was read.
    fn end_key(&mut self, _: &Entry, _is_whole: bool) {}

    /// Passes on what it has taken. This comes after each page, so that memory stays bounded.
    async fn flush(&mut self) -> Result<(), Failure>;
}

/// The options of one attempt to read.
#[derive(Default)]
pub(crate) struct Reading {
    /// The first key, if those before it are known.
    pub(crate) start: Option<Bytes>,
    /// Omits values, elements and blocks. Each key then comes as an [entry](Receiver::entry).
    pub(crate) keys_only: bool,
    /// Whether to continue from the history when the view is lost.
    pub(crate) uses_history: bool,
}

/// Writes JSON lines.
struct Lines<'a> {
    export: &'a Export<'a>,
    file: &'a mut Destination,
    writer: Writer,
}

impl Receiver for Lines<'_> {
    fn begin(&mut self, prefix: &[u8], revision: Revision) -> Result<(), Failure> {
        let export = self.export;
        self.writer = Writer::new(export.namespace, prefix, revision, export.settings)?;
        Ok(())
    }

    fn entry(&mut self, entry: &Entry, value_type: Option<ValueType>) -> Result<(), Failure> {
        self.writer.entry(entry, value_type)
    }

    fn block(&mut self, block: &BloomBlock) -> Result<(), Failure> {
        self.writer.block(block)
    }

    fn collection(&mut self, entry: &Entry, last_id: Option<StreamId>) -> Result<(), Failure> {
        self.writer.collection(entry, last_id)
    }

    fn element(&mut self, element: &Element) -> Result<(), Failure> {
        self.writer.element(element)
    }

    async fn flush(&mut self) -> Result<(), Failure> {
        self.file.write_json(self.writer.take()).await
    }
}

/// The state that an export reads.
#[derive(Clone, Copy)]
struct State<'a> {
    view: Option<ViewId>,
    /// When the view was opened. All its TTLs count from then.
    opened_at: Instant,
    moment: Option<Moment>,
    /// The same state in the history, for an export that cannot restart when its view is lost.
    fallback: Option<Moment>,
    output: &'a Output,
}

impl State<'_> {
    /// Reads a part. A past state has no view, so a large change may lock it at any time.
    async fn read<T>(
        self,
        request: impl AsyncFn(Option<ViewId>, Option<Moment>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        match large::outlast(self.output, async || request(self.view, self.moment).await).await {
            Err(Error::ViewNotFound) if self.fallback.is_some() => {
                let past = async || request(None, self.fallback).await;
                let read = large::outlast(self.output, past).await;
                read.map_err(|_| Error::ViewNotFound)
            }
            read => read,
        }
    }
}

impl Export<'_> {
    /// Writes all lines. If the leader changes, a file is restarted, and a stream continues from the history.
    ///
    /// # Errors
    /// If a key of a past state has expired since, unless `skips_expired`. The last line is then missing.
    pub(crate) async fn write(
        &self,
        file: &mut Destination,
        skips_expired: bool,
    ) -> Result<Exported, Failure> {
        let is_file = file.is_file();
        let reading = Reading {
            uses_history: !is_file,
            ..Reading::default()
        };
        let mut lines = Lines {
            export: self,
            file,
            writer: Writer::default(),
        };

        let mut attempt = 1;
        let exported = loop {
            match self.read(&reading, &mut lines).await {
                Err(Failure::Api(Error::ViewNotFound)) if is_file && attempt < ATTEMPTS => {
                    attempt += 1;
                    lines.file.restart().await?;
                }
                read => break read.map_err(explain_lost_state)?,
            }
        };

        if exported.expired > 0 && !skips_expired {
            let keys = counted(exported.expired, "key");
            return Err(refuse(&format!("{keys} whose TTL has passed")));
        }
        lines.file.write_json(lines.writer.finish()?).await?;
        Ok(exported)
    }

    /// Reads the keys once.
    ///
    /// # Errors
    /// [`Error::ViewNotFound`] if the state is gone, as after a change of the leader.
    pub(crate) async fn read(
        &self,
        reading: &Reading,
        receiver: &mut impl Receiver,
    ) -> Result<Exported, Failure> {
        let Self {
            client,
            namespace,
            targets,
            moment,
            output,
            ..
        } = *self;

        let list = |target: &WatchTarget, page| List {
            namespace: namespace.to_owned(),
            prefix: target.prefix().clone(),
            // For a single key, one entry is enough: a key sorts first among those that start with its name.
            limit: u32::from(matches!(target, WatchTarget::Key(_))),
            start: reading.start.clone(),
            keys_only: reading.keys_only,
            page,
            ..List::default()
        };

        let prefix = match targets {
            [only] => &only.prefix()[..],
            _ => &[],
        };

        let (mut target, mut later) = (&targets[0], targets[1..].iter());
        let mut attempt = 1;
        let (opened, mut state, (mut whole, mut read_at)) = loop {
            // Wait until no large change locks the keys.
            for target in targets {
                large::unlocked(&client.namespace(namespace), target.prefix(), output).await?;
            }

            // A past state does not change, so it needs no view.
            let opened = match moment {
                Some(_) => None,
                None => Some(client.read(OpenView, Default::default()).await?),
            };
            let state = State {
                view: opened.as_ref().map(|opened| opened.view),
                opened_at: Instant::now(),
                moment,
                fallback: None,
                output,
            };

            match read_page(client, list(target, None), state).await {
                // A large change may have started just before the view was opened.
                Err(Error::ViewNotFound) if attempt < ATTEMPTS => attempt += 1,
                page => break (opened, state, page?),
            }
        };
        let view = state.view;

        // Pin the revision, so that all further reads see the same state, also if they fall back to the history.
        let revision = opened.map_or(whole.typed.page.revision, |opened| opened.revision);
        let exact = Some(Moment::Revision(revision));
        state.moment = moment.and(exact);
        state.fallback = exact.filter(|_| reading.uses_history);
        receiver.begin(prefix, revision)?;

        let (mut keys, mut expired) = (0, 0);
        loop {
            let page = &whole.typed.page;
            receiver.begin_page(&page.entries, read_at).await?;
            let entries = whole.typed.entries().zip(&whole.elements);
            for ((entry, value_type), elements) in entries {
                if !target.includes(&entry.key) {
                    continue;
                }

                // Omit a key from the history whose TTL has passed. An import would replace the current value with one
                // that expires at once.
                if moment.or(state.fallback).is_some() && entry.ttl == Some(Duration::ZERO) {
                    expired += 1;
                    continue;
                }
                if !receiver.wants(entry) {
                    continue;
                }

                // Pass on the key. The page may already have the elements of a collection; otherwise, read them now.
                let mut is_whole = true;
                if !reading.keys_only && entry.collection().is_some() {
                    if let Some(elements) = elements {
                        receiver.collection(entry, None)?;
                        for element in elements {
                            receiver.element(element)?;
                        }
                    } else {
                        let read = ReadElements::new(namespace, entry.key.clone());
                        is_whole = read_collection(client, entry, read, state, receiver).await?;
                    }
                } else {
                    receiver.entry(entry, value_type)?;
                }

                if !reading.keys_only && entry.bloom.is_some() {
                    let blocks = ReadBlocks {
                        namespace: namespace.to_owned(),
                        key: entry.key.clone(),
                        after: None,
                        view,
                    };
                    read_blocks(client, blocks, state, receiver).await?;
                }

                receiver.end_key(entry, is_whole);
                keys += u64::from(is_whole);
                expired += u64::from(!is_whole);
            }

            // Continue with the next page of a prefix, or else with the next target.
            let is_prefix = matches!(target, WatchTarget::Prefix(_));
            let next = whole.typed.page.next.filter(|_| is_prefix);
            if next.is_none() {
                let Some(following) = later.next() else { break };
                target = following;
            }

            // The next page is read while this one is written.
            let next = read_page(client, list(target, next), state);
            let (written, next) = tokio::join!(receiver.flush(), next);
            written?;
            (whole, read_at) = next?;
            (self.progress)(keys);
        }

        if let Some(view) = view {
            // Ignore a failure, because the leader also closes a view that nobody uses.
            let _ = client.read(CloseView { view }, Default::default()).await;
        }

        Ok(Exported {
            keys,
            revision,
            // The current state lacks nothing if a key expires while it is read.
            expired: moment.map_or(0, |_| expired),
        })
    }
}

/// Returns the error for keys that a result cannot hold, such as `key NAME: REASON`.
pub(crate) fn refuse(unfit: &str) -> Failure {
    Failure::new(Exit::ERROR, "key_refused", format!("cannot use {unfit}"))
        .with_hint("add --skip-unfit to go on without such keys")
}

/// Words the failure of an export that has lost its revision, and passes on any other.
pub(crate) fn explain_lost_state(failure: Failure) -> Failure {
    match failure {
        Failure::Api(Error::ViewNotFound) => failure
            .retold(
                "the export is incomplete: the leader changed, or the reader was too slow".into(),
            )
            .with_hint(
                "wait until the cluster is stable, or export to a file, which restarts on its own",
            ),
        other => other,
    }
}

/// Returns a page, and the time from which its TTLs count.
async fn read_page(
    client: &Client,
    list: List,
    state: State<'_>,
) -> Result<(WholePage, Instant), Error> {
    let read = async |view, moment| {
        let list = List {
            view,
            ..list.clone()
        };
        let page = client.list_whole(list, moment).await?;
        Ok((page, view.map_or_else(Instant::now, |_| state.opened_at)))
    };
    state.read(read).await
}

/// Passes on a collection with its elements, and the keys before it. Returns false if it has expired.
async fn read_collection(
    client: &Client,
    entry: &Entry,
    mut read: ReadElements,
    state: State<'_>,
    receiver: &mut impl Receiver,
) -> Result<bool, Failure> {
    let mut reads_groups = false;
    loop {
        let request = async |view, moment| {
            let mut read = read.clone();
            read.view = view;
            if reads_groups {
                let read = (read, Rows::All);
                return client.groups(read, moment, Default::default()).await;
            }
            Ok(*state::read(client, read, moment, Default::default()).await?)
        };
        let page = state.read(request).await?;

        // The key has expired. It still counts as whole if only its consumer groups were left to read.
        if page.entry.is_none() {
            return Ok(reads_groups);
        }

        // The first page of elements starts the collection.
        if read.page.is_none() && !reads_groups {
            receiver.collection(entry, page.last_id)?;
        }
        for element in &page.elements {
            receiver.element(element)?;
        }
        receiver.flush().await?;

        read.page = page.next;
        // The consumer groups of a stream follow its items, and only a stream has a `last_id`. So after the last page,
        // a stream sets `reads_groups` and starts again. It ends if the flag was already set.
        if read.page.is_none()
            && (page.last_id.is_none() || std::mem::replace(&mut reads_groups, true))
        {
            return Ok(true);
        }
    }
}

/// Passes on the blocks of a Bloom filter, and the keys before them.
async fn read_blocks(
    client: &Client,
    mut blocks: ReadBlocks,
    state: State<'_>,
    receiver: &mut impl Receiver,
) -> Result<(), Failure> {
    loop {
        let read = async |view, moment| {
            let blocks = ReadBlocks {
                view,
                ..blocks.clone()
            };
            state::read(client, blocks, moment, Default::default()).await
        };
        let page = state.read(read).await?;
        let Some(last) = page.last() else {
            return Ok(());
        };
        blocks.after = Some((last.layer, last.block));
        for block in &page {
            receiver.block(block)?;
        }
        receiver.flush().await?;
    }
}
