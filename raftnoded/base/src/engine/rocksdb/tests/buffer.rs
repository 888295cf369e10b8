//! The buffer in front of RocksDB.

use std::{ops::Bound::Unbounded, thread};

use super::*;

/// Opens an engine whose buffer has about 130 KiB.
fn small(path: &Path) -> RocksDb {
    RocksDb::open_within(path, 4 << 20, |_| true).unwrap()
}

fn contents(reader: &dyn Reader, reverse: bool) -> Vec<Record> {
    reader
        .scan(Unbounded, Unbounded, reverse)
        .map(Result::unwrap)
        .collect()
}

#[test]
fn the_newest_layer_decides() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksDb::open(dir.path()).unwrap();
    let (handle, mut model) = (engine.handle(), std::collections::BTreeMap::new());
    // The digits of a key in base 3 say whether each layer skips, puts or deletes it.
    for layer in 0..3 {
        let mut writes = Writes::default();
        for key in 0..27_u8 {
            let value = match key / 3_u8.pow(layer) % 3 {
                0 => continue,
                1 => Some(Slice::from(vec![0; layer as usize])),
                _ => None,
            };
            model.insert(RawKey::from([key]), value.clone());
            writes.set([key], value);
        }
        engine.write(writes).unwrap();
        handle.buffer.write().freeze();
        if layer == 0 {
            handle.drain().unwrap();
        }
    }
    let expected = Vec::from_iter(
        model
            .iter()
            .filter_map(|(key, it)| Some((key.clone(), it.clone()?))),
    );
    let check = |reader: &dyn Reader| {
        assert_eq!(contents(reader, false), expected);
        assert!(contents(reader, true).iter().rev().eq(&expected));
        for (key, value) in &model {
            assert_eq!(&reader.get(key).unwrap(), value);
        }
    };
    let view = engine.bulk_snapshot();
    assert_eq!(handle.buffer.read().layer_count(), 2);
    check(&engine);
    engine.persist().unwrap();
    assert_eq!(handle.buffer.read().layer_count(), 0);
    check(&*view);
    check(&*engine.bulk_snapshot());
}

#[test]
fn readers_see_whole_batches_in_order_during_drains() {
    let dir = tempfile::tempdir().unwrap();
    let engine = small(dir.path());
    // Each batch moves a filler, and stores its number at both ends. Some are too large for the buffer.
    let write = |number: u16| {
        let (mut writes, bytes) = (Writes::default(), number.to_be_bytes());
        let filler = if number.is_multiple_of(7) {
            200 << 10
        } else {
            50 << 10
        };
        writes.set([0], Some(bytes.into()));
        writes.set((number - 1).to_be_bytes(), None);
        writes.set(bytes, Some(vec![0; filler].into()));
        writes.set([255], Some(bytes.into()));
        engine.write(writes).unwrap();
    };
    write(1);
    thread::scope(|scope| {
        let writer = scope.spawn(|| (2..200).for_each(write));
        while !writer.is_finished() {
            let earlier = engine.get(&[0]).unwrap().unwrap();
            let view = engine.snapshot();
            for reader in [&engine as &dyn Reader, &*view] {
                let [first, filler, last] = &contents(reader, false)[..] else {
                    panic!("a batch is incomplete");
                };
                assert_eq!([&*filler.0, &*last.1], [&*first.1; 2]);
                assert!(first.1 >= earlier);
            }
            assert_eq!(view.get(&[0]).unwrap(), view.get(&[255]).unwrap());
        }
    });
}

#[test]
fn views_keep_no_more_values_in_memory_than_the_buffer_has() {
    const BYTES: usize = 10 << 10;

    let dir = tempfile::tempdir().unwrap();
    let engine = small(dir.path());
    let write = |number: u8| {
        let (mut writes, value) = (Writes::default(), Slice::from([number; BYTES]));
        writes.set([0], Some(value.clone()));
        engine.write(writes).unwrap();
        (engine.snapshot(), Arc::downgrade(&value))
    };
    let (views, values): (Vec<_>, Vec<_>) = (0..64).map(write).unzip();
    let kept = values.iter().filter(|it| it.strong_count() > 0).count();
    assert!(kept * BYTES <= engine.sizes.memtable, "{kept}");
    for (view, number) in views.into_iter().zip(0..) {
        assert_eq!(view.get(&[0]).unwrap().unwrap()[0], number);
    }
    engine.persist().unwrap();
    assert_eq!(engine.handle().buffer.read().memory(), 0);
}

#[test]
fn closing_does_not_wait_for_a_database_that_takes_no_writes() {
    let dir = tempfile::tempdir().unwrap();
    let engine = RocksDb::open(dir.path()).unwrap();
    put(&engine, "a", "persisted").unwrap();
    engine.persist().unwrap();
    let stop = ("level0_stop_writes_trigger", "1");
    engine.handle().db.set_options(&[stop]).unwrap();
    put(&engine, "a", "buffered").unwrap();
    engine.drainer.request(&engine.handle());
    drop(engine);
    let engine = RocksDb::open(dir.path()).unwrap();
    assert_eq!(get(&engine, "a").as_deref(), Some("persisted"));
}

#[test]
fn a_rewrite_waits_for_a_view_from_before_the_first_drain() {
    use crate::engine::Rewritten;

    let dir = tempfile::tempdir().unwrap();
    let engine = RocksDb::open(dir.path()).unwrap();
    put(&engine, "a", "secret").unwrap();
    let view = engine.snapshot();
    put(&engine, "a", "new").unwrap();
    let mut rewrite = engine.rewrite().unwrap();
    assert_eq!(rewrite.step().unwrap(), Rewritten::Blocked);
    drop(view);
    assert_eq!(rewrite.step().unwrap(), Rewritten::Percent(0));
}
