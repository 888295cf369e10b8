//! Tests that a read finds an existing key, even if a writer changes it between two lookups.

use std::ops::Bound;

use parking_lot::Mutex;
use raftnoded_base::engine::{Aborted, EngineError, Record, ReplaceError, Scan, Slice, View};

use super::*;

/// An engine that changes before one of the lookups.
struct Meddled {
    engine: Arc<dyn Engine>,
    /// The number of lookups before the change, and the change.
    change: Mutex<(usize, Option<Writes>)>,
}

impl Meddled {
    fn is_changed(&self) -> bool {
        self.change.lock().1.is_none()
    }
}

impl Reader for Meddled {
    fn get(&self, key: &[u8]) -> Result<Option<Slice>, EngineError> {
        let (left, writes) = &mut *self.change.lock();
        match left.checked_sub(1) {
            Some(fewer) => *left = fewer,
            None => writes
                .take()
                .map_or(Ok(()), |writes| self.engine.write(writes))?,
        }
        self.engine.get(key)
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, reverse: bool) -> Scan<'_> {
        self.engine.scan(start, end, reverse)
    }
}

impl Engine for Meddled {
    fn name(&self) -> &'static str {
        self.engine.name()
    }

    fn write(&self, writes: Writes) -> Result<(), EngineError> {
        self.engine.write(writes)
    }

    fn snapshot(&self) -> View {
        self.engine.snapshot()
    }

    fn persist(&self) -> Result<(), EngineError> {
        self.engine.persist()
    }

    fn replace(
        &self,
        records: &mut dyn Iterator<Item = Result<Record, Aborted>>,
    ) -> Result<(), ReplaceError> {
        self.engine.replace(records)
    }

    fn may_block(&self) -> bool {
        self.engine.may_block()
    }

    fn disk_bytes(&self) -> u64 {
        self.engine.disk_bytes()
    }
}

/// Reads the key "k" while a writer first removes its TTL and then lets the old one pass.
fn read_beside(lifetime: Lifetime, time: u64, end: &Work) {
    for lookups in 0.. {
        let mut changed = true;
        for mut store in Store::on_every_engine() {
            store.now = 100;
            let lease = work(GrantLease { ttl: ms(1000) });
            store.apply(&[lease, put_for("default", b"k", lifetime)]);
            let mut applier = Applier::new(&**store.engine()).unwrap();
            let touch = work(Touch {
                namespace: "default".into(),
                key: "k".into(),
                lifetime: Lifetime::Forever,
                when: TouchWhen::Always,
            });
            let mut index = store.index;
            for (now, work) in [(500, &touch), (time, end)] {
                let proposal = Request::new(now, work.clone()).decoded();
                index += 1;
                applier.apply(index, proposal).unwrap().unwrap();
            }
            let meddled = Meddled {
                engine: Arc::clone(store.engine()),
                change: Mutex::new((lookups, Some(applier.finish(None).writes))),
            };
            let found = get_live(&meddled, &Get::new("default", "k"), 0).unwrap();
            assert!(found.is_some(), "missed after {lookups} lookups");
            changed &= meddled.is_changed();
        }
        if !changed {
            assert!(lookups > 2, "there are lookups for entry, end and clock");
            return;
        }
    }
}

#[test]
fn a_key_that_gets_more_time_is_never_missed_on_every_engine() {
    let other = put("default", b"other", b"v");
    read_beside(Lifetime::Ttl(ms(1000)), 5000, &other);
}

#[test]
fn a_key_that_leaves_its_lease_is_never_missed_on_every_engine() {
    // The id of a lease is the index of its grant.
    read_beside(Lifetime::Lease(1), 600, &work(RevokeLease { id: 1 }));
}
