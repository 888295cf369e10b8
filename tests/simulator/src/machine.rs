//! A machine: its clocks, its disk and its process.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed},
    thread,
    time::Duration,
};

use parking_lot::Mutex;
use rand::RngExt;

use crate::{Lookup, STACK_BYTES, current, network::Host, scheduler::Thread, with};

/// The exit code of a Rust program after a panic.
const PANICKED: u8 = 101;

/// A machine. It survives its processes.
pub struct Machine {
    host: Host,
    /// The files in this directory are on the simulated disk.
    directory: PathBuf,
    /// `None` while a process runs.
    ending: Mutex<Option<Ending>>,
    is_frozen: AtomicBool,
    is_disk_stalled: AtomicBool,
    sync_millis: AtomicU64,
    /// The longest time of a read.
    read_millis: AtomicU64,
    free_space: AtomicU64,
    /// The size of a disk that its files fill.
    capacity: Mutex<Option<u64>>,
    lookup: Mutex<Lookup>,
    /// The milliseconds by which the monotonic clock is ahead.
    jumped: AtomicI64,
    /// The seconds by which the wall clock is ahead.
    ahead: AtomicI64,
}

/// How a process has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// It has returned this code.
    Exited(u8),
    /// It has crashed.
    Killed,
}

/// How a process crashes.
#[derive(Clone, Copy, Debug)]
pub struct Crash {
    /// The chance of each sector and each rename that was not synced to survive, from 0 to 1.
    pub survival: f64,
    /// Whether the whole machine is off until the next start. Others then get no reset for their connections.
    pub is_silent: bool,
}

pub(crate) fn host(machine: Option<&Machine>) -> Host {
    machine.map_or(Host::TEST, |machine| machine.host)
}

impl Machine {
    /// The usual size of a disk.
    pub const DISK_BYTES: u64 = 100 << 30;

