//! An ext4 file system in a sparse file.

use std::{
    ffi::{OsStr, OsString},
    fs::{self, File},
    io::{self, Write},
    os::fd::AsFd,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::{Duration, Instant},
};

use rustix::{
    fs::{FallocateFlags, fallocate, syncfs},
    ioctl::{Opcode, Setter, ioctl},
};

/// How long a file system may stay busy after its last process has exited.
const BUSY: Duration = Duration::from_secs(10);

/// A file that is written but not synced before a power cut. It must be lost.
const WITNESS: &str = "unsynced";

/// Largest allocation when filling a disk. A power of two.
const PIECE: u64 = 64 << 20;

/// Smallest allocation: one block.
const BLOCK: u64 = 4096;

/// A mounted ext4 file system in a sparse file. Removed when dropped.
pub(crate) struct Volume {
    image: PathBuf,
    root: PathBuf,
}

impl Volume {
    /// Creates and mounts a file system in `place`.
    ///
    /// # Errors
    /// Says what is missing on this machine.
    pub(super) fn create(place: &Path, name: &str, bytes: u64) -> Result<Self, String> {
        let volume = Self {
            image: place.join(format!("{name}.ext4")),
            root: place.join(name),
        };
        let room = || {
            File::create(&volume.image)?.set_len(bytes)?;
            fs::create_dir(&volume.root)
        };
        room().map_err(|error| format!("no room for a file system: {error}"))?;
        // Reserve nothing for root, and initialize everything now.
        let arguments = [
            "-q",
            "-F",
            "-m",
            "0",
            "-E",
            "lazy_itable_init=0,lazy_journal_init=0,nodiscard",
        ];
        let mut arguments: Vec<&OsStr> = arguments.iter().map(OsStr::new).collect();
        arguments.push(volume.image.as_os_str());
        run("mkfs.ext4", &arguments, 0)?;
        volume.mount()?;
        Ok(volume)
    }

    /// Returns the data directory for a member.
    pub(crate) fn data(&self) -> PathBuf {
        self.root.join("data")
    }

    fn mount(&self) -> Result<(), String> {
        let options = ["-o", "loop,noatime"].map(OsStr::new);
        let places = [self.image.as_os_str(), self.root.as_os_str()];
        run("mount", &[options, places].concat(), 0)
    }

    /// Shuts the file system down. Unsynced data is lost, and every further write fails.
    pub(super) fn cut(&self) {
        let mut witness = File::create(self.root.join(WITNESS)).expect("file");
        witness.write_all(b"unsynced").expect("room for a line");
        let root = File::open(&self.root).expect("root of the file system");
        shut_down(&root).expect("EXT4_IOC_SHUTDOWN");
        let refused = File::create(self.root.join("refused"));
        assert!(refused.is_err(), "the file system was not shut down");
    }

    /// Remounts the file system, as a reboot does. Returns whether the unsynced data is lost.
    pub(super) fn restore(&self) -> bool {
        let deadline = Instant::now() + BUSY;
        while let Err(busy) = run("umount", &[self.root.as_os_str()], 0) {
            assert!(Instant::now() < deadline, "{busy}");
            thread::sleep(Duration::from_millis(20));
        }
        // Replays the journal. Exit code 1 means that errors were corrected.
        let check = [OsStr::new("-p"), self.image.as_os_str()];
        run("e2fsck", &check, 1).expect("file system is sound after a power cut");
        self.mount().expect("mounted a moment ago");
        fs::read(self.root.join(WITNESS))
            .unwrap_or_default()
            .is_empty()
    }

