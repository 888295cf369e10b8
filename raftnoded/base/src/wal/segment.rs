//! One file of the log.
//!
//! A segment is a header page and records. The header is durable before the file gets its name, so
//! an invalid header means damage and not a torn write.
//!
//! Up to its length, the file has zeros or old records, and a sync there writes no metadata. Beyond
//! it, writing is slower, but the writer never waits for zeros. Blocks for the whole segment are
//! reserved if the file system supports that.

use std::fs::{File, OpenOptions};
use std::hash::{BuildHasher, Hasher};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::Mutex;
use rustix::fs::FallocateFlags;

use super::error::{OpenError, copy_of};
use super::record::{HEADER, Header, Role};
#[cfg(feature = "failpoints")]
use crate::process::failpoint::{self, Switch};
use crate::process::{files, page_cache};

/// Bytes of the header, before the first record.
pub(super) const PAGE: u32 = 4096;
/// The format version.
pub(super) const VERSION: u32 = 1;
const MAGIC: [u8; 8] = *b"raftwal\0";
/// Bytes of the header that its checksum covers.
const COVERED: usize = 24;
/// Bytes of the header with its checksum. The rest of its page is unused.
const HEADER_BYTES: usize = COVERED + 4;
/// A file grows by this many zeros at a time.
const CHUNK: u32 = 1 << 20;
/// The zeros of one write. They stay in memory, so they are fewer than a chunk.
static ZEROS: [u8; 32 << 10] = [0; 32 << 10];

/// Called before each write and sync of a segment, so that tests can inject errors.
pub(super) trait IoHook: Send + Sync {
    fn write(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }
    fn sync(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }
}

pub(super) struct NoHook;
impl IoHook for NoHook {}

pub(super) fn segment_path(dir: &Path, sequence: u32) -> PathBuf {
    dir.join(format!("segment-{sequence:010}.wal"))
}

/// Returns the path of a file to be recycled. The number only makes the name unique.
pub(super) fn spare_path(dir: &Path, number: u32) -> PathBuf {
    dir.join(format!("spare-{number:010}.wal"))
}

/// The meaning of a file name in the log's directory.
pub(super) enum Name {
    Segment(u32),
    Spare,
}

impl Name {
    pub fn parse(name: &str) -> Option<Self> {
        let number = |rest: &str| {
            let digits = rest.strip_suffix(".wal")?;
            let plain = digits.len() == 10 && digits.bytes().all(|b| b.is_ascii_digit());
            digits.parse::<u32>().ok().filter(|_| plain)
        };
        if let Some(rest) = name.strip_prefix("segment-") {
            number(rest).filter(|n| *n > 0).map(Self::Segment)
        } else {
            number(name.strip_prefix("spare-")?).map(|_| Self::Spare)
        }
    }
}

fn encode_header(sequence: u32, nonce: u64) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[..8].copy_from_slice(&MAGIC);
    header[8..12].copy_from_slice(&VERSION.to_le_bytes());
    header[12..16].copy_from_slice(&sequence.to_le_bytes());
    header[16..24].copy_from_slice(&nonce.to_le_bytes());
    let crc = crc32c::crc32c(&header[..COVERED]);
    header[COVERED..].copy_from_slice(&crc.to_le_bytes());
    header
}

/// Returns the valid header that differs from a stored one in at most one byte. No record can be read without it.
fn correct_header(stored: &[u8; HEADER_BYTES], sequence: u32) -> Option<[u8; HEADER_BYTES]> {
    let nonce = u64::from_le_bytes(*stored[16..].first_chunk()?);
    let errors = (0..8).flat_map(|byte| (0..=255).map(move |bits: u64| bits << (8 * byte)));
    errors
        .map(|error| encode_header(sequence, nonce ^ error))
        .find(|header| header.iter().zip(stored).filter(|(a, b)| a != b).count() <= 1)
}

/// An open segment.
pub(super) struct Segment {
    pub sequence: u32,
    pub path: PathBuf,
    /// The seed of the records' checksums, from sequence number and nonce.
    pub seed: u32,
    file: File,
    hook: Arc<dyn IoHook>,
    /// The offset after the last written record.
    end: AtomicU32,
    /// The length of the file. It grows under `growing`, so that zeros never overwrite records.
    filled: AtomicU32,
    growing: Mutex<()>,
    /// The kernel reports a failed sync only once, but the writer and the preallocator both sync this file.
    failed_sync: Mutex<Option<io::Error>>,
    #[cfg(feature = "failpoints")]
    unsynced: super::unsynced::Unsynced,
}

