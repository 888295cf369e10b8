//! The directory of a member's snapshots. It also has the small files in which other parts keep their notes.
//!
//! | file | content |
//! | --- | --- |
//! | `current.snap` | the state of the memory engine, for its next start |
//! | `incoming-*` | a file that is being written or received; removed at the next start |
//! | `scrubbed`, `differing` | see [`ERASED`] and [`DIFFERING`] |
//! | others | what other parts store with [`SnapshotFiles::replace`] |
//!
//! Each file is replaced atomically: it is written under a temporary name, synced and renamed, and then the directory is
//! synced. Reading a snapshot verifies its checksums. A small file that cannot be read counts as empty.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Write},
    path::PathBuf,
    sync::Arc,
};

use parking_lot::Mutex;
use raftnoded_base::{
    engine::{Engine, View},
    process::{
        failure::{DATA, Failure},
        page_cache::{self, Uncached},
        release::Obsolete,
    },
};
use raftnoded_state::state_machine::{self, FormatError, SnapshotError, SnapshotWriter};
use tempfile::{NamedTempFile, TempPath};

use super::throttle::{PIECE, Throttle};

const CURRENT: &str = "current.snap";

/// The cluster and the revision of the last [erasure](crate::integrity::erase).
const ERASED: &str = "scrubbed";

/// The members whose data [differs](crate::integrity::comparison), one on each line.
const DIFFERING: &str = "differing";

/// The prefix of the temporary files.
const TEMPORARY: &str = "incoming-";

/// A sync of the log waits for the writes that the disk has queued. So a snapshot is synced after this many bytes.
const SYNC_EVERY: usize = 2 << 20;

/// A temporary file that is being written. It is removed unless it gets its name, as in [`SnapshotFiles::adopt`].
pub struct Incoming {
    file: NamedTempFile,
    /// The bytes that were written since the last sync.
    unsynced: usize,
}

impl Write for Incoming {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced >= SYNC_EVERY {
            self.sync()?;
        }
        let written = self.file.write(bytes)?;
        self.unsynced += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Incoming {
    fn sync(&mut self) -> io::Result<()> {
        self.unsynced = 0;
        self.file.as_file().sync_data()
    }

    /// Syncs and closes the file.
    pub fn finish(self) -> io::Result<TempPath> {
        bug!(UnsyncedSnapshot, return Ok(self.file.into_temp_path()));
        self.file.as_file().sync_all()?;
        Ok(self.file.into_temp_path())
    }
}

/// The directory of a member's snapshot files.
#[derive(Clone, Debug)]
pub struct SnapshotFiles {
    directory: PathBuf,
    /// The first index that the current file lacks, or 0 if none was loaded or saved. An older snapshot must not replace
    /// that file, so the lock is held during the rename.
    next_index: Arc<Mutex<u64>>,
}

impl SnapshotFiles {
    /// Opens the directory, or creates it, and removes the files of interrupted transfers.
    pub fn open(directory: PathBuf) -> io::Result<Self> {
        fs::create_dir_all(&directory)?;
        for file in fs::read_dir(&directory)? {
            let file = file?;
            if file.file_name().to_string_lossy().starts_with(TEMPORARY) {
                fs::remove_file(file.path())?;
            }
        }
        Ok(Self {
            directory,
            next_index: Arc::default(),
        })
    }

    /// Returns the path of the current file, which may not exist.
    pub fn path(&self) -> PathBuf {
        self.directory.join(CURRENT)
    }

    /// Returns whether there should be a current file.
    pub(crate) fn has_current(&self) -> bool {
        *self.next_index.lock() > 0
    }

    /// Returns the size of the current file; 0 if there is none.
    pub fn bytes(&self) -> u64 {
        fs::metadata(self.path()).map_or(0, |file| file.len())
    }

    /// Fills an engine from the current file, if there is one. After an error, the engine is
    /// unchanged.
    pub fn load(&self, engine: &dyn Engine, cluster_id: u128) -> Result<(), Failure> {
        let path = self.path();
        let file = match Uncached::open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            file => file.map_err(Failure::io("read", &path))?,
        };

