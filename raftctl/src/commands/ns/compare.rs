//! Compares a namespace that exists with the settings of `ns create --if-not-exists`.

use bytesize::ByteSize;
use common::types::Change;

use super::{Invocation, SettingsArgs};
use crate::{
    commands::idempotent::Differences,
    output::{
        Failure,
        shell::word,
        text::{exact, size},
    },
};

/// Warns of the named settings that the namespace does not have.
pub(super) async fn warn(
    name: &str,
    args: &SettingsArgs,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let space = client.describe_settings(name, Default::default()).await?;
    let (found, history) = (space.info.settings, space.history);
    let (age, bytes) = history.map(|it| (it.max_age, it.max_bytes)).unzip();
    let number = |number: u64| number.to_string();
    let duration = |duration| exact(duration).replace(' ', "");
    let limits = [
        (
            "max-keys",
            typed(found.max_keys, args.max_keys, number, "none"),
        ),
        (
            "max-bytes",
            typed(found.max_bytes, args.max_bytes, exact_size, "none"),
        ),
        (
            "max-value",
            typed(found.max_value_bytes, args.max_value, exact_size, "none"),
        ),
        (
            "default-ttl",
            typed(found.default_ttl, args.default_ttl, duration, "none"),
        ),
        ("history", typed(age, args.history.history, duration, "off")),
        (
            "history-bytes",
            typed(
                bytes.flatten(),
                args.history.history_bytes,
                exact_size,
                "default",
            ),
        ),
    ];
    let mut differences = Differences::default();
    for (option, limit) in limits {
        if let Some((found, wanted)) = limit {
            differences.compare(option, found, wanted);
        }
    }
    let switch = |is_on| if is_on { "on" } else { "off" };
    if let Some(wanted) = args.large_hashes {
        differences.compare("large-hashes", switch(space.large_hashes), switch(wanted));
    }
    if let Some(wanted) = args.evict {
        differences.compare("evict", switch(space.cache.is_some()), switch(wanted));
    }
    if let Some(wanted) = args.evict_policy {
        differences.compare(
            "evict-policy",
            super::policy(space.cache).unwrap_or("none"),
            wanted.as_str(),
        );
    }
    let (program, options) = (&invocation.program, &differences.options);
    let advice = format!("to change them: {program} ns set {}{options}", word(name));
    differences.warn(&format!("namespace {name:?}"), &advice, &invocation.output);
    Ok(())
}

/// Returns a limit and the requested one as they are typed, if one is requested.
fn typed<T>(
    found: Option<T>,
    wanted: Option<Change<T>>,
    text: impl Fn(T) -> String,
    none: &str,
) -> Option<(String, String)> {
    let mut limit = None;
    wanted?.apply(&mut limit);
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
