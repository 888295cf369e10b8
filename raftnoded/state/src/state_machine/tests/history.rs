//! The limits of histories. `random::past` compares their contents with the model.

use common::{
    Error,
    protocol::{ListChanges, PurgeHistory, SetHistory, Undo},
};
use raftnoded_base::limits::{MANY_KEYS, RESERVED_HISTORY_BYTES};

use super::*;

const DEFAULT: &str = DEFAULT_NAMESPACE;
const HOUR: u64 = 3_600_000;
const LIMIT: u64 = 64 << 10;

/// Returns a new cluster.
fn store() -> Store {
    let mut store = Store::new(TestEngine::memory());
    store.apply(&[raise(1)]);
    store
}

fn limit(name: &str, bytes: u64) -> Work {
    work(Command::SetHistory(SetHistory {
        namespace: name.to_owned(),
        max_age: Change::Keep,
        max_bytes: Change::Set(bytes),
    }))
}

fn delete_all() -> Work {
    work(DeletePrefix {
        namespace: DEFAULT.to_owned(),
        prefix: Bytes::new(),
    })
}

fn undo(revision: u64) -> Work {
    work(Command::Undo(Undo {
        namespace: DEFAULT.to_owned(),
        target: WatchTarget::Prefix(Bytes::new()).into(),
        revision: Some(revision),
    }))
}

fn puts(name: &str, keys: std::ops::Range<u64>, size: usize) -> Vec<Work> {
    keys.map(|key| put(name, &key.to_be_bytes(), &vec![b'v'; size]))
        .collect()
}

impl Store {
    fn history(&self, name: &str) -> Option<HistoryInfo> {
        describe_histories(&**self.engine(), Some(name))
            .unwrap()
            .pop()
    }

    fn keys(&self) -> u64 {
        describe(&**self.engine(), DEFAULT).unwrap().keys
    }

    fn one(&mut self, work: Work) -> Outcome {
        self.apply(&[work]).remove(0).unwrap()
    }

    fn refused(&mut self, work: Work) -> Error {
        self.apply(&[work]).remove(0).unwrap_err().into()
    }

    /// Applies the steps that a leader would propose.
    fn trim(&mut self, needed: u64) {
        for _ in 0..1000 {
            let mut due = due_trims(&**self.engine(), self.now + self.epoch).unwrap();
            due.extend(plan_relief(&**self.engine(), Shortage::new(needed, false)).unwrap());
            if due.is_empty() {
                return;
            }
            self.apply(&due.into_iter().map(Work::Upkeep).collect::<Vec<_>>());
        }
        panic!("trimming does not end");
    }
}

fn contains(stream: &[u8], text: &[u8]) -> bool {
    stream.windows(text.len()).any(|window| window == text)
}

#[test]
fn only_new_namespaces_for_lasting_keys_start_with_a_history() {
    let mut new = store();
    let settings = NamespaceSettings {
        default_ttl: Some(ms(5)),
        ..NamespaceSettings::default()
    };
    let sessions = work(CreateNamespace {
        name: "sessions".into(),
        settings,
    });
    new.apply(&[sessions, create("created"), put("written", b"k", b"v")]);
    let all = describe_histories(&**new.engine(), None).unwrap();
    let names: Vec<_> = all.iter().map(|it| &it.namespace).collect();
    assert_eq!(names, ["created", DEFAULT, "written"]);

    let mut upgraded = Store::new(TestEngine::memory());
    upgraded.apply(&[put(DEFAULT, b"k", b"v"), raise(1), put(DEFAULT, b"k", b"w")]);
    assert_eq!(upgraded.history(DEFAULT), None);
}

#[test]
fn overwrites_keep_the_size_level() {
    let mut store = store();
    store.one(limit(DEFAULT, LIMIT));
    for _ in 0..50 {
        store.apply(&puts(DEFAULT, 0..100, 200));
        assert!(store.history(DEFAULT).unwrap().bytes <= LIMIT);
        assert!(store.engine().memory_bytes() < 2 * LIMIT);
    }
    let kept = store.index - store.history(DEFAULT).unwrap().oldest;
    assert!((200..300).contains(&kept), "{kept}");
}

