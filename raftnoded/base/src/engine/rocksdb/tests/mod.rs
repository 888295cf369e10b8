mod buffer;
mod presence;
mod values;

use std::fs;

use super::*;
use crate::engine::{Batch, RawKey};

fn put(engine: &RocksDb, key: &str, value: &str) -> Result<(), EngineError> {
    let mut batch = Batch::new(engine);
    batch.put(key.as_bytes(), value.as_bytes());
    let writes = batch.into_writes();
    engine.write(writes)
}

/// The same, for a test that uses RocksDB directly.
fn put_unbuffered(engine: &RocksDb, key: &str, value: &str) {
    put(engine, key, value).unwrap();
    engine.handle().drain().unwrap();
}

fn get(engine: &RocksDb, key: &str) -> Option<String> {
    let value = engine.get(key.as_bytes()).unwrap();
    value.map(|value| String::from_utf8(value.to_vec()).unwrap())
}

fn records(pairs: &[(&str, &str)]) -> Vec<Result<Record, Aborted>> {
    let slice = |text: &str| Slice::from(text.as_bytes());
    pairs
        .iter()
        .map(|(k, v)| Ok((k.as_bytes().into(), slice(v))))
        .collect()
}

fn names(path: &Path) -> Vec<String> {
    let entries = fs::read_dir(path).unwrap();
    let mut names: Vec<_> = entries
        .map(|e| e.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

/// Copies the files of an open engine, as a crash leaves them.
fn crash_copy(from: &Path, to: &Path) {
    for name in names(from) {
        let (from, to) = (from.join(&name), to.join(&name));
        if from.is_dir() {
            fs::create_dir(&to).unwrap();
            crash_copy(&from, &to);
        } else {
            fs::copy(&from, &to).unwrap();
        }
    }
}

#[test]
fn a_crash_falls_back_to_what_was_persisted() {
    let (live, crashed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let engine = RocksDb::open(live.path()).unwrap();
    put(&engine, "a", "persisted").unwrap();
    engine.persist().unwrap();
    put(&engine, "a", "lost").unwrap();
    put(&engine, "b", "lost").unwrap();
    crash_copy(live.path(), crashed.path());
    let engine = RocksDb::open(crashed.path()).unwrap();
    assert_eq!(get(&engine, "a").as_deref(), Some("persisted"));
    assert_eq!(get(&engine, "b"), None);
}

#[test]
fn a_replacement_survives_a_crash_and_leaves_one_database() {
    let (live, crashed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let engine = RocksDb::open(live.path()).unwrap();
    put(&engine, "old", "1").unwrap();
    engine.persist().unwrap();
    engine
        .replace(&mut records(&[("new", "2")]).into_iter())
        .unwrap();
    assert_eq!(names(live.path()), ["CURRENT", "db-2"]);
    crash_copy(live.path(), crashed.path());
    let engine = RocksDb::open(crashed.path()).unwrap();
    assert_eq!(get(&engine, "new").as_deref(), Some("2"));
    assert_eq!(get(&engine, "old"), None);
}

#[test]
fn a_replaced_database_lives_as_long_as_its_views() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksDb::open(dir.path()).unwrap();
    put(&engine, "old", "1").unwrap();
    let view = engine.snapshot();
    let mut scan = engine.scan(Bound::Unbounded, Bound::Unbounded, false);
    engine
        .replace(&mut records(&[("new", "2")]).into_iter())
        .unwrap();
    assert_eq!(names(dir.path()), ["CURRENT", "db-1", "db-2"]);
    assert_eq!(view.get(b"old").unwrap().as_deref(), Some(&b"1"[..]));
    assert_eq!(&*scan.next().unwrap().unwrap().0, b"old");
    drop(scan);
    drop(view);
    assert_eq!(names(dir.path()), ["CURRENT", "db-2"]);
}

#[test]
fn an_aborted_replacement_leaves_no_files() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksDb::open(dir.path()).unwrap();
    put(&engine, "old", "1").unwrap();
    let mut source = records(&[("new", "2")]);
    source.push(Err(Aborted));
    let result = engine.replace(&mut source.into_iter());
    assert!(matches!(result, Err(ReplaceError::Aborted)), "{result:?}");
    assert_eq!(names(dir.path()), ["CURRENT", "db-1"]);
    assert_eq!(get(&engine, "old").as_deref(), Some("1"));
    put(&engine, "old", "3").unwrap();
}

#[test]
fn leftovers_of_an_interrupted_replacement_are_deleted() {
    let dir = tempfile::tempdir().unwrap();
    put(&RocksDb::open(dir.path()).unwrap(), "a", "1").unwrap();
    fs::create_dir(dir.path().join("db-2")).unwrap();
    fs::write(dir.path().join("db-2/000001.sst"), "half a file").unwrap();
    fs::write(dir.path().join("CURRENT.new"), "db-").unwrap();
    let engine = RocksDb::open(dir.path()).unwrap();
    assert!(!dir.path().join("db-2").exists());
    assert_eq!(get(&engine, "a").as_deref(), Some("1"));
    engine
        .replace(&mut records(&[("b", "2")]).into_iter())
        .unwrap();
    assert_eq!(names(dir.path()), ["CURRENT", "db-2"]);
}

#[test]
fn a_damaged_pointer_is_refused_by_name() {
    let dir = tempfile::tempdir().unwrap();
    put(&RocksDb::open(dir.path()).unwrap(), "a", "1").unwrap();
    let pointer = dir.path().join("CURRENT");
    let refusal = || match RocksDb::open(dir.path()) {
        Err(error @ EngineError::Damaged { .. }) => error.to_string(),
        Err(other) => panic!("another error: {other}"),
        Ok(_) => panic!("opened"),
    };
    for text in ["", "db-", "db-7\n", "\u{1}"] {
        fs::write(&pointer, text).unwrap();
        assert!(refusal().contains("CURRENT"), "{text:?}");
    }
    fs::remove_file(&pointer).unwrap();
    assert!(refusal().contains("CURRENT"));
    fs::write(&pointer, "db-1\n").unwrap();
    assert_eq!(
        get(&RocksDb::open(dir.path()).unwrap(), "a").as_deref(),
        Some("1")
    );
}

/// Opens an engine that has a table with a damaged block.
fn with_damaged_table(path: &Path) -> RocksDb {
    let engine = RocksDb::open(path).unwrap();
    for number in 0..2000_u64 {
        let value = format!("{:x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        put(&engine, &format!("k{number:04}"), &value).unwrap();
    }
    engine.persist().unwrap();
    drop(engine);
    let database = path.join("db-1");
    let table = names(&database).into_iter().find(|it| it.ends_with(".sst"));
    let table = database.join(table.unwrap());
    let mut bytes = fs::read(&table).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(table, bytes).unwrap();
    RocksDb::open(path).unwrap()
}

#[test]
fn the_engine_tells_of_damage_whoever_has_met_it() {
    let finders: [fn(&RocksDb); 4] = [
        |engine| (0..2000).for_each(|it| drop(engine.get(format!("k{it:04}").as_bytes()))),
        |engine| {
            engine
                .scan(Bound::Unbounded, Bound::Unbounded, true)
                .for_each(drop)
        },
        |engine| {
            let view = engine.bulk_snapshot();
            view.scan(Bound::Unbounded, Bound::Unbounded, false)
                .for_each(drop);
        },
        |engine| {
            put_unbuffered(engine, "k1000", "overlaps the table");
            engine
                .handle()
                .db
                .compact_range(None::<&[u8]>, None::<&[u8]>);
        },
    ];
    for (number, find) in finders.into_iter().enumerate() {
        let dir = tempfile::tempdir().unwrap();
        let engine = with_damaged_table(dir.path());
        assert_eq!(engine.damage(), None, "{number}");
        find(&engine);
        let damage = engine.damage().unwrap_or_default();
        assert!(damage.contains(".sst"), "{number}: {damage}");
    }
}

#[test]
fn a_missing_file_is_damage_and_costs_no_other_file() {
    for part in [".sst", "MANIFEST", "CURRENT"] {
        let dir = tempfile::tempdir().unwrap();
        drop(with_damaged_table(dir.path()));
        let database = dir.path().join("db-1");
        let tables = || {
            names(&database)
                .iter()
                .filter(|it| it.ends_with(".sst"))
                .count()
        };
        for name in names(&database).iter().filter(|it| it.contains(part)) {
            fs::remove_file(database.join(name)).unwrap();
        }
        let before = tables();
        let error = RocksDb::open(dir.path()).err();
        assert!(
            matches!(error, Some(EngineError::Damaged { .. })),
            "{part}: {error:?}"
        );
        assert_eq!(tables(), before, "{part}");
    }
}

#[test]
fn a_bad_sector_is_damage_but_a_failed_write_or_a_lack_of_rights_is_not() {
    for (message, expected) in [
        (
            "While pread offset 7 len 9: 8.sst: Input/output error",
            true,
        ),
        ("While appending to file: 8.sst: Input/output error", false),
        (
            "While open a file for random read: 8.sst: Permission denied",
            false,
        ),
        (
            "While open a file for random read: 8.sst: Too many open files",
            false,
        ),
    ] {
        assert_eq!(handle::is_unreadable(message), expected, "{message}");
    }
}

#[test]
fn a_failed_flush_stops_the_engine() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksDb::open(dir.path()).unwrap();
    put(&engine, "a", "1").unwrap();
    // Without its directory, the engine cannot create a table.
    fs::remove_dir_all(dir.path().join("db-1")).unwrap();
    engine.persist().unwrap_err();
    let refused = put(&engine, "b", "2");
    assert!(
        matches!(refused, Err(EngineError::Stopped { .. })),
        "{refused:?}"
    );
    let refused = engine.persist();
    assert!(
        matches!(refused, Err(EngineError::Stopped { .. })),
        "{refused:?}"
    );
}

#[test]
fn a_failed_background_flush_fails_a_later_write() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksDb::open(dir.path()).unwrap();
    fs::remove_dir_all(dir.path().join("db-1")).unwrap();
    // Full memtables start a flush in the background. When all are full, writes must fail. They
    // must not succeed or wait forever.
    let value = "x".repeat(1 << 20);
    let limit = 4 * MEMTABLES as usize * MEMTABLE_BYTES / value.len();
    let failed = (0..limit).find_map(|n| put(&engine, &format!("{n}"), &value).err());
    let failed = failed.expect("every write succeeded without a disk");
    assert!(!matches!(failed, EngineError::Stopped { .. }), "{failed:?}");
    let refused = put(&engine, "b", "2");
    assert!(
        matches!(refused, Err(EngineError::Stopped { .. })),
        "{refused:?}"
    );
}

#[test]
fn memory_and_disk_stay_bounded_under_endless_overwrite() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksDb::open(dir.path()).unwrap();
    // Writes 300 MB to 100 keys, which hold 1 MB in total.
    let mut state = 1u64;
    for round in 0..300u64 {
        let mut batch = Batch::new(&engine);
        for key in 0..100u64 {
            // Bytes that do not compress: xorshift64.
            let value: Vec<u8> = (0..1250)
                .flat_map(|_| {
                    state ^= state << 13;
                    state ^= state >> 7;
                    state ^= state << 17;
                    state.to_le_bytes()
                })
                .collect();
            batch.put(key.to_be_bytes(), value);
        }
        batch.put(*b"round", round.to_be_bytes());
        let writes = batch.into_writes();
        engine.write(writes).unwrap();
    }
    engine.persist().unwrap();
    let bound = (MEMTABLES as usize * MEMTABLE_BYTES + CACHE_BYTES) as u64 + (8 << 20);
    let memory = engine.handle().memory_bytes() + engine.cache.get_usage() as u64;
    assert!(memory < bound, "{memory} bytes of memory");
    assert!(
        engine.disk_bytes() < 200 << 20,
        "{} bytes on disk",
        engine.disk_bytes()
    );
    let all = engine.scan(Bound::Unbounded, Bound::Unbounded, false);
    let all = all.collect::<Result<Vec<_>, _>>().unwrap();
    assert_eq!(all.len(), 101);
}

