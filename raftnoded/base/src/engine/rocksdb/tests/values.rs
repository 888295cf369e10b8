//! The files of large values.

use std::{ops::Bound::Unbounded, os::unix::fs::FileExt, path::PathBuf};

use rand::{Rng, RngExt, SeedableRng, rngs::StdRng};

use super::*;
use crate::{
    engine::{Rewritten, remains::Loss},
    limits::LARGE_VALUE_BYTES,
};

const BYTES: u64 = LARGE_VALUE_BYTES as u64;

/// Returns a large value that does not compress.
fn large(seed: u64) -> Slice {
    let mut value = vec![0; LARGE_VALUE_BYTES];
    StdRng::seed_from_u64(seed).fill_bytes(&mut value);
    value.into()
}

/// Writes one batch, and flushes it.
fn store(engine: &RocksDb, changes: impl IntoIterator<Item = (u8, Option<Slice>)>) {
    let mut writes = Writes::default();
    for (key, value) in changes {
        writes.set([key], value);
    }
    engine.write(writes).unwrap();
    engine.persist().unwrap();
}

/// Returns an engine in which each of the first keys has the value of its number.
fn filled(path: &Path, keys: u8) -> RocksDb {
    let engine = RocksDb::open(path).unwrap();
    store(&engine, (0..keys).map(|key| (key, Some(large(key.into())))));
    engine
}

/// Returns an empty engine whose files usually have this many values.
fn with_small_files(path: &Path, values: u64) -> RocksDb {
    let mut engine = RocksDb::open(path).unwrap();
    engine.limits.file_bytes = values * BYTES;

    // Only a new database takes the limits.
    engine.replace(&mut std::iter::empty()).unwrap();
    engine
}

fn value_files(path: &Path) -> Vec<PathBuf> {
    let database = fs::read_to_string(path.join("CURRENT")).unwrap();
    let database = path.join(database.trim());
    let names = names(&database)
        .into_iter()
        .filter(|it| it.ends_with(".val"));
    names.map(|name| database.join(name)).collect()
}

/// Returns the size of all value files, in values.
fn stored_values(path: &Path) -> u64 {
    let sizes = value_files(path)
        .into_iter()
        .map(|it| it.metadata().unwrap().len());
    sizes.sum::<u64>().div_ceil(BYTES)
}

fn flip_second_value(file: &Path) {
    let file = fs::File::options().write(true).open(file).unwrap();
    file.write_all_at(b"damaged", BYTES + 9).unwrap();
}

#[test]
fn a_value_that_passes_to_another_key_is_not_written_again() {
    let directory = tempfile::tempdir().unwrap();
    let engine = filled(directory.path(), 1);

    store(&engine, [(0, Some(large(7))), (1, Some(large(0)))]);
    assert_eq!(stored_values(directory.path()), 2);

    // A place has only one key, so the second copy needs its own.
    store(
        &engine,
        [(1, None), (2, Some(large(0))), (3, Some(large(0)))],
    );
    assert_eq!(stored_values(directory.path()), 3);

    drop(engine);
    let engine = RocksDb::open(directory.path()).unwrap();
    let found = [0, 1, 2, 3].map(|key| engine.get(&[key]).unwrap());
    assert!(found == [Some(large(7)), None, Some(large(0)), Some(large(0))]);
}

#[test]
fn another_value_with_the_same_checksum_gets_its_own_place() {
    // The polynomial of CRC-32C. Adding it to a message changes no checksum.
    const POLYNOMIAL: [u8; 5] = [0xf1, 0x76, 0xec, 0x05, 0x01];

    let directory = tempfile::tempdir().unwrap();
    let engine = filled(directory.path(), 1);
    let mut twin = large(0).to_vec();
    twin.iter_mut()
        .zip(POLYNOMIAL)
        .for_each(|(byte, bits)| *byte ^= bits);
    assert_eq!(crc32c::crc32c(&twin), crc32c::crc32c(&large(0)));

    store(&engine, [(0, None), (1, Some(twin[..].into()))]);
    assert!(*engine.get(&[1]).unwrap().unwrap() == *twin);
}

