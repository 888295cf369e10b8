//! The writer against a cluster that fails at each request, and beside other clients.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

use bytes::Bytes;
use common::{
    Error,
    protocol::{Answer, Fault, Mutation, Step, StepResult, TypedPut},
    types::{
        CollectionKind, Condition, Element, Entry, Get, KeyName, LoadFilter, Operator, PutReply,
        Revision, Target,
    },
};

use super::{
    cluster::{Cluster, Committed, Transaction},
    *,
};
use crate::formats::{Item, Origin, Parts};

/// The most writes in a transaction, and the largest value.
const MAX_WRITES: usize = 4;
const MAX_VALUE: usize = 10;

/// The length of a list that takes three parts.
const LONG: usize = 2500;

/// The revision and the length of each key, by `namespace/key`.
type Keys = BTreeMap<String, (Revision, usize)>;

/// How a request goes wrong.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Mishap {
    Refused,
    /// The outcome is unknown, and the request had no effect.
    Lost,
    /// The outcome is unknown, and the request had its effect.
    Unconfirmed,
    /// A cache has evicted all drafts just before the request.
    Eviction,
}

struct Fake {
    keys: RefCell<Keys>,
    /// The number of requests so far. It is also the revision.
    requests: Cell<u64>,
    mishap: Option<(u64, Mishap)>,
}

fn path(namespace: &str, key: &[u8]) -> String {
    format!("{namespace}/{}", str::from_utf8(key).unwrap())
}

impl Fake {
    fn new(keys: &[(&str, usize)]) -> Self {
        let keys = keys
            .iter()
            .map(|(key, length)| ((*key).to_owned(), (1, *length)));
        Self {
            keys: RefCell::new(keys.collect()),
            requests: Cell::new(1),
            mishap: None,
        }
    }

    fn length(&self, path: &str) -> Option<usize> {
        self.keys.borrow().get(path).map(|(_, length)| *length)
    }

    fn has_draft(&self) -> bool {
        self.keys
            .borrow()
            .keys()
            .any(|key| key.contains(":loading:"))
    }

    fn request<T>(&self, run: impl FnOnce(&mut Keys) -> Result<T, Error>) -> Result<T, Error> {
        self.requests.set(self.requests.get() + 1);
        let keys = &mut *self.keys.borrow_mut();
        let unknown = || Error::OutcomeUnknown {
            reason: String::new(),
        };

        match self.mishap.filter(|(at, _)| *at == self.requests.get()) {
            None => run(keys),
            Some((_, Mishap::Refused)) => Err(Error::ShuttingDown),
            Some((_, Mishap::Lost)) => Err(unknown()),
            Some((_, Mishap::Unconfirmed)) => run(keys).and(Err(unknown())),
            Some((_, Mishap::Eviction)) => {
                keys.retain(|key, _| !key.contains(":loading:"));
                run(keys)
            }
        }
    }

    fn check_limits(&self, steps: &[Step]) -> Result<(), Error> {
        let is_large = |step: &Step| matches!(step, Step::Put(put) if put.value.len() > MAX_VALUE);
        let writes = steps.iter().filter(|step| !step.only_reads()).count();
        match writes > MAX_WRITES || steps.iter().any(is_large) {
            true => Err(Error::too_large("request", 2, 1, "fixed")),
            false => Ok(()),
        }
    }
}

fn holds(keys: &Keys, transaction: &Transaction) -> bool {
    let revision = |namespace, key| keys.get(&path(namespace, key)).map_or(0, |(at, _)| *at);

    let compared = transaction.compare.iter().all(|comparison| {
        let found = revision(&comparison.namespace, &comparison.key);
        match comparison.target {
            Target::Exists(exists) => exists == (found > 0),
            Target::Revision(Operator::Equal, wanted) => found == wanted,
            Target::Revision(Operator::LessOrEqual, latest) => found <= latest,
            _ => unreachable!(),
        }
    });
    let conditions = transaction.steps.iter().all(|step| match step {
        Step::Put(put) => match put.condition {
            Some(Condition::Revision(wanted)) => revision(&put.namespace, &put.key) == wanted,
            Some(_) => revision(&put.namespace, &put.key) == 0,
            None => true,
        },
        _ => true,
    });
    compared && conditions
}

