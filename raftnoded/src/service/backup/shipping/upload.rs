//! Lists and uploads the log on request. Any member can do that, because all have the same applied entries.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use bytes::Bytes;
use common::{
    Error,
    protocol::{ShipLog, ShipTask, Shipped},
};
use parking_lot::Mutex;
use raftnoded_base::limits::BATCH_BYTES;
use raftnoded_state::state_machine::{FormatError, Proposal};
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    backup::{
        Archive, Storage,
        log::{LogFile, LogWriter},
    },
    service::{
        backup::{
            state::hash_at,
            storages::{SHORT_RETRY_TIMEOUT, Storages, is_local},
        },
        context::{internal, replica::Replica},
    },
};

/// The size at which a file ends.
pub(super) const FILE_BYTES: usize = 8 << 20;

/// How long a follower may take to apply the entries that the leader has named.
const CATCH_UP: Duration = Duration::from_secs(1);

/// The most requests to one folder at a time. Each one that hangs blocks a thread, and cannot be cancelled.
const FOLDER_REQUESTS: usize = 3;

/// The access of this member to the storage of one schedule.
struct Link {
    /// The connection to cloud storage. A folder is opened for each request, because a write would create one that has
    /// vanished.
    cloud: OnceLock<Storage>,
    folder_requests: Arc<Semaphore>,
}

/// The links by the name and the URL of their schedule.
#[derive(Default)]
struct Links(Mutex<BTreeMap<(String, String), Arc<Link>>>);

impl Links {
    fn get(&self, request: &ShipLog) -> Arc<Link> {
        let key = (request.schedule.clone(), request.url.clone());
        let new = || {
            Arc::new(Link {
                cloud: OnceLock::new(),
                folder_requests: Arc::new(Semaphore::new(FOLDER_REQUESTS)),
            })
        };
        Arc::clone(self.0.lock().entry(key).or_insert_with(new))
    }
}

/// Lists and continues stored logs from this member.
pub(crate) struct Uploader {
    replica: Arc<Replica>,
    storages: Arc<Storages>,
    links: Links,
}

impl Uploader {
    pub(crate) fn new(replica: &Arc<Replica>, storages: &Arc<Storages>) -> Arc<Self> {
        Arc::new(Self {
            replica: Arc::clone(replica),
            storages: Arc::clone(storages),
            links: Links::default(),
        })
    }

    /// Closes the unused links of former schedules. `exists` gets the name and the URL of a schedule.
    pub(super) fn retain_links(&self, exists: impl Fn(&str, &str) -> bool) {
        let mut links = self.links.0.lock();
        links.retain(|(name, url), link| Arc::strong_count(link) > 1 || exists(name, url));
    }

    /// Lists or continues a stored log.
    pub(crate) async fn ship_log(self: &Arc<Self>, request: ShipLog) -> Result<Shipped, Error> {
        if request.cluster != self.replica.cluster_id {
            return Err(failed("the member belongs to another cluster"));
        }

        let (uploader, link) = (Arc::clone(self), self.links.get(&request));
        let folder_requests = is_local(&request.url).then(|| Arc::clone(&link.folder_requests));
        let shipping = async move { uploader.ship_through(&link, &request).await };

        // The work has its own task, because `object_store` panics at some replies and credentials.
        let Some(folder_requests) = folder_requests else {
            let task = AbortOnDropHandle::new(common::task::spawn(shipping));
            return task.await.map_err(internal)?;
        };

        // This task outlives a caller that gives up, so that its request still counts.
        let permit = folder_requests.try_acquire_owned();
        let permit = permit.map_err(|_| failed("the folder does not respond"))?;
        let task = common::task::spawn(async move {
            let _permit = permit;
            shipping.await
        });
        task.await.map_err(internal)?
    }

