//! Checks that a table of requests has a row for each kind.

use std::collections::BTreeSet;

use serde::{Serialize, de::DeserializeOwned};

/// Returns the names of the variants of an enum.
pub(crate) fn variants<T: DeserializeOwned>() -> BTreeSet<String> {
    let error = serde_json::from_str::<T>("\"?\"")
        .err()
        .expect("no such variant");
    let error = error.to_string();
    let quoted = error.split('`').skip(3).step_by(2);
    quoted.map(str::to_owned).collect()
}

/// Returns the name of a variant, without encoding all of it.
pub(crate) fn variant(value: &impl Serialize) -> String {
    let mut start = [0; 64];
    let _ = serde_json::to_writer(&mut start[..], value);
    let start = String::from_utf8_lossy(&start);
    start.split('"').nth(1).expect("name").to_owned()
}

/// Asserts that a table has each variant of an enum.
pub(crate) fn assert_complete<'a, T: Serialize + DeserializeOwned + 'a>(
    table: impl Iterator<Item = &'a T>,
) {
    assert_eq!(table.map(variant).collect::<BTreeSet<_>>(), variants::<T>());
}
