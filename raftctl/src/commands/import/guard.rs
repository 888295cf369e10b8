//! `raftctl import --replace --unless-changed-since`: refuses to revert what happened after a revision.
//!
//! Suppose that a user exports keys at revision 40, edits the file, and imports it at revision 45. The import must not
//! touch a key that somebody else has changed in between:
//!
//! - A key that the import overwrites or deletes has the revision of its last write, so the plan shows a conflict.
//! - A key that the import adds may be new in the file, or deleted since 40. Only the history can tell.

use std::{collections::BTreeMap, pin::pin};

use bytes::Bytes;
use common::{
    Error, ErrorCode,
    types::{Lifetime, Revision},
};
use futures::TryStreamExt;

use super::Invocation;
use crate::{
    formats::{read::excerpt, shape::folders_above},
    operations::transfer::plan::{Plan, Wanted},
    output::{
        Exit, Failure, Output, Tally, command, hint,
        shell::{option, word},
        text::counted,
        warning,
    },
    waiting::prefix::{Prefix, State},
};

/// A change of a key that the import would revert.
struct NewerChange {
    /// The word for the message: "created", "changed" or "deleted".
    how: &'static str,
    revision: Revision,
}

/// Fails if a plan overwrites, deletes or brings back a key that has changed after `since`. The plan was made at the
/// revision `now`, which is 0 if the namespace is missing.
pub(super) async fn check(
    plan: &Plan<'_>,
    [since, now]: [Revision; 2],
    prefix: &Prefix,
    invocation: &Invocation,
) -> Result<(), Failure> {
    if since > now && now > 0 {
        return Err(future_revision(since, now));
    }

    let mut newer = written_since(plan, since);
    let added = Vec::from_iter(plan.changes().filter(|change| change.old.is_none()));
    if since == now || (newer.is_empty() && added.is_empty()) {
        return Ok(());
    }

    // Ask the history which of the added keys were deleted. Its answer also shows that the hint can offer a diff.
    let scope = word(&prefix.namespace) + &option("prefix", &prefix.prefix);
    let mut hint = "export the keys again, and repeat your edit there".to_owned();
    match (removed(prefix, since, now).await, added.first()) {
        (Ok(removed), _) => {
            for name in added.iter().flat_map(|change| key_and_folders(change.key)) {
                if let Some((key, &revision)) = removed.get_key_value(name) {
                    let how = "deleted";
                    newer.insert(key.clone(), NewerChange { how, revision });
                }
            }

            let diff = format!("{} diff {scope} --from {since}", invocation.program());
            hint = format!("`{diff}` shows what has changed; {hint}");
        }
        // The result depends on the history alone, so refuse rather than guess.
        (Err(error), Some(first_added)) if newer.is_empty() => {
            let edit = format!("{} edit {scope}", invocation.program());
            return Err(unknown(first_added.key, since, error, &edit));
        }
        // A conflict is known already, and is more useful to report than this error.
        (Err(_), _) => {}
    }

    match describe(&newer) {
        Some(message) => Err(conflict(message).with_hint(hint)),
        None => Ok(()),
    }
}

/// Returns the keys that a plan overwrites or deletes, and that were written after `since`.
fn written_since(plan: &Plan<'_>, since: Revision) -> BTreeMap<Bytes, NewerChange> {
    let mut newer = BTreeMap::new();
    for old in plan.changes().filter_map(|change| change.old) {
        let (how, revision) = if old.create_revision > since {
            ("created", old.create_revision)
        } else if old.revision > since {
            ("changed", old.revision)
        } else {
            continue;
        };
        newer.insert(old.key.clone(), NewerChange { how, revision });
    }
    newer
}

/// Returns a message that names the first key, and counts the others. Returns `None` if there are no changes.
fn describe(newer: &BTreeMap<Bytes, NewerChange>) -> Option<String> {
    let (key, NewerChange { how, revision }) = newer.first_key_value()?;
    let key = excerpt(key);
    let mut message =
        format!("key {key} was {how} in revision {revision}, and the import would revert that");

    let others = newer.len() - 1;
    if others > 0 {
        message += &format!(" and {}", counted(others as u64, "other newer change"));
    }
    Some(message)
}

/// Lets the keys that exist keep their TTLs, and warns where the source disagrees on whether a key expires.
///
/// A change of only the TTL changes no revision, so [`check`] cannot tell whether a TTL is newer than the source.
pub(super) fn keep_lifetimes(wanted: &mut Wanted, state: &State, output: &Output) {
    let mut warnings = Tally::default();
    for old in &state.entries {
        let Some(new) = wanted.get_mut(&old.key) else {
            continue;
        };

        // Discard the lifetime from the source, as if the source had none for this key.
        let in_source = std::mem::replace(&mut new.lifetime, Lifetime::Default);

        let source_disagrees = match in_source {
            Lifetime::Ttl(_) => old.ttl.is_none(),
            Lifetime::Forever => old.ttl.is_some(),
            _ => false,
        };
        if source_disagrees {
            let key = excerpt(&old.key);
            let text =
                format!("key {key} keeps its expiry, which may be newer than that of the source");
            output.verbose(&text);
            warnings.add("expiry", &text);
        }
    }

    warnings.lines().for_each(|line| warning(&line));
}

/// Creates the failure of the guard. Unlike a failed condition, `--quiet` does not hide it.
pub(super) fn conflict(message: String) -> Failure {
    Failure::new(Exit::PRECONDITION, "changed_since", message)
}

/// Returns the folders above a key, and the key: `a`, `a/b` and `a/b/c` for `a/b/c`.
///
/// A nested export unfolds an object into keys. So the deleted key that had the value of `a/b/c` may be any of these.
fn key_and_folders(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    folders_above(key).chain([key])
}

/// Returns the keys that existed at one revision and are gone at another, with the revisions that removed them.
async fn removed(
    prefix: &Prefix,
    from: Revision,
    to: Revision,
) -> Result<BTreeMap<Bytes, Revision>, Error> {
    let space = prefix.client.namespace(&prefix.namespace);
    let mut differences = pin!(space.diff(prefix.prefix.clone(), from).to(to).differences());

    let mut removed = BTreeMap::new();
    while let Some(difference) = differences.try_next().await? {
        if difference.after.is_none() {
            removed.insert(difference.key, difference.revision);
        }
    }
    Ok(removed)
}

/// Returns the failure for a revision `since` that the cluster has not reached.
fn future_revision(since: Revision, now: Revision) -> Failure {
    let message = format!("revision {since} is in the future; the cluster is at {now}");
    let code = ErrorCode::FutureRevision.as_str();
    Failure::new(Exit::PRECONDITION, code, message).with_hint(hint![
        "pass the revision that ",
        command("export"),
        " has printed for this cluster"
    ])
}

/// Returns the failure for a key that may be new or deleted, because the history cannot be read.
fn unknown(key: &[u8], since: Revision, error: Error, edit: &str) -> Failure {
    // A retry does not help against these errors, so suggest the command `edit` instead.
    let hint = match error {
        Error::NoHistory { .. } | Error::RevisionUnavailable { .. } => {
            Some(format!("`{edit}` adds keys without the history").into())
        }
        _ => None,
    };

    let (key, failure) = (excerpt(key), Failure::from(error));
    let message = format!(
        "cannot tell whether key {key} is new, or was deleted after revision {since}: {failure}"
    );
    let hint = hint.or(failure.hint()).unwrap_or_default();
    failure.retold(message).with_hint(hint)
}
