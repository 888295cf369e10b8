//! The free space of the data directory's file system.
//!
//! A member needs space to free space. So it keeps a reserve, and the room that its store needs for the next
//! snapshot or compaction. The free space beyond that room is spare. The [thresholds](reserve) turn it into a
//! [`Level`].
//!
//! To leave a level takes more space than the limit, so that the level does not flap.

use std::{
    io,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU8, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use super::{
    simulated,
    thresholds::{Share, reserve},
};

/// The shortest and the longest pause between two checks.
const PAUSE: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(1);

/// The shortest pause while the member writes.
const BUSY_PAUSE: Duration = Duration::from_millis(20);

/// The pause before a write that has found no space is repeated.
pub const RETRY_EVERY: Duration = Duration::from_millis(500);

/// The fastest that a disk can fill, in bytes per millisecond.
const FASTEST: u64 = 4 << 20;

/// The default reserve. On a small file system it is 5 %.
const DEFAULT_RESERVE: u64 = 256 << 20;

/// The most that must be free above a limit to leave the level. It is a quarter of the limit
/// otherwise.
const MARGIN: u64 = 64 << 20;

/// How full the disk is.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    serde::Serialize,
    serde::Deserialize,
)]
pub enum Level {
    #[default]
    Ok,
    Low,
    Full,
    Exhausted,
}

impl Level {
    fn from_u8(level: u8) -> Self {
        match level {
            0 => Self::Ok,
            1 => Self::Low,
            2 => Self::Full,
            _ => Self::Exhausted,
        }
    }

    /// Returns the next level, for this many free bytes.
    fn next(self, free: u64, store_room: u64, reserve: u64) -> Self {
        let spare = free.saturating_sub(store_room);
        let below = |level: Self, bytes: u64, bound: u64| {
            let bound = if self >= level {
                with_margin(bound)
            } else {
                bound
            };
            bytes < bound
        };
        if below(Self::Exhausted, free, reserve::EXHAUSTED.of(reserve)) {
            Self::Exhausted
        } else if below(Self::Full, spare, reserve::FULL.of(reserve)) {
            Self::Full
        } else if below(Self::Low, spare, reserve::LOW.of(reserve)) {
            Self::Low
        } else {
            Self::Ok
        }
    }
}

fn with_margin(bound: u64) -> u64 {
    bound.saturating_add(MARGIN.min(bound / 4))
}

/// Limits the sizes of files, so that the reserve of a small disk holds as many of them as that of a large one.
#[derive(Clone, Copy, Debug)]
pub struct Capacity(u64);

impl Capacity {
    /// Returns the capacity of the file system of a directory. It has no limit if that is unknown.
    pub fn of(directory: &Path) -> Self {
        let total = ask(directory).ok().map(|(total, _)| total);
        Self(total.filter(|it| *it > 0).unwrap_or(u64::MAX))
    }

    /// Limits the size of a file to a quarter of the default reserve of a small disk.
    pub fn file(self, wanted: u64) -> u64 {
        wanted.min((self.0 / 80).max(1 << 20))
    }

    /// Limits an amount of log or of old values that the member could do without.
    pub fn spare(self, wanted: u64) -> u64 {
        wanted.min(self.0 / 16)
    }
}

/// The file system of a data directory.
#[derive(Debug)]
pub struct Disk {
    directory: PathBuf,
    reserve: u64,
    total: AtomicU64,
    free: AtomicU64,
    store_room: AtomicU64,
    level: AtomicU8,
}

impl Disk {
    /// Checks the file system of a directory.
    pub fn new(directory: &Path, reserve: Option<u64>) -> io::Result<Arc<Self>> {
        let (total, free) = ask(directory)?;
        let disk = Self {
            directory: directory.to_owned(),
            reserve: reserve.unwrap_or(DEFAULT_RESERVE.min(total / 20)),
            total: AtomicU64::new(total),
            free: AtomicU64::new(free),
            store_room: AtomicU64::new(0),
            level: AtomicU8::new(0),
        };
        disk.note(free);
        Ok(Arc::new(disk))
    }

    pub fn level(&self) -> Level {
        Level::from_u8(self.level.load(Relaxed))
    }

    pub fn total(&self) -> u64 {
        self.total.load(Relaxed)
    }

    pub fn free(&self) -> u64 {
        self.free.load(Relaxed)
    }

    pub fn reserve(&self) -> u64 {
        self.reserve
    }

    /// Returns a [threshold](reserve) of this disk in bytes.
    #[inline]
    pub fn threshold(&self, share: Share) -> u64 {
        share.of(self.reserve)
    }

    /// Returns the free space that the store needs for its next snapshot or compaction.
    pub fn store_room(&self) -> u64 {
        self.store_room.load(Relaxed)
    }

    /// Changes the room for the store, and checks the free space.
    pub fn set_store_room(&self, bytes: u64) {
        self.store_room.store(bytes, Relaxed);
        self.look();
    }

    /// Returns the free space beyond the room for the store.
    pub fn spare(&self) -> u64 {
        self.free().saturating_sub(self.store_room())
    }

    /// Returns the space that must be freed to leave the level, if that is low or full.
    pub fn lacking(&self) -> Option<u64> {
        let bound = match self.level() {
            Level::Ok | Level::Exhausted => return None,
            Level::Low => reserve::LOW.of(self.reserve),
            Level::Full => reserve::FULL.of(self.reserve),
        };
        with_margin(bound)
            .saturating_add(self.store_room())
            .checked_sub(self.free())
    }

    /// Checks now whether this many more bytes fit.
    pub fn has_room(&self, bytes: u64) -> bool {
        self.look();
        self.free() >= bytes.saturating_add(reserve::EXHAUSTED.of(self.reserve))
    }