        let restored = state_machine::restore(file, engine, Some(cluster_id));
        let (header, _) = restored.map_err(|error| {
            let message = format!("the snapshot {} cannot be used: {error}", path.display());
            match error {
                // The version is read before any checksum is verified, so damage can look like a newer format.
                SnapshotError::Format(FormatError::Newer { .. }) => {
                    let advice = "If no newer program has used this directory, the file is damaged: move it \
                                  elsewhere and start again, so that the member repairs its state";
                    Failure::new(DATA, format!("{message}. {advice}"))
                }
                SnapshotError::Format(_) => Failure::damage(message),
                _ => Failure::replace_member(format!("{message};")),
            }
        })?;

        *self.next_index.lock() = header.applied.map_or(0, |position| position.index + 1);
        Ok(())
    }

    /// Returns the revision of the last erasure. Without a valid file it is 0, which only repeats the work.
    pub fn erased(&self, cluster_id: u128) -> u64 {
        let text = self.read(ERASED);
        let digits = text.strip_prefix(&format!("{cluster_id:032x} "));
        digits
            .and_then(|digits| digits.trim().parse().ok())
            .unwrap_or(0)
    }

    /// Stores the revision of a complete erasure.
    pub fn set_erased(&self, cluster_id: u128, revision: u64) -> io::Result<()> {
        self.replace(ERASED, format!("{cluster_id:032x} {revision}\n"))
    }

    /// Returns the members that are known to differ.
    pub(crate) fn differing(&self, cluster_id: u128) -> BTreeSet<u64> {
        let text = self.read(DIFFERING);

        // Skip a line with a wrong checksum. It is damaged, or belongs to another cluster.
        let parse = |line: &str| {
            let (digits, _checksum) = line.split_once(' ')?;
            let id = digits.parse().ok()?;
            (differing_line(cluster_id, id) == line).then_some(id)
        };
        text.lines().filter_map(parse).collect()
    }

    /// Stores the members that are known to differ.
    pub(crate) fn set_differing(&self, cluster_id: u128, ids: &BTreeSet<u64>) -> io::Result<()> {
        let lines = ids.iter().map(|id| differing_line(cluster_id, *id) + "\n");
        self.replace(DIFFERING, String::from_iter(lines))
    }

    /// Returns the text of a small file. It is empty if the file cannot be read.
    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.directory.join(name)).unwrap_or_default()
    }

    /// Like [`read`](Self::read), for a binary file.
    pub(crate) fn read_bytes(&self, name: &str) -> Vec<u8> {
        fs::read(self.directory.join(name)).unwrap_or_default()
    }

    /// Replaces a small file, atomically and durably.
    pub(crate) fn replace(&self, name: &str, content: impl AsRef<[u8]>) -> io::Result<()> {
        let mut file = self.incoming()?;
        file.write_all(content.as_ref())?;
        file.finish()?.persist(self.directory.join(name))?;
        File::open(&self.directory)?.sync_all()
    }

    /// Creates a temporary file.
    pub fn incoming(&self) -> io::Result<Incoming> {
        let file = NamedTempFile::with_prefix_in(TEMPORARY, &self.directory)?;
        Ok(Incoming { file, unsynced: 0 })
    }

    /// Returns the bytes of the temporary files.
    pub(crate) fn incoming_bytes(&self) -> u64 {
        // This is only an estimate, so skip whatever cannot be read.
        let Ok(listing) = fs::read_dir(&self.directory) else {
            return 0;
        };

        listing
            .flatten()
            .filter(|file| file.file_name().to_string_lossy().starts_with(TEMPORARY))
            .filter_map(|file| Some(file.metadata().ok()?.len()))
            .sum()
    }

    /// Writes a view to a temporary file and syncs it.
    pub(super) fn write(
        &self,
        view: View,
        cluster_id: u128,
        throttle: &mut Throttle<impl Fn() -> Option<u64>>,
    ) -> io::Result<TempPath> {
        let mut file = self.incoming()?;
        let mut writer = SnapshotWriter::new(view, cluster_id).map_err(io::Error::other)?;
        let mut written = 0;

        while let Some(chunk) = writer.next_chunk().map_err(io::Error::other)? {
            // While clients write, sync small pieces and pause, so that the syncs of the log stay fast.
            for piece in chunk.chunks(PIECE) {
                file.write_all(piece)?;
                if throttle.should_yield(piece.len()) && file.unsynced >= PIECE {
                    file.sync()?;
                    throttle.pause();
                }
            }

            // The file is rarely read before a restart, so drop its synced part from the page cache.
            written += chunk.len() as u64;
            let synced = written - file.unsynced as u64;
            page_cache::evict(file.file.as_file(), synced);
        }

        file.finish()
    }

    /// Writes a view as the current file; `next` is the first index after it. Returns the size.
    pub fn save(&self, view: View, cluster_id: u128, next: u64) -> io::Result<u64> {
        self.save_beside(view, cluster_id, next, || None)
    }

    /// Like [`save`](Self::save), but runs beside the writes of clients, and pauses for them.
    ///
    /// `log_bytes` returns the size of the log after the view, whose growth tells the [`Throttle`] that clients write. It
    /// returns `None` if the snapshot is urgent, and must not pause.
    pub(super) fn save_beside(
        &self,
        view: View,
        cluster_id: u128,
        next: u64,
        log_bytes: impl Fn() -> Option<u64>,
    ) -> io::Result<u64> {
        let mut throttle = Throttle::new(&log_bytes);
        let file = self.write(view, cluster_id, &mut throttle)?;

        // Freeing a large file at once would delay the log. So keep the previous file open across the rename, and
        // release it in steps.
        let previous = Obsolete::open(&self.path());
        self.adopt(file, next)?;
        previous.release(|| {
            if throttle.should_yield(0) {
                throttle.pause();
            }

            // Go on in steps, unless the space is needed urgently. Then the rest is freed at once.
            log_bytes().is_some()
        });

        Ok(self.bytes())
    }

    /// Makes a synced file the current one, unless that is newer. `next` is the first index after the file.
    pub fn adopt(&self, file: TempPath, next: u64) -> io::Result<()> {
        let mut current_next = self.next_index.lock();
        if next < *current_next {
            return Ok(());
        }

        // A rename can fail on a full disk, so the file counts only afterwards.
        failpoint!(SnapshotRenameBefore);
        file.persist(self.path()).map_err(|error| error.error)?;
        *current_next = next;
        failpoint!(SnapshotRenameAfter);

        // The new name must be durable before the log that the old file needs is purged.
        bug!(UnsyncedSnapshotName, return Ok(()));
        File::open(&self.directory)?.sync_all()
    }
}

