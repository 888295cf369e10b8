//! Keeps a large file out of the page cache if only a restart needs it.
//!
//! Its pages would displace useful ones, and a check would read them instead of the disk. They would also be freed all
//! at once when the file is replaced. A virtual machine that returns free memory to its host then stalls each sync.

use std::{
    fs::File,
    io::{self, BufReader, Read},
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