fn take(keys: &mut Keys, step: Step, revision: Revision) -> StepResult {
    let mut rename = |from: String, to: String| {
        let (_, length) = keys.remove(&from).expect("a comparison covers the source");
        keys.insert(to, (revision, length));
    };

    match step {
        Step::Rename(step) => rename(
            path(&step.namespace, &step.from),
            path(&step.namespace, &step.to),
        ),
        Step::Move(step) => rename(
            path(&step.from.namespace, &step.from.key),
            path(&step.to.namespace, &step.to.key),
        ),
        Step::Put(put) | Step::PutTyped(TypedPut { put, .. }) => {
            keys.insert(path(&put.namespace, &put.key), (revision, put.value.len()));
        }
        Step::Delete(delete) => {
            for key in &delete.keys {
                keys.remove(&path(&delete.namespace, key));
            }
        }
        Step::Mutate(step) => {
            let Mutation::Load {
                elements, is_first, ..
            } = step.operation
            else {
                unreachable!()
            };
            let key = path(&step.namespace, &step.key);
            let before = match keys.get(&key) {
                _ if is_first => 0,
                Some((_, length)) => *length,
                None => return StepResult::Failed(Fault::NoKey),
            };
            keys.insert(key, (revision, before + elements.len()));
        }
        _ => {}
    }
    StepResult::Mutated(Answer::Missing)
}

impl Cluster for Fake {
    async fn commit(
        &self,
        transaction: Transaction,
        _: &Destination,
    ) -> Result<Option<Committed>, Error> {
        self.request(|keys| {
            self.check_limits(&transaction.steps)?;
            if !holds(keys, &transaction) {
                return Ok(None);
            }

            let revision = self.requests.get();
            let results = transaction
                .steps
                .into_iter()
                .map(|step| take(keys, step, revision));
            Ok(Some(Committed {
                revision,
                results: results.collect(),
            }))
        })
    }

    async fn read_first(&self, gets: Vec<Get>) -> Result<Vec<Option<Entry>>, Error> {
        let entry = |keys: &Keys, get: &Get| {
            let &(revision, _) = keys.get(&path(&get.namespace, &get.key))?;
            Some(Entry {
                key: get.key.clone(),
                value: Bytes::new(),
                size: 0,
                create_revision: revision,
                revision,
                version: 1,
                ttl: None,
                lease: None,
                bloom: None,
            })
        };
        let read =
            self.request(|keys| Ok(gets.iter().take(3).map(|get| entry(keys, get)).collect()));
        read.map_err(|_| Error::ShuttingDown)
    }

    async fn load_filter(&self, _: LoadFilter) -> Result<PutReply, Error> {
        unreachable!("the scripts of the command line have the Bloom filters")
    }
}

/// The keys of the source with their lengths. Those with a capital are lists, and one of them has three parts.
const SOURCE: [(&str, usize); 9] = [
    ("a", 1),
    ("b", 2),
    ("C", 3),
    ("d", 4),
    ("e", 5),
    ("F", 6),
    ("G", LONG),
    ("h", 8),
    ("i", 9),
];

fn items(key: &'static str, length: usize) -> Vec<Item> {
    let has_parts = key.starts_with(char::is_uppercase);
    let origin = Origin {
        size: length as u64,
        has_parts,
    };
    let item = Item {
        origin: Some(origin),
        ..Item::new(1, key, "")
    };
    if !has_parts {
        return vec![Item {
            value: vec![b'x'; length].into(),
            ..item
        }];
    }

    let mut parts = Parts::new(item, CollectionKind::List, None);
    let mut items =
        Vec::from_iter((0..length).filter_map(|_| parts.add(1, Element::Plain("x".into()))));
    items.extend(parts.into_last());
    items
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    Copy,
    Rename,
}

