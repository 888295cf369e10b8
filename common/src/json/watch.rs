//! The events of a watch.

use serde::Serialize;
use utoipa::ToSchema;

// utoipa takes a type with the name `Value` for any JSON.
use super::Value as EntryValue;
use super::{Id, Key, time::date};
use crate::{
    client::WatchItem,
    types::{self, EventKind},
};

/// Returns the type of a watch item: `entry`, `ready`, `resync`, `put`, `change`, `delete`,
/// `expire` or `namespace_deleted`.
pub fn change_type(item: &WatchItem) -> &'static str {
    match item {
        WatchItem::Entry(_) => "entry",
        WatchItem::Ready => "ready",
        WatchItem::Resync => "resync",
        WatchItem::Event(event) => event_type(event.kind),
    }
}

fn event_type(kind: EventKind) -> &'static str {
    match kind {
        EventKind::Put => "put",
        EventKind::Delete => "delete",
        EventKind::Expire => "expire",
        EventKind::NamespaceDeleted => "namespace_deleted",
        EventKind::Change => "change",
    }
}

/// A change, or a key at the start of a watch. Fields that do not apply to the type are absent.
#[derive(Debug, Serialize, ToSchema)]
pub struct Change<'a> {
    /// `entry`, `ready`, `resync`, `put`, `change`, `delete`, `expire` or `namespace_deleted`.
    pub r#type: &'static str,
    /// The watched namespace.
    pub namespace: &'a str,
    /// The key.
    #[serde(flatten)]
    pub key: Option<Key<'a>>,
    /// The new value.
    #[serde(flatten)]
    pub value: Option<EntryValue<'a>>,
    /// The revision of the change. Changes made together share one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<Id>,
    /// The new version of the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// The revision that created the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub create_revision: Option<Id>,
    /// When the change was made, as in RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,
    /// The previous value, if it was requested and there was one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous: Option<PreviousValue<'a>>,
}

impl<'a> Change<'a> {
    /// Creates the JSON form of a watch item.
    pub fn new(namespace: &'a str, item: &'a WatchItem) -> Self {
        let bare = Self::bare(change_type(item), namespace);
        match item {
            WatchItem::Ready | WatchItem::Resync => bare,
            WatchItem::Entry(entry) => Self {
                key: Some(Key::new(&entry.key)),
                value: (entry.bloom.is_none() && entry.collection().is_none())
                    .then(|| EntryValue::new(&entry.value)),
                revision: Some(Id(entry.revision)),
                version: Some(entry.version),
                create_revision: Some(Id(entry.create_revision)),
                ..bare
            },
            WatchItem::Event(event) => Self::of_event(namespace, event),
        }
    }

    pub(super) fn of_event(namespace: &'a str, event: &'a types::Event) -> Self {
        let mut change = Self::bare(event_type(event.kind), namespace);
        if event.kind != EventKind::NamespaceDeleted {
            change.key = Some(Key::new(&event.key));
        }
        change.revision = Some(Id(event.revision));
        change.time = Some(date(event.at_ms));
        if event.kind == EventKind::Put {
            change.value = Some(EntryValue::new(&event.value));
        }
        if matches!(event.kind, EventKind::Put | EventKind::Change) {
            change.version = Some(event.version);
            change.create_revision = Some(Id(event.create_revision));
        }
        change.previous = event.previous.as_ref().map(PreviousValue::from);
        change
    }

    fn bare(r#type: &'static str, namespace: &'a str) -> Self {
        Self {
            r#type,
            namespace,
            key: None,
            value: None,
            revision: None,
            version: None,
            create_revision: None,
            time: None,
            previous: None,
        }
    }
}

/// The previous value of a key.
#[derive(Debug, Serialize, ToSchema)]
pub struct PreviousValue<'a> {
    /// The value.
    #[serde(flatten)]
    pub value: EntryValue<'a>,
    /// The revision that wrote it.
    pub revision: Id,
    /// The version of the key.
    pub version: u64,
}

impl<'a> From<&'a types::PreviousValue> for PreviousValue<'a> {
    fn from(previous: &'a types::PreviousValue) -> Self {
        Self {
            value: EntryValue::new(&previous.value),
            revision: previous.revision.into(),
            version: previous.version,
        }
    }
}
