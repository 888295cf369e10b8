//! Short descriptions of stored things, for the commands and the dashboard.

use bytes::Bytes;
use common::types::{Collection, CollectionKind, Grant};

use super::text::{escape, grouped};

/// Returns grants as they are typed.
pub(crate) fn words(grants: &[Grant]) -> String {
    let grants: Vec<String> = grants.iter().map(Grant::to_string).collect();
    grants.join(" ")
}

/// Names the type of a collection in a sentence.
pub(crate) fn kind(kind: CollectionKind) -> &'static str {
    match kind {
        CollectionKind::SortedSet => "sorted set",
        kind => kind.as_str(),
    }
}

/// Describes a collection: `list of 3`.
pub(crate) fn summary(collection: Collection) -> String {
    let length = grouped(collection.length);
    format!("{} of {length}", kind(collection.kind))
}

/// Formats the fields of an item in a stream, with escapes: `a=1 b=2`.
pub(crate) fn fields(fields: &[(Bytes, Bytes)]) -> String {
    let field = |(name, value): &(Bytes, Bytes)| format!("{}={}", escape(name), escape(value));
    fields.iter().map(field).collect::<Vec<_>>().join(" ")
}
