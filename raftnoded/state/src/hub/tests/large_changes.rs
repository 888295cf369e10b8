//! Watchers of the keys of a large change.

use common::types::WatchTarget;

use super::*;

fn prefix(prefix: &str) -> Selection<'_> {
    Selection {
        namespace: "n",
        keys: KeyRange::with_prefix(prefix.as_bytes()),
    }
}

/// Publishes a running large change with keys below `a/` at revision 1, and a put of `b` at revision 2.
fn start(hub: &Hub, keys: &[&str]) {
    let mut source = Source::new();
    let large = LargeChangeEvents {
        started: vec![(1, "n".to_owned(), WatchTarget::Prefix("a/".into()))],
        events: source.put_all("n", keys),
        completed: Vec::new(),
    };
    hub.publish(2, source.put("n", "b"), large);
}

fn complete(hub: &Hub) {
    hub.publish(
        3,
        Vec::new(),
        LargeChangeEvents {
            completed: vec![1],
            ..LargeChangeEvents::default()
        },
    );
}

async fn revisions(hub: &Hub, keys: &str, until: Instant) -> Result<(Vec<u64>, u64), Compacted> {
    let found = hub.poll(&prefix(keys), Cursor::at(1), ALL, until).await?;
    Ok((
        found.events.iter().map(|it| it.revision).collect(),
        found.next.revision,
    ))
}

#[tokio::test]
async fn only_the_watchers_of_a_large_change_wait_for_it() {
    let hub = Hub::new(1 << 20, 0);
    let running = async {
        start(&hub, &["a/1", "a/2"]);
        tokio::task::yield_now().await;
        assert_eq!(revisions(&hub, "", now()).await, Ok((vec![], 1)));
        assert_eq!(revisions(&hub, "b", now()).await, Ok((vec![2], 3)));
        complete(&hub);
    };
    let (waited, ()) = tokio::join!(revisions(&hub, "", later()), running);
    assert_eq!(waited, Ok((vec![1, 1, 2], 4)));
}

#[tokio::test]
async fn only_the_watchers_of_a_large_change_miss_its_many_events() {
    let hub = Hub::new(1000, 0);
    start(&hub, &["a/1"; 50]);
    complete(&hub);
    assert_eq!(
        revisions(&hub, "a/1", now()).await,
        Err(Compacted { oldest: 2 })
    );
    assert_eq!(revisions(&hub, "b", now()).await, Ok((vec![2], 4)));
}

#[test]
fn a_search_in_pieces_neither_repeats_nor_skips_an_event_after_a_large_change() {
    let (hub, mut source) = (Hub::new(1 << 20, 0), Source::new());
    let large = LargeChangeEvents {
        started: vec![(1, "n".to_owned(), WatchTarget::Prefix("a/".into()))],
        events: source.put_all("n", &["a/1", "a/2"]),
        completed: Vec::new(),
    };
    hub.publish(2, source.put_all("n", &["b1", "b2", "b3"]), large);

    // The events of the large change move those that the search has counted.
    let selection = prefix("b");
    let mut search = Search::new(&selection, Cursor::at(1), ALL);
    let look = |search: &mut Search<'_>, piece| hub.state().history.look(search, piece).unwrap();
    assert!(matches!(look(&mut search, 1), Progress::More));
    complete(&hub);
    look(&mut search, usize::MAX);

    let first = search.found();
    let mut search = Search::new(&selection, first.next, ALL);
    look(&mut search, usize::MAX);
    let found = [summary(&first), summary(&search.found())].concat();
    assert_eq!(found, ["b1", "b2", "b3"].map(|key| (2, key.to_owned())));
}
