//! Names the place in a source that an error refers to.

use common::{Error, types::Grant};

use crate::{
    formats::{Item, read::excerpt},
    mistakes::grant,
    output::{Exit, Failure},
};

/// What [`Item::line`] counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub(crate) enum Unit {
    Line,
    File,
    Key,
}

impl Unit {
    pub(crate) fn range(self, (first, last): (u64, u64)) -> String {
        match first == last {
            true => format!("{self} {first}"),
            false => format!("{self}s {first} to {last}"),
        }
    }

    /// Returns the error for a key that must not exist.
    pub(crate) fn exists(self, item: &Item) -> Failure {
        let key = excerpt(&item.key);
        conflict(format!("{self} {}: key {key} exists", item.line))
    }

    /// Returns the error for items that the cluster refuses.
    pub(crate) fn refused(self, items: &[Item], error: Error) -> Failure {
        let line = |item: Option<&Item>| item.map_or(0, |item| item.line);
        let place = match items {
            // Only lines can be found by their number.
            [item] if self != Self::Line => format!("key {}", excerpt(&item.key)),
            _ => self.range((line(items.first()), line(items.last()))),
        };
        let failure = narrower_grant(items, &error).unwrap_or_else(|| error.into());
        failure.reworded(|cause| format!("{place}: {cause}"))
    }
}

/// Creates the failure for a key that the destination already has.
pub(crate) fn conflict(message: String) -> Failure {
    Failure::new(Exit::PRECONDITION, "exists", message)
        .with_hint("--on-conflict skip keeps existing keys, --on-conflict overwrite replaces them")
}

/// Explains a refused write, if a grant for the folder that has all items is enough.
fn narrower_grant(items: &[Item], error: &Error) -> Option<Failure> {
    let Error::Forbidden {
        missing: Grant::Write(scope),
        ..
    } = error
    else {
        return None;
    };

    let mut shared: &[u8] = &items.first()?.key;
    for item in items {
        while !item.key.starts_with(shared) {
            shared = &shared[..shared.len() - 1];
        }
    }
    grant::explain_write(error, (scope.namespace()?, shared))
}
