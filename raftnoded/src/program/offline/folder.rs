//! Folders with backups and logs, in external storage or on this machine.

use std::{collections::BTreeMap, fs, path::Path, sync::Arc, time::Duration};

use common::types::{BackupFile, RestorablePeriod};
use futures::{StreamExt, stream};
use tokio::runtime::{Builder, Runtime};
use tokio_util::task::AbortOnDropHandle;

use super::source::{Source, unusable};
use crate::{
    backup::{
        Folders, Storage, is_base, is_cluster,
        log::{self, LogContent, LogFile},
    },
    process::failure::{Failure, SETTINGS},
};

/// How long a failed request to the storage is repeated.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// The most log files that are read ahead, and their size. Most are small, so their round trips would limit a replay.
const READ_AHEAD: u64 = 8;
const READ_AHEAD_BYTES: u64 = 24 << 20;

/// A folder that may have backups.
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

    /// Lists this folder and those in it. Omits the ones without a backup. The logs are not listed yet.
    pub(crate) fn schedules(&self) -> Result<Vec<Schedule>, Failure> {
        let found = self.runtime.block_on(self.storage.search());
        let mut backups = BTreeMap::<_, Vec<_>>::new();
        for (path, file) in found.map_err(|error| unusable(&self.url, &error))? {
            backups.entry(path).or_default().push(file);
        }
        let schedules = backups.into_iter().map(|(path, backups)| {
            let cluster = path.split('/').find(|name| is_cluster(name));
            Schedule {
                folder: self.below(&path),
                cluster: cluster.map(str::to_owned),
                backups,
                log: Vec::new(),
            }
        });
        Ok(schedules.collect())
    }

    fn below(&self, path: &str) -> Self {
        let separator = if path.is_empty() { "" } else { "/" };
        Self {
            url: format!("{}{separator}{path}", self.url),
            storage: self.storage.folder(path),
            runtime: Arc::clone(&self.runtime),
        }
    }

    /// Returns the backup with this name.
    pub(crate) fn source(&self, name: &str) -> Source {
        Source::Stored {
            url: format!("{}/{name}", self.url),
            storage: self.storage.clone(),
            name: name.to_owned(),
            runtime: Arc::clone(&self.runtime),
        }
    }

    /// Returns the id of the cluster that the URL of a schedule names.
    pub(super) fn cluster_id(&self) -> Option<u128> {
        let name = self.url.rsplit('/').nth(1).filter(|it| is_cluster(it))?;
        u128::from_str_radix(name, 16).ok()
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
        let reads = stream::iter(files).map(|&file| {
            let (storage, file) = (self.storage.clone(), file.clone());
            AbortOnDropHandle::new(self.runtime.spawn(async move {
                let bytes = storage.read_log(&file).await;
                LogContent::decode(&file, &bytes.map_err(|error| error.to_string())?)
            }))
        });
        let largest = files.iter().map(|file| file.bytes).fold(1, u64::max);
        let ahead = (READ_AHEAD_BYTES / largest).clamp(2, READ_AHEAD);
        let mut reads = reads.buffered(ahead as usize);
        std::iter::from_fn(move || {
            let read = self.runtime.block_on(reads.next())?;
            Some(read.unwrap_or_else(|error| Err(error.to_string())))
        })
    }
}

/// The files of one schedule.
pub(crate) struct Schedule {
    pub(crate) folder: Folder,
    /// The folder of its cluster, if that is below the listed one.
    pub(super) cluster: Option<String>,
    /// Newest first.
    pub(crate) backups: Vec<BackupFile>,
    /// Sorted by the first index.
    pub(super) log: Vec<LogFile>,
}

impl Schedule {
    /// Adds the files of its log.
    pub(crate) fn with_log(self) -> Result<Self, Failure> {
        let folder = &self.folder;
        let log = folder.runtime.block_on(folder.storage.list_log(0));
        let log = log.map_err(|error| unusable(&folder.url, &error))?;
        Ok(Self { log, ..self })
    }

    /// Returns the backups on which the log can be replayed, newest first.
    pub(super) fn bases(&self) -> impl Iterator<Item = &BackupFile> {
        self.backups.iter().filter(|file| is_base(&file.name))
    }

    /// Returns the last revision in its bases and their log, unless it has no base.
    pub(super) fn end(&self) -> Option<u64> {
        let base = self.bases().next()?.revision;
        Some(self.log.iter().map(|file| file.last).fold(base, u64::max))
    }

    /// Returns the periods that can be restored, newest first.
    pub(crate) fn periods(&self) -> Vec<RestorablePeriod> {
        log::periods(&self.backups, &self.log)
    }
}
