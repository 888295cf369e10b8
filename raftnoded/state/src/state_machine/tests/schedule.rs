//! Schedules of backups.

use common::protocol::{ChangeKeptLog, Inventory, KeptLogChange, SetInventory};

use super::*;

const HOUR: u64 = 60 * 60 * 1000;

/// Applies a change at a date. The clock of the cluster is the date.
fn change(store: &mut Store, date: u64, change: ScheduleChange) -> Result<Schedule, Rejection> {
    let name = "nightly".to_owned();
    apply(store, date, &ChangeSchedule { name, change }.into())
}

fn apply(store: &mut Store, date: u64, command: &Command) -> Result<Schedule, Rejection> {
    store.index += 1;
    let mut entry = encode(command, None, Policy::default(), Author::default());
    stamp(&mut entry, date, date);
    let mut applier = Applier::new(&**store.engine()).unwrap();
    let reply = applier.apply(store.index, Proposal::decode(&entry).unwrap());
    let applied = applier.finish(None);
    store.engine().write(applied.writes).unwrap();
    match reply.unwrap() {
        Ok(Outcome::Schedule(schedule)) => Ok(*schedule),
        Err(Refusal::Rejected(rejection)) => Err(rejection),
        other => panic!("{other:?}"),
    }
}

fn set(url: &str) -> ScheduleChange {
    ScheduleChange::Set(settings(url))
}

fn settings(url: &str) -> ScheduleSettings {
    ScheduleSettings {
        url: url.to_owned(),
        timing: Timing::Every(Duration::from_secs(3600)),
        keep: Retention::default(),
    }
}

fn finish(claim: u64) -> ScheduleChange {
    ScheduleChange::Finish {
        claim,
        file: BackupFile {
            name: "a.snap".to_owned(),
            date: 1,
            revision: 1,
            member: "n2".to_owned(),
            bytes: 1,
        },
        warning: None,
    }
}

#[test]
fn one_member_makes_a_backup_until_it_is_silent_on_every_engine() {
    for mut store in Store::on_every_engine() {
        let store = &mut store;
        let missing = Err(Rejection::ScheduleNotFound {
            name: "nightly".to_owned(),
        });
        assert_eq!(change(store, 5, ScheduleChange::Run), missing);
        change(store, 5, set("s3://a")).unwrap();
        let claim = |member, due| ScheduleChange::Claim { member, due };
        // Nobody makes a backup before its time, by the clock of the leader.
        let taken = Err(Rejection::BackupTaken);
        assert_eq!(change(store, HOUR - 1, claim(2, HOUR)), taken);
        let first = change(store, HOUR, claim(2, HOUR))
            .unwrap()
            .running
            .unwrap();
        assert_eq!(change(store, HOUR, claim(3, HOUR)), taken);
        let (claim_2, bytes) = (first.claim, 10);
        let progress = ScheduleChange::Progress {
            claim: claim_2,
            bytes,
        };
        change(store, HOUR + 15_000, progress.clone()).unwrap();
        assert_eq!(change(store, HOUR + 30_000, claim(3, HOUR)), taken);
        let second = change(store, HOUR + 35_001, claim(3, HOUR)).unwrap();
        assert_eq!(change(store, HOUR + 35_002, progress), taken);
        assert_eq!(change(store, HOUR + 35_002, finish(claim_2)), taken);

        let claim_3 = second.running.unwrap().claim;
        let reason = "no space".to_owned();
        let fail = ScheduleChange::Fail {
            claim: claim_3,
            reason,
        };
        let failed = change(store, HOUR + 40_000, fail).unwrap();
        assert_eq!((failed.failures.len(), failed.running), (1, None));
        let third = change(store, HOUR + 40_000, claim(1, HOUR)).unwrap();
        let done = change(store, HOUR + 50_000, finish(third.running.unwrap().claim)).unwrap();
        assert_eq!((done.done_until, done.failures.len()), (HOUR, 0));
        assert_eq!(change(store, HOUR + 60_000, claim(2, HOUR)), taken);
    }
}

#[test]
fn a_paused_schedule_makes_only_requested_backups() {
    let mut store = Store::new(TestEngine::memory());
    let store = &mut store;
    change(store, 5, set("s3://a")).unwrap();
    change(store, 6, ScheduleChange::Pause).unwrap();
    let claim = |due| ScheduleChange::Claim { member: 2, due };
    let taken = Err(Rejection::BackupTaken);
    assert_eq!(change(store, 2 * HOUR, claim(HOUR)), taken);
    change(store, 2 * HOUR, ScheduleChange::Run).unwrap();
    let claimed = change(store, 2 * HOUR, claim(2 * HOUR)).unwrap();
    let done = change(store, 2 * HOUR, finish(claimed.running.unwrap().claim)).unwrap();
    assert_eq!(done.requested, None);
    // Backups that were due during the pause are skipped.
    let resumed = change(store, 4 * HOUR, ScheduleChange::Resume).unwrap();
    assert!(!is_wanted(&resumed, 3 * HOUR, 4 * HOUR));
    assert!(is_wanted(&resumed, 5 * HOUR, 5 * HOUR));
    // Another URL has no backups yet.
    assert!(
        change(store, 5 * HOUR, set("s3://a"))
            .unwrap()
            .last
            .is_some()
    );
    assert!(
        change(store, 5 * HOUR, set("s3://b"))
            .unwrap()
            .last
            .is_none()
    );
    change(store, 5 * HOUR, ScheduleChange::Delete).unwrap();
    assert_eq!(schedules(&**store.engine()).unwrap(), []);
}

