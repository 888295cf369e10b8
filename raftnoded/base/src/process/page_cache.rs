//! Keeps a large file out of the page cache if only a restart needs it.
//!
//! Its pages would displace useful ones, and a check would read them instead of the disk. They would also be freed all
//! at once when the file is replaced. A virtual machine that returns free memory to its host then stalls each sync.

use std::{
    fs::File,
    io::{self, BufReader, Read},
    os::unix::fs::FileExt,
    path::Path,
};

/// Drops the cached pages before `end`, except those that are not on disk yet.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub fn evict(file: &File, end: u64) {
    #[cfg(target_os = "linux")]
    if let Ok(end) = end.try_into() {
        // It is only advice, so a failure does no harm.
        let _ = rustix::fs::fadvise(file, 0, Some(end), rustix::fs::Advice::DontNeed);
    }
}

/// Reads a part of a file from the disk, and leaves the cache as it is. The cache may have the only sound copy.
pub fn read_past(path: &Path, buffer: &mut [u8], offset: u64) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    match read_directly(path, buffer, offset) {
        // Not each file system can bypass the cache.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {}
        read => return read,
    }
    File::open(path)?.read_exact_at(buffer, offset)
}

/// Reads with `O_DIRECT`, which takes only whole pages at aligned addresses.
#[cfg(target_os = "linux")]
fn read_directly(path: &Path, buffer: &mut [u8], offset: u64) -> io::Result<()> {
    use rustix::fs::{Mode, OFlags};
    const PAGE: usize = 4096;

    let flags = OFlags::RDONLY | OFlags::DIRECT | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);

    let skipped = (offset % PAGE as u64) as usize;
    let wanted = skipped..skipped + buffer.len();
    let length = wanted.end.next_multiple_of(PAGE);
    let mut memory = vec![0; length + PAGE];
    let aligned = memory.as_ptr().align_offset(PAGE);
    let pages = &mut memory[aligned..aligned + length];

    if file.read_at(pages, offset - skipped as u64)? < wanted.end {
        // The file is too short, or the read has stopped at a bad sector. An ordinary read tells which.
        return File::open(path)?.read_exact_at(buffer, offset);
    }
    buffer.copy_from_slice(&pages[wanted]);
    Ok(())
}

/// Reads a file from its start, and evicts the pages that it has passed.
pub struct Uncached {
    file: File,
    offset: u64,
}

impl Uncached {
    /// Opens a file with a large buffer, because each read has the cost of an eviction.
    pub fn open(path: &Path) -> io::Result<BufReader<Self>> {
        let file = File::open(path)?;
        evict(&file, file.metadata()?.len());
        Ok(BufReader::with_capacity(1 << 20, Self { file, offset: 0 }))
    }
}

impl Read for Uncached {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read(buffer)?;
        self.offset += length as u64;
        evict(&self.file, self.offset);
        Ok(length)
    }
}
