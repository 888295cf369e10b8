//! Files, and the owners of all descriptors.

use std::{
    ffi::{CStr, OsStr, c_char, c_int, c_uint, c_void},
    os::unix::ffi::OsStrExt,
    path::Path,
};

use super::status;
use crate::{machine::host, scheduler::Thread};

/// Notes a new descriptor, so that the end of its process closes it. Returns it.
pub(super) fn owned(thread: &Thread, file: c_int) -> c_int {
    if let Some(machine) = thread.machine.filter(|_| file >= 0) {
        thread.with(|state| state.owners.insert(file, machine));
    }
    file
}

/// Returns whether the disk takes a write. Otherwise it sets `errno`.
fn admit(thread: &Thread, file: c_int, offset: Option<u64>, bytes: usize) -> bool {
    thread.machine.is_none_or(|machine| {
        status(thread.with(|state| state.disks.write(machine, file, offset, bytes as u64))) == 0
    })
}

/// Waits for the disk, and returns whether it can read a range. Otherwise it sets `errno`.
fn can_read(thread: &'static Thread, file: c_int, offset: u64, bytes: usize) -> bool {
    thread.machine.is_none_or(|machine| {
        machine.await_read(thread);
        status(thread.with(|state| state.disks.read(file, offset, bytes as u64))) == 0
    })
}

fn sync(thread: &'static Thread, file: c_int) -> c_int {
    if let Some(machine) = thread.machine {
        machine.await_sync(thread);
    }
    thread.with(|state| state.disks.sync(file));
    0
}

replace! {
    fn open64(path: *const c_char, flags: c_int, mode: c_uint) -> c_int = |thread, original| {
        let (file, path) = (original(), Path::new(OsStr::from_bytes(CStr::from_ptr(path).to_bytes())));
        let is_on_disk = thread.machine.is_some_and(|machine| path.starts_with(machine.directory()));
        if file >= 0 && is_on_disk && flags & libc::O_ACCMODE != libc::O_RDONLY {
            thread.with(|state| state.disks.open(host(thread.machine), file, path, flags & libc::O_APPEND != 0));
        }
        owned(thread, file)
    };

    fn epoll_create1(flags: c_int) -> c_int = |thread, original| owned(thread, original());

    fn eventfd(count: c_uint, flags: c_int) -> c_int = |thread, original| owned(thread, original());

    fn close(file: c_int) -> c_int = |thread, original| {
        thread.with(|state| {
            state.owners.remove(&file);
            state.disks.close(file);
        });
        original()
    };

    fn write(file: c_int, bytes: *const c_void, length: usize) -> isize = |thread, original| {
        if admit(thread, file, None, length) { original() } else { -1 }
    };

    fn pwrite64(file: c_int, bytes: *const c_void, length: usize, offset: i64) -> isize = |thread, original| {
        if admit(thread, file, Some(offset as u64), length) { original() } else { -1 }
    };

    fn pread64(file: c_int, bytes: *mut c_void, length: usize, offset: i64) -> isize = |thread, original| {
        if can_read(thread, file, offset as u64, length) { original() } else { -1 }
    };

    fn fsync(file: c_int) -> c_int = |thread, _| sync(thread, file);

    fn fdatasync(file: c_int) -> c_int = |thread, _| sync(thread, file);
}
