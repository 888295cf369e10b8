//! One file of large values.
//!
//! The file `values-NNNNNNNNNN.val` has the values one after the other, and nothing else. Their [places](ValueLocation)
//! are in the [index](super::index). A value that is stored with fewer bytes than its length is one block of LZ4. In a
//! recycled file, old bytes may follow the last value. They count as waste.

use std::{
    fs::{self, File},
    io, iter,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use rustix::io::Errno;

use super::waste::Usage;
use crate::{
    engine::{
        EngineError, Slice,
        rocksdb::directory::{damaged, failed, failed_cleanly},
    },
    process::page_cache,
};

/// Compression must save this fraction of a value. Otherwise it is not worth the time of each read.
const MIN_SAVING: usize = 8;

/// Where a value is stored, and how to recognize it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValueLocation {
    /// The number of the file.
    pub file: u64,
    pub offset: u64,
    /// The bytes that the value takes in the file.
    pub stored: u64,
    pub fingerprint: Fingerprint,
}

/// The length and the checksum of a value before its compression. Different values may have the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Fingerprint {
    pub length: u64,
    pub checksum: u32,
}

impl Fingerprint {
    pub fn of(value: &[u8]) -> Self {
        Self {
            length: value.len() as u64,
            checksum: crc32c::crc32c(value),
        }
    }
}

pub fn name(number: u64) -> String {
    format!("values-{number:010}.val")
}

/// Returns the number in the [`name`] of a value file.
pub fn number(file_name: &str) -> Option<u64> {
    let digits = file_name.strip_prefix("values-")?.strip_suffix(".val")?;
    digits.parse().ok().filter(|it| name(*it) == file_name)
}

pub struct ValueFile {
    pub number: u64,
    pub path: PathBuf,
    /// Without it, each read opens the file.
    open: Option<File>,
    size: AtomicU64,
    /// The stored size of the values that have a key.
    live: AtomicU64,
}

impl ValueFile {
    /// Opens a file in which no value is known to have a key.
    pub fn open(directory: &Path, number: u64, stays_open: bool) -> Result<Self, EngineError> {
        let path = directory.join(name(number));
        let file = File::open(&path).map_err(unreadable(&path))?;
        let size = file.metadata().map_err(unreadable(&path))?.len();

        Ok(Self {
            number,
            path,
            open: stays_open.then_some(file),
            size: AtomicU64::new(size),
            live: AtomicU64::new(0),
        })
    }

    pub fn is_open(&self) -> bool {
        self.open.is_some()
    }

    pub fn usage(&self) -> Usage {
        Usage {
            file: self.number,
            size: self.size.load(Relaxed),
            live: self.live.load(Relaxed),
        }
    }

    /// Counts a value that the index has at a start.
    pub fn recover(&self, place: ValueLocation) -> Result<(), EngineError> {
        if place.offset + place.stored > self.usage().size {
            return Err(damaged(&self.path, "its end is missing"));
        }
        self.hold(place);
        Ok(())
    }

    /// Notes that a value has got a key.
    pub fn hold(&self, place: ValueLocation) {
        self.live.fetch_add(place.stored, Relaxed);
    }

    /// Notes that a value has lost its key.
    pub fn release(&self, place: ValueLocation) {
        let before = self.live.fetch_sub(place.stored, Relaxed);
        debug_assert!(before >= place.stored);
    }

    pub fn read(&self, place: ValueLocation) -> Result<Slice, EngineError> {
        let stored = filled(place.stored, |buffer| match &self.open {
            Some(file) => file.read_exact_at(buffer, place.offset),
            None => File::open(&self.path)?.read_exact_at(buffer, place.offset),
        });
        self.decode(place, stored.map_err(unreadable(&self.path))?)
    }

    /// Checks a value as a restart would find it: by the name of the file, and on the disk.
    pub fn verify(&self, place: ValueLocation) -> Result<(), EngineError> {
        let stored = filled(place.stored, |buffer| {
            page_cache::read_past(&self.path, buffer, place.offset)
        });
        self.decode(place, stored.map_err(unreadable(&self.path))?)
            .map(drop)
    }

    /// Returns the value whose stored bytes were read, unless they are damaged.
    fn decode(&self, place: ValueLocation, stored: Slice) -> Result<Slice, EngineError> {
        let decompress =
            |value: &mut [u8]| lz4_flex::block::decompress_into(&stored, value).map(drop);
        let value = match place.stored < place.fingerprint.length {
            true => filled(place.fingerprint.length, decompress).ok(),
            false => Some(stored),
        };

        let sound = value.filter(|value| Fingerprint::of(value) == place.fingerprint);
        sound.ok_or_else(|| {
            let reason = format!(
                "the value at offset {} does not match its checksum",
                place.offset
            );
            damaged(&self.path, &reason)
        })
    }

