//! The filter of all keys, in front of RocksDB.

use super::*;

fn delete(engine: &RocksDb, key: &str) {
    let mut writes = Writes::default();
    writes.set(key.as_bytes(), None);
    engine.write(writes).unwrap();
}

fn is_excluded(engine: &RocksDb, key: &str) -> bool {
    let presence = &engine.handle().presence;
    presence.excludes(key.as_bytes(), presence.epoch())
}

#[test]
fn a_build_hides_no_key_from_any_reader() {
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksDb::open(directory.path()).unwrap();
    put_unbuffered(&engine, "stored", "1");
    put_unbuffered(&engine, "deleted", "2");
    engine.handle().build_presence().unwrap();

    let view = engine.bulk_snapshot();
    delete(&engine, "deleted");
    engine.handle().drain().unwrap();
    put(&engine, "buffered", "3").unwrap();
    engine.handle().build_presence().unwrap();
    put_unbuffered(&engine, "later", "4");

    assert!(is_excluded(&engine, "deleted"));
    assert_eq!(view.get(b"deleted").unwrap().as_deref(), Some(&b"2"[..]));
    let found = ["stored", "deleted", "buffered", "later"].map(|key| get(&engine, key));
    assert_eq!(
        found.each_ref().map(Option::as_deref),
        [Some("1"), None, Some("3"), Some("4")]
    );
}

#[test]
fn many_lookups_of_absent_keys_lead_to_a_build() {
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksDb::open(directory.path()).unwrap();
    assert!(!is_excluded(&engine, "absent"));

    let is_built = |number: u32| {
        let key = number.to_string();
        assert_eq!(get(&engine, &key), None);
        put_unbuffered(&engine, "other", &key);
        is_excluded(&engine, "absent")
    };
    assert!((0..1_000_000).any(is_built));
}

#[test]
fn builds_beside_drains_lose_no_key() {
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksDb::open_within(directory.path(), 4 << 20, |_| true).unwrap();

    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for key in (0..5000).map(|number| number.to_string()) {
                put_unbuffered(&engine, &key, "v");
                assert!(!is_excluded(&engine, &key), "{key}");
            }
        });
        while !writer.is_finished() {
            engine.handle().build_presence().unwrap();
        }
    });
}
