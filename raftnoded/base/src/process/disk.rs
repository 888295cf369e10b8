//! The free space of the data directory's file system.
//!
//! A member that runs out of space during a write must stop. So it keeps a reserve, and checks the
//! free space one to ten times per second:
//!
//! ```text
//! free >= 2 x reserve    ok
//! free <  2 x reserve    low         an alarm
//! free <  reserve        full        only deletes are accepted
//! free <  reserve / 4    exhausted   no writes are accepted
//! ```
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

use super::simulated;

/// The shortest and the longest pause between two checks.
const PAUSE: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(1);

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
    fn next(self, free: u64, reserve: u64) -> Self {
        let below = |level: Self, bound: u64| {
            let bound = if self >= level {
                bound.saturating_add(MARGIN.min(bound / 4))
            } else {
                bound
            };
            free < bound
        };
        if below(Self::Exhausted, floor(reserve)) {
            Self::Exhausted
        } else if below(Self::Full, reserve) {
            Self::Full
        } else if below(Self::Low, reserve.saturating_mul(2)) {
            Self::Low
        } else {
            Self::Ok
        }
    }
}

fn floor(reserve: u64) -> u64 {
    reserve / 4
}

/// The file system of a data directory.
#[derive(Debug)]
pub struct Disk {
    directory: PathBuf,
    reserve: u64,
    total: AtomicU64,
    free: AtomicU64,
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

    /// Checks now whether this many more bytes fit.
    pub fn has_room(&self, bytes: u64) -> bool {
        self.look();
        self.free() >= bytes.saturating_add(floor(self.reserve))
    }

    /// Checks the free space forever, more often when it is low.
    pub async fn watch(self: Arc<Self>) {
        loop {
            tokio::time::sleep(self.pause()).await;
            let disk = Arc::clone(&self);
            // A network file system may block.
            let _ = tokio::task::spawn_blocking(move || disk.look()).await;
        }
    }

    fn pause(&self) -> Duration {
        let ample = self.free().saturating_sub(self.reserve.saturating_mul(2));
        Duration::from_millis(ample / FASTEST).clamp(*PAUSE.start(), *PAUSE.end())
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
        let level = before.next(free, self.reserve);
        self.level.store(level as u8, Relaxed);
        if level == before {
            return;
        }
        let (reserve, directory) = (self.reserve, self.directory.display());
        if level > before {
            tracing::warn!(%directory, free, reserve, ?level, "disk space is low");
        } else {
            tracing::info!(%directory, free, reserve, ?level, "disk space is back");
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
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge
    )
}

#[cfg(test)]
mod tests {
    use super::*;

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
            level = level.next(free, 100);
            assert_eq!(level, expected, "at {free}");
        }
    }

    #[test]
    fn without_a_reserve_there_is_always_room() {
        for free in [0, 1, u64::MAX] {
            assert_eq!(Level::Ok.next(free, 0), Level::Ok);
        }
        assert_eq!(Level::Ok.next(5, u64::MAX), Level::Exhausted);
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
