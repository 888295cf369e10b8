//! Converts what the prerelease has recorded. `record.rs`, beside the archive, describes the files.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs::{self, File},
    ops::Bound::Unbounded,
    path::{Path, PathBuf},
};

use common::snapshot::{SnapshotEncoder, SnapshotReader};
use raftnoded_base::{
    engine::{Engine, Memory, Reader, Record, Writes},
    process::failure::Failure,
    wal,
};
use raftnoded_raft::{
    log::LogStore,
    salvage::{Salvaged, salvage},
};
use raftnoded_state::state_machine::{self, Applier, Proposal, layout::keys::Key};
use tempfile::TempDir;

use super::{
    directory::Migration,
    state::{Sessions, copy_database},
    *,
};
use crate::data_dir::{
    identity::{DataDirectory, Identity},
    open,
};

const STORES: &[&str] = &[
    "memory",
    #[cfg(feature = "rocksdb")]
    "rocksdb",
];

/// The smallest size, so that the new log has several segments.
const SEGMENT_BYTES: u32 = 16 << 10;

fn recorded() -> TempDir {
    let file = File::open("../tests/compatibility/fixtures/prerelease/data.tar.gz").unwrap();
    let directory = tempfile::tempdir().unwrap();
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(file));
    archive.unpack(&directory).unwrap();
    directory
}

fn migrate(path: &Path) -> Result<(), Failure> {
    convert_in_place(&DataDirectory::open(path)?, SEGMENT_BYTES)
}

/// Returns all records except the one that [`sweep()`] makes equal.
fn records_in(reader: &dyn Reader) -> Vec<Record> {
    let all = reader.scan(Unbounded, Unbounded, false).map(Result::unwrap);
    all.filter(|(key, _)| *key != Key::Swept.encode()).collect()
}

/// Returns the checksum of each file below a directory, except the lock.
fn checksums(directory: &Path) -> BTreeMap<PathBuf, u32> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap().flatten() {
        let (name, path) = (PathBuf::from(entry.file_name()), entry.path());
        if path.is_dir() {
            let below = checksums(&path).into_iter();
            all.extend(below.map(|(file, sum)| (name.join(file), sum)));
        } else if !name.ends_with("LOCK") {
            all.insert(name, crc32c::crc32c(&fs::read(path).unwrap()));
        }
    }
    all
}

/// Opens a converted directory, and applies its whole log.
async fn replayed(path: &Path) -> (Salvaged, Vec<Record>) {
    let identity = Identity::read(path).unwrap().unwrap();
    let own = identity.membership.unwrap().member_id(identity.incarnation);
    let options = wal::Options {
        segment_bytes: SEGMENT_BYTES,
        fsync: false,
    };
    let mut opened = open::open(
        path,
        identity.store,
        raftnoded_base::process::memory::available(),
        own.cluster,
        |log| LogStore::open(log, options, Box::new(|_| {})),
    )
    .unwrap();
    assert_eq!(opened.log.owner(), Some(own));
    let salvaged = salvage(&mut opened.log, &*opened.engine).await.unwrap();
    (salvaged, records_in(&*opened.engine))
}

#[test]
fn each_command_has_its_old_effect_wherever_the_snapshot_is() {
    type Step<'a> = (u64, &'a [u8], Vec<(&'a [u8], Option<&'a [u8]>)>);
    let history = fs::read(recorded().path().join("history")).unwrap();
    let steps: Vec<Step<'_>> = postcard::from_bytes(&history).unwrap();
    assert!(steps.len() > 500);

    let old = Memory::new();
    let converted = |sessions| {
        let copy = Memory::new();
        copy.replace(&mut records_in(&old).into_iter().map(Ok))
            .unwrap();
        state::convert(&copy, sessions).unwrap();
        copy
    };
    let (scratch, new) = (converted(Sessions::Keep), converted(Sessions::Drop));
    for (index, command, written) in steps {
        // The first step is the first state.
        if index > 0 {
            let entry = replay::convert(&scratch, index, command).unwrap();
            let after_snapshot = replay::convert(&converted(Sessions::Keep), index, command);
            assert_eq!(after_snapshot.unwrap(), entry, "entry {index}");
            let mut applier = Applier::new(&new).unwrap();
            let reply = applier.apply(index, Proposal::decode(&entry).unwrap());
            reply.unwrap().unwrap();
            new.write(applier.finish(None).writes).unwrap();
        }
        let mut writes = Writes::default();
        for (key, value) in written {
            writes.set(key, value.map(Into::into));
        }
        old.write(writes).unwrap();
        let expected = records_in(&converted(Sessions::Drop));
        assert_eq!(records_in(&new), expected, "after entry {index}");
    }
}

