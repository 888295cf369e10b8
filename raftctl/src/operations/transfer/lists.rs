//! Recognizes stored keys that may be a list.
//!
//! The keys do not record that they are one: `jobs/0` and `jobs/1` may also be ids. So the result may refuse a command,
//! but must never delete a key.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    pin::pin,
};

use bytes::Bytes;
use common::{Client, Error, ErrorCode};
use futures::TryStreamExt;

use crate::formats::shape::index;

/// The keys of a list without its stem, and the hashes of their values.
pub(crate) type Elements = BTreeMap<Vec<u8>, u64>;

/// Returns the keys below a stem such as `hosts/`, if their names count from 0 without a gap.
pub(crate) async fn read(
    client: &Client,
    namespace: &str,
    stem: Bytes,
) -> Result<Option<Elements>, Error> {
    let space = client.namespace(namespace);
    let mut entries = pin!(space.list(stem.clone()).entries());
    let hasher = BuildHasherDefault::<DefaultHasher>::default();

    let (mut elements, mut indexes) = (Elements::new(), BTreeSet::new());
    loop {
        let entry = match entries.try_next().await {
            Ok(Some(entry)) => entry,
            Ok(None) => break,
            // The check of the keys has the better words for these errors.
            Err(error) => match error.code() {
                ErrorCode::NamespaceNotFound | ErrorCode::Forbidden | ErrorCode::TooLarge => break,
                _ => return Err(error),
            },
        };

        let rest = &entry.key[stem.len()..];
        let path = String::from_utf8_lossy(rest);
        let Some(position) = path.split('/').next().and_then(index) else {
            return Ok(None);
        };
        indexes.insert(position);
        elements.insert(rest.to_vec(), hasher.hash_one(&entry.value));
    }

    let has_no_gap = indexes
        .last()
        .is_some_and(|last| *last == indexes.len() - 1);
    Ok(has_no_gap.then_some(elements))
}
