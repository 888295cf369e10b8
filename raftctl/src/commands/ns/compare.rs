//! Compares a namespace that exists with the settings of `ns create --if-not-exists`, or of an import.

use std::time::Duration;

use bytesize::ByteSize;
use common::{
    protocol::{Configure, Description},
    types::NamespaceSettings,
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
    let (found, quotas) = (space.info.settings, &wanted.limits);
    let history = space.history.as_ref();
    let (age, bytes) = history.map(|kept| (kept.max_age, kept.max_bytes)).unzip();

    // A limit that is not named stays as it is, so it makes no difference.
    let (mut changed, mut new_age, mut new_bytes) = (found, age, bytes.flatten());
    quotas.max_keys.apply(&mut changed.max_keys);
    quotas.max_bytes.apply(&mut changed.max_bytes);
    quotas.max_value_bytes.apply(&mut changed.max_value_bytes);
    quotas.default_ttl.apply(&mut changed.default_ttl);
    wanted.history_age.apply(&mut new_age);
    wanted.history_bytes.apply(&mut new_bytes);

    let mut differences = Differences::default();
    let found = typed(found, age, bytes.flatten());
    for ((option, found), (_, wanted)) in found.iter().zip(typed(changed, new_age, new_bytes)) {
        differences.compare(option, found, wanted);
    }

    let switch = |is_on| if is_on { "on" } else { "off" };
    if let Some(wanted) = wanted.large_hashes {
        differences.compare("large-hashes", switch(space.large_hashes), switch(wanted));
    }
    if let Some(wanted) = wanted.evict {
        differences.compare("evict", switch(space.cache.is_some()), switch(wanted));
    }
    if let Some(wanted) = wanted.evict_policy {
        let found = super::policy(space.cache).unwrap_or("none");
        differences.compare("evict-policy", found, wanted.as_str());
    }

    differences
}

/// Returns the options for limits and for a history, with their values as they are typed.
fn typed(
    limits: NamespaceSettings,
    age: Option<Duration>,
    bytes: Option<u64>,
) -> [(&'static str, String); 6] {
    let duration = |duration| exact(duration).replace(' ', "");
    let keys = limits.max_keys.map(|keys| keys.to_string());
    [
        ("max-keys", keys, "none"),
        ("max-bytes", limits.max_bytes.map(exact_size), "none"),
        ("max-value", limits.max_value_bytes.map(exact_size), "none"),
        ("default-ttl", limits.default_ttl.map(duration), "none"),
        ("history", age.map(duration), "off"),
        ("history-bytes", bytes.map(exact_size), "default"),
    ]
    .map(|(option, limit, unset)| (option, limit.unwrap_or(unset.to_owned())))
}

/// Returns a size with a unit, unless that would round it.
fn exact_size(bytes: u64) -> String {
    let text = size(bytes).replace(' ', "");
    match text.parse() == Ok(ByteSize(bytes)) {
        true => text,
        false => bytes.to_string(),
    }
}
