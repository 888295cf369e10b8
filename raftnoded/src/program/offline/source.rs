//! The source of a backup: a file, a pipe, external storage, or a replayed log.

use std::{
    ffi::{OsStr, OsString},
    fmt,
    fs::{self, File},
    io::{self, BufReader, Cursor, IsTerminal, Read, Seek, Write},
    os::unix::fs::FileTypeExt,
    path::{self, Path, PathBuf},
    sync::Arc,
};

use tokio::runtime::Runtime;
use tokio_util::io::SyncIoBridge;

use super::{BUFFER, folder::Folder, rejected, scratch::Scratch, unreadable};
use crate::{
    backup::{Storage, StorageError},
    data_dir::compat,
    process::failure::{DATA, Failure, SETTINGS},
    state_machine::{self, FormatError, SnapshotError, SnapshotWriter},
};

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
        runtime: Arc<Runtime>,
    },
    /// The state that a base and its log have given.
    Replayed {
        /// The URL of the base.
        base: String,
        revision: u64,
        cluster_id: u128,
        scratch: Scratch,
    },
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => path.display().fmt(f),
            Self::Input => f.write_str("standard input"),
            Self::Piped(name, _) | Self::Stored { url: name, .. } => f.write_str(name),
            Self::Replayed { revision, .. } => write!(f, "the state of revision {revision}"),
        }
    }
}

impl From<&Path> for Source {
    fn from(path: &Path) -> Self {
        Self::File(path.to_owned())
    }
}

impl Source {
    /// Finds one backup. `place` is a path, a URL or `-`.
    pub(crate) fn find(place: &str) -> Result<Self, Failure> {
        if place == "-" {
            let message =
                "standard input is a terminal; name a file, or pipe a backup into this command";
            return match io::stdin().is_terminal() {
                true => Err(Failure::new(SETTINGS, message)),
                false => Ok(Self::Input),
            };
        }
        if !place.contains("://") && !Path::new(place).is_dir() {
            return Ok(Self::File(place.into()));
        }
        match place.rsplit_once('/') {
            Some((folder, name)) if name.ends_with(".snap") => {
                Ok(Folder::open(folder)?.source(name))
            }
            _ => {
                let message = format!("{place} is a folder; add --latest, --before TIME or --list");
                Err(Failure::new(SETTINGS, message))
            }
        }
    }

    /// Reads the date of the state. Returns `None` if it has none, or if its start is damaged. Each other reader reports
    /// that damage.
    pub(super) fn date(&self) -> Result<Option<u64>, Failure> {
        match state_machine::date_of_snapshot(self.open()?) {
            Err(SnapshotError::Format(error @ FormatError::Io { .. })) => {
                Err(rejected(error, self))
            }
            date => Ok(date.unwrap_or_default()),
        }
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
            Self::File(_) | Self::Piped(..) | Self::Stored { .. } | Self::Replayed { .. } => {
                return Ok(None);
            }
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
            Self::Stored { url, .. } | Self::Replayed { base: url, .. } => {
                Path::new(url.strip_prefix("file://")?)
            }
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
            Self::Replayed {
                cluster_id,
                scratch,
                ..
            } => {
                let writer = SnapshotWriter::new(scratch.engine.bulk_snapshot(), *cluster_id);
                let writer = writer.map_err(|error| rejected(error, self))?;
                Ok(Box::new(Encoding(writer.for_backup(), Cursor::default())))
            }
        }
    }
}

/// The stream of a state, and the rest of its current chunk.
struct Encoding(SnapshotWriter, Cursor<Vec<u8>>);

impl Read for Encoding {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Self(writer, chunk) = self;
        if chunk.position() == chunk.get_ref().len() as u64 {
            let next = writer.next_chunk().map_err(io::Error::other)?;
            *chunk = Cursor::new(next.unwrap_or_default());
        }
        chunk.read(buffer)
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

pub(super) fn unusable(url: &str, error: &StorageError) -> Failure {
    Failure::new(DATA, format!("cannot read {url}: {error}"))
}