    async fn ship_through(&self, link: &Link, request: &ShipLog) -> Result<Shipped, Error> {
        let storage = match link.cloud.get() {
            Some(storage) => storage.clone(),
            None => {
                let opened = self
                    .storages
                    .open_cluster(&request.url, SHORT_RETRY_TIMEOUT);
                opened.await?.folder(&request.schedule)
            }
        };
        if !storage.is_local() {
            link.cloud.get_or_init(|| storage.clone());
        }

        // Only a folder can turn into another one between two listings, and to ask it costs nothing.
        let checks_base = storage.is_local() || matches!(request.task, ShipTask::List { .. });
        if let Some(base) = request.base.as_ref().filter(|_| checks_base)
            && !storage.has(base).await?
        {
            return Ok(Shipped::NoBase);
        }

        match request.task {
            ShipTask::List { since } => {
                let base = request.base.as_ref().map(|base| base.revision);
                list(&storage, since, base).await
            }
            ShipTask::Upload { first, last } => self.upload(&storage, first, last).await,
        }
    }

    /// Uploads one file, with the entries from `first` to at most `last`.
    async fn upload(&self, storage: &Storage, first: u64, last: u64) -> Result<Shipped, Error> {
        let consensus = &self.replica.consensus;
        let clock = consensus.clock();

        // Only applied entries are certain to stay in the log.
        consensus
            .wait_for_applied(last, Instant::now() + CATCH_UP)
            .await;
        let last = last.min(consensus.applied());
        if last < first {
            return Err(failed("the member is too far behind the leader"));
        }

        let Some(encoded) = encode(&self.replica, first, last).await.map_err(failed)? else {
            // The leader gives these entries up. It must not do so in an outage, which another member could bridge.
            storage.test_access(&self.storages.test_file()).await?;
            return Ok(Shipped::Purged);
        };
        storage.write_log(&encoded.file, encoded.chunks).await?;

        Ok(Shipped::Uploaded {
            last: encoded.file.last,
            age: Duration::from_millis(clock.saturating_sub(encoded.clock)),
        })
    }
}

/// Finds the end of the log that has begun at `since`, and has a base at a revision.
async fn list(storage: &Storage, since: u64, base: Option<u64>) -> Result<Shipped, Error> {
    // The log before the base may have many files, and matters only if none follows.
    let mut from = base.unwrap_or(since);
    let mut files = storage.list_log(from).await?;
    if files.is_empty() && from > since {
        from = since;
        files = storage.list_log(from).await?;
    }

    let newest = files.iter().max_by_key(|file| file.last).map(LogFile::name);
    let tail = Archive::new(Vec::new(), files).tail(from);
    Ok(Shipped::Listed { tail, newest })
}

/// A log file that is ready for its upload.
struct Encoded {
    file: LogFile,
    chunks: Vec<Bytes>,
    /// The clock of the cluster at its last command.
    clock: u64,
}

/// Encodes a file with the entries from `first` to at most `last`. Returns `None` if the log lacks `first`.
async fn encode(replica: &Replica, first: u64, last: u64) -> Result<Option<Encoded>, String> {
    let (consensus, describe) = (&replica.consensus, |error: FormatError| error.to_string());
    let previous = hash_at(replica, first.saturating_sub(1)).await?;
    let mut writer = LogWriter::new(replica.cluster_id, previous).map_err(describe)?;

    let (mut next, mut last_command) = (first, None);
    while next <= last && writer.bytes() < FILE_BYTES {
        let entries = consensus.log().read_raw(next, last + 1, BATCH_BYTES).await;
        let entries = entries.map_err(|error| format!("cannot read the log: {error}"))?;
        if entries.is_empty() {
            break;
        }

        next += entries.len() as u64;
        let command = entries.iter().rev().find_map(|entry| entry.command());
        last_command = command.cloned().or(last_command);
        for entry in entries {
            writer.push(entry).map_err(describe)?;
        }
        // Recent entries come from memory, so nothing above has let other tasks run.
        tokio::task::yield_now().await;
    }

    // Elections and changes of the members have no time.
    let (clock, date) = match last_command.map(|command| Proposal::decode_sharing(&command)) {
        Some(Ok(proposal)) => (proposal.now, proposal.date),
        _ => (consensus.clock(), consensus.date().millis()),
    };
    let finished = writer.finish(date).map_err(describe)?;
    Ok(finished.map(|(file, chunks)| Encoded {
        file,
        chunks,
        clock,
    }))
}

fn failed(reason: impl Into<String>) -> Error {
    Error::StorageFailed {
        reason: reason.into(),
    }
}