/// The cache is smaller than the filter of the table, like a shard of a large cache.
#[test]
fn lookups_in_a_table_of_many_small_entries_are_served_from_the_cache() {
    let dir = tempfile::tempdir().unwrap();
    let cache = rdb::Cache::new_lru_cache(256 << 10);
    let mut options = options(&cache, Sizes::FULL).unwrap();
    options.enable_statistics();
    let db = rdb::DB::open(&options, dir.path()).unwrap();
    // The filter has 375,000 bytes. New tables are pinned in the cache, so two overlapping ones are
    // merged into one that is not.
    for first in 0..2 {
        let mut batch = rdb::WriteBatch::default();
        for number in (first..300_000u32).step_by(2) {
            batch.put((2 * number).to_be_bytes(), b"v");
        }
        db.write_without_wal(batch).unwrap();
        db.flush().unwrap();
    }
    db.compact_range(None::<&[u8]>, None::<&[u8]>);
    for number in [200_000u32, 200_001] {
        let misses_after_lookup = || {
            db.get(number.to_be_bytes()).unwrap();
            options.get_ticker_count(rdb::statistics::Ticker::BlockCacheMiss)
        };
        let first = misses_after_lookup();
        assert_eq!(misses_after_lookup(), first, "{number}");
    }
}

#[test]
fn a_narrow_scan_caches_the_block_of_a_large_value() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksDb::open_within(dir.path(), u64::MAX, |_| false).unwrap();
    let mut writes = Writes::default();
    writes.set(&b"aa"[..], Some([1].into()));
    writes.set(&b"ab"[..], Some(vec![2; 2 << 20].into()));
    engine.write(writes).unwrap();
    engine.persist().unwrap();
    let cached_after = |end: Bound<&[u8]>| {
        let view = engine.snapshot();
        let mut records = view.scan(Bound::Included(b"aa"), end, false);
        assert!(records.next().unwrap().is_ok());
        // The block of an open scan counts in any case.
        drop(records);
        engine.cache.get_usage()
    };
    assert!(cached_after(Bound::Unbounded) < 1 << 20);
    assert!(cached_after(Bound::Excluded(b"ab")) > 2 << 20);
}

