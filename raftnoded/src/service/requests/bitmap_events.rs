//! Gives a watch the values of the bitmaps in the events of the hub.
//!
//! They follow from a view and from the events up to its revision, so the namespace needs no history.

use std::{
    collections::HashSet,
    time::{Duration, Instant},
};

use common::{
    Error,
    types::{Cursor, EventKind, Revision, WatchRequest},
};
use raftnoded_state::{
    hub::{Compacted, Found, Hub, Selection},
    state_machine::{self, Event},
};

use super::watch::{BOUNDS, Watched, nothing_after};
use crate::service::{
    budget::Budget,
    context::{internal, replica::Replica},
};

/// How long a view waits for its events. Those of a large change come only when that is complete.
const PATIENCE: Duration = Duration::from_millis(100);

/// The pause between two searches for them.
const PAUSE: Duration = Duration::from_millis(1);

/// Returns the first of the events that a poll has found, with the values of their bitmaps. It returns none if
/// the watch must try again.
pub(super) async fn join_bitmaps(
    replica: &Replica,
    budget: &Budget,
    request: &WatchRequest,
    from: Cursor,
    mut found: Found,
) -> Result<Result<Found, Compacted>, Error> {
    if request.keys_only || found.events.iter().all(|event| event.unjoined_size() == 0) {
        return Ok(Ok(found));
    }
    shorten(&mut found, from);

    // An event has only the bytes that it changed. Its value is the current bitmap with all later changes taken back,
    // so collect those up to the revision of the view.
    let view = replica.engine.snapshot();
    let revision = state_machine::revision(&*view).map_err(internal)?;
    let later = match later_events(&replica.hub, &request.selection(), &found, revision).await {
        Ok(Some(later)) => later,
        Ok(None) => return Ok(Ok(nothing_after(from))),
        Err(compacted) => return Ok(Err(compacted)),
    };

    let join =
        move || state_machine::join_bitmaps(&*view, &mut found.events, &later).map(|()| found);
    let joined = budget.scans.run(|| join).await?;
    joined.map(Ok).map_err(internal)
}

/// Keeps the events that fit into a reply with their bitmaps, and at least one.
fn shorten(found: &mut Found, from: Cursor) {
    let (mut bytes, mut next) = (0, from);
    for (count, event) in found.events.iter().enumerate() {
        if bytes >= BOUNDS.bytes {
            found.events.truncate(count);
            found.next = next;
            return;
        }
        bytes += event.size() + event.unjoined_size();
        next = next.max(Cursor::at(event.revision));
        next.seen += 1;
    }
}

/// Returns the further events of the bitmaps in `found` up to a revision, unless the hub does not have all yet.
async fn later_events(
    hub: &Hub,
    selection: &Selection<'_>,
    found: &Found,
    revision: Revision,
) -> Result<Option<Vec<Event>>, Compacted> {
    let mut keys = HashSet::new();
    for event in &found.events {
        // Any other event has all of its bitmap.
        if event.kind == EventKind::Put && event.unjoined_size() > 0 {
            keys.insert(event.key());
        }
    }

    let start = Instant::now();
    let (mut later, mut next) = (Vec::new(), found.next);
    while !keys.is_empty() && next.revision <= revision {
        let mut page = hub.poll(selection, next, BOUNDS, start).await?;
        if page.next > next {
            tokio::task::yield_now().await;
        } else if start.elapsed() < PATIENCE {
            tokio::time::sleep(PAUSE).await;
        } else {
            return Ok(None);
        }
        page.events
            .retain(|event| event.revision <= revision && keys.contains(event.key()));
        later.append(&mut page.events);
        next = page.next;
    }
    Ok(Some(later))
}
