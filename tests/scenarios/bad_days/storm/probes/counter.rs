//! One client increments a counter. Others read and watch it at each member.

use std::{rc::Rc, time::Duration};

use common::{
    Client, Error,
    types::{Consistency, Cursor, Get, Tag, WatchRequest, WatchTarget},
};
use tokio::time::sleep;

use super::{Known, NAMESPACE, PACE};
use crate::harness::workload::Caller;

const COUNTER: &str = "probe/counter";

/// The limit of a stale read.
const MAX_AGE: Duration = Duration::from_secs(1);

impl Known {
    /// Notes a value of the counter. No later read may return a lower one.
    fn see(&self, count: i64) {
        if count > *self.count.borrow() {
            self.count.send_replace(count);
        }
    }
}

/// Increments a counter, in a session or with an idempotency key. Each increment must count once.
pub(super) async fn count(known: Rc<Known>, client: Client) {
    for sent in 1.. {
        let client = match rand::random() {
            true => client.with_tag(Some(Tag::Once(rand::random()))),
            false => client.clone(),
        };

        let last = *known.count.borrow();
        if let Ok(reply) = client.namespace(NAMESPACE).increment(COUNTER, 1).await {
            let count = reply.value;
            if count <= last || count > sent {
                known.complain(format!(
                    "increment {sent} of a counter returns {count} after {last}"
                ));
            }
            known.see(count);
        }
        sleep(PACE).await;
    }
}

/// Reads the counter at one member, as soon as any client has seen a new value.
pub(super) async fn read(known: Rc<Known>, index: usize, address: String) {
    let mut counts = known.count.subscribe();
    let mut caller = Caller::pinned(0, &address, 0);
    while counts.changed().await.is_ok() {
        let least = *counts.borrow_and_update();
        let Ok(reply) = caller.read(Get::new(NAMESPACE, COUNTER)).await else {
            continue;
        };

        let count = reply.entry.map_or(0, |it| it.version.cast_signed());
        if count < least {
            known.complain(format!(
                "n{} reads {count} from a counter that was {least}",
                index + 1
            ));
        }
        known.see(count);
    }
}

/// Reads the counter with a limit on the age of the state. A member must not claim more than it was allowed.
pub(super) async fn read_stale(known: Rc<Known>, client: Client) {
    let consistency = Consistency::Stale {
        max_age: Some(MAX_AGE),
    };
    loop {
        let reply = client.read(Get::new(NAMESPACE, COUNTER), consistency).await;
        if let Ok(reply) = reply
            && let age = reply.staleness.and_then(|it| it.age)
            && age.is_none_or(|age| age > MAX_AGE)
        {
            known.complain(format!(
                "a read that accepts {MAX_AGE:?} has the age {age:?}"
            ));
        }
        sleep(PACE).await;
    }
}

/// Watches the counter at one member, and stays there. It must see each increment, or be told of the gap.
pub(super) async fn follow(known: Rc<Known>, index: usize, address: String) {
    let mut caller = Caller::pinned(0, &address, 0);
    let (mut from, mut last) = (Cursor::at(1), None);
    loop {
        let request = WatchRequest {
            namespace: NAMESPACE.to_owned(),
            target: WatchTarget::Key(COUNTER.into()),
            from,
            previous: false,
            keys_only: true,
            max_wait: PACE,
        };
        match caller.watch(request).await {
            Ok(reply) => {
                from = reply.next;
                for version in reply.events.iter().map(|it| it.version) {
                    known.see(version.cast_signed());
                    if let Some(last) = last.replace(version).filter(|last| version != last + 1) {
                        known.complain(format!(
                            "a watch at n{} sees version {version} after {last}",
                            index + 1
                        ));
                    }
                }

                // A watch that is waiting may see a change before its writer does.
                if reply.in_contact && rand::random() {
                    continue;
                }
            }
            Err(Error::Compacted { oldest }) => (from, last) = (Cursor::at(oldest), None),
            Err(_) => {}
        }
        sleep(PACE).await;
    }
}