#[test]
fn a_scan_that_starts_to_read_ahead_keeps_its_view_and_its_end() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksDb::open(dir.path()).unwrap();
    let keys = ["a", "b", "c", "d", "e"];
    for key in keys {
        put(&engine, key, &"x".repeat(40 << 10)).unwrap();
    }
    engine.persist().unwrap();
    let view = engine.snapshot();
    put_unbuffered(&engine, "cc", "later");
    for (last, key) in keys.iter().enumerate() {
        let scan = view.scan(Bound::Unbounded, Bound::Included(key.as_bytes()), false);
        let found = Vec::from_iter(scan.flat_map(|it| it.unwrap().0.to_vec()));
        assert_eq!(found, keys[..=last].concat().as_bytes());
    }
}

#[test]
fn a_rewrite_waits_for_older_views_and_covers_all_tables() {
    use crate::engine::Rewritten;

    const SECRET: &str = "q7Zk2Lx9Vb4Nw8Rt";
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksDb::open(directory.path()).unwrap();
    let handle = engine.handle();
    let copies = || {
        let files = names(handle.path())
            .into_iter()
            .map(|it| fs::read(handle.path().join(it)).unwrap());
        files
            .filter(|it| it.windows(SECRET.len()).any(|it| it == SECRET.as_bytes()))
            .count()
    };
    for key in ["a", "m", "z"] {
        put_unbuffered(&engine, key, SECRET);
        handle.db.compact_range(Some(key), Some(key));
    }
    let older = engine.snapshot();
    for key in ["a", "m", "z"] {
        put(&engine, key, "new").unwrap();
    }
    let mut rewrite = engine.rewrite().unwrap();
    assert_eq!((rewrite.step().unwrap(), copies()), (Rewritten::Blocked, 3));
    let _newer = engine.snapshot();
    drop(older);
    while rewrite.step().unwrap() != Rewritten::All {}
    assert_eq!((copies(), get(&engine, "m").as_deref()), (0, Some("new")));
}