/// Returns the line for a member that differs. It has a checksum, because a wrong id would stop a sound member.
fn differing_line(cluster_id: u128, id: u64) -> String {
    let checksum = state_machine::hash_bytes(format!("{cluster_id} {id}").as_bytes());
    format!("{id} {checksum:016x}")
}

#[cfg(test)]
mod tests {
    use raftnoded_base::engine::{Batch, Memory, Reader};
    use raftnoded_state::state_machine::{Applier, Author, Policy, Position, Proposal};

    use super::*;

    #[test]
    fn a_verdict_of_another_cluster_does_not_count() {
        let directory = tempfile::tempdir().unwrap();
        let files = SnapshotFiles::open(directory.path().join("snapshot")).unwrap();
        files.set_differing(7, &[2].into()).unwrap();
        assert_eq!(
            [7, 8].map(|it| files.differing(it)),
            [[2].into(), [].into()]
        );
    }

    #[test]
    fn a_snapshot_that_cannot_be_opened_is_not_taken_for_none() {
        let directory = tempfile::tempdir().unwrap();
        let files = SnapshotFiles::open(directory.path().join("snapshot")).unwrap();
        assert!(files.load(&Memory::new(), 7).is_ok());

        // Unlike missing permissions, a loop also stops root.
        std::os::unix::fs::symlink(files.path(), files.path()).unwrap();
        assert!(files.load(&Memory::new(), 7).is_err());
    }

    /// An engine that has applied one put at an index.
    fn applied(index: u64) -> Memory {
        with_values(index, 1, index.to_string())
    }

    /// An engine that has applied `count` puts, the last one at `index`.
    fn with_values(index: u64, count: u64, value: String) -> Memory {
        let engine = Memory::new();
        let mut batch = Batch::new(&engine);
        state_machine::initialize(&mut batch).unwrap();
        engine.write(batch.into_writes()).unwrap();
        let mut applier = Applier::new(&engine).unwrap();
        for index in index + 1 - count..=index {
            let put = common::types::Put::new("default", index.to_string(), value.clone());
            let put = Proposal::decode(&state_machine::encode(
                &put.into(),
                None,
                Policy::default(),
                Author::default(),
            ))
            .unwrap();
            applier.apply(index, put).unwrap().unwrap();
        }
        let writes = applier.finish(Some(Position { term: 1, index })).writes;
        engine.write(writes).unwrap();
        engine
    }