#[test]
fn a_value_that_looks_like_a_placeholder_stays_what_it_is() {
    let directory = tempfile::tempdir().unwrap();
    let engine = filled(directory.path(), 2);
    store(&engine, [0, 2].map(|key| (key, Some(PLACEHOLDER.into()))));

    let values = engine
        .scan(Unbounded, Unbounded, false)
        .map(|it| it.unwrap().1);
    assert!(values.eq([PLACEHOLDER.into(), large(1), PLACEHOLDER.into()]));
    assert_eq!(engine.get(&[0]).unwrap().as_deref(), Some(PLACEHOLDER));
}

#[test]
fn values_are_compressed() {
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksDb::open(directory.path()).unwrap();
    let text = Slice::from("a line of a manifest\n".repeat(10_000).as_bytes());
    store(&engine, [(0, Some(text.clone()))]);

    assert_eq!(stored_values(directory.path()), 1);
    assert!(engine.get(&[0]).unwrap() == Some(text));
}

#[test]
fn no_file_is_made_until_the_tables_have_what_opens_the_gate() {
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksDb::open_within(directory.path(), u64::MAX, |get| get(&[9]).is_some());
    let engine = engine.unwrap();

    store(&engine, [(0, Some(large(0)))]);
    store(&engine, [(1, Some(large(1))), (9, Some([].into()))]);
    assert_eq!(stored_values(directory.path()), 0);

    store(&engine, [(1, Some(large(2)))]);
    assert_eq!(stored_values(directory.path()), 1);
}

