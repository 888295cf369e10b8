//! The real system calls that the simulation itself needs.

use std::{
    ffi::c_short,
    fs::File,
    mem::ManuallyDrop,
    os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd},
    sync::atomic::AtomicU32,
};

use crate::outside;

fn futex(word: &AtomicU32, operation: i32, value: u32) {
    let operation = operation | libc::FUTEX_PRIVATE_FLAG;
    outside(|| unsafe { libc::syscall(libc::SYS_futex, word.as_ptr(), operation, value, 0_usize) });
}

/// Waits for [`wake`] if the word is 0. It may return earlier.
pub(crate) fn wait_while_zero(word: &AtomicU32) {
    futex(word, libc::FUTEX_WAIT, 0);
}

pub(crate) fn wake(word: &AtomicU32) {
    futex(word, libc::FUTEX_WAKE, 1);
}

/// Closes a file whose owner will never run again.
pub(crate) fn close(file: RawFd) {
    unsafe { libc::close(file) };
}

/// Returns a file that a program has open.
pub(crate) fn borrow(file: RawFd) -> ManuallyDrop<File> {
    ManuallyDrop::new(unsafe { File::from_raw_fd(file) })
}

/// Returns for each file whether it has one of its events now, or an error or a hangup.
pub(crate) fn poll(files: impl IntoIterator<Item = (RawFd, c_short)>) -> Vec<bool> {
    let entry = |(fd, events)| libc::pollfd {
        fd,
        events,
        revents: 0,
    };
    let mut files = Vec::from_iter(files.into_iter().map(entry));
    while unsafe { libc::poll(files.as_mut_ptr(), files.len() as libc::nfds_t, 0) } < 0 {}
    files.iter().map(|file| file.revents != 0).collect()
}

/// Collects the changes of many sockets.
pub(crate) struct Epoll(OwnedFd);

impl Epoll {
    pub(crate) fn new() -> Self {
        let file = unsafe { libc::epoll_create1(libc::EPOLL_CLOEXEC) };
        assert!(file >= 0, "too many open files");
        Self(unsafe { OwnedFd::from_raw_fd(file) })
    }

    pub(crate) fn add(&self, socket: &impl AsRawFd, key: usize) {
        let mut event = libc::epoll_event {
            events: (libc::EPOLLIN | libc::EPOLLOUT | libc::EPOLLET) as u32,
            u64: key as u64,
        };
        let (epoll, socket) = (self.0.as_raw_fd(), socket.as_raw_fd());
        let added = unsafe { libc::epoll_ctl(epoll, libc::EPOLL_CTL_ADD, socket, &mut event) };
        assert_eq!(added, 0);
    }

    /// Returns the key of each socket that has changed, and whether it is readable.
    pub(crate) fn take(&self) -> Vec<(usize, bool)> {
        const BATCH: i32 = 64;
        let mut events = [libc::epoll_event { events: 0, u64: 0 }; BATCH as usize];
        let mut changed = Vec::new();
        loop {
            let count =
                unsafe { libc::epoll_wait(self.0.as_raw_fd(), events.as_mut_ptr(), BATCH, 0) };
            let found = events.iter().take(count.max(0) as usize);
            changed.extend(found.map(|it| (it.u64 as usize, it.events != libc::EPOLLOUT as u32)));
            if (0..BATCH).contains(&count) {
                return changed;
            }
        }
    }
}
