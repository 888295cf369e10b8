//! The disks. Their files are real, and each write goes to the file at once.
//!
//! A disk remembers what each write has replaced, until the file is synced. A crash puts some of those sectors back.

use std::{
    collections::BTreeMap,
    fs::{File, OpenOptions},
    io::{self, Seek},
    os::{
        fd::RawFd,
        unix::fs::{FileExt, MetadataExt},
    },
    path::Path,
};

use rand::{RngExt, rngs::StdRng};

use crate::{Machine, machine::host, network::Host, renames::Directories, system::real};

/// A disk writes this many bytes atomically.
const SECTOR: u64 = 512;

#[derive(Default)]
pub(crate) struct Disks {
    /// The files that are open for writing.
    open: BTreeMap<RawFd, Opened>,
    /// In the order of their first write.
    unsynced: Vec<Unsynced>,
    pub(crate) directories: BTreeMap<Host, Directories>,
    broken: Vec<BrokenSector>,
}

/// A sector that cannot be read.
struct BrokenSector {
    /// An open file keeps its inode, so no other file inherits the fault.
    file: File,
    offset: u64,
}

impl BrokenSector {
    /// Returns whether it is in a range of the file with an inode.
    fn is_in(&self, inode: u64, start: u64, bytes: u64) -> bool {
        let overlaps = start < self.offset + SECTOR && self.offset < start + bytes;
        overlaps && self.file.metadata().is_ok_and(|it| it.ino() == inode)
    }
}

struct Opened {
    appends: bool,
    /// Whether the program reserves all its space when it creates it. The log does that with a direct system call.
    is_reserved: bool,
}

/// A file with writes that are not durable.
struct Unsynced {
    host: Host,
    inode: u64,
    file: File,
    /// The length before the first write.
    length: u64,
    /// The start and end of each write, and the bytes that it has replaced.
    writes: Vec<(u64, u64, Vec<u8>)>,
}

impl Disks {
    pub(crate) fn open(&mut self, host: Host, file: RawFd, path: &Path, appends: bool) {
        self.directories.entry(host).or_default().open(path);
        let is_reserved = path.extension().is_some_and(|it| it == "wal");
        let opened = Opened {
            appends,
            is_reserved,
        };
        self.open.insert(file, opened);
    }

    pub(crate) fn close(&mut self, file: RawFd) {
        self.open.remove(&file);
    }

    pub(crate) fn break_sector(&mut self, path: &Path, offset: u64) -> io::Result<()> {
        let (file, offset) = (File::open(path)?, offset - offset % SECTOR);
        self.broken.push(BrokenSector { file, offset });
        Ok(())
    }

    /// Fails if a read would meet a broken sector.
    pub(crate) fn read(&self, descriptor: RawFd, start: u64, bytes: u64) -> io::Result<()> {
        for sector in &self.broken {
            let inode = real::borrow(descriptor).metadata()?.ino();
            if sector.is_in(inode, start, bytes) {
                return Err(io::Error::from_raw_os_error(libc::EIO));
            }
        }
        Ok(())
    }

    /// Prepares a write at an offset, or at the position of the file. Fails if the disk has no room for it.
    pub(crate) fn write(
        &mut self,
        machine: &Machine,
        descriptor: RawFd,
        offset: Option<u64>,
        bytes: u64,
    ) -> io::Result<()> {
        let Some(opened) = self.open.get(&descriptor) else {
            return Ok(());
        };
        let mut file = &*real::borrow(descriptor);
        let (inode, length) = file.metadata().map(|it| (it.ino(), it.len()))?;
        let start = match offset {
            Some(offset) => offset,
            None if opened.appends => length,
            None => file.stream_position()?,
        };
        let growth = (start + bytes).saturating_sub(length);
        // Check the free space last, because a disk with a capacity lists all its files to compute it.
        let needs_space = growth > 0 && !(opened.is_reserved && length > 0);
        if needs_space && growth > machine.free_space() {
            return Err(io::Error::from_raw_os_error(libc::ENOSPC));
        }
        self.broken.retain(|it| !it.is_in(inode, start, bytes));
        let known = self.unsynced.iter().position(|it| it.inode == inode);
        if known.is_none() {
            let path = format!("/proc/self/fd/{descriptor}");
            self.unsynced.push(Unsynced {
                host: host(Some(machine)),
                inode,
                file: OpenOptions::new().read(true).write(true).open(path)?,
                length,
                writes: Vec::new(),
            });
        }
        let at = known.unwrap_or(self.unsynced.len() - 1);
        let unsynced = &mut self.unsynced[at];
        let mut old = vec![0; length.saturating_sub(start).min(bytes) as usize];
        unsynced.file.read_exact_at(&mut old, start)?;
        unsynced.writes.push((start, start + bytes, old));
        Ok(())
    }

    pub(crate) fn sync(&mut self, file: RawFd) {
        let Ok(synced) = real::borrow(file).metadata() else {
            return;
        };
        self.unsynced.retain(|it| it.inode != synced.ino());
        if synced.is_dir() {
            for directories in self.directories.values_mut() {
                directories.sync(synced.ino());
            }
        }
    }

    /// Loses writes and renames of a machine that were not synced. `survival` is the chance of each sector.
    pub(crate) fn crash(&mut self, host: Host, survival: f64, rng: &mut StdRng) {
        for unsynced in self.unsynced.extract_if(.., |it| it.host == host) {
            unsynced.tear(survival, rng).expect("a real file");
        }
        if let Some(directories) = self.directories.remove(&host) {
            directories.crash(survival, rng);
        }
    }
}

impl Unsynced {
    fn tear(self, survival: f64, rng: &mut StdRng) -> io::Result<()> {
        let written = self.file.metadata()?.len();
        let length = match rng.random_bool(survival) {
            true => written,
            false if survival == 0.0 => self.length.min(written),
            false => rng.random_range(self.length.min(written)..=written),
        };
        self.file.set_len(length)?;
        let mut survivors = BTreeMap::new();
        for (start, end, mut old) in self.writes.into_iter().rev() {
            let (mut at, end) = (start, end.min(length));
            old.resize(end.saturating_sub(start) as usize, 0);
            while at < end {
                let next = end.min((at / SECTOR + 1) * SECTOR);
                let survives = survivors.entry(at / SECTOR);
                if !*survives.or_insert_with(|| rng.random_bool(survival)) {
                    let piece = &old[(at - start) as usize..(next - start) as usize];
                    self.file.write_all_at(piece, at)?;
                }
                at = next;
            }
        }
        Ok(())
    }
}