    fn loaded(files: &SnapshotFiles) -> Option<u64> {
        let engine = Memory::new();
        files.load(&engine, 7).unwrap();
        state_machine::applied(&engine as &dyn Reader)
            .unwrap()
            .map(|position| position.index)
    }

    #[test]
    fn a_snapshot_does_not_replace_a_newer_one() {
        let directory = tempfile::tempdir().unwrap();
        let files = SnapshotFiles::open(directory.path().to_owned()).unwrap();
        assert_eq!(loaded(&files), None);
        files.save(applied(20).snapshot(), 7, 21).unwrap();
        files.save(applied(10).snapshot(), 7, 11).unwrap();
        assert_eq!(loaded(&files), Some(20));
        // The same after a restart.
        let files = SnapshotFiles::open(directory.path().to_owned()).unwrap();
        assert_eq!(loaded(&files), Some(20));
        files.save(applied(10).snapshot(), 7, 11).unwrap();
        assert_eq!(loaded(&files), Some(20));
        files.save(applied(30).snapshot(), 7, 31).unwrap();
        assert_eq!(loaded(&files), Some(30));
    }

    #[test]
    fn a_snapshot_that_could_not_be_renamed_does_not_count() {
        let directory = tempfile::tempdir().unwrap();
        let files = SnapshotFiles::open(directory.path().to_owned()).unwrap();

        // A file cannot replace a folder.
        fs::create_dir(files.path()).unwrap();
        let file = tempfile::NamedTempFile::new_in(directory.path()).unwrap();
        assert!(files.adopt(file.into_temp_path(), 21).is_err());
        assert!(!files.has_current());

        fs::remove_dir(files.path()).unwrap();
        files.save(applied(10).snapshot(), 7, 11).unwrap();
        assert_eq!(loaded(&files), Some(10));
    }

    #[test]
    fn damaged_and_foreign_snapshots_are_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let files = SnapshotFiles::open(directory.path().to_owned()).unwrap();
        files.save(applied(20).snapshot(), 7, 21).unwrap();
        let error = files.load(&Memory::new(), 8).unwrap_err().to_string();
        assert!(error.contains("belongs to cluster"), "{error}");
        let path = directory.path().join(CURRENT);
        let mut bytes = fs::read(&path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(&path, bytes).unwrap();
        let error = files.load(&Memory::new(), 7).unwrap_err().to_string();
        assert!(error.contains(CURRENT), "{error}");
    }

    #[test]
    fn a_snapshot_stays_out_of_the_page_cache() {
        const MIB: u64 = 1 << 20;

        let directory = tempfile::tempdir().unwrap();
        let files = SnapshotFiles::open(directory.path().to_owned()).unwrap();
        let fetched = || {
            let counters = fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
            let bytes = counters
                .lines()
                .find_map(|it| it.strip_prefix("read_bytes: "));
            bytes.map_or(0, |it| it.parse::<u64>().unwrap())
        };
        let is_read_from_disk = || {
            let before = fetched();
            fs::read(files.path()).unwrap();
            fetched() - before > 5 * MIB
        };
        let engine = with_values(20, 20, "x".repeat(MIB as usize / 2));
        files.save(engine.snapshot(), 7, 21).unwrap();
        let after_saving = is_read_from_disk();
        assert_eq!(loaded(&files), Some(20));
        let after_loading = is_read_from_disk();

        let mut evict = std::process::Command::new("dd");
        evict
            .args(["iflag=nocache", "count=0"])
            .stdin(File::open(files.path()).unwrap());
        if evict.output().is_err() || !is_read_from_disk() {
            return eprintln!("skipped: the temporary directory does not show reads from a disk");
        }
        assert_eq!([after_saving, after_loading], [true; 2]);
    }

    #[test]
    fn files_of_interrupted_transfers_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let files = SnapshotFiles::open(directory.path().to_owned()).unwrap();
        std::mem::forget(files.incoming().unwrap().finish().unwrap());
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
        SnapshotFiles::open(directory.path().to_owned()).unwrap();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}
