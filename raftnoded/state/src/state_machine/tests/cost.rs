//! Tests that the cost of a command, in records read, does not grow with the stored data.

use std::ops::Bound;
use std::sync::atomic::{AtomicUsize, Ordering};

use raftnoded_base::engine::{EngineError, Memory, Reader, Scan, Slice};

use super::*;

/// The number of stored records of each kind. No command may read as many.
const MANY: u64 = 5_000;

/// An engine that counts the records that are read.
struct Counting {
    engine: Memory,
    read: AtomicUsize,
}

impl Reader for Counting {
    fn get(&self, key: &[u8]) -> Result<Option<Slice>, EngineError> {
        self.read.fetch_add(1, Ordering::Relaxed);
        self.engine.get(key)
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, reverse: bool) -> Scan<'_> {
        let count = |_: &_| {
            self.read.fetch_add(1, Ordering::Relaxed);
        };
        Box::new(self.engine.scan(start, end, reverse).inspect(count))
    }
}

struct Costs {
    counting: Counting,
    index: u64,
}

impl Costs {
    fn new() -> Self {
        let engine = Memory::new();
        let mut batch = Batch::new(&engine);
        initialize(&mut batch).unwrap();
        let writes = batch.into_writes();
        engine.write(writes).unwrap();
        Self {
            counting: Counting {
                engine,
                read: AtomicUsize::new(0),
            },
            index: 0,
        }
    }

    /// Applies a log entry. Returns the reply and the number of records that were read and written.
    fn apply(&mut self, now: u64, work: Work) -> (Reply, usize) {
        self.index += 1;
        self.counting.read.store(0, Ordering::Relaxed);
        let mut applier = Applier::new(&self.counting).unwrap();
        let proposal = Request::new(now, work).decoded();
        let reply = applier.apply(self.index, proposal).unwrap();
        let cost =
            self.counting.read.load(Ordering::Relaxed) + applier.store().batch.writes().len();
        let writes = applier.finish(None).writes;
        self.counting.engine.write(writes).unwrap();
        (reply, cost)
    }

    fn within(&mut self, bound: usize, now: u64, work: Work) -> Reply {
        let (reply, cost) = self.apply(now, work.clone());
        assert!(cost <= bound, "{work:?} cost {cost}");
        reply
    }

    fn fill(&mut self, namespace: &str, lifetime: Lifetime) {
        for number in 0..MANY {
            let put = put_for(namespace, &number.to_be_bytes(), lifetime);
            self.within(20, 0, put).unwrap();
        }
    }
}

fn set_quota(name: &str, max_keys: u64) -> Work {
    work(SetNamespace {
        name: name.into(),
        max_keys: Change::Set(max_keys),
        ..SetNamespace::default()
    })
}

#[test]
fn what_is_due_costs_only_what_removes_it() {
    let mut costs = Costs::new();
    costs.fill("t", Lifetime::Ttl(ms(100)));
    costs.apply(0, set_quota("t", MANY)).0.unwrap();
    // Nothing has expired.
    let full = costs.within(20, 50, put("t", b"new", b"v"));
    assert!(matches!(
        full,
        Err(Refusal::Rejected(Rejection::QuotaExceeded { .. }))
    ));
    // All of it is due, and none removed: what is counted out is enough for this one.
    costs.within(3000, 100, put("t", b"new", b"v")).unwrap();
    costs.within(20, 100, put("default", b"new", b"v")).unwrap();
    costs.within(20, 100, expire(0)).unwrap();
    for _ in 0..5 {
        costs.within(200, 100, expire(10)).unwrap();
    }
    costs.apply(100, expire(2_000)).0.unwrap();
    costs.within(200, 100, expire(10)).unwrap();
}

#[test]
fn a_backlog_takes_room_where_it_is_too_long_to_be_counted() {
    let mut costs = Costs::new();
    costs.fill("t", Lifetime::Ttl(ms(100)));
    costs.apply(0, set_quota("t", 10)).0.unwrap();
    let refused = costs.within(3000, 100, put("t", b"new", b"v"));
    assert!(matches!(
        refused,
        Err(Refusal::Rejected(Rejection::QuotaExceeded { .. }))
    ));
    // The counts are correct nevertheless.
    assert_eq!(describe(&costs.counting, "t").unwrap().keys, 0);
    costs.apply(100, expire(u32::MAX)).0.unwrap();
    costs.within(20, 100, put("t", b"new", b"v")).unwrap();
}

#[test]
fn a_lease_costs_the_same_whatever_lives_with_it() {
    let mut costs = Costs::new();
    let (lease, _) = costs.apply(0, work(GrantLease { ttl: ms(100) }));
    let Ok(Outcome::Lease(LeaseInfo { id, .. })) = lease else {
        panic!("{lease:?}");
    };
    costs.fill("l", Lifetime::Lease(id));
    costs.within(20, 0, work(KeepAliveLease { id })).unwrap();
    costs.within(20, 0, work(RevokeLease { id })).unwrap();
    costs
        .within(20, 0, put("l", &5u64.to_be_bytes(), b"v"))
        .unwrap();
    costs.apply(0, set_quota("l", MANY)).0.unwrap();
    costs.within(3000, 0, put("l", b"new", b"v")).unwrap();
    costs.within(20, 0, expire(0)).unwrap();
    for _ in 0..5 {
        costs.within(200, 0, expire(10)).unwrap();
    }
    costs.apply(0, expire(2_000)).0.unwrap();
    costs.within(200, 0, expire(10)).unwrap();
}

#[test]
fn a_namespace_is_deleted_in_constant_time_and_reclaimed_in_pieces() {
    let mut costs = Costs::new();
    costs.fill("n", Lifetime::Ttl(ms(100)));
    costs.within(20, 0, delete_namespace("n")).unwrap();
    for _ in 0..5 {
        costs.within(100, 0, reclaim(10)).unwrap();
    }
    // The rest expires.
    costs.within(200, 100, expire(10)).unwrap();
    // Many small namespaces, emptied by expiry.
    for number in 0..1000 {
        let name = format!("n{number}");
        let put = put_for(&name, b"k", Lifetime::Ttl(ms(0)));
        costs.apply(100, put).0.unwrap();
        costs.apply(100, delete_namespace(&name)).0.unwrap();
    }
    costs.apply(100, expire(u32::MAX)).0.unwrap();
    costs.within(100, 100, reclaim(10)).unwrap();
}
