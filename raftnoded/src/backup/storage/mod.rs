//! External storage: S3 and compatible services, Google Cloud Storage, Azure, or a folder. Only this
//! module names the crate `object_store`.
//!
//! Credentials and endpoints come from the environment of the process, so nobody who may change a
//! schedule can send the data to another server. `object_store` also finds web identities and the roles
//! of instances.

#[cfg(feature = "cloud")]
mod cloud;
mod local;
#[cfg(feature = "cloud")]
mod transport;

use std::{
    collections::BTreeSet,
    error::Error,
    fs, future, io,
    path::{Path as FilePath, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use common::types::BackupFile;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use object_store::{
    ObjectMeta, ObjectStore, ObjectStoreExt, WriteMultipart,
    buffered::BufReader,
    local::LocalFileSystem,
    path::{Path, PathPart},
};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::{
    Archive, Catalog, cluster_id, is_name,
    log::{self, LogFile},
    parse_file_name,
};

/// The size of a part of an upload, and of a piece that is read.
const PART_BYTES: usize = 8 << 20;

/// The maximum number of parts of an upload in memory. One more is being filled.
const PARTS: usize = 3;

/// S3 allows 10,000 parts. The size of a backup is only an estimate, so plan for half of them.
const MAX_PARTS: u64 = 5000;

/// The maximum number of characters of an error. It is stored in the schedule, and shown in alarms.
const MAX_ERROR_CHARS: usize = 400;

/// Which folders `file://` URLs may name.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Folders<'a> {
    /// All.
    Any,
    /// Those in `--backup-dir`, if it is given.
    Below(Option<&'a FilePath>),
}

/// Why external storage cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct StorageError(String);

impl StorageError {
    fn new(message: impl AsRef<str>) -> Self {
        let line = message.as_ref().chars().take(MAX_ERROR_CHARS);
        Self(
            line.map(|it| if it.is_control() { ' ' } else { it })
                .collect(),
        )
    }
}

impl From<object_store::Error> for StorageError {
    fn from(error: object_store::Error) -> Self {
        let all = error.to_string();
        // Without other credentials, it asks the service that knows the role of an instance.
        if all.contains("169.254.169.254") || all.contains("Account must be specified") {
            return Self::new("the environment of the member has no credentials for this storage");
        }
        // The storage explains itself in XML, and everything else is in the first cause.
        let tagged = |tag: &str| {
            let (_, rest) = all.split_once(&format!("<{tag}>"))?;
            Some(rest.split_once("</")?.0.to_owned())
        };
        if let (Some(code), Some(message)) = (tagged("Code"), tagged("Message")) {
            // Azure adds lines with ids.
            return Self::new(format!(
                "{code}: {}",
                message.lines().next().unwrap_or_default()
            ));
        }
        let mut cause: &dyn Error = &error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        match cause.to_string() {
            cause if cause == "URL scheme is not allowed" => Self::new(
                "the endpoint uses http://, which a variable such as AWS_ALLOW_HTTP forbids",
            ),
            cause => Self::new(cause),
        }
    }
}

/// A folder in external storage.
#[derive(Clone, Debug)]
pub(crate) struct Storage {
    store: Arc<dyn ObjectStore>,
    folder: Path,
    /// The root of the store, if it is on a file system.
    root: Option<PathBuf>,
}

impl Storage {
    /// Opens the folder that a URL names, without contacting the storage. A failed request is repeated for
    /// `retry_timeout`. One that timed out is repeated at least once.
    ///
    /// # Errors
    /// If the URL or the environment is not valid.
    pub(crate) fn open(
        url: &str,
        folders: Folders<'_>,
        retry_timeout: Duration,
    ) -> Result<Self, StorageError> {
        let invalid = || {
            StorageError(format!(
                "{url:?} is not a storage URL, such as s3://BUCKET/PATH, gs://BUCKET/PATH, \
                 az://CONTAINER/PATH or file:///PATH"
            ))
        };
        let (scheme, place) = url.split_once("://").ok_or_else(invalid)?;
        let (container, path) = place.split_once('/').unwrap_or((place, ""));
        let (store, path, root): (Arc<dyn ObjectStore>, _, _) = match scheme {
            "file" if container.is_empty() => {
                let (root, path) = local::locate(FilePath::new(place), folders)?;
                let files = LocalFileSystem::new_with_prefix(&root)?.with_fsync(true);
                (Arc::new(files), path, Some(root))
            }
            "s3" | "gs" | "az" if is_name(container) => {
                let store = open_cloud(scheme, container, retry_timeout)?;
                (store, path.to_owned(), None)
            }
            _ => return Err(invalid()),
        };
        let folder = Path::parse(path.trim_end_matches('/')).map_err(|_| invalid())?;
        Ok(Self {
            store,
            folder,
            root,
        })
    }

    /// Like [`open`](Self::open), for a member with this `--backup-dir`. A folder may hang, so it uses another thread.
    pub(crate) async fn open_below(
        url: String,
        directory: Option<PathBuf>,
        retry_timeout: Duration,
    ) -> Result<Self, StorageError> {
        blocking(move || Self::open(&url, Folders::Below(directory.as_deref()), retry_timeout))
            .await
    }

    /// Returns a folder in this one.
    pub(crate) fn folder(&self, path: &str) -> Self {
        let names = path.split('/').filter(|name| !name.is_empty());
        Self {
            folder: names.fold(self.folder.clone(), join),
            ..self.clone()
        }
    }

    /// Returns the backups in this folder, newest first.
    pub(crate) async fn list(&self) -> Result<Vec<BackupFile>, StorageError> {
        let files = match self.directory() {
            Some(directory) => blocking(move || local::files(&directory, false)).await?,
            None => {
                // This skips the many files of the log.
                let listed = self.store.list_with_delimiter(Some(&self.folder)).await?;
                self.names(stream::iter(listed.objects).map(Ok)).await?
            }
        };

        let files = files.iter();
        let backups = files.filter_map(|(name, bytes)| parse_file_name(name, *bytes));
        Ok(Archive::new(backups.collect(), Vec::new()).backups)
    }

    /// Returns the backups and the log of this schedule.
    pub(crate) async fn archive(&self) -> Result<Archive, StorageError> {
        Ok(Archive::new(self.list().await?, self.list_log(0).await?))
    }

    /// Returns what this folder and the folders in it hold. `url` is the URL of this one.
    pub(crate) async fn catalog(&self, url: &str) -> Result<Catalog, StorageError> {
        let files = match self.directory() {
            Some(directory) => blocking(move || local::files(&directory, true)).await?,
            None => self.names(self.store.list(Some(&self.folder))).await?,
        };
        Ok(Catalog::new(url, &files))
    }

    /// Returns the clusters that have a folder in this one, without reading those.
    pub(crate) async fn clusters(&self) -> Result<BTreeSet<u128>, StorageError> {
        let names = match self.directory() {
            Some(directory) => blocking(move || local::names(&directory)).await?,
            None => {
                let listed = self.store.list_with_delimiter(Some(&self.folder)).await?;
                let folders = listed.common_prefixes.iter().filter_map(Path::filename);
                folders.map(str::to_owned).collect()
            }
        };
        Ok(names.iter().filter_map(|name| cluster_id(name)).collect())
    }

    /// Returns whether this folder has a backup, with the right size.
    pub(crate) async fn has(&self, backup: &BackupFile) -> Result<bool, StorageError> {
        match self.store.head(&self.path(&backup.name)).await {
            Ok(found) => Ok(found.size == backup.bytes),
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the path below this folder and the size of each object.
    async fn names(
        &self,
        objects: impl Stream<Item = object_store::Result<ObjectMeta>>,
    ) -> Result<Vec<(String, u64)>, StorageError> {
        let files = objects.try_filter_map(|object| {
            let below = object.location.as_ref().strip_prefix(self.folder.as_ref());
            let below = below.map(|below| below.trim_start_matches('/').to_owned());
            future::ready(Ok(below.map(|below| (below, object.size))))
        });
        Ok(files.try_collect().await?)
    }

    /// Returns the log files of this schedule that end at an index or later.
    pub(crate) async fn list_log(&self, from: u64) -> Result<Vec<LogFile>, StorageError> {
        let folder = self.folder(log::FOLDER);
        let files = match folder.directory() {
            Some(directory) => blocking(move || local::files(&directory, false)).await?,
            None => {
                let offset = folder.path(&log::prefix(from));
                let objects = self.store.list_with_offset(Some(&folder.folder), &offset);
                folder.names(objects).await?
            }
        };
        let files = files.iter();
        let files = files.filter_map(|(name, bytes)| LogFile::parse(name, *bytes));
        Ok(files.filter(|file| file.last >= from).collect())
    }

    /// Writes a log file of this schedule, with one request.
    pub(crate) async fn write_log(
        &self,
        file: &LogFile,
        chunks: Vec<Bytes>,
    ) -> Result<(), StorageError> {
        let path = self.folder(log::FOLDER).path(&file.name());
        self.store.put(&path, chunks.into_iter().collect()).await?;
        Ok(())
    }

    /// Reads a log file of this schedule, with one request.
    pub(crate) async fn read_log(&self, file: &LogFile) -> Result<Bytes, StorageError> {
        let path = self.folder(log::FOLDER).path(&file.name());
        Ok(self.store.get(&path).await?.bytes().await?)
    }

    /// Removes what killed processes left of files before a revision. Cloud storage keeps the parts of an
    /// upload outside the folder, where only its own rules remove them.
    pub(crate) async fn remove_unfinished(&self, before: u64) -> Result<(), StorageError> {
        let Some(directory) = self.directory() else {
            return Ok(());
        };
        blocking(move || {
            let revision = |name: &str| match parse_file_name(name, 0) {
                Some(backup) => Some(backup.revision),
                None => LogFile::parse(name, 0).map(|file| file.last),
            };
            for (name, _) in local::files(&directory, false)? {
                // `object_store` writes to NAME#NUMBER, and then renames the file.
                if let Some((backup, number)) = name.rsplit_once('#')
                    && number.parse::<u32>().is_ok()
                    && revision(backup).is_some_and(|revision| revision < before)
                    && let Err(error) = fs::remove_file(directory.join(&name))
                    && error.kind() != io::ErrorKind::NotFound
                {
                    return Err(StorageError::new(format!("{name}: {error}")));
                }
            }
            Ok(())
        })
        .await
    }

    /// Writes a file from chunks, until their sender is dropped. An upload that fails or is stopped
    /// leaves nothing, but one whose process is killed leaves its parts. `bytes` is the estimated size,
    /// and `sent` counts.
    pub(crate) async fn upload(
        &self,
        name: &str,
        bytes: u64,
        mut chunks: mpsc::Receiver<Vec<u8>>,
        sent: &AtomicU64,
        stop: &CancellationToken,
    ) -> Result<(), StorageError> {
        let part = usize::try_from(bytes / MAX_PARTS).unwrap_or(PART_BYTES);
        let upload = self.store.put_multipart(&self.path(name)).await?;
        let mut upload = WriteMultipart::new_with_chunk_size(upload, part.max(PART_BYTES));
        let filling = async {
            while let Some(chunk) = chunks.recv().await {
                upload.wait_for_capacity(PARTS).await?;
                sent.fetch_add(chunk.len() as u64, Ordering::Relaxed);
                upload.put(chunk.into());
            }
            Ok(())
        };
        let filled = tokio::select! {
            filled = filling => filled,
            () = stop.cancelled() => Err(StorageError::new("the upload was stopped")),
        };
        match filled {
            // It removes the parts if it fails.
            Ok(()) => Ok(upload.finish().await.map(drop)?),
            Err(error) => {
                if let Err(error) = upload.abort().await {
                    tracing::warn!(%error, "cannot remove the parts of a backup");
                }
                Err(error)
            }
        }
    }

    /// Opens a file. Each part is a separate request, and a failed request is retried.
    pub(crate) async fn read(&self, name: &str) -> Result<BufReader, StorageError> {
        let found = self.store.head(&self.path(name)).await?;
        let store = Arc::clone(&self.store);
        Ok(BufReader::with_capacity(store, &found, PART_BYTES))
    }

    /// Reads the first bytes of a backup, with one request.
    pub(crate) async fn read_start(
        &self,
        backup: &BackupFile,
        bytes: u64,
    ) -> Result<Bytes, StorageError> {
        let range = 0..bytes.min(backup.bytes);
        Ok(self
            .store
            .get_range(&self.path(&backup.name), range)
            .await?)
    }

    /// Deletes a file, if it exists.
    pub(crate) async fn delete(&self, name: &str) -> Result<(), StorageError> {
        match self.store.delete(&self.path(name)).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Writes a small file and reads it back. It is deleted, if that is permitted.
    pub(crate) async fn test(&self, name: &str) -> Result<(), StorageError> {
        const TEXT: &[u8] = b"This file shows that a member of raftnode can write here.\n";
        let path = self.path(name);
        self.store.put(&path, TEXT.into()).await?;
        let read = self.store.get(&path).await?.bytes().await?;
        if read != TEXT {
            return Err(StorageError::new(
                "a test file was read back with different content",
            ));
        }
        if let Err(error) = self.store.delete(&path).await {
            tracing::info!(%error, "the test file stays in the storage");
        }
        Ok(())
    }

    /// Checks that this process may write here. It begins an upload and aborts it, so even a bucket that keeps all
    /// versions gets no file.
    pub(crate) async fn test_access(&self, name: &str) -> Result<(), StorageError> {
        let mut upload = self.store.put_multipart(&self.path(name)).await?;
        if let Err(error) = upload.abort().await {
            tracing::debug!(%error, "an empty upload stays in the storage");
        }
        Ok(())
    }

    /// Returns whether this folder is on a file system. A request to it cannot be cancelled.
    pub(crate) fn is_local(&self) -> bool {
        self.root.is_some()
    }

    fn path(&self, name: &str) -> Path {
        join(self.folder.clone(), name)
    }

    /// Returns this folder, if it is on a file system.
    fn directory(&self) -> Option<PathBuf> {
        Some(self.root.as_ref()?.join(self.folder.as_ref()))
    }
}

/// Appends a name. [`Path::join`] alone would escape characters such as `ü` and `%`, and name another file.
fn join(folder: Path, name: &str) -> Path {
    folder.join(PathPart::parse(name).unwrap_or_else(|_| name.into()))
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
) -> Result<T, StorageError> {
    let done = common::task::blocking(work).await;
    done.map_err(|error| StorageError::new(error.to_string()))?
}

#[cfg(feature = "cloud")]
fn open_cloud(
    scheme: &str,
    container: &str,
    retry_timeout: Duration,
) -> Result<Arc<dyn ObjectStore>, StorageError> {
    let variables = std::env::vars_os();
    let variables = variables
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    cloud::open(scheme, container, retry_timeout, &Vec::from_iter(variables))
}

#[cfg(not(feature = "cloud"))]
fn open_cloud(scheme: &str, _: &str, _: Duration) -> Result<Arc<dyn ObjectStore>, StorageError> {
    Err(StorageError(format!(
        "this program was built without support for {scheme}://; build raftnoded with the feature cloud"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_names_only_folders_in_the_backup_directory() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let open = |path: &str, below| {
            let url = format!("file://{}{path}", directory.display());
            Storage::open(&url, Folders::Below(below), Duration::ZERO)
        };
        let inside = open("/a/b", Some(directory)).unwrap();
        assert_eq!(inside.folder("c/d").folder.as_ref(), "a/b/c/d");
        for (path, below) in [
            ("/a", None),
            ("/../a", Some(directory)),
            ("-other", Some(directory)),
        ] {
            assert!(open(path, below).is_err(), "{path}");
        }
        for url in ["", "s3://", "s3://a:b@c/d", "http://a/b", "file://a/b"] {
            let opened = Storage::open(url, Folders::Any, Duration::ZERO);
            assert!(opened.is_err(), "{url}");
        }
    }

    #[test]
    fn the_backup_directory_may_be_relative() {
        let directory = std::env::current_dir().unwrap();
        let url = format!("file://{}/src//a/./b", directory.display());
        for relative in ["src", "./src/", "src/../src"] {
            let folders = Folders::Below(Some(FilePath::new(relative)));
            let storage = Storage::open(&url, folders, Duration::ZERO).unwrap();
            assert_eq!(storage.directory(), Some(directory.join("src/a/b")));
        }
    }

    #[tokio::test]
    async fn other_files_in_a_folder_are_left_alone() {
        let directory = tempfile::tempdir().unwrap();
        let folder = directory.path().join("ü~% #1");
        let (old, new) = ("20300101T000000Z-r7-n1.snap", "20260101T000000Z-r9-n2.snap");
        let unfinished = format!("{old}#1");
        let others = [
            format!("copy ü/{old}"),
            format!("{old}#mine"),
            // Another member may still write this one.
            format!("{new}#1"),
            "notes#1".to_owned(),
            "two\nlines".to_owned(),
        ];
        fs::create_dir_all(folder.join("copy ü")).unwrap();
        std::os::unix::fs::symlink(&folder, folder.join("loop")).unwrap();
        std::os::unix::fs::symlink("nothing", folder.join("broken")).unwrap();
        let names = others.iter().map(String::as_str);
        for name in names.chain([old, new, &unfinished]) {
            fs::write(folder.join(name), "x").unwrap();
        }
        let url = format!("file://{}", folder.display());
        let storage = Storage::open(&url, Folders::Any, Duration::ZERO).unwrap();
        let listed = storage.list().await.unwrap();
        assert_eq!(Vec::from_iter(listed.iter().map(|it| &it.name)), [new, old]);
        let catalog = storage.catalog("").await.unwrap();
        let archives = &catalog.clusters[0].archives;
        assert_eq!(Vec::from_iter(archives.keys()), ["", "/copy ü"]);
        for (below, archive) in archives {
            assert!(
                storage
                    .folder(below)
                    .has(&archive.backups[0])
                    .await
                    .unwrap()
            );
        }
        storage.remove_unfinished(9).await.unwrap();
        assert!(!folder.join(unfinished).exists());
        assert!(others.iter().all(|name| folder.join(name).exists()));
    }
}