impl Segment {
    /// Creates an empty segment, from `spare` if there is one. Durable on return.
    pub fn create(
        dir: &Path,
        sequence: u32,
        spare: Option<PathBuf>,
        segment_bytes: u32,
        hook: Arc<dyn IoHook>,
    ) -> io::Result<Self> {
        let fresh = spare.is_none();
        let draft = spare.unwrap_or_else(|| spare_path(dir, sequence));
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(fresh)
            .open(&draft)?;
        reserve(&file, segment_bytes)?;
        // With a new nonce, old records are invalid, and no payload can imitate a record.
        let nonce = std::hash::RandomState::new().build_hasher().finish();
        let mut page = [0; PAGE as usize];
        page[..HEADER_BYTES].copy_from_slice(&encode_header(sequence, nonce));
        hook.write(&draft)?;
        file.write_all_at(&page, 0)?;
        if file.metadata()?.len() > u64::from(segment_bytes) {
            file.set_len(u64::from(segment_bytes))?;
        }
        hook.sync(&draft)?;
        file.sync_all()?;
        let path = segment_path(dir, sequence);
        std::fs::rename(&draft, &path)?;
        let filled = file.metadata()?.len() as u32;
        let segment = Self::new(sequence, path, &page, file, filled, hook);
        bug!(UnsyncedSegmentName, return Ok(segment));
        files::sync(dir)?;
        Ok(segment)
    }

    fn new(
        sequence: u32,
        path: PathBuf,
        header: &[u8],
        file: File,
        filled: u32,
        hook: Arc<dyn IoHook>,
    ) -> Self {
        Self {
            sequence,
            path,
            seed: crc32c::crc32c(&header[12..24]),
            file,
            hook,
            end: AtomicU32::new(PAGE),
            filled: AtomicU32::new(filled),
            growing: Mutex::new(()),
            failed_sync: Mutex::new(None),
            #[cfg(feature = "failpoints")]
            unsynced: super::unsynced::Unsynced::default(),
        }
    }

    /// Opens a segment and verifies its header.
    pub fn open(dir: &Path, sequence: u32, hook: Arc<dyn IoHook>) -> Result<Self, OpenError> {
        let path = segment_path(dir, sequence);
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .open(&path)
            .map_err(OpenError::io("open", &path))?;

        let length = file
            .metadata()
            .map_err(OpenError::io("inspect", &path))?
            .len();
        let Some(filled) = u32::try_from(length).ok().filter(|l| *l >= PAGE) else {
            return Err(OpenError::DamagedHeader { path });
        };

        let mut page = [0; PAGE as usize];
        file.read_exact_at(&mut page, 0)
            .map_err(OpenError::io("read", &path))?;

        // The header has the version at byte 8, the sequence number at byte 12, and the checksum at byte 24.
        let word =
            |at: usize| u32::from_le_bytes([page[at], page[at + 1], page[at + 2], page[at + 3]]);
        if page[..8] != MAGIC || word(24) != crc32c::crc32c(&page[..COVERED]) {
            return Err(OpenError::DamagedHeader { path });
        }
        if word(8) > VERSION {
            return Err(OpenError::NewerVersion {
                path,
                found: word(8),
                supported: VERSION,
            });
        }
        if word(12) != sequence {
            return Err(OpenError::WrongSequence {
                path,
                found: word(12),
            });
        }

        Ok(Self::new(sequence, path, &page, file, filled, hook))
    }

    /// Opens a segment for reading only. Returns `None` if the file or its header is lost.
    pub fn open_damaged(dir: &Path, sequence: u32) -> io::Result<Option<Self>> {
        let path = segment_path(dir, sequence);
        let file = match File::open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let filled = u32::try_from(file.metadata()?.len()).unwrap_or(0);
        let mut stored = [0; HEADER_BYTES];
        if filled < PAGE || file.read_exact_at(&mut stored, 0).is_err() {
            return Ok(None);
        }
        let header = correct_header(&stored, sequence);
        Ok(header.map(|header| Self::new(sequence, path, &header, file, filled, Arc::new(NoHook))))
    }

    /// Checks that the path still leads to this file, and that its header is valid. Later reads go to the disk.
    pub fn verify_file(&self, dir: &Path) -> io::Result<()> {
        page_cache::evict(&self.file, u64::from(self.end()));
        let stored = Self::open(dir, self.sequence, Arc::new(NoHook)).map_err(io::Error::other)?;
        if stored.file.metadata()?.ino() != self.file.metadata()?.ino() {
            return Err(io::Error::other(format!(
                "{} was replaced by another file",
                self.path.display()
            )));
        }
        Ok(())
    }

    pub fn end(&self) -> u32 {
        self.end.load(Ordering::Acquire)
    }

    pub fn set_end(&self, end: u32) {
        self.end.store(end, Ordering::Release);
    }

    pub fn filled(&self) -> u32 {
        self.filled.load(Ordering::Acquire)
    }

    /// Returns the first record, if it is a valid link.
    pub fn link(&self) -> io::Result<Option<Header>> {
        let mut bytes = [0; HEADER];
        if self.filled() < PAGE + HEADER as u32 {
            return Ok(None);
        }
        self.file.read_exact_at(&mut bytes, u64::from(PAGE))?;
        Ok(Header::decode(&bytes, self.seed, PAGE)
            .filter(|h| h.role == Role::Link && h.payload_matches(&bytes)))
    }