#[test]
fn a_crash_keeps_the_files_of_the_last_flush_and_no_others() {
    let (live, crashed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let engine = filled(live.path(), 2);
    let handle = engine.handle();

    // The first file is empty now, but only the memtable knows that.
    handle.evacuate(1).unwrap();
    assert_eq!(value_files(live.path()).len(), 2);
    crash_copy(live.path(), crashed.path());

    let engine = RocksDb::open(crashed.path()).unwrap();
    assert!(engine.get(&[1]).unwrap() == Some(large(1)));
    assert_eq!(value_files(crashed.path()).len(), 1);
}

#[test]
fn a_view_keeps_its_file_and_no_longer() {
    let directory = tempfile::tempdir().unwrap();
    let engine = filled(directory.path(), 1);
    let view = engine.bulk_snapshot();
    store(&engine, [(0, None)]);

    assert!(view.get(&[0]).unwrap() == Some(large(0)));
    assert_eq!(stored_values(directory.path()), 1);

    // The first call keeps it as a spare. The second one finds the store idle.
    drop(view);
    engine.delete_unused_files();
    engine.delete_unused_files();
    assert_eq!(stored_values(directory.path()), 0);
}

/// Returns an engine without records, whose only file is a spare with the values 0 and 1.
fn with_a_spare(path: &Path) -> RocksDb {
    let engine = filled(path, 2);
    store(&engine, [(0, None), (1, None)]);
    assert_eq!(stored_values(path), 2);
    engine
}

#[test]
fn a_spare_takes_new_values_and_survives_a_crash() {
    let (live, crashed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let engine = with_a_spare(live.path());

    for key in 5..8 {
        store(&engine, [(key, Some(large(key.into())))]);
    }
    assert_eq!(value_files(live.path()).len(), 1);
    assert_eq!(stored_values(live.path()), 3);

    crash_copy(live.path(), crashed.path());
    let engine = RocksDb::open(crashed.path()).unwrap();
    let values = engine.scan(Unbounded, Unbounded, false);
    assert!(values.map(|it| it.unwrap().1).eq([5, 6, 7].map(large)));
}

#[test]
fn a_file_is_not_recycled_while_a_view_or_a_flush_has_it() {
    let directory = tempfile::tempdir().unwrap();
    let engine = filled(directory.path(), 1);
    let view = engine.bulk_snapshot();
    store(&engine, [(0, None)]);
    store(&engine, [(1, Some(large(1)))]);
    assert!(view.get(&[0]).unwrap() == Some(large(0)));
    drop(view);
    engine.handle().values.retired.delete_all();

    // A slow flush has found the second file empty, and a fast one overtakes it.
    let mut writes = Writes::default();
    writes.set([1], None);
    engine.write(writes).unwrap();
    engine.handle().drain().unwrap();
    let empty = engine.handle().values.close_empty_files();
    engine.persist().unwrap();

    store(&engine, [(2, Some(large(2)))]);
    engine.handle().values.retire(empty);
    engine.handle().values.retired.delete_all();
    assert!(engine.bulk_snapshot().get(&[2]).unwrap() == Some(large(2)));
}

#[test]
fn a_rewrite_removes_the_old_values_from_spares_and_recycled_files() {
    for steps_before_write in 0..4 {
        let directory = tempfile::tempdir().unwrap();
        let engine = with_a_spare(directory.path());
        if steps_before_write == 0 {
            store(&engine, [(5, Some(large(5)))]);
        }

        let mut rewrite = engine.rewrite().unwrap();
        for _ in 1..steps_before_write {
            rewrite.step().unwrap();
        }
        if steps_before_write > 0 {
            store(&engine, [(5, Some(large(5)))]);
        }

        assert!((0..100).any(|_| rewrite.step().unwrap() == Rewritten::All));
        let files = value_files(directory.path());
        let stored = files.iter().flat_map(|file| fs::read(file).unwrap());
        assert!(stored.eq(large(5).iter().copied()), "{steps_before_write}");
    }
}

#[test]
fn only_a_buffer_of_large_values_is_drained_before_it_is_full() {
    let needs_drain = |small_values: u32| {
        let mut writes = Writes::default();
        for key in 0..200 {
            writes.set([key], Some(large(0)));
        }
        for key in 0..small_values {
            writes.set(key.to_be_bytes(), Some([0; 1000].into()));
        }

        let mut buffer = super::super::buffer::Buffer::default();
        buffer.add(&writes);
        buffer.needs_drain(32 << 20)
    };
    assert!(needs_drain(100) && !needs_drain(1000));
}

#[test]
fn random_overwrites_waste_little_space_and_copy_little() {
    const KEYS: u8 = 200;
    const ROUNDS: u64 = 100;

    let directory = tempfile::tempdir().unwrap();
    let engine = with_small_files(directory.path(), 20);

    // Then the sizes of all files add up to the written bytes.
    let _no_spares = engine.handle().values.retired.forbid_spares();

    let mut random = StdRng::seed_from_u64(1);
    let mut seeds = std::collections::BTreeMap::new();
    let mut sizes = std::collections::BTreeMap::new();
    for round in 0..ROUNDS {
        let changes =
            Vec::from_iter((0..20).map(|it| (random.random_range(0..KEYS), 20 * round + it)));
        seeds.extend(changes.clone());
        store(
            &engine,
            changes.iter().map(|(key, seed)| (*key, Some(large(*seed)))),
        );

        assert!(
            stored_values(directory.path()) <= 2 * u64::from(KEYS) + 60,
            "{round}"
        );
        for file in value_files(directory.path()) {
            sizes.insert(file.clone(), file.metadata().unwrap().len());
        }
    }

    let written = sizes.values().sum::<u64>() as f64 / (ROUNDS * 20 * BYTES) as f64;
    assert!((1.0..1.4).contains(&written), "{written}");
    for (key, seed) in seeds {
        assert!(engine.get(&[key]).unwrap() == Some(large(seed)));
    }
}

#[test]
fn a_store_that_is_never_flushed_frees_its_files() {
    let directory = tempfile::tempdir().unwrap();
    let engine = with_small_files(directory.path(), 2);

    for seed in 0..100 {
        let mut writes = Writes::default();
        writes.set([0], Some(large(seed)));
        engine.write(writes).unwrap();
        engine.handle().drain_early().unwrap();
    }
    assert!(stored_values(directory.path()) < 20);
}

#[test]
fn a_rewrite_and_a_compaction_leave_no_old_value() {
    for start in [RocksDb::rewrite, RocksDb::compact] {
        let directory = tempfile::tempdir().unwrap();
        let engine = filled(directory.path(), 3);
        store(&engine, [(1, None)]);
        assert_eq!(stored_values(directory.path()), 3);

        let mut rewrite = start(&engine).unwrap();
        assert!((0..100).any(|_| rewrite.step().unwrap() == Rewritten::All));
        assert_eq!(stored_values(directory.path()), 2);
        assert!(engine.get(&[2]).unwrap() == Some(large(2)));
    }
}

#[test]
fn a_rewrite_waits_for_a_later_view_that_keeps_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let engine = filled(directory.path(), 2);
    store(&engine, [(1, None)]);
    let view = engine.snapshot();

    let mut rewrite = engine.rewrite().unwrap();
    assert!((0..100).all(|_| rewrite.step().unwrap() != Rewritten::All));
    drop(view);
    assert_eq!(rewrite.step().unwrap(), Rewritten::All);
}

#[test]
#[cfg(target_os = "linux")]
fn a_file_that_finds_no_space_loses_no_write() {
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksDb::open(directory.path()).unwrap();
    let file = engine.handle().path().join("values-0000000001.val");
    std::os::unix::fs::symlink("/dev/full", &file).unwrap();

    let mut writes = Writes::default();
    writes.set([0], Some(large(0)));
    engine.write(writes).unwrap();
    let refused = engine.persist();
    assert!(
        matches!(refused, Err(EngineError::Full { .. })),
        "{refused:?}"
    );

    store(&engine, [(1, Some(large(1)))]);
    drop(engine);
    let engine = RocksDb::open(directory.path()).unwrap();
    assert!(engine.get(&[0]).unwrap() == Some(large(0)));
}

#[test]
fn a_damaged_value_is_never_returned_and_costs_no_other() {
    let directory = tempfile::tempdir().unwrap();
    let engine = filled(directory.path(), 3);
    engine.verify().unwrap();
    flip_second_value(&value_files(directory.path())[0]);

    assert!(matches!(engine.verify(), Err(EngineError::Damaged { .. })));
    assert_eq!(engine.damage(), None);
    assert!(matches!(engine.get(&[1]), Err(EngineError::Damaged { .. })));
    assert!(engine.damage().unwrap().contains(".val"));
    drop(engine);

    // The second round has no list of tables, either.
    for is_listed in [true, false] {
        let (remains, unlisted) = RocksDb::remains(directory.path()).unwrap();
        assert_eq!(unlisted.is_none(), is_listed);

        let values = remains
            .scan(Unbounded, Unbounded, false)
            .map(|it| it.unwrap().1);
        assert!(values.eq([large(0), large(2)]));
        assert_eq!(remains.take_losses(), [Loss::Record([1].into())]);
        fs::write(directory.path().join("db-1/CURRENT"), "damaged").unwrap();
    }
}

#[test]
fn the_salvage_of_a_store_without_a_file_keeps_the_records_between_its_values() {
    let directory = tempfile::tempdir().unwrap();
    let engine = filled(directory.path(), 5);
    store(&engine, [1, 3].map(|key| (key, Some([key].into()))));
    drop(engine);
    fs::remove_file(&value_files(directory.path())[0]).unwrap();

    let (remains, _) = RocksDb::remains(directory.path()).unwrap();
    let values = remains
        .scan(Unbounded, Unbounded, false)
        .map(|it| it.unwrap().1[0]);
    assert_eq!(Vec::from_iter(values), [1, 3]);
    assert_eq!(
        remains.take_losses(),
        [0, 2, 4].map(|key| Loss::Record([key].into()))
    );
}

#[test]
fn the_salvage_skips_a_file_that_cannot_be_opened() {
    let directory = tempfile::tempdir().unwrap();
    let engine = with_small_files(directory.path(), 1);
    for key in 0..2 {
        store(&engine, [(key, Some(large(key.into())))]);
    }
    drop(engine);

    let first = value_files(directory.path()).into_iter().min().unwrap();
    fs::remove_file(&first).unwrap();
    std::os::unix::fs::symlink("nothing", &first).unwrap();

    let (remains, _) = RocksDb::remains(directory.path()).unwrap();
    let values = remains.scan(Unbounded, Unbounded, false);
    assert!(values.map(|it| it.unwrap().1).eq([large(1)]));
    assert_eq!(remains.take_losses(), [Loss::Record([0].into())]);
}

#[test]
fn an_open_deletes_nothing_if_a_shortened_list_names_values_that_are_gone() {
    for is_recycled in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let engine = filled(directory.path(), 1);
        let database = engine.handle().path().to_owned();
        let list = fs::read_to_string(database.join("CURRENT")).unwrap();
        let list = database.join(list.trim());
        let short_list = fs::read(&list).unwrap();

        // The value moves. Its first file is deleted, or takes another value.
        let _no_spares = (!is_recycled).then(|| engine.handle().values.retired.forbid_spares());
        engine.handle().evacuate(1).unwrap();
        engine.persist().unwrap();
        if is_recycled {
            let first = value_files(directory.path()).into_iter().min().unwrap();
            fs::write(first, large(1)).unwrap();
        }
        drop(engine);

        fs::write(&list, short_list).unwrap();
        let before = names(&database);
        let error = RocksDb::open(directory.path()).err().unwrap();
        assert!(error.to_string().contains("lost its end"), "{error}");
        assert_eq!(names(&database), before);
    }
}

