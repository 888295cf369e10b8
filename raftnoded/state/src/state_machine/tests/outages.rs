//! TTLs and tokens run on during an outage and in a backup. Leases and sessions do not.

use super::*;

const HOUR: u64 = 3_600_000;

/// The hashes of a token that lasts for a second, and of one that lasts for a day.
const BRIEF: [u8; 32] = [1; 32];
const LASTING: [u8; 32] = [2; 32];

impl Store {
    /// Returns a store with keys and tokens for a second and for a day, and a lease and a session for a second.
    fn with_deadlines(engine: TestEngine, level: FeatureLevel) -> Self {
        let mut store = Self::new(engine);
        store.epoch = 1000 * HOUR;
        store.apply(&[raise(level)]);
        store.lead(Certainty::Certain, true);

        let token = |hash, ttl| {
            work(ChangeAccess::from(CreateToken {
                hash,
                user: None,
                label: String::new(),
                ttl: Some(ms(ttl)),
            }))
        };
        let lease = store.index + 1;
        let replies = store.apply(&[
            work(GrantLease { ttl: ms(1000) }),
            work(OpenSession { ttl: ms(1000) }),
            put_for(DEFAULT_NAMESPACE, b"leased", Lifetime::Lease(lease)),
            put_for(DEFAULT_NAMESPACE, b"brief", Lifetime::Ttl(ms(1000))),
            put_for(DEFAULT_NAMESPACE, b"day", Lifetime::Ttl(ms(24 * HOUR))),
            token(BRIEF, 1000),
            token(LASTING, 24 * HOUR),
        ]);
        assert!(replies.iter().all(Result::is_ok), "{replies:?}");
        store
    }

    /// Applies what a leader writes with a tick.
    fn lead(&mut self, certainty: Certainty, may_be_outage: bool) {
        let time = (self.now, self.now + self.epoch);
        let reckoning = due_reckoning(&**self.engine(), time, certainty, may_be_outage).unwrap();
        self.apply(&Vec::from_iter(reckoning.map(Work::Upkeep)));
        self.apply(&[expire(100)]);
        invariants::check(&**self.engine());
    }

    fn ttls(&self) -> [Option<u64>; 3] {
        ttls(&**self.engine(), self.now)
    }

    fn tokens(&self) -> usize {
        access_list(&**self.engine(), self.now)
            .unwrap()
            .tokens
            .len()
    }
}

fn ttls(state: &dyn Reader, now: u64) -> [Option<u64>; 3] {
    ["leased", "brief", "day"].map(|key| {
        let entry = get(state, &Get::new(DEFAULT_NAMESPACE, key), now).unwrap();
        entry.map(|entry| entry.ttl.unwrap().as_millis() as u64)
    })
}

const UNCHANGED: [Option<u64>; 3] = [Some(1000), Some(1000), Some(24 * HOUR)];
const AN_HOUR_LATER: [Option<u64>; 3] = [Some(1000), None, Some(23 * HOUR)];

#[test]
fn only_leases_and_sessions_pause() {
    for engine in engines() {
        let mut store = Store::with_deadlines(engine, 6);
        store.epoch += HOUR;
        store.lead(Certainty::Certain, true);
        assert_eq!((store.ttls(), store.tokens()), (AN_HOUR_LATER, 1));
        assert_eq!(count_leases_and_sessions(&**store.engine()), [1, 1]);
        assert_eq!(next_deadline(&**store.engine()).unwrap(), Some(1000));

        // A key that is written afterwards has its whole TTL.
        store.apply(&[put_for(
            DEFAULT_NAMESPACE,
            b"brief",
            Lifetime::Ttl(ms(2000)),
        )]);
        store.now += 1000;
        store.lead(Certainty::Certain, false);
        assert_eq!(store.ttls(), [None, Some(1000), Some(23 * HOUR - 1000)]);
        assert_eq!(count_leases_and_sessions(&**store.engine()), [0, 0]);
    }
}

#[test]
fn a_wrong_date_ends_nothing() {
    for engine in engines() {
        let mut store = Store::with_deadlines(engine, 6);

        // The wall clocks are set while the cluster runs.
        store.epoch += HOUR;
        store.lead(Certainty::Certain, false);
        assert_eq!(store.ttls(), UNCHANGED);

        // One slow clock holds the date back, until the third member returns and is elected.
        store.epoch -= 48 * HOUR;
        store.lead(Certainty::Reached, true);
        store.epoch += 48 * HOUR;
        store.lead(Certainty::Certain, true);
        assert_eq!(store.ttls(), UNCHANGED);

        // The leader has only its own clock.
        store.epoch += HOUR;
        store.lead(Certainty::Unknown, true);
        assert_eq!((store.ttls(), store.tokens()), (UNCHANGED, 2));
    }
}

#[test]
fn a_cluster_that_can_roll_back_counts_nothing() {
    for engine in engines() {
        let mut store = Store::with_deadlines(engine, 5);
        store.epoch += HOUR;
        store.lead(Certainty::Certain, true);
        assert_eq!(store.ttls(), UNCHANGED);
    }
}

#[test]
fn a_backup_ages_unless_its_expired_keys_are_wanted() {
    for (level, keeps_expired) in [(5, false), (5, true), (6, false), (6, true)] {
        for engine in engines() {
            let mut store = Store::with_deadlines(engine, level);
            let (backup, today) = (store.save(), store.epoch + HOUR);
            let state = aged(&**store.engine(), today).unwrap();
            assert_eq!(ttls(&state, store.now), AN_HOUR_LATER);
            drop(state);

            let successor = Successor {
                keeps_expired,
                ..successor(store.index, today)
            };
            restore_as(&backup[..], &**store.engine(), &successor).unwrap();
            store.epoch = today;
            store.lead(Certainty::Certain, true);

            let expected = match keeps_expired {
                true => (UNCHANGED, 0),
                false => (AN_HOUR_LATER, 1),
            };
            assert_eq!((store.ttls(), store.tokens()), expected);
        }
    }
}
