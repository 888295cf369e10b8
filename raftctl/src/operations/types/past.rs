//! The types before and after a past change.
//!
//! The changes in a history have no types, and show a collection as an empty value. A listing of a past state has both.

use std::time::{Duration, Instant};

use bytes::Bytes;
use common::{
    Client,
    types::{Consistency, DiffEntry, Difference, EventKind, Moment, PastChange, Revision},
};
use futures::future::join;
use tokio::time::timeout;

use super::{
    kind::{Kind, Type},
    listed,
};
use crate::output::{
    Output, describe,
    diff::{self, Line},
};

/// The time that one [`Reader`] may spend. Each of its reads searches the history.
const READ_TIME: Duration = Duration::from_secs(3);

/// The types on both sides of a change, as far as they exist and are known.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Types {
    pub(crate) old: Option<Type>,
    pub(crate) new: Option<Type>,
}

/// An entry on one side of a change.
struct Side<'a> {
    /// A state that has the entry.
    state: Moment,
    revision: Revision,
    /// It tells the changes of one revision apart.
    version: Option<u64>,
    value: Option<&'a [u8]>,
}

/// Reads the types of changes in a namespace.
pub(crate) struct Reader {
    client: Client,
    namespace: String,
    consistency: Consistency,
    time_left: Duration,
    /// Whether a type is missing because the time is up.
    is_late: bool,
}

impl Reader {
    pub(crate) fn new(client: &Client, namespace: &str, consistency: Consistency) -> Self {
        Self {
            client: client.clone(),
            namespace: namespace.to_owned(),
            consistency,
            time_left: READ_TIME,
            is_late: false,
        }
    }

    /// Returns the types of a change with values. If it stands for several changes, `since` is the state before them.
    pub(crate) async fn change(&mut self, change: &PastChange, since: Option<Moment>) -> Types {
        let event = &change.event;
        let (old_value, new_value) = values(change);
        let old = event.previous.as_ref().map(|previous| Side {
            state: since.unwrap_or(event.revision.saturating_sub(1).into()),
            revision: previous.revision,
            version: since.is_none().then_some(previous.version),
            value: old_value.map(|it| &it[..]),
        });
        let new = matches!(event.kind, EventKind::Put | EventKind::Change).then(|| Side {
            state: event.revision.into(),
            revision: event.revision,
            // Only the type of a collection matters here, and not its length.
            version: (since.is_none() && event.kind == EventKind::Put).then_some(event.version),
            value: new_value.map(|it| &it[..]),
        });
        self.both(&event.key, old, new).await
    }

    /// Returns the types of a difference with values from the state at a revision.
    pub(crate) async fn difference(&mut self, difference: &Difference, from: Revision) -> Types {
        fn side(entry: Option<&DiffEntry>, state: Revision) -> Option<Side<'_>> {
            entry.map(|entry| Side {
                state: state.into(),
                revision: entry.revision,
                version: None,
                value: (!entry.lacks_value).then_some(&entry.value[..]),
            })
        }
        let old = side(difference.before.as_ref(), from);
        let new = side(difference.after.as_ref(), difference.revision);
        self.both(&difference.key, old, new).await
    }

    /// Tells the user if types are missing.
    pub(crate) fn remark_if_late(&self, output: &Output) {
        if self.is_late {
            output.note("some types are not shown, because reading them takes too long; select fewer changes to see them");
        }
    }

    async fn both(&mut self, key: &Bytes, old: Option<Side<'_>>, new: Option<Side<'_>>) -> Types {
        let is_evident = |side: &Side| side.value.and_then(Type::if_evident).is_some();
        if self.time_left.is_zero() && !old.iter().chain(&new).all(is_evident) {
            self.is_late = true;
            return Types::default();
        }
        let began = Instant::now();
        let both = join(self.side(key, old), self.side(key, new));
        let read = timeout(READ_TIME, both).await;
        self.time_left = self.time_left.saturating_sub(began.elapsed());
        self.is_late |= read.is_err();
        let (old, new) = read.unwrap_or_default();
        Types { old, new }
    }

    async fn side(&self, key: &Bytes, side: Option<Side<'_>>) -> Option<Type> {
        let side = side?;
        if let Some(evident) = side.value.and_then(Type::if_evident) {
            return Some(evident);
        }
        let state = (Some(side.state), self.consistency);
        let (entry, stored) = listed(&self.client, &self.namespace, key, state).await?;
        if entry.revision != side.revision || side.version.is_some_and(|it| it != entry.version) {
            return None;
        }
        Type::of_parts(&entry).or_else(|| Some(Type::of(side.value?, stored)))
    }
}