    /// Deletes the file. Returns whether it is gone.
    pub fn delete(&self) -> bool {
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(path = %self.path.display(), %error, "cannot delete an unused file");
                false
            }
            _ => true,
        }
    }
}

/// Writes values to a file, one after the other.
pub struct Appender {
    file: Arc<ValueFile>,
    output: File,
    /// The offset of the next value.
    end: u64,
    /// That offset at the last sync.
    durable: u64,
    /// The room for a compressed value.
    buffer: Vec<u8>,
}

impl Appender {
    /// Creates an empty file, durably.
    pub fn create(directory: &Path, number: u64, stays_open: bool) -> Result<Self, EngineError> {
        let path = directory.join(name(number));
        let output = File::create(&path).map_err(failed_cleanly("create", &path))?;
        File::open(directory)
            .and_then(|directory| directory.sync_all())
            .map_err(failed_cleanly("sync", directory))?;

        let file = ValueFile::open(directory, number, stays_open)?;
        Ok(Self::new(Arc::new(file), output))
    }

    /// Opens a retired file to overwrite it, and cuts it to at most `bytes`.
    pub fn recycle(file: &Arc<ValueFile>, bytes: u64) -> io::Result<Self> {
        let output = File::options().write(true).open(&file.path)?;
        if file.usage().size > bytes {
            output.set_len(bytes)?;
            file.size.store(bytes, Relaxed);
        }
        Ok(Self::new(Arc::clone(file), output))
    }

    fn new(file: Arc<ValueFile>, output: File) -> Self {
        Self {
            file,
            output,
            end: 0,
            durable: 0,
            buffer: Vec::new(),
        }
    }

    pub fn end(&self) -> u64 {
        self.end
    }

    pub fn file(&self) -> &Arc<ValueFile> {
        &self.file
    }

    /// Writes a value. It is durable after the next [`sync`](Self::sync).
    pub fn append(
        &mut self,
        value: &[u8],
        fingerprint: Fingerprint,
    ) -> Result<ValueLocation, EngineError> {
        let offset = self.end;
        let stored = compress(value, &mut self.buffer);
        self.output
            .write_all_at(stored, offset)
            .map_err(failed_cleanly("write", &self.file.path))?;

        let stored = stored.len() as u64;
        self.end += stored;
        self.file.size.fetch_max(self.end, Relaxed);
        Ok(ValueLocation {
            file: self.file.number,
            offset,
            stored,
            fingerprint,
        })
    }

    pub fn sync(&mut self) -> Result<(), EngineError> {
        self.output
            .sync_data()
            .map_err(failed_cleanly("sync", &self.file.path))?;
        self.durable = self.end;
        Ok(())
    }

    /// Closes the file after an error. It frees everything since the last sync, because a full disk needs that space.
    pub fn abandon(self) {
        let size = match self.output.set_len(self.durable) {
            Ok(()) => self.durable,
            // The rest counts as waste, so an erasure still removes it.
            Err(_) => self
                .output
                .metadata()
                .map_or(0, |it| it.len())
                .max(self.file.usage().size),
        };
        self.file.size.store(size, Relaxed);
    }
}

/// Returns the bytes to store for a value.
fn compress<'a>(value: &'a [u8], buffer: &'a mut Vec<u8>) -> &'a [u8] {
    let room = lz4_flex::block::get_maximum_output_size(value.len());
    buffer.resize(room.max(buffer.len()), 0);

    match lz4_flex::block::compress_into(value, buffer) {
        Ok(size) if size < value.len() - value.len() / MIN_SAVING => &buffer[..size],
        _ => value,
    }
}

/// Returns the bytes that `fill` writes, without a further copy.
fn filled<E>(length: u64, fill: impl FnOnce(&mut [u8]) -> Result<(), E>) -> Result<Slice, E> {
    let mut bytes: Slice = iter::repeat_n(0, length as usize).collect();
    fill(Arc::make_mut(&mut bytes))?;
    Ok(bytes)
}

/// Converts the error of a read. It is damage if the file or a part of it is lost.
fn unreadable(path: &Path) -> impl Fn(io::Error) -> EngineError {
    move |error| {
        let is_bad_sector = Errno::from_io_error(&error) == Some(Errno::IO);
        let is_missing = matches!(
            error.kind(),
            io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof
        );
        match is_bad_sector || is_missing {
            true => damaged(path, &error.to_string()),
            false => failed("read", path)(error),
        }
    }
}
