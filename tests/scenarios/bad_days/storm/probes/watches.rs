//! A client that lists keys and then follows their changes has a true copy, whatever happens to them in between.

use std::collections::BTreeMap;

use bytes::Bytes;
use common::{
    client::{Namespace, WatchItem},
    types::{Event, EventKind, Lifetime},
};
use futures::{StreamExt, TryStreamExt};

use super::round::{Checked, Round, pause, put_many, require};

/// The prefix of the keys that are watched.
const WATCHED: &str = "in/";

/// The writer stores this key last.
const LAST: &str = "in/~last";

/// This many keys take several replies of a watch, and their delete runs in pieces.
const MANY: usize = 2200;

/// A few values of this size take several pages of a list.
const LARGE: usize = 600_000;

/// The version of each key.
type Versions = BTreeMap<Bytes, u64>;

pub(super) async fn mirror(round: &Round) -> Checked {
    let space = round.client.namespace(round.name.to_lowercase());
    let count = if rand::random_ratio(1, 5) { MANY } else { 9 };
    if rand::random_ratio(3, 4) {
        fill(round, WATCHED, count).await?;
    }
    if rand::random_ratio(1, 5) {
        for number in [1, 3, 5, 7] {
            space
                .put(format!("{WATCHED}{number}"), vec![1; LARGE])
                .await?;
        }
    }

    let ((), copy) = tokio::try_join!(change(round, &space, count), follow(&space))?;

    let entries = space.list(WATCHED).keys_only().entries();
    let stored: Versions = entries
        .map_ok(|it| (it.key, it.version))
        .try_collect()
        .await?;
    let what = format_args!(
        "a copy of {} keys differs from the {} stored ones",
        copy.len(),
        stored.len()
    );
    require(copy == stored, what)?;

    round
        .client
        .delete_namespace(round.name.to_lowercase())
        .await?;
    Ok(())
}

async fn fill(round: &Round, prefix: &str, count: usize) -> Checked {
    let name = round.name.to_lowercase();
    let keys = (0..count).map(|number| format!("{prefix}{number}"));
    Ok(put_many(&round.client, &name, keys, Lifetime::Default).await?)
}

/// Changes single keys, many keys and the namespace, inside and outside of what is watched.
async fn change(round: &Round, space: &Namespace, count: usize) -> Checked {
    space.put("out/first", "").await?;

    for _ in 0..8 {
        let prefix = if rand::random_ratio(3, 4) {
            WATCHED
        } else {
            "out/"
        };
        let key = format!("{prefix}{}", rand::random_range(0..count));
        match rand::random_range(0..16) {
            0 => fill(round, prefix, count).await?,
            1 | 2 => {
                // A large delete runs in pieces, so other writes can come in between.
                let beside = space.put("in", "").into_future();
                tokio::try_join!(space.delete_prefix(prefix).into_future(), beside)?;
            }
            3 | 4 => {
                round
                    .client
                    .delete_namespace(round.name.to_lowercase())
                    .await?;
                space.put(key, "").await?;
            }
            5..8 => drop(space.delete(key).await?),
            _ => drop(space.put(key, "").await?),
        }
        pause(2).await;
    }

    space.put(LAST, "").await?;
    Ok(())
}

/// Keeps a copy until it has all changes.
async fn follow(space: &Namespace) -> Checked<Versions> {
    pause(20).await;
    let mut changes = space.watch(WATCHED).initial();
    let (mut copy, mut is_ready, mut has_marked) = (Versions::new(), false, false);

    loop {
        match changes.next().await.expect("a watch has no end")? {
            WatchItem::Entry(entry) => {
                let is_new = copy.insert(entry.key, entry.version).is_none();
                require(is_new, "a watch lists a key that it has shown")?;
            }
            WatchItem::Event(event) => apply(&mut copy, event)?,
            WatchItem::Ready => is_ready = true,
            WatchItem::Resync => (copy, is_ready) = (Versions::new(), false),
        }

        // The last page may have the last key while changes of earlier pages are still to come. They all precede a
        // change of that key after the listing.
        match copy.get(LAST.as_bytes()).filter(|_| is_ready) {
            Some(1) if !has_marked => {
                space.put(LAST, "").await?;
                has_marked = true;
            }
            Some(2) => return Ok(copy),
            _ => {}
        }
    }
}

/// Applies an event, which must fit the version that the copy has.
fn apply(copy: &mut Versions, event: Event) -> Checked {
    let before = copy.get(&event.key).copied();
    let fits = match event.kind {
        EventKind::NamespaceDeleted => {
            copy.clear();
            true
        }
        EventKind::Put | EventKind::Change => {
            copy.insert(event.key.clone(), event.version);
            event.version == before.unwrap_or(0) + 1
        }
        EventKind::Delete | EventKind::Expire => copy.remove(&event.key).is_some(),
    };
    require(
        fits,
        format_args!("a watch gets {event:?} after version {before:?}"),
    )
}
