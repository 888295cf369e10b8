//! The recorded data of feature level 4 and later: deleted collections in a history, and schedules that keep the log.

use common::{
    Client,
    protocol::{Answer, End, Lookup, Mutation, OnCollection, Run, Span, Step, StepResult},
    types::{Change, CollectionKind, Consistency, Element, ListSchedules, MAX_TTL},
};

use super::content::{PARTS, TTL};

/// The namespace whose history has the deleted keys. Each part is a prefix in it.
const DELETED: &str = "deleted";

fn on_list<T>(part: &str, operation: T) -> Box<OnCollection<T>> {
    Box::new(OnCollection {
        namespace: DELETED.to_owned(),
        key: format!("{part}/list").into(),
        kind: CollectionKind::List,
        operation,
    })
}

fn filter(part: &str) -> String {
    format!("{part}/filter")
}

async fn run(client: &Client, step: Step) -> StepResult {
    let run = Run {
        steps: vec![step],
        ..Run::default()
    };

    let reply = client.write(run).await.expect("run");
    reply.results.expect("results").remove(0)
}

async fn push(client: &Client, part: &str, value: &'static str) {
    let push = Mutation::Push {
        end: End::Back,
        values: vec![value.into()],
        only_existing: false,
    };

    run(client, Step::Mutate(on_list(part, push))).await;
}

/// Lets the schedule of a part keep the log. It stays paused, because its settings are the same.
async fn keep_log(client: &Client, part: &str) {
    let schedules = client.read(ListSchedules, Consistency::Linearizable).await;
    let mut schedules = schedules.expect("schedules").into_iter();
    let own = schedules.find(|info| info.schedule.name == part);
    let settings = own.expect("the schedule of the part").schedule.settings;

    let changed = client.set_continuous_schedule(part, settings, TTL).await;
    assert!(changed.expect("schedule").paused);
}

/// Deletes a list and a Bloom filter, and creates the list again.
pub(super) async fn fill(client: &Client, part: &str) {
    let space = client.namespace(DELETED);
    if part == PARTS[0] {
        client.create_namespace(DELETED).await.expect("namespace");
        let limits = space.set_history(Change::Set(MAX_TTL), Change::Keep);
        limits.await.expect("history");
    }

    push(client, part, "old").await;
    let added = space.bloom_add(filter(part), ["added"]).await;
    added.expect("filter");
    space.delete_prefix(part.to_owned()).await.expect("delete");
    push(client, part, "new").await;

    keep_log(client, part).await;
}

/// Checks what no listing shows: that the schedules keep the log.
pub(super) async fn check(client: &Client) {
    let logs = client.kept_logs().await.expect("kept logs");

    for part in PARTS {
        let own = logs.iter().find(|log| log.schedule == part);
        assert_eq!(own.map(|log| log.keep), Some(TTL), "{part}");
    }
}

/// Checks that the history has the contents of the deleted keys. Backups omit it.
pub(super) async fn undo_deletes(client: &Client) {
    let space = client.namespace(DELETED);

    for part in PARTS {
        let history = space.key_history(filter(part)).await.expect("history");
        let deleted = history.changes[0].event.revision;
        let undo = space.undo_prefix(part).revision(deleted).merge();
        undo.await.expect("undo");

        let read = Step::Lookup(on_list(part, Lookup::Select(Span::ALL.into())));
        let merged = ["old", "new"].map(|value| Element::Plain(value.into()));
        let expected = StepResult::Found(Answer::Elements(merged.into()));
        assert_eq!(run(client, read).await, expected, "{part}");

        let found = space.bloom_check(filter(part), ["added", "other"]).await;
        assert_eq!(found.expect("filter"), [true, false], "{part}");
    }
}