#[tokio::test]
async fn a_crash_after_any_step_loses_nothing_on_every_engine() {
    let recorded = recorded();
    for store in STORES {
        let path = recorded.path().join(store).join("n2");
        let originals = checksums(&path);
        let crashed = RefCell::new(Vec::new());
        let crash = || {
            let copy = tempfile::tempdir().unwrap();
            copy_database(&path, copy.path()).unwrap();
            crashed.borrow_mut().push(copy);
        };
        let directory = DataDirectory::open(&path).unwrap();
        Migration::new(&path, &crash)
            .run(&directory, SEGMENT_BYTES)
            .unwrap();
        let expected = replayed(&path).await;
        assert!(crashed.borrow().len() > 10);
        for (step, copy) in crashed.take().iter().enumerate() {
            migrate(copy.path()).unwrap();
            assert_eq!(replayed(copy.path()).await, expected, "{store}, {step}");
            let kept = checksums(&copy.path().join("before-migration-1"));
            assert_eq!(kept, originals, "{store}, {step}");
            assert!(!copy.path().join("migration").exists());
        }
    }
}

#[tokio::test]
async fn an_uncommitted_entry_stays_uncommitted() {
    let recorded = recorded();
    let path = recorded.path().join("memory/n1");
    migrate(&path).unwrap();
    let (salvaged, records) = replayed(&path).await;
    let has = |name| {
        records
            .iter()
            .any(|(key, _)| *key == Key::Namespace(name).encode())
    };
    assert!(has("uncommitted") && !has("truncated"));
    assert!(salvaged.committed.is_some() && salvaged.uncertain() > 0);
}

#[test]
fn a_damaged_directory_is_rejected_and_unchanged() {
    fn overwrite(file: PathBuf, at: usize) {
        let mut bytes = fs::read(&file).unwrap();
        bytes[at] ^= 1;
        fs::write(file, bytes).unwrap();
    }
    let rejects = |damage: fn(&Path), reason: &str| {
        let recorded = recorded();
        let path = recorded.path().join("memory/n2");
        damage(&path);
        let before = checksums(&path);
        let error = migrate(&path).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
        assert_eq!(checksums(&path), before);
    };
    rejects(
        |path| overwrite(path.join("snapshot/current.snap"), 600),
        "the snapshot is damaged",
    );
    rejects(
        |path| overwrite(path.join("wal/segment-0000000001.wal"), 5000),
        "is damaged at offset",
    );
    rejects(
        |path| fs::remove_dir_all(path.join("wal")).unwrap(),
        "Put the right log back",
    );
    rejects(
        |path| copy_database(&path.join("../n3/wal"), &path.join("wal")).unwrap(),
        "Put the right log back",
    );
}

#[test]
fn a_large_backup_is_valid_only_if_the_old_one_is() {
    let file = File::open(recorded().path().join("memory/backup.snap")).unwrap();
    let reader = SnapshotReader::of_any_release(file).unwrap();
    let (mut encoder, mut old) = SnapshotEncoder::new(reader.header()).unwrap();
    for number in 0..30_u8 {
        let block = encoder.push(&Key::Entry(1, &[number]).encode(), &vec![0; 100_000]);
        old.extend(block.unwrap().unwrap_or_default());
    }
    let ending = encoder.finish().unwrap();
    old.extend(ending.block.unwrap_or_default());
    old.extend(ending.trailer);

    let verify = |old: &[u8]| state_machine::verify(read_backup(old).unwrap());
    assert_eq!(verify(&old).unwrap().1.records, 30);
    let error = verify(&old[..old.len() - 1]).unwrap_err().to_string();
    assert!(error.contains("truncated in its trailer"), "{error}");
}
