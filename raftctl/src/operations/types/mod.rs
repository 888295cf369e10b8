//! The types of values, now and in the past.

pub(crate) mod kind;
pub(crate) mod past;

use bytes::Bytes;
use common::{
    Client,
    types::{Consistency, Entry, Moment, ValueType},
};

use super::state::first_keys;
use kind::Type;

/// An entry and its stored type.
type Typed = (Entry, Option<ValueType>);

/// Returns the type of an entry that was read from a state, unless the cluster no longer knows it.
pub(crate) async fn of_entry(
    client: &Client,
    namespace: &str,
    entry: &Entry,
    (moment, consistency): (Option<Moment>, Consistency),
) -> Option<Type> {
    // The entry of a collection or a Bloom filter describes itself.
    if let Some(parts) = Type::of_parts(entry) {
        return Some(parts);
    }

    // Look the type up in the same state. If the key has changed since, try the history at the revision of the entry.
    for moment in [moment, Some(entry.revision.into())] {
        let found = listed(client, namespace, &entry.key, (moment, consistency)).await;
        if let Some((found, stored)) = found
            && found.revision == entry.revision
        {
            return Type::of_parts(&found).or(Some(Type::of(&entry.value, stored)));
        }
    }
    None
}

/// Reads a key without its value. Only a listing has the types of a past state.
async fn listed(
    client: &Client,
    namespace: &str,
    key: &Bytes,
    (moment, consistency): (Option<Moment>, Consistency),
) -> Option<Typed> {
    let list = first_keys(namespace, key.clone(), 1);
    let page = client.list_typed(list, moment, consistency).await.ok()?;
    let (entry, stored) = page.entries().find(|(entry, _)| entry.key == key)?;
    Some((entry.clone(), stored))
}
