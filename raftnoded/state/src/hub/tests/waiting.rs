//! Polls that wait. Only matching events wake them, and they leave nothing behind.

use std::{
    pin::{Pin, pin},
    sync::atomic::{AtomicUsize, Ordering},
    task::{Context, Poll, Wake, Waker},
};

use super::*;

/// Counts how often it was woken.
#[derive(Default)]
struct Alarm(AtomicUsize);

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

/// A poll that the test drives.
struct ByHand<'a> {
    poll: Pin<Box<dyn Future<Output = Result<Found, Compacted>> + 'a>>,
    alarm: Arc<Alarm>,
}

impl<'a> ByHand<'a> {
    /// Starts a poll that must wait.
    fn waiting(hub: &'a Hub, selection: &'a Selection<'a>, from: Cursor) -> Self {
        let mut by_hand = Self {
            poll: Box::pin(hub.poll(selection, from, ALL, later())),
            alarm: Arc::default(),
        };
        assert!(by_hand.run().is_pending());
        by_hand
    }

    fn run(&mut self) -> Poll<Result<Found, Compacted>> {
        let waker = Waker::from(Arc::clone(&self.alarm));
        self.poll.as_mut().poll(&mut Context::from_waker(&waker))
    }

    fn is_woken(&self) -> bool {
        self.alarm.0.load(Ordering::SeqCst) > 0
    }
}

fn has_no_waiters(hub: &Hub) -> bool {
    hub.state().waiters.is_empty()
}

#[tokio::test]
async fn an_event_wakes_only_matching_polls() {
    let (hub, mut source) = (Hub::new(1 << 20, 0), Source::new());
    let selections = [
        one("a", "x"),
        one("a", "x"),
        one("a", "x/1"),
        one("b", "x"),
        prefix("a", ""),
        prefix("a", "x"),
        prefix("a", "x/"),
        prefix("a", "xy"),
        prefix("b", ""),
    ];
    let start = at(1, 0);
    for (key, concerned) in [
        ("x", &[0, 1, 4, 5][..]),
        ("x/1", &[2, 4, 5, 6]),
        ("", &[4]),
        ("y", &[4]),
        ("xyz", &[4, 5, 7]),
    ] {
        let from = Cursor {
            revision: source.index + 1,
            ..start
        };
        let mut polls: Vec<_> = (selections.iter())
            .map(|selection| ByHand::waiting(&hub, selection, from))
            .collect();
        source.publish(&hub, "a", key);
        for (number, poll) in polls.iter_mut().enumerate() {
            let expected = concerned.contains(&number);
            assert_eq!(
                poll.is_woken(),
                expected,
                "{key:?} and {:?}",
                selections[number]
            );
            match poll.run() {
                Poll::Ready(found) => {
                    let found = found.unwrap();
                    assert_eq!(summary(&found), [(source.index, key.to_owned())]);
                    assert_eq!(found.next, at(source.index + 1, 0));
                }
                Poll::Pending => assert!(!expected),
            }
        }
        assert!(!has_no_waiters(&hub));
        drop(polls);
        assert!(has_no_waiters(&hub));
    }
}

#[tokio::test]
async fn deleting_a_namespace_wakes_its_watchers() {
    let (hub, mut source) = (Hub::new(1 << 20, 0), Source::new());
    source.publish(&hub, "a", "x");
    source.publish(&hub, "b", "x");
    let selections = [one("a", "y"), prefix("a", "z"), one("b", "x")];
    let mut polls = selections
        .each_ref()
        .map(|selection| ByHand::waiting(&hub, selection, at(3, 0)));
    let events = source.delete_namespace("a");
    hub.publish(source.index, events, LargeChangeEvents::default());
    assert_eq!(polls.each_ref().map(ByHand::is_woken), [true, true, false]);
    for poll in &mut polls[..2] {
        let Poll::Ready(Ok(found)) = poll.run() else {
            panic!("the poll still waits");
        };
        assert_eq!(found.events[0].kind, EventKind::NamespaceDeleted);
    }
}

#[tokio::test]
async fn earlier_events_do_not_end_a_wait() {
    let (hub, mut source) = (Hub::new(1 << 20, 0), Source::new());
    let selection = one("a", "x");
    let mut poll = ByHand::waiting(&hub, &selection, at(3, 0));
    for _ in 0..2 {
        source.publish(&hub, "a", "x");
        assert!(poll.run().is_pending());
    }
    source.publish(&hub, "a", "x");
    let Poll::Ready(Ok(found)) = poll.run() else {
        panic!("the poll still waits");
    };
    assert_eq!(summary(&found), [(3, "x".into())]);
}

#[tokio::test]
async fn many_events_of_one_run_are_found_together() {
    let (hub, mut source) = (Hub::new(1 << 20, 0), Source::new());
    let selection = prefix("a", "x");
    let mut poll = ByHand::waiting(&hub, &selection, at(1, 0));
    let mut events = source.put("a", "y");
    for key in ["x1", "x2", "y"] {
        events.extend(source.put("a", key));
    }
    hub.publish(source.index, events, LargeChangeEvents::default());
    let Poll::Ready(Ok(found)) = poll.run() else {
        panic!("the poll still waits");
    };
    assert_eq!(summary(&found), [(2, "x1".into()), (3, "x2".into())]);
    assert_eq!(found.next, at(5, 0));
}

