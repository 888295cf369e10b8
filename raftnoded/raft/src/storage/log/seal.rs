//! A copy of the latest seal, in a file apart from the log.
//!
//! The seal of the last sync is in the same block as the entries that it proves. If that block is damaged after a crash,
//! the log alone looks as if a write was torn, and its member would vote without entries that it has acknowledged. The
//! copy tells the two apart:
//!
//! ```text
//! log    ... 38 39 40 seal(40) | 41 42 seal(42) |      the last block is damaged, so the log ends at 40
//! copy   seal(42)                                      41 and 42 were synced, and must be repaired
//! ```
//!
//! A thread writes the copy shortly after a sync, so no write waits for it.
//!
//! # Invariants
//!
//! - The copy names only what is durable in the log. So a crash alone never looks like damage.
//! - It says how far the log has come *at least*. That stays true while an earlier release, which ignores it, runs.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::Arc,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex, MutexGuard};
use raftnoded_base::process::{disk::is_disk_full, files};
use raftnoded_state::state_machine::{Position, hash_bytes};

use crate::types::{
    MemberId, Vote,
    codec::{self, WireVote},
};

/// The time from a sync of the log until the copy is written. All syncs within it share one write.
const DELAY: Duration = Duration::from_millis(50);

/// The pause after a write that has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The size of the file. It never changes, so a sync writes no metadata. It is within one sector, so no write is torn.
const FILE_BYTES: usize = 128;

/// The durable state of a member: its vote, and its entries up to `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seal {
    pub(super) vote: Vote,
    pub last: Option<Position>,
}

impl Seal {
    /// Returns whether a log with this vote and this last entry has come as far as the seal.
    ///
    /// A new leader may truncate the log afterwards. So it is enough if that holds after any of its records.
    pub(super) fn is_reached_by(&self, vote: Option<Vote>, last: Option<Position>) -> bool {
        vote.is_some_and(|vote| {
            (vote.leader_id.term.0, last) >= (self.vote.leader_id.term.0, self.last)
        })
    }
}

/// Returns whether the whole log in a directory is gone, so that the copy does not count. That needs an operator, and not a
/// repair.
pub(super) fn is_void(log: &Path) -> bool {
    match fs::read_dir(log) {
        Ok(mut files) => files.next().is_none(),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

/// The file with the copy. All methods block.
#[derive(Clone, Debug)]
pub struct SealFile {
    pub path: PathBuf,
    pub owner: MemberId,
}

impl SealFile {
    /// Returns the copy, unless it is missing, damaged, or that of another member.
    pub fn read(&self) -> Option<Seal> {
        let bytes = fs::read(&self.path).ok()?;
        let (checksum, body) = bytes.split_first_chunk()?;
        if u64::from_le_bytes(*checksum) != hash_bytes(body) {
            return None;
        }

        let (owner, vote, last): (MemberId, WireVote, _) = postcard::from_bytes(body).ok()?;
        let vote = vote.into();
        (owner == self.owner).then_some(Seal { vote, last })
    }

    pub(super) fn remove(&self) -> io::Result<()> {
        files::ignore_missing(fs::remove_file(&self.path))
    }

    /// Opens the file, and makes its name durable.
    fn open(&self) -> io::Result<File> {
        let mut options = File::options();
        let file = options.write(true).create(true).open(&self.path)?;
        file.set_len(FILE_BYTES as u64)?;

        if let Some(directory) = self.path.parent() {
            files::sync(directory)?;
        }
        Ok(file)
    }

    /// Replaces the copy durably. `opened` keeps the file for the next call, unless this one fails.
    fn write(&self, opened: &mut Option<File>, seal: Seal) -> io::Result<()> {
        bug!(SkipSync, return Ok(()));

        let mut body = codec::encode(&(self.owner, WireVote::from(seal.vote), seal.last)).to_vec();
        body.resize(FILE_BYTES - size_of::<u64>(), 0);
        let bytes = [&hash_bytes(&body).to_le_bytes()[..], &body].concat();

        let file = opened.take().map_or_else(|| self.open(), Ok)?;
        file.write_all_at(&bytes, 0)?;
        file.sync_data()?;
        *opened = Some(file);
        Ok(())
    }
}

/// Keeps the file up to date until it is closed or dropped.
pub(super) struct Sealer {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    wake: Condvar,
}

#[derive(Default)]
struct State {
    /// The seal that the file lacks, and when to write it.
    pending: Option<(Seal, Instant)>,
    is_closing: bool,
    /// Why the last write has failed.
    failure: Option<String>,
}

impl Sealer {
    pub(super) fn start(file: SealFile) -> io::Result<Self> {
        let shared = Arc::new(Shared::default());
        let for_thread = Arc::clone(&shared);
        let builder = thread::Builder::new().name("log-sealer".to_owned());
        let thread = builder.spawn(move || for_thread.write_until_closed(&file))?;

        Ok(Self {
            shared,
            thread: Mutex::new(Some(thread)),
        })
    }

    /// Notes a seal that is durable in the log. Does no I/O.
    pub(super) fn note(&self, seal: Seal) {
        let mut state = self.shared.state.lock();
        match &mut state.pending {
            Some((pending, _)) => *pending = seal,
            None => {
                state.pending = Some((seal, Instant::now() + DELAY));
                self.shared.wake.notify_one();
            }
        }
    }

    /// Returns why the file is outdated.
    pub(super) fn failure(&self) -> Option<String> {
        self.shared.state.lock().failure.clone()
    }

    /// Writes the last seal, and ends the thread.
    pub(super) fn close(&self) {
        self.shared.state.lock().is_closing = true;
        self.shared.wake.notify_one();

        if let Some(thread) = self.thread.lock().take() {
            let _ = thread.join();
        }
    }
}

impl Drop for Sealer {
    fn drop(&mut self) {
        self.close();
    }
}

impl Shared {
    fn write_until_closed(&self, file: &SealFile) {
        let mut opened = None;
        let mut state = self.state.lock();
        loop {
            match state.pending {
                None if state.is_closing => return,
                None => self.wake.wait(&mut state),
                Some((_, due)) if !state.is_closing && Instant::now() < due => {
                    self.wake.wait_until(&mut state, due);
                }
                Some((seal, _)) => {
                    state.pending = None;
                    let written =
                        MutexGuard::unlocked(&mut state, || file.write(&mut opened, seal));
                    state.note_result(file, seal, written);
                }
            }
        }
    }
}

impl State {
    /// An outdated copy is still true. So a failure does not stop the member, and the write is retried.
    fn note_result(&mut self, file: &SealFile, seal: Seal, written: io::Result<()>) {
        self.failure = None;
        let Err(error) = written else { return };

        if !self.is_closing {
            let latest = self.pending.map_or(seal, |(later, _)| later);
            self.pending = Some((latest, Instant::now() + RETRY_PAUSE));
        }

        // A full disk has its own alarm.
        if !is_disk_full(&error) {
            self.failure = Some(format!("cannot write {}: {error}", file.path.display()));
        }
    }
}
