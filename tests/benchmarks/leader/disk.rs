//! The delays of the disk. An election and the first write after it wait for several syncs.

use std::{
    os::unix::fs::FileExt,
    sync::mpsc::{self, RecvTimeoutError},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

/// The pause between two syncs.
const PAUSE: Duration = Duration::from_millis(5);

/// A thread that syncs a file beside those of the members.
pub(super) struct Probe {
    running: mpsc::Sender<()>,
    thread: JoinHandle<Duration>,
}

impl Probe {
    pub(super) fn start() -> Self {
        let (running, stopped) = mpsc::channel();
        let file = tempfile::tempfile().expect("temporary file");
        let sync = move || {
            let began = Instant::now();
            file.write_all_at(&[0; 512], 0).expect("write");
            file.sync_data().expect("sync");
            began.elapsed()
        };
        // The first sync also stores the size of the file.
        sync();
        let thread = thread::spawn(move || {
            let mut slowest = Duration::ZERO;
            while stopped.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                slowest = slowest.max(sync());
            }
            slowest
        });
        Self { running, thread }
    }

    /// Returns the duration of the slowest sync.
    pub(super) fn stop(self) -> Duration {
        drop(self.running);
        self.thread.join().expect("thread of the probe")
    }
}