/// Returns the changes that take the source from the namespace `old` to `new`.
fn changes(way: Way) -> Vec<Change> {
    let mut changes = Vec::new();
    for (key, length) in SOURCE {
        let (source, mut items) = (KeyName::new("old", key), items(key, length));
        let action = match way {
            Way::Copy => Action::Write,
            Way::Rename => {
                items = vec![Item {
                    origin: items[0].origin,
                    ..Item::new(1, key, "")
                }];
                Action::Rename(source)
            }
        };
        changes.extend(items.into_iter().map(|item| Change {
            item,
            action: action.clone(),
            guard: Guard::ABSENT,
        }));
    }
    changes
}

/// Returns a cluster with the source, and with these keys.
fn cluster(others: &[(&str, usize)]) -> Fake {
    let source = SOURCE.map(|(key, length)| (format!("old/{key}"), length));
    let source = source.iter().map(|(key, length)| (key.as_str(), *length));
    Fake::new(&Vec::from_iter(source.chain(others.iter().copied())))
}

const SKIP: Rules = Rules {
    skips_conflicts: true,
    skips_too_large: false,
    splits_binary: false,
};

/// Returns the keys of a report that have some outcome.
fn keys_with(report: &Report, is_wanted: impl Fn(&Outcome) -> bool) -> String {
    let outcomes = report
        .outcomes
        .iter()
        .filter(|(_, outcome)| is_wanted(outcome));
    let mut keys =
        Vec::from_iter(outcomes.map(|(change, _)| str::from_utf8(&change.item.key).unwrap()));
    keys.sort_by_key(|key| key.to_lowercase());
    keys.concat()
}

/// Runs a transfer with a mishap, and checks the promises of the writer. Returns the number of its requests.
async fn survives(way: Way, mishap: Option<(u64, Mishap)>) -> u64 {
    let cluster = Fake {
        mishap,
        ..cluster(&[("new/d", 7)])
    };
    let mut writer = Writer::new(&cluster, Destination::new("new"));
    let report = writer.write(changes(way), SKIP).await;
    let (requests, case) = (cluster.requests.get(), format!("{way:?}, {mishap:?}"));

    // Each change has an outcome, and the progress agrees with those.
    let done = keys_with(&report, |outcome| *outcome == Outcome::Done);
    let failed = keys_with(&report, |outcome| *outcome == Outcome::Failed);
    assert_eq!(report.outcomes.len(), changes(way).len(), "{case}");
    assert_eq!(writer.progress().written, done.len() as u64, "{case}");
    assert!(
        report.error.is_some() || done == "abCeFGhi",
        "{case}: {done}"
    );

    for (key, length) in SOURCE.into_iter().filter(|(key, _)| *key != "d") {
        let [old, new] = ["old", "new"].map(|space| cluster.length(&format!("{space}/{key}")));
        let is_in_doubt = writer.progress().is_in_doubt() && failed.contains(key);

        assert!(
            new.is_none_or(|found| found == length),
            "{case}: {key} is not whole"
        );
        assert!(
            is_in_doubt || new.is_some() == done.contains(key),
            "{case}: {key}"
        );
        assert_eq!(
            old.is_some(),
            way == Way::Copy || new.is_none(),
            "{case}: {key}"
        );
    }
    assert_eq!(
        [cluster.length("old/d"), cluster.length("new/d")],
        [Some(4), Some(7)],
        "{case}"
    );

    // A draft is named until it is gone.
    assert!(!cluster.has_draft() || writer.remains().is_some(), "{case}");
    writer.discard_draft(&cluster).await.unwrap();
    assert!(!cluster.has_draft(), "{case}");
    requests
}

#[tokio::test]
async fn each_key_arrives_whole_or_is_named_whichever_request_fails() {
    for way in [Way::Copy, Way::Rename] {
        let requests = survives(way, None).await;
        for at in 2..=requests {
            for mishap in [
                Mishap::Refused,
                Mishap::Lost,
                Mishap::Unconfirmed,
                Mishap::Eviction,
            ] {
                survives(way, Some((at, mishap))).await;
            }
        }
    }
}

