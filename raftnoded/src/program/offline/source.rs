//! The source of a backup: a file, a pipe, external storage, or a replayed log.

use std::{
    fmt,
    fs::File,
    io::{self, BufReader, Cursor, IsTerminal, Read, Seek, Write},
    os::unix::fs::FileTypeExt,
    path::{Path, PathBuf},
};

use common::types::BackupFile;
use raftnoded_base::process::failure::{DATA, Failure, SETTINGS};
use raftnoded_state::state_machine::{
    self, FormatError, Header, SnapshotError, SnapshotWriter, Summary,
};

use super::{BUFFER, advice, folder::Folder, rejected, scratch::Scratch, unreadable};
use crate::{
    backup::{self, Mark, StorageError},
    data_dir::compat,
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
        folder: Folder,
        name: String,
        /// What a complete read has found, so that a restore need not repeat it.
        verified: Option<Box<(Header, Summary)>>,
    },
    /// The state that a base and its log have given.
    Replayed {
        /// The folder of the schedule.
        folder: Folder,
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
                let message = format!(
                    "{place} is a folder; add --latest or --before TIME. `{}` shows what it has",
                    advice::list(place)
                );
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

    /// Returns the state of a listed backup. Only the name has a date if the state has none, or if it is damaged.
    pub(super) fn state(&self, file: &BackupFile) -> Result<Mark, Failure> {
        Ok(Mark {
            revision: file.revision,
            date: self.date()?.unwrap_or(file.date),
        })
    }

    /// Notes that a stored backup was read to its end.
    pub(super) fn verified(mut self, read: (Header, Summary)) -> Self {
        if let Self::Stored { verified, .. } = &mut self {
            *verified = Some(Box::new(read));
        }
        self
    }

    /// Returns whether it can be read only once.
    pub(crate) fn is_pipe(&self) -> bool {
        match self {
            Self::Input => true,
            Self::File(path) => path.metadata().is_ok_and(|it| it.file_type().is_fifo()),
            Self::Piped(..) | Self::Stored { .. } | Self::Replayed { .. } => false,
        }
    }

    /// Copies a pipe to a file without a name in a directory, so that it can be opened twice. Other sources stay as
    /// they are.
    ///
    /// The directory is on the disk of the data. That for temporary files may be in memory, or lack the protection that
    /// a decrypted backup needs.
    pub(crate) fn buffered(self, directory: &Path) -> Result<Self, Failure> {
        if !self.is_pipe() {
            return Ok(self);
        }

        let copy = tempfile::tempfile_in(directory).map_err(Failure::io("write", directory))?;
        // Anything but a backup fails at once, instead of filling the disk.
        let verified = common::snapshot::verify(Copying(self.open_file()?, &copy));
        verified.map_err(|error| unreadable(error.into(), &self, advice::ANY_NAMESPACE))?;
        Ok(Self::Piped(self.to_string(), copy))
    }

    /// Returns the folder of the schedule that has made this backup, and what its name says about its state.
    pub(super) fn schedule(&self) -> Option<(Folder, Option<Mark>)> {
        let named = |name: &str| backup::parse_file_name(name, 0).map(|file| Mark::of(&file));
        match self {
            Self::File(path) => {
                let path = path.canonicalize().ok()?;
                let mark = named(path.file_name()?.to_str()?)?;
                Some((Folder::open(path.parent()?.to_str()?).ok()?, Some(mark)))
            }
            Self::Stored { folder, name, .. } => Some((folder.clone(), Some(named(name)?))),
            Self::Replayed { folder, .. } => Some((folder.clone(), None)),
            Self::Input | Self::Piped(..) => None,
        }
    }

    /// Returns the argument that names this backup. A pipe must be filled again.
    pub(super) fn place(&self) -> String {
        match self {
            Self::Input | Self::Piped(..) => "-".to_owned(),
            _ => self.to_string(),
        }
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
                url, folder, name, ..
            } => {
                let file = folder.read(name).map_err(|error| unusable(url, &error))?;
                Ok(Box::new(file))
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
