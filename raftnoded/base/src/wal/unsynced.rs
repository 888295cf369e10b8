//! Simulates a power cut. With the switch `wal.unsynced`, written records stay in memory until the
//! file is synced, so a killed process loses them.
//!
//! This is the worst case. In a real power cut, some of the pages may survive; the log's crash
//! tests cover that.

use std::{fs::File, io, os::unix::fs::FileExt};

use parking_lot::Mutex;

/// The unsynced records at the end of a segment.
#[derive(Default)]
pub(super) struct Unsynced(Mutex<Held>);

#[derive(Default)]
struct Held {
    start: u32,
    bytes: Vec<u8>,
}

impl Unsynced {
    /// Writes `bytes` at `offset`, which is where the last write ended.
    pub fn write(&self, bytes: &[u8], offset: u32) {
        let held = &mut *self.0.lock();
        if held.bytes.is_empty() {
            held.start = offset;
        }
        held.bytes.extend_from_slice(bytes);
    }

    /// Writes everything to the file. Returns where it ends.
    pub fn write_out(&self, file: &File) -> io::Result<Option<u32>> {
        let held = &mut *self.0.lock();
        if held.bytes.is_empty() {
            return Ok(None);
        }
        file.write_all_at(&held.bytes, u64::from(held.start))?;
        let end = held.start + held.bytes.len() as u32;
        held.bytes.clear();
        Ok(Some(end))
    }

    /// Reads from the file and from memory.
    pub fn read(&self, file: &File, buffer: &mut [u8], offset: u32) -> io::Result<()> {
        let held = self.0.lock();
        let in_file = if held.bytes.is_empty() {
            buffer.len()
        } else {
            buffer.len().min(held.start.saturating_sub(offset) as usize)
        };
        let (from_file, from_memory) = buffer.split_at_mut(in_file);
        file.read_exact_at(from_file, u64::from(offset))?;
        if from_memory.is_empty() {
            return Ok(());
        }
        let skip = (offset + in_file as u32 - held.start) as usize;
        let bytes = held.bytes.get(skip..skip + from_memory.len());
        from_memory.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_can_be_read_at_once_and_are_in_the_file_after_a_sync() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(b"synced", 0).unwrap();
        let unsynced = Unsynced::default();
        unsynced.write(b"one", 6);
        unsynced.write(b"two", 9);
        let read = |offset, length| {
            let mut buffer = vec![0; length];
            let read = unsynced.read(&file, &mut buffer, offset);
            read.map(|()| String::from_utf8(buffer).unwrap())
        };
        let reads = || {
            assert_eq!(read(0, 12).unwrap(), "syncedonetwo");
            assert_eq!(read(2, 3).unwrap(), "nce");
            assert_eq!(read(8, 3).unwrap(), "etw");
            assert!(read(9, 4).is_err());
        };
        reads();
        assert_eq!(file.metadata().unwrap().len(), 6);
        assert_eq!(unsynced.write_out(&file).unwrap(), Some(12));
        assert_eq!(file.metadata().unwrap().len(), 12);
        reads();
        assert_eq!(unsynced.write_out(&file).unwrap(), None);
    }
}