#[test]
fn an_idle_store_frees_the_files_of_deleted_values() {
    let directory = tempfile::tempdir().unwrap();
    let engine = with_small_files(directory.path(), 4);
    for first in [0, 10, 20] {
        let keys = first..first + 10;
        store(&engine, keys.map(|key| (key, Some(large(key.into())))));
    }

    // One value stays in each file, and the deletes stay in the buffer.
    let mut writes = Writes::default();
    for key in (0..30).filter(|key| key % 10 != 0) {
        writes.set([key], None);
    }
    engine.write(writes).unwrap();

    // The first call finds the store busy, the second one evacuates, and the third one flushes.
    for _ in 0..3 {
        engine.handle().free_waste().unwrap();
        engine.delete_unused_files();
    }
    assert_eq!(stored_values(directory.path()), 3);
    assert!(engine.get(&[10]).unwrap() == Some(large(10)));
}

#[test]
fn slow_views_keep_no_more_files_open_than_the_limit() {
    let directory = tempfile::tempdir().unwrap();
    let mut engine = with_small_files(directory.path(), 1);
    engine.limits.open_files = 2;
    engine.replace(&mut std::iter::empty()).unwrap();

    let views = Vec::from_iter((0..8).map(|seed| {
        store(&engine, [(0, Some(large(seed)))]);
        engine.snapshot()
    }));
    for (view, seed) in views.iter().zip(0..) {
        assert!(view.get(&[0]).unwrap() == Some(large(seed)));
    }

    let values = &engine.handle().values;
    let current = values.current().iter().filter(|it| it.is_open()).count();
    assert_eq!(current + values.retired.open_files(), 2);
}

