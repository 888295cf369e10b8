//! Deleted collections in a history: who owns them, how long they stay, and what an undo does with them. The script
//! `queues` brings back each type.

use std::collections::BTreeSet;

use common::{
    Error,
    protocol::{End, Mutation, Newer, PreviewDelete, PurgeHistory, Reverted, SetHistory},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{
    collections::{elements, mutate, together},
    large_change::{SPACE, delete_prefix, revert, undo},
    *,
};

type Name = &'static str;

const KEYS: [Name; 4] = ["a", "b", "c", "d"];
const HOUR: u64 = 3_600_000;

/// The size limit of the history. A list of 100 jobs is large for it.
const LIMIT: u64 = 100_000;

pub(super) fn push(key: Name, end: End, jobs: impl IntoIterator<Item = u64>) -> Step {
    let push = Mutation::Push {
        end,
        values: Vec::from_iter(jobs.into_iter().map(|it| format!("job-{it}").into())),
        only_existing: false,
    };
    mutate(key, CollectionKind::List, push)
}

pub(super) fn pop(key: Name, end: End) -> Step {
    let (others, count) = (Vec::new(), 1);
    let pop = Mutation::Pop { others, end, count };
    mutate(key, CollectionKind::List, pop)
}

pub(super) fn delete(key: Name) -> Step {
    Step::Delete(Delete::new(SPACE, vec![key.into()]))
}

fn purge(key: Option<Name>) -> Command {
    Command::PurgeHistory(PurgeHistory {
        namespace: SPACE.to_owned(),
        key: key.map(Bytes::from),
    })
}

fn beside(revision: u64, newer: Newer) -> Command {
    Command::Revert(revert("", Reverted::RevisionBeside(revision, newer)))
}

fn limited(mut store: Store) -> Store {
    let limit = SetHistory {
        namespace: SPACE.to_owned(),
        max_age: Change::Keep,
        max_bytes: Change::Set(LIMIT),
    };
    store.apply(&[raise(4), create(SPACE), work(Command::SetHistory(limit))]);
    store
}

fn store() -> Store {
    limited(Store::new(TestEngine::memory()))
}

impl Store {
    /// Stores a list and deletes it. Returns the revision of the delete.
    pub(super) fn lose(&mut self, key: Name, jobs: u64) -> u64 {
        let steps = [push(key, End::Back, 0..jobs), delete(key)];
        self.apply(&steps.map(|step| together(vec![step])));
        self.index
    }

    pub(super) fn jobs(&self, key: Name) -> Vec<u64> {
        let number = |it: &Element| str::from_utf8(&it.name()[4..]).unwrap().parse().unwrap();
        elements(self, key).iter().map(number).collect()
    }

    /// Runs a command to its end, in pieces if it is large.
    pub(super) fn complete(&mut self, command: Command) -> Result<Outcome, Error> {
        match self.submit(command)? {
            Outcome::Started(revision) => self.finish_large(revision),
            outcome => Ok(outcome),
        }
    }

    pub(super) fn effects(&mut self, undo: Command) -> Vec<UndoEffect> {
        let Ok(Outcome::Undone(reply)) = self.complete(undo) else {
            panic!("no undo");
        };
        reply.keys.iter().map(|it| it.1).collect()
    }

    pub(super) fn is_kept(&self, revision: u64) -> bool {
        let request = revert("", Reverted::RevisionBeside(revision, Newer::Keep));
        let plan = plan_revert(&**self.engine(), &request, 0, 0, 1000);
        plan.is_ok_and(|it| it.needs.recreated > 0)
    }

    /// Applies the steps that a leader would propose, until none is due.
    pub(super) fn keep_up(&mut self, shortage: Shortage) {
        for _ in 0..1000 {
            let state = &**self.engine();
            let mut due = due_trims(state, self.now).unwrap();
            due.extend(plan_relief(state, shortage).unwrap());
            due.extend(
                has_dropped(state)
                    .unwrap()
                    .then_some(Upkeep::Reclaim { limit: 500 }),
            );
            if due.is_empty() {
                // The counts are exact only between large changes.
                if large_changes(state).unwrap().is_empty() {
                    invariants::check(state);
                }
                return;
            }
            self.apply(&Vec::from_iter(due.into_iter().map(Work::Upkeep)));
        }
        panic!("upkeep does not end");
    }
}

fn has_jobs(stream: &[u8]) -> bool {
    stream.windows(4).any(|it| it == b"job-")
}

#[test]
fn a_delete_and_its_undo_touch_no_element() {
    let mut store = store();
    store.apply(&[together(vec![push("a", End::Back, 0..20_000)])]);
    let deleted = store.index + 1;
    for work in [together(vec![delete("a")]), work(undo("", deleted))] {
        let mut applier = Applier::new(&**store.engine()).unwrap();
        let proposal = Request::new(0, work.clone()).decoded();
        applier.apply(store.index + 1, proposal).unwrap().unwrap();
        assert!(applier.work() < 20_000, "{}", applier.work());
        drop(applier);
        store.apply(&[work]);
    }
    store.now += 25 * HOUR;
    store.keep_up(Shortage::default());
    assert_eq!(store.jobs("a"), Vec::from_iter(0..20_000));
}

#[test]
fn deleted_collections_push_out_only_each_other() {
    let mut store = store();
    store.apply(&[put(SPACE, b"setting", b"old")]);
    let setting = store.index;
    let large = ["a", "b"].map(|key| store.lose(key, 3000));
    let small = Vec::from_iter((0..40).map(|_| store.lose("c", 60)));
    store.keep_up(Shortage::default());
    assert!(large.iter().all(|it| store.is_kept(*it)));
    assert!(!store.is_kept(small[0]) && store.is_kept(small[25]));
    assert_eq!(store.effects(undo("s", setting)), [UndoEffect::Delete]);

    // After an hour, only the latest of the largest stays beyond the limit.
    store.now += 2 * HOUR;
    store.apply(&[expire(1)]);
    store.keep_up(Shortage::default());
    assert_eq!(large.map(|it| store.is_kept(it)), [false, true]);
    store.now += 23 * HOUR;
    store.apply(&[expire(1)]);
    store.keep_up(Shortage::default());
    assert!(!has_jobs(&store.save()));
}

#[test]
fn a_collection_that_is_rebuilt_regularly_stays_near_the_limit() {
    let mut store = store();
    let mistake = store.lose("a", 4000);
    let rebuilds = Vec::from_iter((0..5).map(|_| store.lose("b", 3000)));
    store.keep_up(Shortage::default());
    assert!(store.is_kept(mistake));
    let kept = rebuilds.iter().filter(|it| store.is_kept(**it));
    assert_eq!(Vec::from_iter(kept), [&rebuilds[4]]);
}

#[test]
fn a_shortage_takes_a_recent_large_collection_only_if_it_is_urgent() {
    let mut store = store();
    store.apply(&[put(SPACE, b"setting", b"old")]);
    let (setting, deleted) = (store.index, store.lose("a", 20_000));
    let small = store.lose("b", 3);
    let mut kept_after = |is_urgent| {
        store.keep_up(Shortage::new(500_000, is_urgent));
        [deleted, small].map(|it| store.is_kept(it))
    };
    assert_eq!(kept_after(false), [true, true]);
    assert_eq!(kept_after(true), [false, true]);
    assert_eq!(store.effects(undo("s", setting)), [UndoEffect::Delete]);
}

#[test]
fn a_delete_that_must_free_space_does_so_and_says_so() {
    let mut store = store();
    store.apply(&[together(vec![push("a", End::Back, 0..20_000)])]);
    let request = PreviewDelete::Keys(Delete::new(SPACE, vec!["a".into()]));
    for (room, not_kept) in [(u64::MAX, 0), (0, 1)] {
        let state = &**store.engine();
        let preview = preview_delete(state, &request, room, Shortage::default(), |_| true);
        assert_eq!(preview.unwrap().not_kept, not_kept);
    }
    store.room = Some(0);
    store.apply(&[together(vec![delete("a")])]);
    store.keep_up(Shortage::default());
    assert!(!has_jobs(&store.save()));
}

#[test]
fn no_backup_has_a_deleted_collection_and_erasing_removes_it() {
    let backup = |store: &Store| {
        let writer = SnapshotWriter::new(store.engine().snapshot(), CLUSTER).unwrap();
        let mut writer = writer.for_backup();
        std::iter::from_fn(|| writer.next_chunk().unwrap())
            .flatten()
            .collect::<Vec<u8>>()
    };
    let erasers = [purge(Some("a")), purge(None)].map(work);
    for eraser in erasers.into_iter().chain([delete_namespace(SPACE)]) {
        let mut store = store();
        store.lose("a", 100);
        assert!(has_jobs(&store.save()) && !has_jobs(&backup(&store)));
        store.apply(&[eraser]);
        assert!(!has_jobs(&backup(&store)));
        while has_dropped(&**store.engine()).unwrap() {
            store.apply(&[reclaim(30)]);
        }
        assert!(!has_jobs(&store.save()));
    }
}

#[test]
fn old_jobs_stay_ahead_of_newer_ones_and_are_merged_once() {
    for (end, newer) in [
        (End::Back, 1),
        (End::Front, 1),
        (End::Back, 25_000),
        (End::Front, 25_000),
    ] {
        let mut store = store();
        let steps = [
            push("a", end, 0..3),
            delete("a"),
            push("a", end, 3..3 + newer),
        ];
        store.apply(&steps.map(|step| together(vec![step])));
        let deleted = store.index - 1;
        assert_eq!(
            store.effects(beside(deleted, Newer::Keep)),
            [UndoEffect::SkipNewer]
        );
        let merged = store.index + 1;
        assert_eq!(
            store.effects(beside(deleted, Newer::Merge)),
            [UndoEffect::Merge]
        );
        store.apply(&[together(vec![push("a", end, [3 + newer])])]);
        for revision in [deleted, merged] {
            assert_eq!(
                store.effects(beside(revision, Newer::Merge)),
                [UndoEffect::SkipNewer]
            );
        }
        let mut jobs = store.jobs("a");
        if end == End::Front {
            jobs.reverse();
        }
        assert_eq!(jobs, Vec::from_iter(0..4 + newer));
    }
}

#[test]
fn one_urgent_job_does_not_put_the_old_jobs_last() {
    let mut store = store();
    let deleted = store.lose("a", 3);
    let steps = [push("a", End::Front, [3]), push("a", End::Back, [4])];
    store.apply(&steps.map(|step| together(vec![step])));
    store.effects(beside(deleted, Newer::Merge));
    assert_eq!(store.jobs("a"), [0, 1, 2, 3, 4]);
}

#[test]
fn a_large_undo_keeps_its_collections_until_it_ends() {
    let mut store = store();
    store.max_small_keys = 0;
    store.apply(&KEYS.map(|key| together(vec![push(key, End::Back, 0..3000)])));
    let deleted = store.run_large(delete_prefix(""));
    assert!(matches!(
        store.submit(undo("", deleted)),
        Ok(Outcome::Started(_))
    ));
    let revision = store.index;
    while store.step_large(revision, 1).is_none() {
        store.keep_up(Shortage::new(u64::MAX / 2, true));
    }
    assert!(KEYS.iter().all(|key| store.jobs(key).len() == 3000));
}

/// Returns a step on random lists. Each new job has its own number.
fn any_step(random: &mut StdRng, next_job: &mut u64) -> Step {
    let [key, to] = [(); 2].map(|()| KEYS[random.random_range(0..KEYS.len())]);
    let end = [End::Front, End::Back][random.random_range(0..2)];
    match random.random_range(0..10) {
        0..4 => {
            let first = *next_job;
            *next_job += [1, 2, 100][random.random_range(0..3)];
            push(key, end, first..*next_job)
        }
        4 => pop(key, end),
        5 => {
            let (from, to, onto) = (end, to.into(), End::Back);
            mutate(key, CollectionKind::List, Mutation::Move { from, to, onto })
        }
        6 => Step::Rename(Rename {
            namespace: SPACE.to_owned(),
            from: key.into(),
            to: to.into(),
            condition: None,
        }),
        _ => delete(key),
    }
}

#[test]
fn random_undos_duplicate_no_job_and_can_be_undone() {
    let stores = (0..20).map(|_| Store::new(TestEngine::memory()));
    let mut restored = 0;
    for (seed, store) in (0..).zip(stores.chain(Store::on_every_engine())) {
        let (mut store, mut random) = (limited(store), StdRng::seed_from_u64(seed));
        let (mut next_job, mut removals) = (0, vec![store.index]);
        for _ in 0..60 {
            store.max_small_keys = [0, 100][random.random_range(0..2)];
            let (before, next) = (KEYS.map(|key| store.jobs(key)), store.index + 1);
            let revision =
                removals[random.random_range(removals.len().saturating_sub(4)..removals.len())];
            let moment = Moment::from(revision - 1);
            let changes = match random.random_range(0..16) {
                0 => Reverted::Revision(revision),
                1 => Reverted::After(moment),
                2 => Reverted::RevisionBeside(revision, Newer::Keep),
                3 | 4 => Reverted::RevisionBeside(revision, Newer::Merge),
                5 => Reverted::AfterBeside(moment, Newer::Merge),
                6 => {
                    store.complete(delete_prefix("")).unwrap();
                    removals.push(next);
                    continue;
                }
                7 => {
                    store.keep_up(Shortage::default());
                    continue;
                }
                _ => {
                    let count = random.random_range(1..3);
                    let steps = (0..count).map(|_| any_step(&mut random, &mut next_job));
                    store.apply(&[together(steps.collect())]);
                    removals.push(next);
                    continue;
                }
            };
            let result = store.complete(Command::Revert(revert("", changes)));
            invariants::check(&**store.engine());
            let after = KEYS.map(|key| store.jobs(key));
            let all = BTreeSet::from_iter(after.iter().flatten());
            assert_eq!(all.len(), after.iter().flatten().count(), "seed {seed}");
            if !matches!(
                changes,
                Reverted::Revision(_) | Reverted::RevisionBeside(..)
            ) {
                assert!(
                    before.iter().flatten().all(|it| all.contains(it)),
                    "seed {seed}"
                );
            }
            if after == before {
                continue;
            }
            assert!(result.is_ok(), "seed {seed}");
            restored += 1;
            let mut copy = Store::new(TestEngine::memory());
            copy.restore(&store.save()).unwrap();
            copy.complete(undo("", next)).unwrap();
            assert_eq!(KEYS.map(|key| copy.jobs(key)), before, "seed {seed}");
        }
    }
    assert!(restored > 50, "only {restored} undos had an effect");
}
