//! Differences as changes, so that one list and one pane show both.

use common::types::{
    DiffPage, Difference, Event, EventKind, HistoryPage, PastChange, PreviousValue,
};

/// Converts a page. Its `oldest` revision is that of the earlier state.
pub(crate) fn page(diff: DiffPage) -> HistoryPage {
    let mut page = HistoryPage::default();
    (page.oldest, page.revision, page.next) = (diff.from, diff.to, diff.next);
    page.changes = diff.differences.into_iter().map(change).collect();
    page
}

/// Returns the one change that would cause a difference. Its version only tells whether the key is new.
pub(crate) fn change(difference: Difference) -> PastChange {
    let kind = match &difference.after {
        Some(_) => EventKind::Put,
        None if difference.has_expired => EventKind::Expire,
        None => EventKind::Delete,
    };
    let (before, after) = (difference.before, difference.after.unwrap_or_default());
    let lacks_previous = before.as_ref().is_some_and(|it| it.lacks_value);
    let mut change = PastChange::from(Event {
        kind,
        key: difference.key,
        revision: difference.revision,
        at_ms: difference.at_ms,
        value: after.value,
        size: after.size,
        version: 1 + u64::from(before.is_some()),
        create_revision: 0,
        previous: before.map(|it| PreviousValue {
            value: it.value,
            revision: it.revision,
            version: 1,
        }),
    });
    (change.lacks_previous, change.lacks_value) = (lacks_previous, after.lacks_value);
    change.user = difference.user;
    change
}