#[test]
fn a_wrong_clock_does_not_stop_backups() {
    let mut store = Store::new(TestEngine::memory());
    let store = &mut store;
    let future = 1000 * HOUR;
    change(store, future, set("s3://a")).unwrap();
    let claim = ScheduleChange::Claim {
        member: 2,
        due: HOUR,
    };
    let claimed = change(store, HOUR, claim).unwrap();
    let done = change(store, HOUR, finish(claimed.running.unwrap().claim)).unwrap();
    assert_eq!(done.done_until, HOUR);
}

#[test]
fn another_cluster_starts_with_paused_schedules() {
    let mut store = Store::new(TestEngine::memory());
    change(&mut store, 5, set("s3://a")).unwrap();
    let stream = store.save();
    let mut copy = Vec::new();
    copy_as(&stream[..], &successor(100, 0), &mut copy).unwrap();
    let copied = Store::new(TestEngine::memory());
    restore(&copy[..], &**copied.engine(), None).unwrap();
    let moved = Store::new(TestEngine::memory());
    restore_as(&stream[..], &**moved.engine(), &successor(100, 0)).unwrap();
    for (store, paused) in [(store, false), (copied, true), (moved, true)] {
        let schedules = schedules(&**store.engine()).unwrap();
        assert_eq!(schedules[0].paused, paused);
    }
}

#[test]
fn from_level_1_on_setting_a_schedule_again_keeps_its_state() {
    for level in [0, 1] {
        let mut store = Store::new(TestEngine::memory());
        let store = &mut store;
        store.apply(&[work(Command::RaiseLevel(level))]);
        change(store, 5, set("s3://a")).unwrap();
        let (member, due) = (2, HOUR);
        let claimed = change(store, HOUR, ScheduleChange::Claim { member, due }).unwrap();
        let (claim, reason) = (claimed.running.unwrap().claim, "no space".to_owned());
        let failed = change(store, HOUR, ScheduleChange::Fail { claim, reason }).unwrap();

        let mut settings = failed.settings;
        settings.keep.last = 3;
        let set_again = ScheduleChange::Set(settings);
        let changed = change(store, 3 * HOUR, set_again.clone()).unwrap();
        let expected = if level == 0 { (3 * HOUR, 0) } else { (5, 1) };
        assert_eq!((changed.done_until, changed.failures.len()), expected);

        let paused = change(store, 3 * HOUR, ScheduleChange::Pause).unwrap();
        let same = change(store, 4 * HOUR, set_again).unwrap();
        assert_eq!((same == paused, same.paused), (level == 1, level == 1));
        let moved = change(store, 4 * HOUR, set("s3://b")).unwrap();
        assert!(!moved.paused && moved.failures.is_empty());
    }
}

#[test]
fn a_kept_log_starts_with_a_backup_whenever_it_cannot_continue() {
    let mut store = Store::new(TestEngine::memory());
    let store = &mut store;
    store.apply(&[raise(SUPPORTED_LEVEL)]);
    let keep_log = |store: &mut Store, date, url, seconds| {
        let change = KeptLogChange::Set {
            settings: settings(url),
            keep: Duration::from_secs(seconds),
        };
        let name = "nightly".to_owned();
        let command = Command::ChangeKeptLog(Box::new(ChangeKeptLog { name, change }));
        apply(store, date, &command).unwrap()
    };
    let log = |store: &Store| kept_log(&**store.engine(), "nightly").unwrap();
    let has_just_started = |store: &Store| log(store).unwrap().since == store.index;

    assert_eq!(keep_log(store, 1, "s3://a", 60).requested, Some(1));
    assert!(has_just_started(store));
    assert_eq!(keep_log(store, 2, "s3://a", 90).requested, Some(1));
    assert_eq!(log(store).unwrap().keep.as_secs(), 90);
    change(store, 3, ScheduleChange::Resume).unwrap();
    assert_eq!(log(store).unwrap().requested, 1);

    change(store, 4, ScheduleChange::Pause).unwrap();
    assert!(keep_log(store, 5, "s3://a", 90).paused);
    let resumed = change(store, 6, ScheduleChange::Resume).unwrap();
    assert!(resumed.requested == Some(6) && has_just_started(store));
    assert_eq!(keep_log(store, 7, "s3://b", 90).requested, Some(7));
    assert!(has_just_started(store));

    for ending in [set("s3://b"), ScheduleChange::Delete] {
        keep_log(store, 8, "s3://b", 90);
        change(store, 9, ending).unwrap();
        assert_eq!(log(store), None);
    }
}

#[test]
fn an_inventory_ends_with_its_schedule() {
    let mut store = Store::new(TestEngine::memory());
    let store = &mut store;
    store.apply(&[raise(SUPPORTED_LEVEL)]);
    let record = |store: &mut Store| {
        let set = SetInventory {
            name: "nightly".to_owned(),
            inventory: Inventory::default(),
        };
        store.apply(&[work(Command::SetInventory(Box::new(set)))]);
    };
    let exists = |store: &Store| inventory(&**store.engine(), "nightly").unwrap().is_some();

    change(store, 1, set("s3://a")).unwrap();
    record(store);
    assert!(exists(store));

    change(store, 2, ScheduleChange::Delete).unwrap();
    assert!(!exists(store));
    record(store);
    assert!(!exists(store));
}