    /// Allocates all free space except `leave` bytes.
    pub(crate) fn fill(&self, leave: u64) -> Filler {
        let path = self.root.join("filler");
        let mut file = File::create(&path).expect("file");
        let mut length = 0;
        let mut piece = PIECE;
        while piece >= BLOCK {
            match fallocate(&file, FallocateFlags::empty(), length, piece) {
                Ok(()) => length += piece,
                Err(rustix::io::Errno::NOSPC) => piece /= 2,
                Err(error) => panic!("cannot fill {}: {error}", path.display()),
            }
        }
        if leave == 0 {
            // Metadata of the file may have freed some blocks.
            let block = [1; BLOCK as usize];
            io::Seek::seek(&mut file, io::SeekFrom::Start(length)).expect("place");
            while file.write_all(&block).is_ok() {}
        } else {
            file.set_len(length.saturating_sub(leave)).expect("file");
            file.sync_all().expect("synced file");
        }
        Filler(path)
    }

    /// Blocks all writes, like a disk that hangs.
    pub(crate) fn freeze(&self) -> Frozen {
        run("fsfreeze", &[OsStr::new("-f"), self.root.as_os_str()], 0).expect("frozen");
        Frozen(self.root.clone())
    }

    /// Returns the free space in bytes.
    pub(crate) fn free(&self) -> u64 {
        let found = rustix::fs::statvfs(&self.root).expect("file system");
        found.f_bavail * found.f_frsize
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        unmount(&self.root);
        let _ = fs::remove_file(&self.image);
        let _ = fs::remove_dir(&self.root);
    }
}

/// A file that fills a disk. Deleted when dropped.
pub(crate) struct Filler(PathBuf);

impl Filler {
    /// Takes the space that has become free.
    pub(crate) fn grow(&self) {
        let mut file = File::options().append(true).open(&self.0).expect("file");
        while file.write_all(&[1; BLOCK as usize]).is_ok() {}
    }
}

impl Drop for Filler {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
        // Freed blocks are available after the journal transaction has committed.
        if let Some(root) = self.0.parent().and_then(|root| File::open(root).ok()) {
            let _ = syncfs(root);
        }
    }
}

/// A file system that blocks writes until this is dropped.
pub(crate) struct Frozen(PathBuf);

impl Drop for Frozen {
    fn drop(&mut self) {
        let _ = run("fsfreeze", &[OsStr::new("-u"), self.0.as_os_str()], 0);
    }
}

/// Unmounts a directory, lazily if it is busy.
pub(super) fn unmount(root: &Path) {
    let _ = run("umount", &[OsStr::new("-l"), root.as_os_str()], 0);
}

/// Stops all writes to a file system without flushing its journal.
fn shut_down(file: impl AsFd) -> rustix::io::Result<()> {
    /// `_IOR('X', 125, __u32)`, from the kernel's `include/uapi/linux/ext4.h`.
    const EXT4_IOC_SHUTDOWN: Opcode = 0x8004_587d;
    const EXT4_GOING_FLAGS_NOLOGFLUSH: u32 = 2;
    // No crate supports this ioctl. The kernel reads a `__u32` through the pointer that `Setter` passes,
    // and writes nothing.
    #[allow(unsafe_code)]
    unsafe {
        ioctl(
            file,
            Setter::<EXT4_IOC_SHUTDOWN, u32>::new(EXT4_GOING_FLAGS_NOLOGFLUSH),
        )
    }
}

/// Runs a system program. Exit codes up to `tolerated` count as success.
fn run(program: &str, arguments: &[&OsStr], tolerated: i32) -> Result<(), String> {
    let output = Command::new(program)
        .args(arguments)
        .env("PATH", path())
        .output()
        .map_err(|error| format!("{program}: {error}"))?;
    match output.status.code() {
        Some(code) if code <= tolerated => Ok(()),
        _ => Err(format!(
            "{program}: {}: {}",
            output.status,
            String::from_utf8_lossy(&output.stderr).trim()
        )),
    }
}

/// Returns the search path including the directories for root.
fn path() -> OsString {
    let mut path = std::env::var_os("PATH").unwrap_or_default();
    path.push(":/usr/sbin:/sbin");
    path
}