#[test]
fn a_delete_and_its_undo_may_exceed_the_limit() {
    let mut store = store();
    store.apply(&puts(DEFAULT, 0..5000, 200));
    store.one(limit(DEFAULT, LIMIT));
    store.one(delete_all());
    let deleted = store.index;
    store.apply(&puts(DEFAULT, 9000..9100, 200));
    store.trim(0);
    assert!(matches!(store.one(undo(deleted)), Outcome::Undone(reply) if reply.restored == 5000));
    let undone = store.index;
    store.trim(0);
    assert!(matches!(store.one(undo(undone)), Outcome::Undone(reply) if reply.deleted == 5000));
    assert_eq!(store.keys(), 100);
}

#[test]
fn changes_are_trimmed_by_age_and_found_by_date() {
    let mut store = store();
    for hour in [1, 3, 5] {
        store.now = hour * HOUR;
        store.apply(&puts(DEFAULT, 0..1, 1));
    }
    let at = |store: &Store, hour: u64| {
        let past = Past::new(
            &**store.engine(),
            DEFAULT,
            Moment::Date(hour * HOUR),
            store.now,
        );
        past.map(|past| past.revision())
            .map_err(|error| Error::from(error).code().as_str())
    };
    assert_eq!(
        [0, 1, 2, 5, 6].map(|hour| at(&store, hour)),
        [Ok(1), Ok(2), Ok(2), Ok(4), Err("future_revision")]
    );
    store.now = 28 * HOUR;
    store.trim(0);
    assert_eq!(
        [2, 3].map(|hour| at(&store, hour)),
        [Err("compacted"), Ok(3)]
    );
    store.now = 30 * HOUR;
    store.trim(0);
    assert_eq!(store.history(DEFAULT).unwrap().bytes, 0);
}

#[test]
fn default_histories_share_a_limit_and_all_give_way() {
    let mut store = store();
    let names = ["a", "b", "c", "d", "e", "own"];
    store.apply(&[create("own"), limit("own", DEFAULT_HISTORY_BYTES)]);
    for name in names {
        for _ in 0..60 {
            store.apply(&puts(name, 0..1, 1 << 20));
            store.events.clear();
        }
    }
    let size = |store: &Store, name| store.history(name).unwrap().bytes;
    let own = size(&store, "own");
    store.trim(0);
    let shared: u64 = names[..5].iter().map(|name| size(&store, name)).sum();
    assert!(shared.abs_diff(SHARED_HISTORY_BYTES) < 3 << 20, "{shared}");
    assert_eq!(size(&store, "own"), own);
    store.trim(u64::MAX);
    let total: u64 = names.iter().map(|name| size(&store, name)).sum();
    assert!(total <= 2 * RESERVED_HISTORY_BYTES, "{total}");
}

#[test]
fn without_room_only_a_few_small_revisions_are_kept() {
    let mut store = store();
    store.apply(&puts(DEFAULT, 0..100, 5000));
    store.room = Some(0);
    store.apply(&puts(DEFAULT, 0..100, 5000));
    let kept = store.history(DEFAULT).unwrap().bytes;
    assert!((RESERVED_HISTORY_BYTES / 2..=RESERVED_HISTORY_BYTES).contains(&kept));
    store.one(delete_all());
    let history = store.history(DEFAULT).unwrap();
    assert_eq!(
        (store.keys(), history.oldest, history.bytes),
        (0, store.index, 0)
    );
    let refused = store.refused(undo(store.index));
    assert_eq!(refused.code().as_str(), "compacted");
}

