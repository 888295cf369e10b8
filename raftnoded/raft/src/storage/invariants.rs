//! The invariants of the log, the vote and the snapshot, as assertions.
//!
//! Each is checked before the change that could break it. A panic leaves the files sound, and the other members
//! continue. Going on could lose acknowledged writes, or elect two leaders.

use std::cmp::Ordering;

use crate::types::Vote;

/// Checks that the term never falls, and that a member votes once in a term. It may still learn that another
/// candidate has won.
pub(super) fn check_vote(old: Vote, new: Vote) {
    let is_allowed = match new.leader_id.term.0.cmp(&old.leader_id.term.0) {
        Ordering::Less => false,
        Ordering::Equal => new.leader_id == old.leader_id || new.committed,
        Ordering::Greater => true,
    };
    assert!(is_allowed, "the vote {new} must not follow {old}");
}

/// Checks that new entries continue the log without a gap. The index finds an entry by counting.
pub(super) fn check_append(next: u64, indexes: impl Iterator<Item = u64>) {
    for (expected, index) in (next..).zip(indexes) {
        assert!(
            index == expected,
            "entry {index} must not take the place of {expected}"
        );
    }
}

/// Checks `applied <= committed <= last log` for an entry that is about to be applied.
pub(super) fn check_apply(index: u64, committed: Option<u64>) {
    assert!(
        Some(index) <= committed,
        "entry {index} must not be applied before its commit"
    );
}

/// Checks `snapshot <= applied` for a snapshot that ends before the index `end`.
pub(super) fn check_snapshot(end: u64, applied: u64) {
    assert!(
        end <= applied + 1,
        "a snapshot must not be ahead of the applied entry {applied}"
    );
}

/// Checks `purged <= snapshot`. A restart needs the log from the index `needed` on.
pub(crate) fn check_purge(upto: u64, needed: u64) {
    assert!(
        upto < needed,
        "entry {upto} must not be purged before a snapshot has it"
    );
}

#[cfg(test)]
mod tests {
    use std::panic::{UnwindSafe, catch_unwind};

    use super::*;

    fn holds(check: impl FnOnce() + UnwindSafe) -> bool {
        catch_unwind(check).is_ok()
    }

    #[test]
    fn a_member_changes_its_vote_within_a_term_only_for_the_winner() {
        let elected = |term: u64, node| Vote::new_committed(term.into(), node);
        for (old, new, is_allowed) in [
            (Vote::new(2.into(), 1), Vote::new(3.into(), 2), true),
            (Vote::new(2.into(), 1), elected(2, 1), true),
            (Vote::new(2.into(), 1), elected(2, 2), true),
            // Members whose disks were rolled back may use a term again. The comparison handles that.
            (elected(2, 1), elected(2, 2), true),
            (Vote::new(2.into(), 1), Vote::new(2.into(), 2), false),
            (elected(2, 1), Vote::new(2.into(), 2), false),
            (Vote::new(2.into(), 1), elected(1, 1), false),
        ] {
            assert_eq!(holds(|| check_vote(old, new)), is_allowed, "{old}, {new}");
        }
    }

    #[test]
    fn an_index_may_reach_the_next_one_but_not_pass_it() {
        assert!(holds(|| check_append(5, 5..8)));
        assert!(!holds(|| check_append(5, 4..8)));
        assert!(!holds(|| check_append(5, [5, 7].into_iter())));
        assert!(holds(|| check_apply(5, Some(5))));
        assert!(!holds(|| check_apply(6, Some(5))));
        assert!(holds(|| check_snapshot(6, 5)));
        assert!(!holds(|| check_snapshot(7, 5)));
        assert!(holds(|| check_purge(5, 6)));
        assert!(!holds(|| check_purge(6, 6)));
    }
}