    pub fn read_at(&self, buffer: &mut [u8], offset: u32) -> io::Result<()> {
        #[cfg(feature = "failpoints")]
        if failpoint::is_on(Switch::Unsynced) {
            return self.unsynced.read(&self.file, buffer, offset);
        }
        self.file.read_exact_at(buffer, u64::from(offset))
    }

    /// Writes records at `offset`, where the last write ended.
    pub fn write_at(&self, bytes: &[u8], offset: u32) -> io::Result<()> {
        self.hook.write(&self.path)?;
        #[cfg(feature = "failpoints")]
        if failpoint::is_on(Switch::Unsynced) {
            self.unsynced.write(bytes, offset);
            return Ok(());
        }

        // Usually the file is long enough already, and the write needs no lock.
        let end = offset + bytes.len() as u32;
        if end <= self.filled() {
            return self.file.write_all_at(bytes, u64::from(offset));
        }

        // This write extends the file. Keep the preallocator out, or its zeros could overwrite the records.
        let _growing = self.growing.lock();
        self.file.write_all_at(bytes, u64::from(offset))?;
        self.filled.fetch_max(end, Ordering::AcqRel);
        Ok(())
    }

    /// Writes records again that are in the file already.
    pub fn overwrite(&self, bytes: &[u8], offset: u32) -> io::Result<()> {
        self.hook.write(&self.path)?;
        self.file.write_all_at(bytes, u64::from(offset))
    }

    /// Makes the file durable. After one failure, each later call fails too.
    pub fn sync(&self) -> io::Result<()> {
        // A test may block in the hook, so it runs before the lock is taken.
        let injected = self.hook.sync(&self.path);

        // Never sync again after a failure. The kernel may have dropped the dirty pages, and would then report success.
        let mut failed = self.failed_sync.lock();
        if failed.is_none() {
            *failed = injected.and_then(|()| self.sync_file()).err();
        }
        failed.as_ref().map_or(Ok(()), |error| Err(copy_of(error)))
    }

    fn sync_file(&self) -> io::Result<()> {
        bug!(SkipSync, return Ok(()));
        #[cfg(feature = "failpoints")]
        self.write_out()?;
        self.file.sync_data()
    }

    /// Writes what is held back to simulate a power cut.
    #[cfg(feature = "failpoints")]
    fn write_out(&self) -> io::Result<()> {
        let _growing = self.growing.lock();
        if let Some(end) = self.unsynced.write_out(&self.file)? {
            self.filled.fetch_max(end, Ordering::AcqRel);
        }
        Ok(())
    }

    /// Appends up to one chunk of zeros, up to `target`. Returns false if the file is that long.
    pub fn fill_towards(&self, target: u32) -> io::Result<bool> {
        let _growing = self.growing.lock();
        let filled = self.filled();
        if filled >= target {
            return Ok(false);
        }
        let chunk = (target - filled).min(CHUNK);
        for done in (0..chunk).step_by(ZEROS.len()) {
            let zeros = &ZEROS[..ZEROS.len().min((chunk - done) as usize)];
            self.file.write_all_at(zeros, u64::from(filled + done))?;
        }
        self.filled.store(filled + chunk, Ordering::Release);
        Ok(true)
    }

    /// Removes everything from `end` on. Durable on return.
    pub fn truncate(&self, end: u32, segment_bytes: u32) -> io::Result<()> {
        self.file.set_len(u64::from(end))?;
        self.hook.sync(&self.path)?;
        self.file.sync_all()?;
        self.filled.store(end, Ordering::Release);
        self.set_end(end);
        // A full disk must not keep a member from starting.
        if let Err(error) = reserve(&self.file, segment_bytes) {
            tracing::warn!(path = %self.path.display(), %error, "wal: cannot reserve space");
        }
        Ok(())
    }
}

/// Reserves blocks without changing the length, if the file system supports that.
fn reserve(file: &File, bytes: u32) -> io::Result<()> {
    use rustix::io::Errno;
    match rustix::fs::fallocate(file, FallocateFlags::KEEP_SIZE, 0, u64::from(bytes)) {
        Ok(()) | Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;

    use super::*;

    /// Fails the next sync, as the kernel does after a failed writeback.
    #[derive(Default)]
    struct FailsOnce(AtomicBool);

    impl IoHook for FailsOnce {
        fn sync(&self, _path: &Path) -> io::Result<()> {
            if self.0.swap(false, Ordering::Relaxed) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            Ok(())
        }
    }

    #[test]
    fn a_failed_sync_is_reported_to_each_later_caller() {
        let (dir, hook) = (tempfile::tempdir().unwrap(), Arc::new(FailsOnce::default()));
        let segment = Segment::create(dir.path(), 1, None, CHUNK, hook.clone()).unwrap();
        segment.sync().unwrap();
        hook.0.store(true, Ordering::Relaxed);
        for _ in 0..2 {
            assert_eq!(
                segment.sync().unwrap_err().kind(),
                io::ErrorKind::StorageFull
            );
        }
    }
}
