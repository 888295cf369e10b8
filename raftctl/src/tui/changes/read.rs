//! Reads the recent changes of one namespace, with a bounded number of requests.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use bytes::Bytes;
use common::{
    Client, Error,
    client::{Start, WatchItem, WatchOptions},
    types::{Cursor, Entry, Event, EventKind, Revision, WatchTarget},
};

use super::rounds::Source;
use crate::{
    operations::state::first_keys,
    tui::requests::{read_anywhere, read_query},
};

/// A namespace that a large change has locked delays the others by no more than this.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The most changes that are read from a history, and the least.
const MAX_CHANGES: u64 = 100;
const MIN_CHANGES: u64 = 4;

/// A member reads the values that it omits, so a request should cover no more than this.
const MAX_BYTES: u64 = 4 << 20;

/// The most keys of a namespace that is listed.
const MAX_LISTED: u32 = 1000;

/// How many revisions a watch goes back. Its reply has the oldest changes, so each full one narrows the next.
const WINDOWS: [u64; 8] = [10_000, 300, 30, 12, 6, 4, 2, 1];

/// The most watches that look for expiries with one prefix.
const EXPIRY_WATCHES: usize = 4;

/// Returns the latest changes, newest first. A change that only its entry shows has the date 0.
pub(crate) async fn latest(client: Client, source: Source) -> Result<Vec<Event>, Error> {
    let client = client.with_timeout(TIMEOUT);
    let mut all = Vec::new();
    for prefix in &source.prefixes {
        let is_first = source.since.is_none();
        // For a prefix, a member may have to search the whole history.
        let kept = match is_first || prefix.is_empty() {
            true => from_history(&client, &source, prefix).await?,
            false => None,
        };
        let changes = match kept {
            Some(changes) => changes,
            None => from_memory(&client, &source, prefix).await?,
        };
        let changed: BTreeSet<Bytes> = changes.iter().map(|it| it.key.clone()).collect();
        all.extend(changes);
        if is_first {
            let entries = entries(&client, &source, prefix).await?.into_iter();
            let others = entries.filter(|it| !changed.contains(&it.key));
            all.extend(others.map(last_write));
        }
    }
    Ok(all)
}

