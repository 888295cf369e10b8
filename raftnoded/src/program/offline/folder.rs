//! Folders with backups and logs, in external storage or on this machine.

use std::{collections::BTreeSet, fs, io::Read, path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use common::{snapshot::SnapshotReader, types::BackupFile};
use futures::{StreamExt, executor::block_on_stream, stream};
use raftnoded_base::process::failure::{Failure, SETTINGS};
use tokio::runtime::{Builder, Runtime};
use tokio_util::{io::SyncIoBridge, task::AbortOnDropHandle};

use super::source::{Source, unusable};
use crate::backup::{
    self, Archive, Catalog, Folders, Storage, StorageError,
    log::{self, LogContent, LogFile},
};

/// How long a failed request to the storage is repeated.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// The most log files that are read ahead, and their size. Most are small, so their round trips would limit a replay.
const READ_AHEAD: u64 = 8;
const READ_AHEAD_BYTES: u64 = 24 << 20;

/// The bytes of a backup that have its header, unless the cluster has hundreds of members.
const HEADER_BYTES: u64 = 64 << 10;

/// A folder that may have backups.
#[derive(Clone)]
pub(crate) struct Folder {
    pub(crate) url: String,
    storage: Storage,
    runtime: Arc<Runtime>,
}

impl Folder {
    /// Opens a path or a URL, without reading it.
    pub(crate) fn open(place: &str) -> Result<Self, Failure> {
        let url = match place.contains("://") {
            true => place.trim_end_matches('/').to_owned(),
            false => {
                let path = fs::canonicalize(place);
                let path = path.map_err(Failure::io("find", Path::new(place)))?;
                format!("file://{}", path.display())
            }
        };
        // The thread that waits for a file does not run its requests.
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build();
        let storage = Storage::open(&url, Folders::Any, RETRY_TIMEOUT);
        Ok(Self {
            storage: storage.map_err(|error| Failure::new(SETTINGS, error))?,
            runtime: Arc::new(runtime.map_err(|error| Failure::new(1, error))?),
            url,
        })
    }

    /// Lists this folder and those in it.
    pub(crate) fn catalog(&self) -> Result<Catalog, Failure> {
        self.wait_for(self.storage.catalog(&self.url))
    }

    /// Lists the backups in this folder, and their log.
    pub(super) fn archive(&self) -> Result<Archive, Failure> {
        self.wait_for(self.storage.archive())
    }

    /// Returns the clusters that have a folder in this one.
    pub(super) fn clusters(&self) -> Result<BTreeSet<u128>, Failure> {
        self.wait_for(self.storage.clusters())
    }

    fn wait_for<T>(
        &self,
        request: impl Future<Output = Result<T, StorageError>>,
    ) -> Result<T, Failure> {
        let result = self.runtime.block_on(request);
        result.map_err(|error| unusable(&self.url, &error))
    }

    /// Returns a folder that a [catalog](Self::catalog) of this one names.
    pub(super) fn at(&self, url: &str) -> Self {
        let below = url.strip_prefix(&self.url).unwrap_or_default();
        Self {
            url: url.to_owned(),
            storage: self.storage.folder(below),
            runtime: Arc::clone(&self.runtime),
        }
    }

    /// Returns the folder above the cluster of this schedule.
    pub(super) fn above_cluster(&self) -> Option<Self> {
        let url = self.url.rsplitn(3, '/').nth(2)?;
        Some(Self {
            url: url.to_owned(),
            storage: Storage::open(&format!("{url}/"), Folders::Any, Duration::ZERO).ok()?,
            runtime: Arc::clone(&self.runtime),
        })
    }

    /// Returns the backup with this name.
    pub(crate) fn source(&self, name: &str) -> Source {
        Source::Stored {
            url: format!("{}/{name}", self.url),
            folder: self.clone(),
            name: name.to_owned(),
            verified: None,
        }
    }

    /// Opens a backup at its beginning.
    pub(super) fn read(&self, name: &str) -> Result<impl Read + use<>, StorageError> {
        let file = self.runtime.block_on(self.storage.read(name))?;
        Ok(SyncIoBridge::new_with_handle(
            file,
            self.runtime.handle().clone(),
        ))
    }

    /// Returns the id of the cluster that the URL of a schedule names.
    pub(super) fn cluster_id(&self) -> Option<u128> {
        backup::cluster_id(self.url.rsplit('/').nth(1)?)
    }

    /// Returns the clusters in the headers of some backups in this folder. It skips those that it cannot read.
    pub(super) fn clusters_of(&self, backups: &[BackupFile]) -> Vec<u128> {
        let reads = stream::iter(backups).map(async |backup| {
            let start = self.storage.read_start(backup, HEADER_BYTES).await.ok()?;
            Some(SnapshotReader::new(&start[..]).ok()?.header().cluster_id)
        });
        let ids = reads.buffered(READ_AHEAD as usize).collect::<Vec<_>>();
        self.runtime.block_on(ids).into_iter().flatten().collect()
    }

    /// Returns the cluster of a backup, if that is not the one that the URL of this schedule names.
    pub(super) fn foreign_cluster_of(&self, backup: &BackupFile) -> Option<u128> {
        let expected = self.cluster_id()?;
        let found = self.clusters_of(std::slice::from_ref(backup)).pop()?;
        (found != expected).then_some(found)
    }

    /// Returns the URL of a log file.
    pub(super) fn url_of(&self, file: &LogFile) -> String {
        format!("{}/{}/{}", self.url, log::FOLDER, file.name())
    }

    /// Returns the content of each log file, or why it cannot be read.
    pub(super) fn read_log<'a>(
        &'a self,
        files: &'a [&'a LogFile],
    ) -> impl Iterator<Item = Result<LogContent, String>> + 'a {
        let files = files.iter().map(|&file| (self, file)).collect();
        read_ahead(files, |file, bytes| LogContent::decode(file, &bytes))
    }
}

/// Reads and decodes log files on another thread, while the caller works on the earlier ones.
pub(super) fn read_ahead<'a, T: Send + 'static>(
    files: Vec<(&'a Folder, &'a LogFile)>,
    decode: fn(&LogFile, Bytes) -> Result<T, String>,
) -> impl Iterator<Item = Result<T, String>> + 'a {
    let largest = files.iter().map(|(_, file)| file.bytes).fold(1, u64::max);
    let ahead = (READ_AHEAD_BYTES / largest).clamp(2, READ_AHEAD);

    let reads = stream::iter(files).map(move |(folder, file)| {
        let (storage, file) = (folder.storage.clone(), file.clone());
        AbortOnDropHandle::new(folder.runtime.spawn(async move {
            let bytes = storage.read_log(&file).await;
            decode(&file, bytes.map_err(|error| error.to_string())?)
        }))
    });

    let reads = block_on_stream(reads.buffered(ahead as usize));
    reads.map(|read| read.unwrap_or_else(|error| Err(error.to_string())))
}

/// The files of one schedule, and their place.
pub(super) struct Schedule {
    pub(super) folder: Folder,
    pub(super) files: Archive,
}
