//! Compares a storage with the [`Inventory`] of its schedule: the backups that it has put there and still keeps.
//!
//! The member that has made a backup [revises](revise) the inventory, and stores it before it deletes old files. So a
//! file that is in the inventory and not in the storage is a [`Loss`], even after later backups. A loss ends in one of
//! three ways: the file returns, the schedule would have deleted it anyway, or an operator [accepts](accept) it.

use std::{cmp::Reverse, fmt};

use common::{
    protocol::{Inventory, InventoryItem},
    types::{BackupFile, Retention},
};

use super::{
    Archive, Mark, is_base,
    retention::{self, Policy},
};

/// Something that the storage should have, and lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    Backup(BackupFile),
    /// The log after a revision, which should lead to a base.
    Log {
        after: u64,
        base: Mark,
    },
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Backup(file) => write!(f, "the backup {}", file.name),
            Self::Log { after, base } => {
                write!(f, "the log between revision {after} and {base}")
            }
        }
    }
}

/// Returns what the storage must have at the date `now`: the files of the `old` inventory and the listed ones, as far
/// as the policy keeps them. `last` is the last verified backup. Listed ones after it may still be incomplete.
pub(crate) fn revise(
    old: &Inventory,
    listed: &Archive,
    policy: Policy,
    last: &BackupFile,
    now: u64,
) -> Inventory {
    let mut revised = old.clone();
    revised.damaged.retain(|name| listed.has_name(name));

    // Adopt the backups that the inventory does not know yet.
    let known_until = old.backups.first().map(|item| item.file.revision);
    let is_known = |file: &BackupFile| old.backups.iter().any(|item| item.file.name == file.name);
    for file in listed.sound(&old.damaged).backups {
        if file.revision <= last.revision && !is_known(&file) {
            let log_from = None;
            revised.backups.push(InventoryItem { file, log_from });
        }
    }
    let items = &mut revised.backups;
    items.sort_by_key(|item| Reverse((item.file.revision, item.file.date)));

    // The log must lead to each new base from the one before it, unless the log has begun in between.
    let mut previous_base = None;
    for item in items.iter_mut().rev().filter(|it| is_base(&it.file.name)) {
        let revision = item.file.revision;
        if Some(revision) > known_until {
            item.log_from = previous_base.filter(|previous| *previous >= policy.log_since);
        }
        previous_base = Some(revision);
    }

    forget_unkept(items, policy, now);
    items.truncate(Inventory::MAX_FILES);
    revised
}

/// Removes what the policy does not promise. Without `--keep` options, a schedule deletes no backup. It leaves that to
/// the rules of the bucket, so it promises only the newest one.
fn forget_unkept(items: &mut Vec<InventoryItem>, policy: Policy, now: u64) {
    let files = Vec::from_iter(items.iter().map(|item| item.file.clone()));
    let Some(newest) = files.first().map(|file| file.revision) else {
        return;
    };

    let has_rules = policy.keep != Retention::default();
    let promise = Policy {
        keep: Retention {
            last: if has_rules { policy.keep.last } else { 1 },
            ..policy.keep
        },
        ..policy
    };
    let until = Mark {
        revision: newest,
        date: now,
    };
    let unkept = retention::expired(promise, &files, until);
    items.retain(|item| !unkept.contains(&item.file));

    let first_base = retention::first_needed_base(policy, &files, until);
    for item in items {
        if first_base.is_none() || item.log_from < first_base {
            item.log_from = None;
        }
    }
}

/// Returns what the storage lacks of an inventory, newest first.
pub(crate) fn losses(inventory: &Inventory, listed: &Archive) -> Vec<Loss> {
    let sound = listed.sound(&inventory.damaged);
    let mut losses = Vec::new();

    for item in &inventory.backups {
        if !sound.has(&item.file) {
            losses.push(Loss::Backup(item.file.clone()));
        }
        if let Some(after) = start_of_gap(item, &sound, listed) {
            let base = Mark::of(&item.file);
            losses.push(Loss::Log { after, base });
        }
    }
    losses
}

/// Returns the revision after which the log to a base has a gap.
fn start_of_gap(base: &InventoryItem, sound: &Archive, listed: &Archive) -> Option<u64> {
    let reached = sound.reach(base.log_from?);

    // The upload may simply not have got further yet. Only a later file proves a gap.
    let has_later_file = listed.log.iter().any(|file| file.last > reached);
    (reached < base.file.revision && has_later_file).then_some(reached)
}