/// Returns the end of the history, unless there is none.
async fn from_history(
    client: &Client,
    source: &Source,
    prefix: &Bytes,
) -> Result<Option<Vec<Event>>, Error> {
    let info = &source.info;
    let average = info.bytes / info.keys.max(1);
    let limit = (MAX_BYTES / average.max(1)).clamp(MIN_CHANGES, MAX_CHANGES);
    let page = |client: Client, consistency| {
        let request = client.namespace(&info.name).history(prefix.clone());
        let request = request.limit(limit as u32).consistency(consistency);
        request.into_future()
    };
    match read_anywhere(client.clone(), page).await {
        Ok(page) => Ok(Some(page.changes.into_iter().map(|it| it.event).collect())),
        Err(Error::NoHistory { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the latest changes that a member keeps for watches.
async fn from_memory(
    client: &Client,
    source: &Source,
    prefix: &Bytes,
) -> Result<Vec<Event>, Error> {
    let (mut all, mut from) = (Vec::new(), source.unread());
    for window in WINDOWS {
        from = from.max(source.commit.saturating_sub(window - 1));
        let replay = replay(client, source, prefix, from).await?;
        all.extend(replay.events);
        from = replay.next;
        if from > source.commit {
            break;
        }
    }
    all.reverse();
    Ok(all)
}

/// Returns all entries of a small namespace. They show the writes that are older than its history.
async fn entries(client: &Client, source: &Source, prefix: &Bytes) -> Result<Vec<Entry>, Error> {
    if source.info.keys > MAX_LISTED.into() || source.info.bytes > MAX_BYTES {
        return Ok(Vec::new());
    }
    let list = first_keys(&source.info.name, prefix.clone(), MAX_LISTED);
    let page = read_query(client, list).await?;
    // The first keys of many need not be the latest.
    Ok(match page.next {
        None => page.entries,
        Some(_) => Vec::new(),
    })
}

fn last_write(entry: Entry) -> Event {
    Event {
        kind: match entry.collection().is_some() || entry.bloom.is_some() {
            true => EventKind::Change,
            false => EventKind::Put,
        },
        key: entry.key,
        revision: entry.revision,
        at_ms: 0,
        value: Bytes::new(),
        size: entry.size,
        version: entry.version,
        create_revision: entry.create_revision,
        previous: None,
    }
}

/// The effects of some `expire` entries on a namespace.
#[derive(Debug, Default)]
pub(crate) struct Expired {
    /// The first key that each has removed, if it has.
    pub(crate) keys: Vec<(Revision, Bytes)>,
    /// The revisions that could not be read.
    pub(crate) unknown: Vec<Range<Revision>>,
}

/// Finds the keys that the entries at `indexes` have removed, and those after `log_end`. `indexes` is in order.
pub(crate) async fn expired(
    client: Client,
    source: Source,
    indexes: Vec<Revision>,
    log_end: Revision,
) -> Result<Expired, Error> {
    let client = client.with_timeout(TIMEOUT);
    // This skips the changes between two such entries, which may be many.
    let next_wanted = |from: Revision| {
        let listed = indexes.iter().copied().find(|index| *index >= from);
        listed.unwrap_or(from.max(log_end.saturating_add(1)))
    };
    let mut expired = Expired::default();
    for prefix in &source.prefixes {
        let mut from = next_wanted(source.unread());
        for _ in 0..EXPIRY_WATCHES {
            let replay = replay(&client, &source, prefix, from).await?;
            expired.unknown.extend(replay.lost);
            let events = replay.events.into_iter();
            let expiries = events.filter(|it| it.kind == EventKind::Expire);
            expired
                .keys
                .extend(expiries.map(|it| (it.revision, it.key)));
            from = next_wanted(replay.next);
            if from > source.commit {
                break;
            }
        }
        if from <= source.commit {
            expired.unknown.push(from..source.commit.saturating_add(1));
        }
    }
    expired.keys.dedup_by_key(|(revision, _)| *revision);
    Ok(expired)
}

impl Source {
    /// Returns the first revision that may have unknown changes.
    fn unread(&self) -> Revision {
        let unread = self.since.unwrap_or(0).saturating_add(1);
        unread.max(self.info.create_revision)
    }
}

/// One reply to a watch.
struct Replay {
    /// The oldest first.
    events: Vec<Event>,
    /// The revisions that no member has any more.
    lost: Option<Range<Revision>>,
    /// The revision after the events. The rest of a very large one is skipped.
    next: Revision,
}

/// Reads the changes from a revision on, and does not wait for more.
async fn replay(
    client: &Client,
    source: &Source,
    prefix: &Bytes,
    from: Revision,
) -> Result<Replay, Error> {
    let mut watch = client.watch(WatchOptions {
        namespace: source.info.name.clone(),
        target: WatchTarget::Prefix(prefix.clone()),
        start: Start::At(Cursor::at(from)),
        previous: false,
        keys_only: true,
        resync: false,
    });

    // If the start is compacted, report the gap, so that the caller can continue at the oldest revision.
    if let Err(error) = watch.reach().await {
        let Error::Compacted { oldest } = error else {
            return Err(error);
        };
        return Ok(Replay {
            events: Vec::new(),
            lost: Some(from..oldest),
            next: oldest,
        });
    }

    let items = std::iter::from_fn(|| watch.next_ready());
    let events = Vec::from_iter(items.filter_map(|item| match item {
        WatchItem::Event(event) => Some(event),
        _ => None,
    }));

    // `seen` is above zero if the reply has ended within a revision. Skip the rest of that revision.
    let cursor = watch.cursor().unwrap_or(Cursor::at(from));
    let next = cursor.revision.saturating_add((cursor.seen > 0).into());

    // An empty reply that does not cover the commit index comes from a member that lags. It does not prove that nothing
    // has changed, so return an error.
    if events.is_empty() && next <= source.commit {
        let reason = "a member has not applied the latest changes".to_owned();
        return Err(Error::Unreachable { reason });
    }

    Ok(Replay {
        events,
        lost: None,
        next,
    })
}