#[test]
fn many_large_values_expire_in_steps_that_the_history_can_keep() {
    for lifetime in [Lifetime::Ttl(ms(5)), Lifetime::Lease(2)] {
        let mut store = store();
        store.one(work(GrantLease { ttl: ms(5) }));
        for key in 0..40 {
            store.one(work(Put {
                lifetime,
                ..Put::new(DEFAULT, vec![key], vec![0; 1 << 20])
            }));
        }
        store.now = 10;
        store.apply(&[expire(500), expire(500), expire(500)]);
        assert_eq!(next_deadline(&**store.engine()).unwrap(), None);
        assert_eq!(store.history(DEFAULT).unwrap().oldest, 0);
        invariants::check(&**store.engine());
    }
}

#[test]
fn deleting_all_of_very_many_keys_is_recorded_if_there_is_room() {
    let mut store = store();
    store.room = Some(1 << 30);
    let all = (0..=MANY_KEYS).map(|key| Step::Put(Put::new(DEFAULT, key.to_string(), "")));
    let (compare, steps) = (Vec::new(), all.collect());
    store.one(work(Command::Run(Run {
        compare,
        steps,
        all_or_none: true,
    })));
    store.apply(&[limit(DEFAULT, LIMIT), delete_all()]);
    let deleted = store.index;

    store.room = Some(0);
    let refused = store.refused(undo(deleted));
    assert_eq!(refused.code().as_str(), "too_large");
    store.room = Some(1 << 30);
    store.one(undo(deleted));
    assert_eq!(store.keys(), MANY_KEYS + 1);

    store.room = Some(1 << 20);
    store.one(delete_all());
    let history = store.history(DEFAULT).unwrap();
    assert_eq!(
        (history.oldest, history.max_bytes),
        (store.index, Some(LIMIT))
    );
    invariants::check(&**store.engine());
}

#[test]
fn purged_values_and_backups_have_no_past_bytes() {
    let mut store = store();
    store.apply(&[
        put(DEFAULT, b"a", b"secret"),
        put(DEFAULT, b"b", b"public"),
        delete_all(),
    ]);
    let mut backup = SnapshotWriter::new(store.engine().snapshot(), CLUSTER)
        .unwrap()
        .for_backup();
    let backup: Vec<u8> = std::iter::from_fn(|| backup.next_chunk().unwrap())
        .flatten()
        .collect();
    assert!(contains(&store.save(), b"secret") && !contains(&backup, b"secret"));

    let (namespace, key) = (DEFAULT.to_owned(), Some("a".into()));
    store.one(work(Command::PurgeHistory(PurgeHistory { namespace, key })));
    assert!(contains(&store.save(), b"public") && !contains(&store.save(), b"secret"));

    for stream in [store.save(), backup] {
        restore_as(&stream[..], &**store.engine(), &successor(900, 0)).unwrap();
        assert_eq!(store.history(DEFAULT).unwrap().oldest, 900);
        invariants::check(&**store.engine());
    }
}

#[test]
fn changes_are_filtered_by_revision_and_by_deletion() {
    let mut store = store();
    store.apply(&puts(DEFAULT, 0..300, 200));
    store.one(delete_all());
    let deleted = store.index;
    store.apply(&puts(DEFAULT, 0..100, 200));
    let count = |revision, only_deleted| {
        let list = ListChanges {
            namespace: DEFAULT.to_owned(),
            target: WatchTarget::Prefix(Bytes::new()).into(),
            revision,
            only_deleted,
            with_values: false,
            limit: 0,
            page: None,
        };
        list_changes(&**store.engine(), &list, 0, 1 << 20)
            .unwrap()
            .changes
            .len()
    };
    assert_eq!(
        [
            count(None, false),
            count(Some(deleted), false),
            count(None, true)
        ],
        [700, 300, 200]
    );
}