/// Runs an action whose first new table finds no space.
#[cfg(target_os = "linux")]
fn without_space<T>(handle: &Handle, action: impl FnOnce() -> T) -> T {
    let number = |name: String| name.strip_suffix(".sst")?.parse::<u64>().ok();
    let last = names(handle.path()).into_iter().filter_map(number).max();
    let next = (last.unwrap() + 1..).take(20);
    let links = Vec::from_iter(next.map(|number| handle.path().join(format!("{number:06}.sst"))));
    for link in &links {
        std::os::unix::fs::symlink("/dev/full", link).unwrap();
    }
    let result = action();
    for link in links.iter().filter(|link| link.is_symlink()) {
        // RocksDB deletes them, too.
        let _ = fs::remove_file(link);
    }
    result
}

/// Returns an engine with three tables in its last level, and one in level 0 that overlaps them all.
#[cfg(target_os = "linux")]
fn with_unmerged_table(path: &Path) -> RocksDb {
    let engine = RocksDb::open(path).unwrap();
    for key in ["a", "m", "z"] {
        put_unbuffered(&engine, key, "old");
        engine.handle().db.compact_range(Some(key), Some(key));
    }
    for key in ["a", "m", "z"] {
        put(&engine, key, "new").unwrap();
    }
    engine.persist().unwrap();
    engine
}