#[test]
fn a_rewrite_stops_copying_while_a_view_keeps_the_old_files() {
    const FILES: u8 = 20;

    let directory = tempfile::tempdir().unwrap();
    let engine = with_small_files(directory.path(), 3);
    for first in (0..3 * FILES).step_by(3) {
        store(
            &engine,
            (first..first + 3).map(|key| (key, Some(large(key.into())))),
        );
    }
    store(&engine, (0..3 * FILES).step_by(3).map(|key| (key, None)));
    let (before, view) = (stored_values(directory.path()), engine.snapshot());

    let mut rewrite = engine.rewrite().unwrap();
    assert!((0..100).any(|_| rewrite.step().unwrap() == Rewritten::Blocked));
    assert!(stored_values(directory.path()) <= before + 10);

    drop(view);
    assert!((0..100).any(|_| rewrite.step().unwrap() == Rewritten::All));
    assert_eq!(stored_values(directory.path()), 2 * u64::from(FILES));
}

#[test]
fn a_file_that_is_missing_or_too_short_is_damage() {
    let damages: [fn(&Path); 2] = [
        |file| fs::remove_file(file).unwrap(),
        |file| fs::write(file, "short").unwrap(),
    ];
    for damage in damages {
        let directory = tempfile::tempdir().unwrap();
        drop(filled(directory.path(), 1));
        damage(&value_files(directory.path())[0]);

        let error = RocksDb::open(directory.path()).err();
        assert!(
            matches!(error, Some(EngineError::Damaged { .. })),
            "{error:?}"
        );
    }
}

#[test]
fn a_deleted_file_that_is_still_open_is_found_and_healed() {
    let directory = tempfile::tempdir().unwrap();
    let engine = filled(directory.path(), 2);
    fs::remove_file(&value_files(directory.path())[0]).unwrap();

    assert!(matches!(engine.verify(), Err(EngineError::Damaged { .. })));
    engine.renew().unwrap();
    engine.verify().unwrap();
    assert!(engine.get(&[1]).unwrap() == Some(large(1)));
}
