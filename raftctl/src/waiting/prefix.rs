//! Reads all keys with a prefix at one revision, and again after each set of changes.
//!
//! A watch only tells when to read. So a reader never sees half of a transaction, and it cannot miss a change
//! during an outage. The keys are held in memory, up to [`MAX_BYTES`].

use std::time::Duration;

use bytes::Bytes;
use common::{
    Client, Error, HyperLogLog,
    client::{Start, WatchItem},
    types::{
        CloseView, Cursor, Entry, EventKind, List, Moment, OpenView, Revision, ValueType, ViewId,
        WatchTarget,
    },
};
use futures::{Stream, stream};
use tokio::time::{sleep, timeout};

use super::{
    follow::{Outage, trigger},
    large,
};
use crate::output::{Exit, Failure, Output, command, hint, text::size};

/// The maximum memory for the keys.
pub(crate) const MAX_BYTES: u64 = 256 << 20;

/// How often a read starts if the leader changes.
const ATTEMPTS: u32 = 10;

/// A set of changes ends after this time without a change.
const QUIET: Duration = Duration::from_millis(500);

/// A set of changes ends after this time, even if changes continue.
const LONGEST_SET: Duration = Duration::from_secs(5);

/// The pause after a failed request.
const PAUSE: Duration = Duration::from_secs(1);

/// The keys with a prefix at one revision.
#[derive(Default)]
pub(crate) struct State {
    pub(crate) entries: Vec<Entry>,
    /// The type of each entry.
    pub(crate) types: Vec<Option<ValueType>>,
    pub(crate) revision: Revision,
}

impl State {
    /// Returns the entry of a key, and its type.
    pub(crate) fn get(&self, key: &[u8]) -> Option<(&Entry, Option<ValueType>)> {
        let index = self.entries.binary_search_by_key(&key, |it| &it.key).ok()?;
        Some((&self.entries[index], *self.types.get(index)?))
    }
}

/// Whether a key is neither a sketch nor a collection.
pub(crate) fn is_plain(entry: &Entry) -> bool {
    entry.bloom.is_none()
        && entry.collection().is_none()
        && HyperLogLog::parse(&entry.value).is_none()
}

/// A prefix in a namespace.
pub(crate) struct Prefix {
    pub(crate) client: Client,
    pub(crate) namespace: String,
    pub(crate) prefix: Bytes,
}

impl Prefix {
    /// Reads the current state, or a past one. It waits for a large change of the keys.
    ///
    /// # Errors
    /// If a request fails, or the keys are too large.
    pub(crate) async fn read(
        &self,
        moment: Option<Moment>,
        output: &Output,
    ) -> Result<State, Failure> {
        let mut attempt = 1;
        loop {
            let read = match moment {
                Some(_) => self.read_pages(None, moment, output).await,
                None => self.read_in_view(output).await,
            };
            match read {
                Err(Failure::Api(Error::ViewNotFound)) if attempt < ATTEMPTS => attempt += 1,
                read => return read,
            }
        }
    }

    async fn read_in_view(&self, output: &Output) -> Result<State, Failure> {
        let space = self.client.namespace(&self.namespace);
        large::unlocked(&space, &self.prefix, output).await?;
        let opened = self.client.read(OpenView, Default::default()).await?;
        let (view, revision) = (opened.view, opened.revision);
        let read = self.read_pages(Some(view), None, output).await;
        // The leader also closes a view that nobody uses.
        let close = self.client.read(CloseView { view }, Default::default());
        let _ = close.await;
        read.map(|state| State { revision, ..state })
    }

    async fn read_pages(
        &self,
        view: Option<ViewId>,
        mut moment: Option<Moment>,
        output: &Output,
    ) -> Result<State, Failure> {
        let mut list = List {
            namespace: self.namespace.clone(),
            prefix: self.prefix.clone(),
            view,
            ..List::default()
        };
        let (mut entries, mut types, mut bytes) = (Vec::new(), Vec::new(), 0);

        loop {
            let read = async || {
                self.client
                    .list_typed(list.clone(), moment, Default::default())
                    .await
            };
            let typed = large::outlast(output, read).await?;
            types.extend(typed.types);
            let page = typed.page;
            let revision = page.revision;

            // If a moment is given, read all further pages at the revision of this one.
            moment = moment.and(Some(Moment::Revision(revision)));

            // Collect the entries, and count their memory against the limit.
            for entry in page.entries {
                bytes += (size_of::<Entry>() + entry.key.len() + entry.value.len()) as u64;
                entries.push(entry);
            }
            if bytes > MAX_BYTES {
                let message = format!("the keys need more than {} of memory", size(MAX_BYTES));
                let hint = hint![
                    "choose a longer prefix; ",
                    command("export NS"),
                    " without --format has no limit"
                ];
                return Err(Failure::new(Exit::LIMIT, "too_large", message).with_hint(hint));
            }

            list.page = page.next;
            if list.page.is_none() {
                return Ok(State {
                    entries,
                    types,
                    revision,
                });
            }
        }
    }

    /// Returns the state after each set of changes that follows a revision. A state may equal the one before.
    ///
    /// The stream never ends. It waits during an outage, and tries again after it has returned an error.
    pub(crate) fn states<'a>(
        &'a self,
        after: Revision,
        output: &'a Output,
    ) -> impl Stream<Item = Result<State, Failure>> + 'a {
        let outage = Outage::new("the watch", output);
        stream::unfold(
            (Some(after), outage),
            move |(after, mut outage)| async move {
                let next = self.next_state(after, &mut outage).await;
                let after = next.as_ref().ok().map(|state| state.revision);
                Some((next, (after, outage)))
            },
        )
    }

    /// `after` is `None` if the last read has failed.
    async fn next_state(
        &self,
        after: Option<Revision>,
        outage: &mut Outage<'_>,
    ) -> Result<State, Failure> {
        let mut changed = match after {
            Some(revision) => self.changed(revision).await.map_err(Failure::from),
            None => {
                sleep(PAUSE).await;
                Ok(())
            }
        };
        loop {
            let read = match changed {
                Ok(()) => self.read(None, outage.output).await,
                Err(failure) => Err(failure),
            };
            match read {
                Err(Failure::Api(error)) if error.is_retryable() => outage.note(&error),
                Err(failure) => return Err(failure),
                Ok(state) => {
                    outage.over();
                    return Ok(state);
                }
            }
            sleep(PAUSE).await;
            changed = Ok(());
        }
    }

    /// Waits for the end of the first set of changes after a revision.
    async fn changed(&self, after: Revision) -> Result<(), Error> {
        let target = WatchTarget::Prefix(self.prefix.clone());
        let start = Start::At(Cursor::at(after + 1));
        let mut watch = trigger(&self.client, &self.namespace, target, start);
        let mut change = async || loop {
            match watch.next().await {
                // Sketches and collections change all the time, and are no configuration.
                Ok(WatchItem::Event(event)) if event.kind == EventKind::Change => {}
                item => return item.map(drop),
            }
        };
        change().await?;
        let rest = async { while let Ok(Ok(())) = timeout(QUIET, change()).await {} };
        let _ = timeout(LONGEST_SET, rest).await;
        Ok(())
    }
}