impl Types {
    /// Returns the lines for a difference with these types.
    pub(crate) fn entries(self, old: Option<&DiffEntry>, new: Option<&DiffEntry>) -> Vec<Line> {
        let mut lines = diff::entries(old, new);
        lines.extend(self.remark().as_deref().map(diff::note));
        lines
    }

    /// Says how the type changes, if it does.
    pub(crate) fn change(self) -> Option<String> {
        let change = self.old?.change_to(self.new?)?;
        Some(format!("the type changes {change}"))
    }

    /// Says how the type changes, or else names the stored type. Text needs no remark.
    fn remark(self) -> Option<String> {
        if let Some(change) = self.change() {
            return Some(change);
        }
        let typed = self.new.or(self.old)?;
        (typed.stored.is_some() && typed.kind != Kind::Text)
            .then(|| format!("the type is {}", typed.kind.name()))
    }

    /// Returns whether the key was a collection or a Bloom filter.
    pub(crate) fn had_parts(self) -> bool {
        self.old.and_then(parts).is_some()
    }

    /// Returns the types of the undo of the change.
    pub(crate) fn reversed(self) -> Self {
        Self {
            old: self.new,
            new: self.old,
        }
    }

    /// Describes a change with these types. `compare` returns the differences of two values, and `note` makes a line of
    /// a remark.
    pub(crate) fn lines(
        self,
        change: &PastChange,
        compare: impl Fn(Option<&[u8]>, Option<&[u8]>) -> Vec<Line>,
        note: fn(&str) -> Line,
    ) -> Vec<Line> {
        if change.event.kind == EventKind::Change {
            let name = match self.new.map(|it| it.kind) {
                Some(Kind::Collection(it)) => describe::kind(it.kind),
                Some(Kind::Bloom) => "Bloom filter",
                _ => "key",
            };
            return vec![note(&format!(
                "elements of the {name} have changed; the history does not keep which"
            ))];
        }

        // A collection or a Bloom filter has no value to compare, so `removed` and `added` describe it in words. An
        // empty value of an unknown type may have been a collection.
        let (old, new) = values(change);
        let removed = match (self.old, old) {
            (Some(known), _) => parts(known),
            (None, Some(value)) if value.is_empty() => Some("a collection, or no bytes".to_owned()),
            (None, _) => None,
        };
        let added = self.new.and_then(parts);

        // Explain a missing value, unless such a description stands for it.
        let lacking = match (
            change.lacks_previous && removed.is_none(),
            change.lacks_value && added.is_none(),
        ) {
            (true, true) => Some(
                "neither value is kept: they were purged, belong to a sketch, or have moved out of your reach",
            ),
            (true, false) => Some(
                "the previous value is not kept: it was purged, is a sketch, or has moved out of your reach",
            ),
            (false, true) => Some(
                "the new value is not kept: it was purged, is a sketch, or has moved out of your reach",
            ),
            (false, false) => None,
        };

        let old = old.filter(|_| removed.is_none());
        let mut lines = Vec::from_iter(lacking.map(note));
        lines.extend(removed.map(|it| Line::new(diff::Kind::Removed, format!("({it})"))));
        if old.or(new).is_some() {
            lines.extend(compare(old.map(|it| &it[..]), new.map(|it| &it[..])));
        }
        lines.extend(added.map(|it| Line::new(diff::Kind::Added, format!("({it})"))));
        lines.extend(self.remark().map(|it| note(&it)));

        lines
    }
}

/// Describes a key that has no value: `list of 3`.
fn parts(known: Type) -> Option<String> {
    match known.kind {
        Kind::Collection(collection) => Some(describe::summary(collection)),
        Kind::Bloom => Some("Bloom filter".to_owned()),
        _ => None,
    }
}

/// Returns the previous and the new value, if they exist and are kept.
pub(crate) fn values(change: &PastChange) -> (Option<&Bytes>, Option<&Bytes>) {
    let event = &change.event;
    let old = event.previous.as_ref().filter(|_| !change.lacks_previous);
    let has_new = event.kind == EventKind::Put && !change.lacks_value;
    (old.map(|it| &it.value), has_new.then_some(&event.value))
}
