//! Compares a namespace that exists with the settings of `ns create --if-not-exists`, or of an import.

use bytesize::ByteSize;
use common::{
    protocol::{Configure, Description},
    types::Change,
};

use super::Invocation;
use crate::{
    commands::idempotent::Differences,
    output::{
        Failure,
        shell::word,
        text::{exact, size},
    },
};

/// Fails unless the namespace has the named settings.
pub(super) fn require(
    space: &Description,
    wanted: &Configure,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let (name, differences) = (wanted.name(), differences(space, wanted));
    let (program, options) = (invocation.program(), &differences.options);
    let advice = format!("to change them: {program} ns set {}{options}", word(name));
    differences.refuse(&format!("namespace {name:?}"), &advice)
}

/// Returns the named settings that the namespace does not have.
pub(in crate::commands) fn differences(space: &Description, wanted: &Configure) -> Differences {
    let (found, history) = (space.info.settings, space.history.as_ref());
    let (age, bytes) = history.map(|it| (it.max_age, it.max_bytes)).unzip();
    let quotas = &wanted.limits;
    let number = |number: u64| number.to_string();
    let duration = |duration| exact(duration).replace(' ', "");

    // Compare the limits as they are typed on a command line. `typed` gives `None` for a limit that is not named.
    let limits = [
        (
            "max-keys",
            typed(found.max_keys, quotas.max_keys, number, "none"),
        ),
        (
            "max-bytes",
            typed(found.max_bytes, quotas.max_bytes, exact_size, "none"),
        ),
        (
            "max-value",
            typed(
                found.max_value_bytes,
                quotas.max_value_bytes,
                exact_size,
                "none",
            ),
        ),
        (
            "default-ttl",
            typed(found.default_ttl, quotas.default_ttl, duration, "none"),
        ),
        ("history", typed(age, wanted.history_age, duration, "off")),
        (
            "history-bytes",
            typed(bytes.flatten(), wanted.history_bytes, exact_size, "default"),
        ),
    ];
    let mut differences = Differences::default();
    for (option, limit) in limits {
        if let Some((found, wanted)) = limit {
            differences.compare(option, found, wanted);
        }
    }

    let switch = |is_on| if is_on { "on" } else { "off" };
    if let Some(wanted) = wanted.large_hashes {
        differences.compare("large-hashes", switch(space.large_hashes), switch(wanted));
    }
    if let Some(wanted) = wanted.evict {
        differences.compare("evict", switch(space.cache.is_some()), switch(wanted));
    }
    if let Some(wanted) = wanted.evict_policy {
        differences.compare(
            "evict-policy",
            super::policy(space.cache).unwrap_or("none"),
            wanted.as_str(),
        );
    }

    differences
}

/// Returns a limit and the requested one as they are typed, if one is requested.
fn typed<T>(
    found: Option<T>,
    wanted: Change<T>,
    text: impl Fn(T) -> String,
    none: &str,
) -> Option<(String, String)> {
    let limit = match wanted {
        Change::Keep => return None,
        Change::Clear => None,
        Change::Set(limit) => Some(limit),
    };
    let text = |limit: Option<T>| limit.map_or_else(|| none.to_owned(), &text);
    Some((text(found), text(limit)))
}

/// Returns a size with a unit, unless that would round it.
fn exact_size(bytes: u64) -> String {
    let text = size(bytes).replace(' ', "");
    match text.parse() == Ok(ByteSize(bytes)) {
        true => text,
        false => bytes.to_string(),
    }
}