    /// Adds a machine whose disk has this directory.
    pub fn new(directory: &Path) -> &'static Self {
        let host = with(|state| {
            state.machines += 1;
            Host(state.machines)
        });
        Box::leak(Box::new(Self {
            host,
            directory: directory.to_owned(),
            ending: Mutex::new(Some(Ending::Exited(0))),
            is_frozen: AtomicBool::new(false),
            is_disk_stalled: AtomicBool::new(false),
            sync_millis: AtomicU64::new(1),
            read_millis: AtomicU64::new(0),
            free_space: AtomicU64::new(Self::DISK_BYTES),
            capacity: Mutex::default(),
            lookup: Mutex::default(),
            jumped: AtomicI64::new(0),
            ahead: AtomicI64::new(0),
        }))
    }

    /// Returns the machine of this thread, unless the thread belongs to the test.
    pub fn current() -> Option<&'static Self> {
        Thread::current()?.machine
    }

    /// Returns the directory that is on the simulated disk.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Starts a process. It ends when `main` returns its exit code.
    pub fn start(&'static self, main: impl FnOnce() -> u8 + Send + 'static) {
        assert!(self.ending.lock().take().is_some(), "a process runs");
        self.set_frozen(false);
        with(|state| {
            state.starting = Some(self);
            // The test may have changed the files since the last process.
            state.disks.directories.remove(&self.host);
            state.network.set_power(self.host, true);
        });
        let process = move || {
            let code = catch_unwind(AssertUnwindSafe(main)).unwrap_or(PANICKED);
            self.end(Ending::Exited(code));
            current().abandon();
        };
        let builder = thread::Builder::new().stack_size(STACK_BYTES);
        builder.spawn(process).expect("thread");
    }

    /// Returns how the last process has ended, unless it still runs.
    pub fn ending(&self) -> Option<Ending> {
        *self.ending.lock()
    }

    /// Ends the process at once. The disk loses writes even if no process runs.
    pub fn crash(&self, crash: Crash) {
        self.end(Ending::Killed);
        with(|state| {
            state.disks.crash(self.host, crash.survival, &mut state.rng);
            if crash.is_silent {
                state.network.set_power(self.host, false);
            }
        });
    }

    fn end(&self, ending: Ending) {
        self.ending.lock().get_or_insert(ending);
        with(|state| state.end_process(self));
    }

    /// Stops all threads of the process, or lets them continue. Its connections stay open.
    pub fn set_frozen(&self, is_frozen: bool) {
        self.is_frozen.store(is_frozen, Relaxed);
    }

    /// Returns whether it neither answers nor refuses, because it is frozen or has no power.
    pub fn is_silent(&self) -> bool {
        with(|state| state.network.is_off(self.host))
            || (self.is_frozen() && self.ending().is_none())
    }

    pub(crate) fn is_frozen(&self) -> bool {
        self.is_frozen.load(Relaxed)
    }

    /// Lets syncs hang, or continue.
    pub fn stall_disk(&self, is_stalled: bool) {
        self.is_disk_stalled.store(is_stalled, Relaxed);
    }

    /// Sets how long a sync takes, in whole milliseconds. It is a millisecond at first.
    pub fn set_sync_time(&self, time: Duration) {
        self.sync_millis.store(time.as_millis() as u64, Relaxed);
    }

    /// Lets the calling thread wait as long as a sync takes.
    pub(crate) fn await_sync(&self, thread: &'static Thread) {
        thread.sleep(Duration::from_millis(self.sync_millis.load(Relaxed)));
        while self.is_disk_stalled.load(Relaxed) {
            thread.sleep(Duration::from_millis(20));
        }
    }

    /// Lets each read at an offset take a random time of up to this long. Other threads can then change what it reads.
    pub fn set_read_time(&self, longest: Duration) {
        self.read_millis.store(longest.as_millis() as u64, Relaxed);
    }

    /// Lets the calling thread wait as long as a read takes.
    pub(crate) fn await_read(&self, thread: &'static Thread) {
        let longest = self.read_millis.load(Relaxed);
        if longest > 0 {
            let millis = thread.with(|state| state.rng.random_range(0..=longest));
            thread.sleep(Duration::from_millis(millis));
        }
    }

    /// Makes the sector at an offset of a file unreadable, until it is written again. Only reads at an offset notice.
    pub fn break_sector(path: &Path, offset: u64) {
        with(|state| state.disks.break_sector(path, offset)).expect("a real file");
    }

    /// Returns the free bytes of the disk.
    pub fn free_space(&self) -> u64 {
        let capacity = *self.capacity.lock();
        match capacity {
            Some(bytes) => bytes.saturating_sub(file_bytes(&self.directory)),
            None => self.free_space.load(Relaxed),
        }
    }

    /// Returns the size of the disk.
    pub fn capacity(&self) -> u64 {
        self.capacity.lock().unwrap_or(Self::DISK_BYTES)
    }

    /// Sets the size of the disk. From now on, its free space is what its files leave.
    pub fn set_capacity(&self, bytes: u64) {
        *self.capacity.lock() = Some(bytes);
    }

    /// Sets the free bytes of the disk. Writes do not change them, but fail if they need more.
    pub fn set_free_space(&self, bytes: u64) {
        self.free_space.store(bytes, Relaxed);
    }

    /// Sets how the name server answers.
    pub fn set_lookup(&self, lookup: Lookup) {
        *self.lookup.lock() = lookup;
    }

    pub(crate) fn lookup(&self) -> Lookup {
        *self.lookup.lock()
    }

    /// Sets the wall clock this many seconds ahead of the true date.
    pub fn set_date_ahead(&self, seconds: i64) {
        self.ahead.store(seconds, Relaxed);
    }

    pub(crate) fn date_ahead(&self) -> i64 {
        self.ahead.load(Relaxed)
    }

    /// Advances the monotonic clock, as if the machine had been suspended.
    pub fn jump(&self, time: Duration) {
        self.jumped.fetch_add(time.as_millis() as i64, Relaxed);
    }

    /// Takes time off the monotonic clock, as if that had stood still. The machine must have been frozen that long.
    pub fn miss(&self, time: Duration) {
        self.jumped.fetch_sub(time.as_millis() as i64, Relaxed);
    }

    pub(crate) fn jumped(&self) -> i64 {
        self.jumped.load(Relaxed)
    }
}

/// Returns the size of all files below a directory.
fn file_bytes(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .map(|entry| match entry.metadata() {
            Ok(found) if found.is_dir() => file_bytes(&entry.path()),
            found => found.map_or(0, |it| it.len()),
        })
        .sum()
}
