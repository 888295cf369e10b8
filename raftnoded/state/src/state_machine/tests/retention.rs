//! The recorder, the preview of a delete and the reach of a history agree, and deleted data gives way to live data.

use common::protocol::{End, Newer, PreviewDelete, Reverted, SetEviction, SetHistory};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::{
    collections::together,
    kept::{delete, push},
    large_change::{SPACE, at_level, delete_prefix, revert},
    *,
};

const HOUR: u64 = 3_600_000;

fn with_limit(bytes: u64) -> Store {
    let limit = SetHistory {
        namespace: SPACE.to_owned(),
        max_age: Change::Keep,
        max_bytes: Change::Set(bytes),
    };
    let mut store = at_level(5);
    store.submit(Command::SetHistory(limit)).unwrap();
    store
}

fn reach(store: &Store) -> UndoReach {
    undo_reach(&**store.engine(), SPACE, store.now)
        .unwrap()
        .unwrap()
}

/// Stores a list or some values with the prefix `key`, and deletes them. Returns the revision of the delete, and whether
/// its preview has promised an undo.
fn store_and_delete(
    store: &mut Store,
    random: &mut StdRng,
    key: &'static str,
    is_list: bool,
) -> (u64, bool) {
    let count = *[1, 50, 400, 1500, 6000].choose(random).unwrap();
    let value = |number| Step::Put(Put::new(SPACE, format!("{key}/{number}"), vec![0; 600]));
    store.room = None;
    store.apply(&[together(match is_list {
        true => vec![push(key, End::Back, 0..count)],
        false => (0..count / 5 + 1).map(value).collect(),
    })]);

    let room = *[0, 0, 300_000, u64::MAX].choose(random).unwrap();
    let command = delete_prefix(key);
    let Command::DeletePrefix(request) = command.clone() else {
        panic!("no delete");
    };
    let request = PreviewDelete::Prefix(request);
    let preview = preview_delete(
        &**store.engine(),
        &request,
        room,
        Shortage::default(),
        |_| true,
    )
    .unwrap();

    store.room = Some(room);
    let revision = store.index + 1;
    store.complete(command).unwrap();
    (
        revision,
        preview.irreversible.is_none() && preview.not_kept == 0,
    )
}

#[test]
fn the_preview_and_the_reach_agree_with_what_the_history_keeps() {
    let mut verdicts = [0, 0];
    for seed in 0..12 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut store = with_limit(*[MIN_HISTORY_BYTES, 1 << 20].choose(&mut random).unwrap());
        let mut deletes = Vec::new();

        for _ in 0..25 {
            store.now += *[0, 0, 0, 2 * HOUR, 9 * HOUR].choose(&mut random).unwrap();
            store.apply(&[expire(1)]);
            store.keep_up(Shortage::default());

            let (key, is_list) = (*["a", "b"].choose(&mut random).unwrap(), random.random());
            let (revision, is_promised) = store_and_delete(&mut store, &mut random, key, is_list);
            deletes.push((revision, is_list));

            // The reach is known before the leader has trimmed.
            let told = reach(&store);
            store.keep_up(Shortage::default());
            assert_eq!(reach(&store), told, "seed {seed}");
            assert_eq!(store.is_kept(revision), is_promised, "seed {seed}");
            verdicts[usize::from(is_promised)] += 1;

            for &(revision, is_list) in &deletes {
                let oldest = if is_list {
                    told.collections_oldest
                } else {
                    told.oldest
                };

                // An undo skips the values that were deleted again, so only a list must really come back.
                let undo = revert("", Reverted::RevisionBeside(revision, Newer::Keep));
                let is_planned = plan_revert(&**store.engine(), &undo, 0, 0, 1000).is_ok();
                let is_kept = if is_list {
                    store.is_kept(revision)
                } else {
                    is_planned
                };
                if revision >= oldest {
                    assert_eq!(is_kept, revision > oldest, "seed {seed}");
                }
            }
        }
    }
    assert!(verdicts.iter().all(|count| *count >= 10), "{verdicts:?}");
}

#[test]
fn a_rebuilt_collection_pushes_out_its_own_versions_and_not_a_rare_delete() {
    for jobs in [60, 900] {
        let mut store = with_limit(100_000);
        let mistake = store.lose("queue", 20);

        let mut rebuilds = Vec::new();
        for _ in 0..100 {
            rebuilds.push(store.lose("ranking", jobs));
            store.keep_up(Shortage::default());
        }
        assert!(
            store.is_kept(mistake) && store.is_kept(rebuilds[99]) && !store.is_kept(rebuilds[50])
        );
        assert!(reach(&store).collections_oldest > rebuilds[50]);
    }
}

/// Returns a store with a cache of 100 keys, and the revision of a large delete of about 1.4 MB.
fn with_cache_and_deleted_list() -> (Store, u64) {
    let mut store = with_limit(1 << 20);
    store.apply(&Vec::from_iter(
        (0..100).map(|key| put("cache", &[key], &[0; 1000])),
    ));
    let (namespace, is_on) = ("cache".to_owned(), true);
    store
        .submit(Command::SetEviction(SetEviction { namespace, is_on }))
        .unwrap();

    let deleted = store.lose("list", 20_000);
    (store, deleted)
}

#[test]
fn a_spared_delete_gives_way_before_a_cache_loses_a_key() {
    let (mut store, revision) = with_cache_and_deleted_list();
    let shortage = Shortage {
        cache_bytes: 2_000_000,
        ..Shortage::default()
    };

    // The caches give nothing until the records of the list are gone.
    while let Deleted {
        in_histories,
        is_being_freed,
    } = deleted(&**store.engine()).unwrap()
        && (in_histories > 0 || is_being_freed)
    {
        let steps = plan_relief(&**store.engine(), shortage).unwrap();
        assert!(
            !steps
                .iter()
                .any(|step| matches!(step, Upkeep::Evict { .. })),
            "{steps:?}"
        );
        store.apply(&Vec::from_iter(
            steps.into_iter().map(Work::Upkeep).chain([reclaim(500)]),
        ));
    }
    assert!(!store.is_kept(revision));
    assert!(!plan_relief(&**store.engine(), shortage).unwrap().is_empty());
}

#[test]
fn a_full_cache_leaves_histories_their_floor() {
    let (mut store, revision) = with_cache_and_deleted_list();
    store.keep_up(Shortage {
        cache_bytes: 1000,
        cache_floor: 50_000,
        history_floor: 2_000_000,
        ..Shortage::default()
    });

    assert!(describe(&**store.engine(), "cache").unwrap().keys < 50);
    assert!(store.is_kept(revision));
}

#[test]
fn an_undone_delete_leaves_no_version_of_its_key_behind() {
    let mut store = with_limit(1 << 20);
    store.apply(&[
        together(vec![push("a", End::Back, 0..3)]),
        together(vec![delete("a")]),
    ]);
    let undo = revert("", Reverted::Revision(store.index));

    assert_eq!(store.effects(Command::Revert(undo)), [UndoEffect::Recreate]);
    invariants::check(&**store.engine());
}