/// Returns the inventory without its losses.
pub(crate) fn accept(mut inventory: Inventory, listed: &Archive, now: u64) -> Inventory {
    let sound = listed.sound(&inventory.damaged);

    // The log before a lost base still leads to the next base, so that one inherits its start.
    let mut inherited = None;
    for base in inventory
        .backups
        .iter_mut()
        .rev()
        .filter(|it| is_base(&it.file.name))
    {
        if let Some(start) = inherited.take() {
            base.log_from = base.log_from.and(start);
        }
        if start_of_gap(base, &sound, listed).is_some() {
            base.log_from = None;
        }
        if !sound.has(&base.file) {
            inherited = Some(base.log_from);
        }
    }

    inventory.backups.retain(|item| sound.has(&item.file));
    inventory.accepted = now;
    inventory
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const LOG: [(u64, u64); 3] = [(5, 19), (20, 29), (30, 39)];

    fn keeping_log(seconds: u64) -> Policy {
        Policy {
            keep: Retention::default(),
            keep_log: Some(Duration::from_secs(seconds)),
            log_since: 5,
        }
    }

    /// Revises an inventory at a second, after the newest listed backup was verified.
    fn revised(old: &Inventory, listed: &Archive, policy: Policy, second: u64) -> Inventory {
        revise(old, listed, policy, &listed.backups[0], second * 1000)
    }

    /// Returns the inventory of the bases 10 and 30, with their whole log.
    fn two_bases() -> Inventory {
        let listed = Archive::sample(&[10, 30], &LOG);
        revised(&Inventory::default(), &listed, keeping_log(100), 30)
    }

    /// Returns the revision of each lost backup, and the negative one before each gap.
    fn lost(inventory: &Inventory, listed: &Archive) -> Vec<i64> {
        let losses = losses(inventory, listed).into_iter();
        Vec::from_iter(losses.map(|loss| match loss {
            Loss::Backup(file) => file.revision as i64,
            Loss::Log { after, .. } => -(after as i64),
        }))
    }

    #[test]
    fn a_new_base_does_not_hide_a_loss_until_the_window_has_passed() {
        let emptied = Archive::sample(&[40], &[(41, 49)]);
        let lost_at = |second| {
            let inventory = revised(&two_bases(), &emptied, keeping_log(100), second);
            lost(&inventory, &emptied)
        };
        assert_eq!(lost_at(40), [-30, 30, -10, 10]);
        assert_eq!(lost_at(130), [-30, 30]);
        assert_eq!(lost_at(140), [0; 0]);
    }

    #[test]
    fn a_gap_before_the_newest_base_is_a_loss_but_a_late_upload_is_not() {
        let lost_with = |log| lost(&two_bases(), &Archive::sample(&[10, 30], log));
        assert_eq!(lost_with(&LOG), [0; 0]);
        assert_eq!(lost_with(&[(5, 19), (30, 39)]), [-19]);
        assert_eq!(lost_with(&[(5, 19)]), [0; 0]);
    }

    #[test]
    fn a_damaged_file_counts_as_missing_and_is_not_adopted_again() {
        let listed = Archive::sample(&[10, 30], &LOG);
        let mut inventory = two_bases();
        inventory.damaged = vec![listed.backups[1].name.clone(), listed.log[1].name()];
        assert_eq!(lost(&inventory, &listed), [-19, 10]);

        let accepted = accept(inventory, &listed, 1);
        let later = revised(&accepted, &listed, keeping_log(100), 31);
        assert_eq!(lost(&later, &listed), [0; 0]);
    }

    #[test]
    fn an_accepted_loss_stays_accepted_and_the_next_one_is_found() {
        let with_gap = Archive::sample(&[10, 30], &[(5, 19), (30, 39)]);
        let accepted = accept(two_bases(), &with_gap, 1);

        let listed = Archive::sample(&[10, 30, 40], &[(5, 19), (30, 39), (40, 49)]);
        let inventory = revised(&accepted, &listed, keeping_log(100), 40);
        assert_eq!(lost(&inventory, &listed), [0; 0]);
        let shrunk = Archive::sample(&[30, 40], &[(40, 49)]);
        assert_eq!(lost(&inventory, &shrunk), [-30, 10]);

        let whole = Archive::sample(&[10, 20, 30], &LOG);
        let inventory = revised(&Inventory::default(), &whole, keeping_log(100), 30);
        let accepted = accept(inventory, &Archive::sample(&[10, 30], &LOG), 1);
        assert_eq!(
            lost(&accepted, &Archive::sample(&[10, 30], &LOG[1..])),
            [-10]
        );
    }

    #[test]
    fn a_pause_or_a_longer_window_is_no_loss() {
        let resumed = Policy {
            log_since: 50,
            ..keeping_log(100)
        };
        let listed = Archive::sample(&[10, 30, 60], &[(5, 39), (50, 69)]);
        let inventory = revised(&two_bases(), &listed, resumed, 60);
        assert_eq!(lost(&inventory, &listed), [0; 0]);

        let trimmed = Archive::sample(&[10, 30, 40], &[(30, 49)]);
        let short = revised(&two_bases(), &trimmed, keeping_log(5), 40);
        let long = revised(&short, &trimmed, keeping_log(100), 41);
        assert_eq!(lost(&long, &trimmed), [0; 0]);
    }

    #[test]
    fn only_backups_that_a_rule_keeps_are_promised() {
        let promised = |last| {
            let policy = Policy {
                keep: Retention {
                    last,
                    ..Retention::default()
                },
                keep_log: None,
                log_since: 0,
            };
            let listed = Archive::sample(&[11, 21, 31], &[]);
            let inventory = revised(&Inventory::default(), &listed, policy, 31);
            lost(&inventory, &Archive::default())
        };
        assert_eq!(promised(2), [31, 21]);
        assert_eq!(promised(0), [31]);
    }
}