    /// Checks the free space forever, more often when it is low.
    pub async fn watch(self: Arc<Self>) {
        loop {
            tokio::time::sleep(self.pause(false)).await;
            let disk = Arc::clone(&self);
            // A network file system may block.
            let _ = common::task::blocking(move || disk.look()).await;
        }
    }

    /// Returns the pause before the next check. A member that is busy may use up a small reserve quickly.
    pub fn pause(&self, is_busy: bool) -> Duration {
        let ample = self.spare().saturating_sub(reserve::LOW.of(self.reserve));
        let shortest = if is_busy { BUSY_PAUSE } else { *PAUSE.start() };
        Duration::from_millis(ample / FASTEST).clamp(shortest, *PAUSE.end())
    }

    fn look(&self) {
        match ask(&self.directory) {
            Ok((total, free)) => {
                self.total.store(total, Relaxed);
                self.note(free);
            }
            Err(error) => tracing::debug!(%error, "cannot check the free disk space"),
        }
    }

    fn note(&self, free: u64) {
        self.free.store(free, Relaxed);
        let before = self.level();
        let store_room = self.store_room();
        let level = before.next(free, store_room, self.reserve);
        self.level.store(level as u8, Relaxed);
        if level == before {
            return;
        }
        let (reserve, directory) = (self.reserve, self.directory.display());
        if level > before {
            tracing::warn!(%directory, free, headroom = store_room, reserve, ?level, "disk space is low");
        } else {
            tracing::info!(%directory, free, headroom = store_room, reserve, ?level, "disk space is back");
        }
    }
}

/// Returns the total bytes, and the free bytes for this process.
fn ask(directory: &Path) -> io::Result<(u64, u64)> {
    if let Some(machine) = simulated::machine() {
        return Ok((machine.disk_bytes, machine.free_disk_bytes));
    }
    let found = rustix::fs::statvfs(directory)?;
    let unit = found.f_frsize;
    Ok((
        found.f_blocks.saturating_mul(unit),
        found.f_bavail.saturating_mul(unit),
    ))
}

/// Returns whether an error only means that there was no space.
pub fn is_disk_full(error: &io::Error) -> bool {
    may_get_space(error) || error.kind() == io::ErrorKind::FileTooLarge
}

/// Returns whether a write that has failed can succeed after other files are deleted.
pub fn may_get_space(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Like [`may_get_space`], for an error of RocksDB, which has only the message of the system.
pub fn names_lack_of_space(message: &str) -> bool {
    message.contains("No space left on device") || names_quota(message)
}

/// Returns whether a message has the words of glibc, musl or macOS for `EDQUOT`.
pub fn names_quota(message: &str) -> bool {
    message.contains("Quota exceeded") || message.contains(" quota exceeded")
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn a_message_tells_a_lack_of_space_as_its_error_does() {
        for code in [Errno::NOSPC, Errno::DQUOT, Errno::IO, Errno::FBIG] {
            let error = io::Error::from(code);
            let message = error.to_string();
            assert_eq!(names_lack_of_space(&message), may_get_space(&error));
            assert_eq!(names_quota(&message), code == Errno::DQUOT);
        }
    }

    #[test]
    fn the_way_back_has_a_margin() {
        // (free, level) as the space goes and comes back, with a reserve of 100.
        let way = [
            (1000, Level::Ok),
            (200, Level::Ok),
            (199, Level::Low),
            (100, Level::Low),
            (99, Level::Full),
            (25, Level::Full),
            (24, Level::Exhausted),
            (30, Level::Exhausted),
            (31, Level::Full),
            (24, Level::Exhausted),
            (124, Level::Full),
            (125, Level::Low),
            (249, Level::Low),
            (250, Level::Ok),
            (0, Level::Exhausted),
            (u64::MAX, Level::Ok),
        ];
        let mut level = Level::Ok;
        for (free, expected) in way {
            level = level.next(free, 0, 100);
            assert_eq!(level, expected, "at {free}");
        }
    }

    #[test]
    fn the_room_for_the_store_stops_new_data_but_no_deletes() {
        let levels = [1200, 1199, 1099, 25, 24].map(|free| Level::Ok.next(free, 1000, 100));
        let (ok, low, full) = (Level::Ok, Level::Low, Level::Full);
        assert_eq!(levels, [ok, low, full, full, Level::Exhausted]);
    }

    #[test]
    fn only_a_small_disk_gets_smaller_files() {
        let sizes = |total: u64| {
            let capacity = Capacity(total << 20);
            [capacity.file(64 << 20), capacity.spare(64 << 20)].map(|it| it >> 20)
        };
        assert_eq!([5120, 400, 32].map(sizes), [[64, 64], [5, 25], [1, 2]]);
    }

    #[test]
    fn without_a_reserve_there_is_always_room() {
        for free in [0, 1, u64::MAX] {
            assert_eq!(Level::Ok.next(free, 7, 0), Level::Ok);
        }
        assert_eq!(Level::Ok.next(5, 0, u64::MAX), Level::Exhausted);
    }

    #[test]
    fn a_directory_has_a_file_system() {
        let directory = tempfile::tempdir().unwrap();
        let disk = Disk::new(directory.path(), Some(0)).unwrap();
        assert!(disk.total() >= disk.free() && disk.total() > 0);
        assert!(disk.has_room(0) && !disk.has_room(u64::MAX));
        let small = Disk::new(directory.path(), None).unwrap();
        assert!(small.reserve() <= small.total() / 20);
        let missing = Disk::new(&directory.path().join("missing"), None);
        assert!(missing.is_err());
    }
}
