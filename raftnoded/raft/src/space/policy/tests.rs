use proptest::{collection::vec, prelude::*, sample::select};

use super::*;

const RESERVE: u64 = 1000;
const HANDOVER: Duration = Duration::from_secs(3);
const LEVELS: &[Level] = &[Level::Ok, Level::Low, Level::Full, Level::Exhausted];

struct Leader {
    readings: Readings,
    previous: Previous,
}

impl Leader {
    /// Returns the leader of three members with ample space.
    fn new() -> Self {
        let now = Instant::now();
        let readings = Readings {
            now,
            leads: true,
            is_voter: true,
            disk: Level::Ok,
            memory: Level::Ok,
            other_voters: vec![Level::Ok; 2],
            disk_hangs: false,
            others_are_faster: false,
            handover_timeout: HANDOVER,
        };
        Self {
            readings,
            previous: Previous::at_start(now),
        }
    }

    fn decide_after(&mut self, time: Duration) -> Decision {
        self.readings.now += time;
        let decision = decide(&self.readings, &self.previous);
        self.previous = decision.next;
        decision
    }

    /// Judges a write with the least free space that a disk can have before it is exhausted.
    fn judge(&self, decision: Decision, class: Class) -> Verdict {
        let free = reserve::EXHAUSTED.of(RESERVE);
        judge(decision.accepts, class, self.readings.disk, free, RESERVE)
    }

    /// Returns whether the other voters at or above a level leave no majority.
    fn is_blocked_by(&self, bound: Level) -> bool {
        let others = &self.readings.other_voters;
        let blocking = others.iter().filter(|level| **level >= bound).count();
        2 * blocking > others.len()
    }
}

proptest! {
    #[test]
    fn every_state_has_a_way_out_or_names_its_cause(
        steps in vec(
            (select(LEVELS), select(&LEVELS[..3]), vec(select(LEVELS), 0..5), any::<[bool; 2]>(), 0..15_000_u64),
            1..40,
        )
    ) {
        let mut leader = Leader::new();
        for (disk, memory, others, [hangs, are_faster], millis) in steps {
            leader.readings.disk = disk;
            leader.readings.memory = memory;
            leader.readings.other_voters = others;
            leader.readings.disk_hangs = hangs;
            leader.readings.others_are_faster = are_faster;
            let mut decision = leader.decide_after(Duration::from_millis(millis));

            // Clients retry for no longer than one handover, even if that fails.
            if leader.judge(decision, Class::Data) == Verdict::Retry {
                decision = leader.decide_after(HANDOVER);
            }
            // New data is accepted, or the decision names something that is really full.
            match decision.accepts.cause() {
                None => prop_assert_eq!(leader.judge(decision, Class::Data), Verdict::Accept),
                Some(Full::Disk) => prop_assert!(disk >= Level::Full),
                Some(Full::Memory) => prop_assert_eq!(memory, Level::Full),
                Some(Full::OtherVoters) => prop_assert!(leader.is_blocked_by(Level::Full)),
            }
            // A delete is accepted exactly if the cluster can store it.
            let can_store = disk < Level::Exhausted && !leader.is_blocked_by(Level::Exhausted);
            prop_assert_eq!(leader.judge(decision, Class::Control) == Verdict::Accept, can_store);
        }
        // No past keeps a cluster with space from taking writes.
        leader.readings = Readings { now: leader.readings.now, ..Leader::new().readings };
        let decision = leader.decide_after(Duration::ZERO);
        prop_assert_eq!((decision.accepts, decision.hand_over), (Accepts::All, None));
    }
}

#[test]
fn handovers_that_fail_become_rarer() {
    let mut leader = Leader::new();
    leader.readings.disk = Level::Full;
    let second = Duration::from_secs(1);
    let attempts = (0..1000).filter(|_| leader.decide_after(second).hand_over.is_some());
    assert_eq!(
        Vec::from_iter(attempts),
        [0, 10, 30, 70, 150, 310, 610, 910]
    );
}

#[test]
fn full_memory_gets_a_grace_and_then_one_handover() {
    let mut leader = Leader::new();
    leader.readings.memory = Level::Full;
    assert_eq!(leader.decide_after(MEMORY_GRACE / 2).hand_over, None);
    let decision = leader.decide_after(MEMORY_GRACE / 2);
    assert_eq!(decision.hand_over, Some(HandoverCause::Full));
    assert_eq!(
        leader.decide_after(HANDOVER).accepts,
        Accepts::Deletes(Full::Memory)
    );
}

#[test]
fn a_leader_stays_if_the_others_are_no_better() {
    let mut leader = Leader::new();
    leader.readings.disk = Level::Full;
    leader.readings.other_voters[0] = Level::Full;
    leader.readings.disk_hangs = true;
    assert_eq!(leader.decide_after(HANDOVER).hand_over, None);
    leader.readings.others_are_faster = true;
    assert_eq!(
        leader.decide_after(HANDOVER).hand_over,
        Some(HandoverCause::DiskHangs)
    );
}

#[test]
fn locks_lose_their_overdraft_before_workers_do() {
    let accepts = Accepts::Deletes(Full::Disk);
    let least_free = [Class::Data, Class::Lock, Class::Work, Class::Control].map(|class| {
        (0..RESERVE)
            .find(|free| judge(accepts, class, Level::Full, *free, RESERVE) == Verdict::Accept)
    });
    assert_eq!(least_free, [None, Some(750), Some(500), Some(0)]);
}
