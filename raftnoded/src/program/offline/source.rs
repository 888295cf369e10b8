//! The source of a backup: a file, a pipe, or external storage.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    ffi::{OsStr, OsString},
    fmt,
    fs::{self, File},
    io::{self, BufReader, IsTerminal, Read, Seek, Write},
    os::unix::fs::FileTypeExt,
    path::{self, Path, PathBuf},
    time::Duration,
};

use common::{json::time::date_in_seconds, types::BackupFile};
use tokio::runtime::Runtime;
use tokio_util::io::SyncIoBridge;

use super::{BUFFER, rejected, unreadable};
use crate::{
    backup::{Folders, Storage, StorageError, is_cluster},
    data_dir::compat,
    process::failure::{DATA, Failure, SETTINGS},
};

/// How long a failed request to the storage is repeated.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// Which backup of a folder is wanted.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Choice {
    /// The one with the highest revision, whatever its date.
    Latest,
    /// The last one that began before a date, in milliseconds since 1970.
    Before(u64),
}

/// A backup.
pub(crate) enum Source {
    /// A file on this machine.
    File(PathBuf),
    /// Standard input.
    Input,
    /// The name of a pipe, and a temporary file with its content.
    Piped(String, File),
    /// A file in external storage.
    Stored {
        /// Its URL.
        url: String,
        storage: Storage,
        name: String,
        runtime: Runtime,
    },
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => path.display().fmt(f),
            Self::Input => f.write_str("standard input"),
            Self::Piped(name, _) | Self::Stored { url: name, .. } => f.write_str(name),
        }
    }
}

impl From<&Path> for Source {
    fn from(path: &Path) -> Self {
        Self::File(path.to_owned())
    }
}

impl Source {
    /// Finds a backup. `place` is a path, a URL or `-`. With a `choice`, it is a folder.
    pub(crate) fn find(place: &str, choice: Option<Choice>) -> Result<Self, Failure> {
        if place == "-" {
            let message = match choice {
                Some(_) => "standard input has one backup; omit --latest and --before",
                None if io::stdin().is_terminal() => {
                    "standard input is a terminal; name a file, or pipe a backup into this command"
                }
                None => return Ok(Self::Input),
            };
            return Err(Failure::new(SETTINGS, message));
        }
        let is_folder = !place.contains("://") && Path::new(place).is_dir();
        if !place.contains("://") && !is_folder && choice.is_none() {
            return Ok(Self::File(place.into()));
        }
        let (folder, name) = match choice {
            None => match place.rsplit_once('/') {
                Some((folder, name)) if name.ends_with(".snap") => {
                    (Folder::open(folder)?, name.to_owned())
                }
                _ => {
                    let message =
                        format!("{place} is a folder; add --latest, --before TIME or --list");
                    return Err(Failure::new(SETTINGS, message));
                }
            },
            Some(choice) => {
                let folder = Folder::list(place)?;
                let path = folder.choose(choice)?;
                (folder, path)
            }
        };
        let (below, name) = name.rsplit_once('/').unwrap_or(("", &name));
        Ok(Self::Stored {
            url: folder.url_of(below, name),
            storage: folder.storage.folder(below),
            name: name.to_owned(),
            runtime: folder.runtime,
        })
    }

    /// Copies a pipe to a file without a name, so that it can be opened twice. Returns `None` for other sources.
    ///
    /// The file is on the disk of the data directory. The directory for temporary files may be in memory, or lack the
    /// protection that a decrypted backup needs.
    pub(super) fn buffered(&self, data_dir: &Path) -> Result<Option<Self>, Failure> {
        let is_pipe = |path: &Path| path.metadata().is_ok_and(|it| it.file_type().is_fifo());
        match self {
            Self::Input => {}
            Self::File(path) if is_pipe(path) => {}
            Self::File(_) | Self::Piped(..) | Self::Stored { .. } => return Ok(None),
        }
        let data_dir = path::absolute(data_dir).map_err(Failure::io("find", data_dir))?;
        let existing = data_dir.ancestors().find(|it| it.exists());
        let copy = tempfile::tempfile_in(existing.unwrap_or(&data_dir));
        let copy = copy.map_err(Failure::io("create", &data_dir))?;
        // Anything but a backup fails at once, instead of filling the disk.
        let verified = common::snapshot::verify(Copying(self.open_file()?, &copy));
        verified.map_err(|error| unreadable(error.into(), self))?;
        Ok(Some(Self::Piped(self.to_string(), copy)))
    }

    /// Returns the name of the entry of a directory that is or contains this backup.
    pub(super) fn entry_in(&self, directory: &Path) -> Option<OsString> {
        let path = match self {
            Self::File(path) => path,
            Self::Input | Self::Piped(..) => return None,
            Self::Stored { url, .. } => Path::new(url.strip_prefix("file://")?),
        };
        let path = fs::canonicalize(path).ok()?;
        let below = path.strip_prefix(fs::canonicalize(directory).ok()?).ok()?;
        below.iter().next().map(OsStr::to_owned)
    }

