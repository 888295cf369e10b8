//! Frees the space of a large file in steps.
//!
//! A file system that frees hundreds of megabytes at once holds up each sync of the log, above all with `discard`.

use std::{fs::File, os::unix::fs::MetadataExt, path::Path};

/// It limits the time for a very large file.
const MAX_STEPS: u64 = 256;

/// The bytes that one step frees at least.
const STEP: u64 = 2 << 20;

/// Keeps the space of a file while its name is removed. Dropping it frees the space at once.
pub struct Obsolete(Option<File>);

impl Obsolete {
    pub fn open(path: &Path) -> Self {
        Self(File::options().write(true).open(path).ok())
    }

    /// Shortens the file while `next_step` agrees. A file that has a name or another reader stays whole.
    pub fn release(self, mut next_step: impl FnMut() -> bool) {
        let Some(file) = self.0 else { return };
        let nameless = file.metadata().ok().filter(|it| it.nlink() == 0);
        let mut length = nameless.map_or(0, |it| it.len());
        if length <= STEP || !is_only_user(&file) {
            return;
        }
        let step = STEP.max(length / MAX_STEPS);
        while length > step && next_step() {
            length -= step;
            if file
                .set_len(length)
                .and_then(|()| file.sync_data())
                .is_err()
            {
                return;
            }
        }
    }
}

/// Linux grants a write lease only if nobody else has the file open, such as a program that copies the directory.
#[allow(unsafe_code)]
fn is_only_user(file: &File) -> bool {
    use std::{ffi::c_int, os::fd::AsRawFd};

    unsafe extern "C" {
        fn fcntl(descriptor: c_int, command: c_int, ...) -> c_int;
    }
    const SET_SIGNAL: c_int = 10;
    const SET_LEASE: c_int = 1024;
    const WRITE: c_int = 1;
    const UNLOCK: c_int = 2;

    // SAFETY: the descriptor is open, and these commands take a number.
    let set = |command, value: c_int| unsafe { fcntl(file.as_raw_fd(), command, value) } == 0;
    // An open during the lease sends a signal, and the default one would end the process.
    cfg!(target_os = "linux")
        && set(SET_SIGNAL, rustix::process::Signal::URG.as_raw())
        && set(SET_LEASE, WRITE)
        && set(SET_LEASE, UNLOCK)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_a_file_that_nobody_can_read_is_shortened() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("old");
        let steps = |share: &dyn Fn() -> Option<File>| {
            let file = File::create(&path).unwrap();
            file.set_len(3 * STEP).unwrap();
            let (obsolete, _reader, mut steps) = (Obsolete(Some(file)), share(), 0);
            fs::remove_file(&path).unwrap();
            obsolete.release(|| {
                steps += 1;
                true
            });
            steps
        };
        // A process that another test is starting may have the file open for a moment.
        assert!((0..100).any(|_| steps(&|| None) == 2));
        assert_eq!(steps(&|| File::open(&path).ok()), 0);
        let link = || {
            fs::hard_link(&path, path.with_extension("link"))
                .map(|()| None)
                .unwrap()
        };
        assert_eq!(steps(&link), 0);
    }
}
