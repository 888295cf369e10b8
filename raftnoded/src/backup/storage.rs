//! External storage: S3 and compatible services, Google Cloud Storage, Azure, or a folder. Only this
//! module names the crate `object_store`.
//!
//! Credentials and endpoints come from the environment of the process, so nobody who may change a
//! schedule can send the data to another server. `object_store` also finds web identities and the roles
//! of instances.

use std::{
    cmp::Reverse,
    error::Error,
    path::{Component, Path as FilePath},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use common::types::BackupFile;
use futures::TryStreamExt;
use object_store::{
    ObjectStore, ObjectStoreExt, WriteMultipart, buffered::BufReader, local::LocalFileSystem,
    path::Path,
};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::parse_file_name;

/// The size of a part of an upload, and of a piece that is read.
const PART_BYTES: usize = 8 << 20;

/// The maximum number of parts of an upload in memory. One more is being filled.
const PARTS: usize = 3;

/// S3 allows 10,000 parts. The size of a backup is only an estimate, so plan for half of them.
const MAX_PARTS: u64 = 5000;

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
    fn new(message: impl Into<String>) -> Self {
        Self(message.into())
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
            return Self(format!(
                "{code}: {}",
                message.lines().next().unwrap_or_default()
            ));
        }
        let mut cause: &dyn Error = &error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        Self(cause.to_string())
    }
}

/// A folder in external storage.
#[derive(Clone, Debug)]
pub(crate) struct Storage {
    store: Arc<dyn ObjectStore>,
    folder: Path,
}

impl Storage {
    /// Opens the folder that a URL names, without contacting the storage. A failed request is repeated for
    /// `retry_timeout`.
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
        let (store, path) = match scheme {
            "file" if container.is_empty() => local(FilePath::new(place), folders)?,
            "s3" | "gs" | "az" if is_container(container) => {
                (cloud(scheme, container, retry_timeout)?, path.to_owned())
            }
            _ => return Err(invalid()),
        };
        let folder = Path::parse(path.trim_end_matches('/')).map_err(|_| invalid())?;
        Ok(Self { store, folder })
    }

    /// Returns a folder in this one.
    pub(crate) fn folder(&self, name: &str) -> Self {
        let names = name.split('/').filter(|name| !name.is_empty());
        let folder = names.fold(self.folder.clone(), |folder, name| folder.join(name));
        Self {
            store: Arc::clone(&self.store),
            folder,
        }
    }

    /// Returns the backups in this folder and the folders in it, newest first, each with its folder.
    pub(crate) async fn list(&self) -> Result<Vec<(String, BackupFile)>, StorageError> {
        let all: Vec<_> = self.store.list(Some(&self.folder)).try_collect().await?;
        let mut found: Vec<_> = all
            .iter()
            .filter_map(|object| {
                let below = object
                    .location
                    .as_ref()
                    .strip_prefix(self.folder.as_ref())?;
                let below = below.trim_start_matches('/');
                let (folder, name) = below.rsplit_once('/').unwrap_or(("", below));
                Some((folder.to_owned(), parse_file_name(name, object.size)?))
            })
            .collect();
        found.sort_by_key(|(_, file)| Reverse((file.date, file.revision)));
        Ok(found)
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

    pub(crate) async fn delete(&self, name: &str) -> Result<(), StorageError> {
        Ok(self.store.delete(&self.path(name)).await?)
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

    fn path(&self, name: &str) -> Path {
        self.folder.clone().join(name)
    }
}

fn is_container(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    !name.is_empty() && name.bytes().all(is_allowed)
}

/// Returns a file system, and the path in it.
fn local(
    path: &FilePath,
    folders: Folders<'_>,
) -> Result<(Arc<dyn ObjectStore>, String), StorageError> {
    if path.components().any(|part| part == Component::ParentDir) {
        return Err(StorageError::new(
            "the path of a backup must not contain \"..\"",
        ));
    }
    let (files, path) = match folders {
        Folders::Any => (LocalFileSystem::new(), path),
        Folders::Below(directory) => {
            let below = directory.and_then(|directory| path.strip_prefix(directory).ok());
            let (Some(directory), Some(below)) = (directory, below) else {
                let allowed = directory.map_or("not set".to_owned(), |it| it.display().to_string());
                return Err(StorageError(format!(
                    "{} is not below --backup-dir, which is {allowed}. It must be a folder that all \
                     members share",
                    path.display()
                )));
            };
            let files = LocalFileSystem::new_with_prefix(directory).map_err(|error| {
                let (path, error) = (directory.display(), StorageError::from(error));
                StorageError(format!("cannot use --backup-dir {path}: {error}"))
            })?;
            (files, below)
        }
    };
    let path = path.to_string_lossy().into_owned();
    Ok((Arc::new(files.with_fsync(true)), path))
}

#[cfg(feature = "cloud")]
fn cloud(
    scheme: &str,
    container: &str,
    retry_timeout: Duration,
) -> Result<Arc<dyn ObjectStore>, StorageError> {
    use object_store::{
        ClientConfigKey, RetryConfig,
        aws::{AmazonS3Builder, AmazonS3ConfigKey},
        azure::{AzureConfigKey, MicrosoftAzureBuilder},
        gcp::{GoogleCloudStorageBuilder, GoogleConfigKey},
    };
    let retry = RetryConfig {
        max_retries: usize::MAX,
        retry_timeout,
        ..RetryConfig::default()
    };
    // A part may take long. Only the environment names an endpoint, so HTTP is what the operator wants.
    let options = [
        (ClientConfigKey::Timeout, "2 minutes"),
        (ClientConfigKey::AllowHttp, "true"),
    ];
    macro_rules! store {
        ($builder:ident, $key:ident, $with_container:ident) => {{
            let builder = options
                .into_iter()
                .fold($builder::from_env(), |builder, (key, value)| {
                    builder.with_config($key::Client(key), value)
                });
            Arc::new(
                builder
                    .$with_container(container)
                    .with_retry(retry)
                    .build()?,
            )
        }};
    }
    Ok(match scheme {
        "s3" => store!(AmazonS3Builder, AmazonS3ConfigKey, with_bucket_name),
        "gs" => store!(GoogleCloudStorageBuilder, GoogleConfigKey, with_bucket_name),
        _ => store!(MicrosoftAzureBuilder, AzureConfigKey, with_container_name),
    })
}

#[cfg(not(feature = "cloud"))]
fn cloud(scheme: &str, _: &str, _: Duration) -> Result<Arc<dyn ObjectStore>, StorageError> {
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
}