#[tokio::test]
async fn a_conflict_stops_before_its_transaction() {
    let cluster = cluster(&[("new/e", 7)]);
    let mut writer = Writer::new(&cluster, Destination::new("new"));
    let report = writer.write(changes(Way::Copy), Rules::default()).await;

    assert_eq!(
        keys_with(&report, |outcome| matches!(outcome, Outcome::Conflict)),
        "e"
    );
    assert_eq!(
        keys_with(&report, |outcome| *outcome == Outcome::Done),
        "abC"
    );
    assert_eq!(
        writer.progress().touched.bounds,
        Some(["C".into(), "b".into()])
    );
    assert_eq!(cluster.length("new/d"), None);
}

#[tokio::test]
async fn a_key_that_another_client_has_deleted_stops_no_other_move() {
    let cluster = cluster(&[]);
    cluster.keys.borrow_mut().remove("old/h");

    let mut writer = Writer::new(&cluster, Destination::new("new"));
    let report = writer.write(changes(Way::Rename), Rules::default()).await;

    assert_eq!(
        keys_with(&report, |outcome| *outcome == Outcome::SourceGone),
        "h"
    );
    assert_eq!(
        keys_with(&report, |outcome| *outcome == Outcome::Done),
        "abCdeFGi"
    );
}

#[tokio::test]
async fn a_key_that_is_too_large_is_skipped_only_on_request() {
    for (skips_too_large, expected) in [(false, "a"), (true, "ac")] {
        let cluster = Fake::new(&[]);
        let all = [("a", 1), ("b", MAX_VALUE + 1), ("c", 1)]
            .into_iter()
            .flat_map(|(key, length)| items(key, length));
        let changes = all
            .map(|item| Change::write(item, OnConflict::Fail))
            .collect();

        let mut writer = Writer::new(&cluster, Destination::new("new"));
        let report = writer
            .write(
                changes,
                Rules {
                    skips_too_large,
                    ..Rules::default()
                },
            )
            .await;

        assert_eq!(
            keys_with(&report, |outcome| *outcome == Outcome::Done),
            expected
        );
        assert_eq!(
            keys_with(&report, |outcome| matches!(
                outcome,
                Outcome::Failed | Outcome::TooLarge(_)
            )),
            "b"
        );
        assert_eq!(report.error.is_none(), skips_too_large);
    }
}

#[tokio::test]
async fn a_rehearsal_gets_the_error_of_the_real_write_and_stores_nothing() {
    let cluster = Fake::new(&[]);
    let mut writer = Writer::new(&cluster, Destination::new("new"));

    for (key, length, fits) in [
        ("a", MAX_VALUE, true),
        ("L", 3, true),
        ("b", MAX_VALUE + 1, false),
    ] {
        let item = items(key, length).remove(0);
        assert_eq!(writer.rehearse(item).await.is_ok(), fits);
    }
    assert!(cluster.keys.borrow().is_empty() && !writer.has_written());
}

#[test]
fn a_ttl_runs_while_its_key_is_on_its_way() {
    use std::time::{Duration, Instant};

    use common::types::Lifetime;

    let sent_ttl = |ttl| {
        let item = Item {
            lifetime: Lifetime::Ttl(Duration::from_secs(ttl)),
            read_at: Some(Instant::now() - Duration::from_secs(10)),
            ..Item::new(1, "k", "v")
        };
        let builder = super::transaction::Builder {
            destination: &Destination::new("new"),
        };
        let transaction = builder.whole(&[Change::write(item, OnConflict::Overwrite)]);
        match &transaction.steps[..] {
            [Step::Put(put)] => put.lifetime,
            other => panic!("{other:?}"),
        }
    };

    assert!(matches!(sent_ttl(1000), Lifetime::Ttl(left) if (900..=990).contains(&left.as_secs())));
    assert_eq!(sent_ttl(5), Lifetime::Ttl(Duration::from_millis(1)));
}