#[tokio::test]
async fn an_event_evicted_before_it_is_read_leaves_a_gap() {
    let mut source = Source::new();
    let size = source.put("a", "x")[0].size();
    let hub = Hub::new(size + size / 2, 1);
    let selection = one("a", "z");
    let mut poll = ByHand::waiting(&hub, &selection, at(2, 0));
    source.publish(&hub, "a", "z");
    for _ in 0..3 {
        source.publish(&hub, "a", "y");
    }
    let Poll::Ready(refused) = poll.run() else {
        panic!("the poll still waits");
    };
    let oldest = hub.extent().0;
    assert_eq!(refused.unwrap_err(), Compacted { oldest });
    // No matching event was evicted.
    let selection = one("a", "other");
    let mut poll = ByHand::waiting(&hub, &selection, at(oldest, 0));
    for _ in 0..5 {
        source.publish(&hub, "a", "y");
    }
    assert!(!poll.is_woken());
    source.publish(&hub, "a", "other");
    let Poll::Ready(Ok(found)) = poll.run() else {
        panic!("the poll still waits");
    };
    assert_eq!(summary(&found), [(source.index, "other".into())]);
}

#[tokio::test]
async fn replacing_the_state_wakes_all_polls() {
    let hub = Hub::new(1 << 20, 4);
    let selections = [one("a", "x"), prefix("b", "")];
    let mut polls = selections
        .each_ref()
        .map(|selection| ByHand::waiting(&hub, selection, at(5, 0)));
    hub.skip_to(4);
    // The state was replaced by an equal one: nothing is missing.
    for poll in &mut polls {
        assert!(poll.is_woken() && poll.run().is_pending());
    }
    hub.skip_to(9);
    for poll in &mut polls {
        let Poll::Ready(refused) = poll.run() else {
            panic!("the poll still waits");
        };
        assert_eq!(refused.unwrap_err(), Compacted { oldest: 10 });
    }
    assert!(has_no_waiters(&hub));
}

#[tokio::test]
async fn a_cancelled_poll_leaves_nothing_behind() {
    let (hub, mut source) = (Hub::new(1 << 20, 0), Source::new());
    for selection in [one("a", "x"), prefix("a", "x"), prefix("a", "")] {
        let from = at(source.index + 1, 0);
        let first = ByHand::waiting(&hub, &selection, from);
        let mut second = ByHand::waiting(&hub, &selection, from);
        drop(first);
        assert!(!has_no_waiters(&hub));
        source.publish(&hub, "a", "x");
        // A poll is woken and then dropped, while another one waits for the same key.
        let woken = ByHand::waiting(&hub, &selection, at(source.index + 1, 0));
        source.publish(&hub, "a", "x");
        let mut third = ByHand::waiting(&hub, &selection, at(source.index + 1, 0));
        drop(woken);
        assert!(!has_no_waiters(&hub));
        assert!(second.run().is_ready());
        drop(second);
        assert!(!has_no_waiters(&hub));
        source.publish(&hub, "a", "x");
        assert!(third.run().is_ready());
        drop(third);
        assert!(has_no_waiters(&hub));
    }
}

#[tokio::test]
async fn a_poll_returns_its_position_at_the_deadline() {
    let (hub, mut source) = (Hub::new(1 << 20, 0), Source::new());
    source.publish(&hub, "a", "y");
    let selection = one("a", "x");
    let soon = Instant::now() + Duration::from_millis(20);
    let poll = pin!(hub.poll(&selection, at(1, 0), ALL, soon));
    let found = poll.await.unwrap();
    assert!(Instant::now() >= soon);
    assert_eq!((summary(&found), found.next), (vec![], at(2, 0)));
    assert!(has_no_waiters(&hub));
}

/// Runs on several threads, to find an event between check and wait.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watchers_miss_no_event_of_a_concurrent_writer() {
    const EVENTS: u64 = 2000;
    let hub = Hub::new(1 << 30, 0);
    let watchers: Vec<_> = (0..4)
        .map(|number| {
            let hub = hub.clone();
            tokio::spawn(async move {
                let selection = match number % 2 {
                    0 => one("a", "x"),
                    _ => prefix("a", ""),
                };
                let bounds = Bounds {
                    events: 1 + number * 7,
                    ..ALL
                };
                let (mut place, mut heard) = (at(1, 0), 0);
                while heard < EVENTS {
                    let found = hub.poll(&selection, place, bounds, later()).await.unwrap();
                    for event in &found.events {
                        heard += 1;
                        assert_eq!(event.revision, heard);
                    }
                    place = found.next;
                }
            })
        })
        .collect();
    let writer = hub.clone();
    let writer = tokio::task::spawn_blocking(move || {
        let mut source = Source::new();
        for _ in 0..EVENTS {
            source.publish(&writer, "a", "x");
        }
    });
    writer.await.unwrap();
    for watcher in watchers {
        watcher.await.unwrap();
    }
    assert!(has_no_waiters(&hub));
}