#[test]
#[cfg(target_os = "linux")]
fn a_compaction_without_room_for_level_0_skips_the_other_ranges() {
    use crate::engine::Rewritten;

    let directory = tempfile::tempdir().unwrap();
    let engine = with_unmerged_table(directory.path());
    let mut compaction = engine.compact().unwrap();
    assert_eq!(compaction.step().unwrap(), Rewritten::Percent(0));
    let progress = without_space(&engine.handle(), || compaction.step().unwrap());
    assert_eq!(progress, Rewritten::Percent(100));
    assert_eq!(get(&engine, "m").as_deref(), Some("new"));
}

#[test]
#[cfg(target_os = "linux")]
fn a_compaction_without_room_is_resumed_again_when_a_view_ends() {
    let directory = tempfile::tempdir().unwrap();
    let engine = with_unmerged_table(directory.path());
    let handle = engine.handle();
    // Each attempt writes one tombstone.
    let attempts_after_a_failure = || {
        without_space(&handle, || handle.db.compact_range(Some("a"), Some("z")));
        // RocksDB cleans up after it has reported the failure.
        while handle.number(rdb::properties::NUM_RUNNING_COMPACTIONS) > 0 {
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        let before = handle.db.latest_sequence_number();
        assert!(engine.resume());
        handle.db.latest_sequence_number() - before
    };
    let view = engine.snapshot();
    assert_eq!(attempts_after_a_failure(), 1);
    assert_eq!(attempts_after_a_failure(), 0);
    drop(view);
    assert_eq!(attempts_after_a_failure(), 1);
}

#[test]
fn a_write_that_waits_does_not_hold_up_its_remedy() {
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksDb::open(directory.path()).unwrap();
    let handle = engine.handle();
    // Like the recovery from a full disk, a change of options queues behind the current write.
    let stop_writes_at = |tables| {
        let option = ("level0_stop_writes_trigger", tables);
        handle.db.set_options(&[option]).unwrap();
    };
    put(&engine, "a", "old").unwrap();
    engine.persist().unwrap();
    stop_writes_at("1");
    let unbuffered = "x".repeat(MEMTABLE_BYTES);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| put(&engine, "a", &unbuffered).unwrap());
        while !engine.writer.is_locked() && !writer.is_finished() {
            std::thread::yield_now();
        }
        stop_writes_at("1");
        assert_eq!(get(&engine, "a").as_deref(), Some("old"));
        stop_writes_at("36");
    });
    assert!(get(&engine, "a") == Some(unbuffered));
}

#[test]
fn a_probe_gives_up_at_many_tombstones() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksDb::open(dir.path()).unwrap();
    let mut writes = Writes::default();
    for key in 0..200_u8 {
        writes.set([key], None);
    }
    engine.write(writes).unwrap();
    engine.handle().drain().unwrap();
    assert!(engine.is_vacant(&[0], &[10]) && !engine.is_vacant(&[0], &[200]));
}