    /// Opens the backup at its beginning, in the current layout.
    pub(super) fn open(&self) -> Result<Box<dyn Read + '_>, Failure> {
        compat::read_backup(self.open_file()?).map_err(|error| rejected(error, self))
    }

    /// Opens the bytes of the backup.
    pub(super) fn open_file(&self) -> Result<Box<dyn Read + '_>, Failure> {
        match self {
            Self::File(path) => {
                let file = File::open(path).map_err(Failure::io("read", path))?;
                Ok(Box::new(BufReader::with_capacity(BUFFER, file)))
            }
            Self::Input => Ok(Box::new(io::stdin().lock())),
            Self::Piped(_, copy) => {
                let mut reader = BufReader::with_capacity(BUFFER, copy);
                reader.rewind().map_err(|error| rejected(error, self))?;
                Ok(Box::new(reader))
            }
            Self::Stored {
                storage,
                name,
                runtime,
                ..
            } => {
                let opened = runtime.block_on(storage.read(name));
                let file = opened.map_err(|error| unusable(&self.to_string(), &error))?;
                let handle = runtime.handle().clone();
                Ok(Box::new(SyncIoBridge::new_with_handle(file, handle)))
            }
        }
    }
}

/// A stream that copies what is read to a file.
struct Copying<'a, R>(R, &'a File);

impl<R: Read> Read for Copying<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.0.read(buffer)?;
        self.1.write_all(&buffer[..length]).map_err(|error| {
            io::Error::other(format!("its temporary copy cannot be written: {error}"))
        })?;
        Ok(length)
    }
}

/// A folder with backups, and the folders in it.
pub(crate) struct Folder {
    url: String,
    storage: Storage,
    runtime: Runtime,
    /// Newest first, each with its folder.
    files: Vec<(String, BackupFile)>,
}

impl Folder {
    fn open(place: &str) -> Result<Self, Failure> {
        let url = match place.contains("://") {
            true => place.trim_end_matches('/').to_owned(),
            false => {
                let path = fs::canonicalize(place);
                let path = path.map_err(Failure::io("find", Path::new(place)))?;
                format!("file://{}", path.display())
            }
        };
        // The thread that waits for a file does not run its requests.
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build();
        let storage = Storage::open(&url, Folders::Any, RETRY_TIMEOUT);
        Ok(Self {
            storage: storage.map_err(|error| Failure::new(SETTINGS, error))?,
            runtime: runtime.map_err(|error| Failure::new(1, error))?,
            files: Vec::new(),
            url,
        })
    }

    /// Reads the list of the backups.
    pub(crate) fn list(place: &str) -> Result<Self, Failure> {
        let mut folder = Self::open(place)?;
        let listed = folder.runtime.block_on(folder.storage.search());
        folder.files = listed.map_err(|error| unusable(&folder.url, &error))?;
        Ok(folder)
    }

    /// Returns the URL of each backup, newest first.
    pub(crate) fn backups(&self) -> impl Iterator<Item = (String, &BackupFile)> {
        let files = self.files.iter();
        files.map(|(folder, file)| (self.url_of(folder, &file.name), file))
    }

    /// Returns the path of a backup. All schedules of a cluster save the same data, but the folder may have
    /// backups of several clusters.
    fn choose(&self, choice: Choice) -> Result<String, Failure> {
        let mut files: Vec<_> = self.files.iter().collect();
        if let Choice::Before(date) = choice {
            files.retain(|(_, file)| file.date < date);
            files.sort_by_key(|(_, file)| Reverse(file.date));
        }
        let mut newest = BTreeMap::new();
        for (folder, file) in files {
            let cluster = folder.split('/').find(|name| is_cluster(name));
            newest.entry(cluster).or_insert((folder, file));
        }
        if newest.len() == 1
            && let Some((_, (folder, file))) = newest.pop_first()
        {
            return Ok(format!("{folder}/{}", file.name));
        }
        let message = match newest.len() {
            0 => format!("{} has no such backup; --list shows all", self.url),
            _ => {
                let clusters = newest.into_iter().map(|(cluster, (_, file))| {
                    let cluster = cluster.unwrap_or_default();
                    format!(
                        "{}/{cluster} (newest: {})",
                        self.url,
                        date_in_seconds(file.date)
                    )
                });
                let clusters: Vec<String> = clusters.collect();
                format!(
                    "{} has backups of several clusters; name the folder of one: {}",
                    self.url,
                    clusters.join(", ")
                )
            }
        };
        Err(Failure::new(DATA, message))
    }

    fn url_of(&self, folder: &str, name: &str) -> String {
        let separator = if folder.is_empty() { "" } else { "/" };
        format!("{}{separator}{folder}/{name}", self.url)
    }
}

fn unusable(url: &str, error: &StorageError) -> Failure {
    Failure::new(DATA, format!("cannot read {url}: {error}"))
}