#[test]
fn a_bloom_filter_has_a_past_but_no_past_blocks() {
    let mut store = store();
    let add = |item: &'static str| {
        work(AddItems {
            namespace: DEFAULT.to_owned(),
            key: "filter".into(),
            items: vec![item.into()],
            filter: Box::new(BloomFilter::small()),
            condition: None,
        })
    };
    store.apply(&[add("a"), add("b")]);
    let read = ReadBlocks {
        namespace: DEFAULT.to_owned(),
        key: "filter".into(),
        ..ReadBlocks::default()
    };
    let at = |revision: u64| Past::new(&**store.engine(), DEFAULT, revision.into(), 0).unwrap();
    assert!(!at(3).read_blocks(&read, 1 << 20).unwrap().is_empty());
    let error = Error::from(at(2).read_blocks(&read, 1 << 20).unwrap_err());
    assert!(matches!(error, Error::ValueNotKept { revision: 2, .. }));
    assert!(
        at(2)
            .list(&List::default(), 1 << 20, 0)
            .unwrap()
            .page
            .entries[0]
            .bloom
            .is_some()
    );

    let (namespace, from, to) = (DEFAULT.to_owned(), "filter".into(), "moved".into());
    store.one(work(Rename {
        namespace,
        from,
        to,
        condition: None,
    }));
    let refused = store.refused(undo(store.index));
    assert!(matches!(refused, Error::ValueNotKept { .. }));

    store.one(delete_all());
    let Outcome::Undone(reply) = store.one(undo(store.index)) else {
        panic!("no undo")
    };
    assert_eq!(reply.keys, [("moved".into(), UndoEffect::SkipNotKept)]);
}

#[test]
fn a_history_ages_only_if_the_date_and_the_clock_agree() {
    let mut store = store();
    store.epoch = 1000 * HOUR;
    store.apply(&[raise(2), put(DEFAULT, b"k", b"v"), delete_all()]);
    let (deleted, age) = (store.index, DEFAULT_HISTORY_AGE.as_millis() as u64);
    // More jumps than are stored.
    for _ in 0..100 {
        store.epoch += 2 * age;
        store.trim(0);
    }
    for (now, has_aged) in [(age, false), (age + 1, true)] {
        store.now = now;
        store.trim(0);
        assert_eq!(store.history(DEFAULT).unwrap().oldest == deleted, has_aged);
    }
}

#[test]
fn without_room_a_history_stops_growing_and_says_so() {
    let mut store = store();
    store.apply(&[raise(3)]);
    let overwrite = |store: &mut Store, turns| {
        (0..turns).for_each(|_| drop(store.apply(&puts(DEFAULT, 0..1, 10_000))));
        let cuts = cut_histories(&**store.engine()).unwrap().len();
        (store.history(DEFAULT).unwrap().bytes / 100_000, cuts)
    };
    assert_eq!(overwrite(&mut store, 103), (10, 0));
    store.room = Some(0);
    assert_eq!(overwrite(&mut store, 50), (10, 1));
}

#[test]
fn chunks_are_cut_to_suit_value_files_from_level_5_on() {
    use raftnoded_base::limits::{BUSY_CHUNK_BYTES, BUSY_CHUNK_MS, LARGE_VALUE_BYTES};

    // Returns the replaced entries of each chunk, after a key has got values of these sizes with pauses between them.
    let chunks = |level, pause, sizes: &[usize]| {
        let mut store = Store::new(TestEngine::memory());
        store.apply(&[raise(level)]);
        for size in sizes {
            store.now += pause;
            store.apply(&puts(DEFAULT, 0..1, *size));
        }

        let range = layout::keys::all(layout::keys::REPLACED);
        let records = layout::record::scan(&**store.engine(), range, false);
        Vec::from_iter(records.map(|record| record.unwrap().1.len()))
    };

    let with_large = [100, LARGE_VALUE_BYTES, 100, 100];
    assert!(matches!(chunks(4, 0, &with_large)[..], [_, 100..200]));
    let alone = LARGE_VALUE_BYTES..LARGE_VALUE_BYTES + 100;
    assert!(
        matches!(&chunks(5, 0, &with_large)[..], [100..200, size, 100..200] if alone.contains(size))
    );

    let first = |level, pause| chunks(level, pause, &[1000; 40])[0];
    assert!(first(4, 0) < 6000 && first(5, BUSY_CHUNK_MS) < 6000);
    assert!((LARGE_VALUE_BYTES..BUSY_CHUNK_BYTES + 1100).contains(&first(5, 0)));
}
