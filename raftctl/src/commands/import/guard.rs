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
        Exit, Failure, command, hint,
        shell::{option, word},
    },
    waiting::prefix::{Prefix, State},
};

/// Fails if a plan overwrites, deletes or brings back a key that has changed after `since`. The plan was made at the
/// revision `now`, which is 0 if the namespace is missing.
pub(super) async fn check(
    plan: &Plan<'_>,
    [since, now]: [Revision; 2],
    prefix: &Prefix,
    invocation: &Invocation,
) -> Result<(), Failure> {
    if since > now && now > 0 {
        let message = format!("revision {since} is in the future; the cluster is at {now}");
        let code = ErrorCode::FutureRevision.as_str();
        let hint = hint![
            "pass the revision that ",
            command("export"),
            " has printed for this cluster"
        ];
        return Err(Failure::new(Exit::PRECONDITION, code, message).with_hint(hint));
    }

    let scope = word(&prefix.namespace) + &option("prefix", &prefix.prefix);
    let program = invocation.program();
    let reverts = |key: &[u8], how: &str, revision: Revision| {
        let key = excerpt(key);
        let message =
            format!("key {key} was {how} in revision {revision}, and the import would revert that");
        conflict(message).with_hint(format!(
            "`{program} diff {scope} --from {since}` shows what has changed; export the keys again, and repeat your edit there"
        ))
    };

    for old in plan.changes().filter_map(|change| change.old) {
        if old.create_revision > since {
            return Err(reverts(&old.key, "created", old.create_revision));
        }
        if old.revision > since {
            return Err(reverts(&old.key, "changed", old.revision));
        }
    }

    // Ask the history whether an added key was deleted. Without an answer, refuse rather than guess.
    let added = Vec::from_iter(plan.changes().filter(|change| change.old.is_none()));
    let Some(first) = added.first().filter(|_| since != now) else {
        return Ok(());
    };
    let edit = format!("{program} edit {scope}");
    let removed = removed(prefix, since, now).await;
    let removed = removed.map_err(|error| unknown(first.key, since, error, &edit))?;

    // A nested export unfolds an object into keys. So the deleted key that had the value of `a/b/c` may also be `a/b`.
    let keys = added.iter().map(|change| &change.key[..]);
    let mut names = keys.flat_map(|key| folders_above(key).chain([key]));
    match names.find_map(|name| removed.get_key_value(name)) {
        Some((key, revision)) => Err(reverts(key, "deleted", *revision)),
        None => Ok(()),
    }
}

/// Lets the keys that exist keep their TTLs. Fails if the source disagrees on whether a key expires.
///
/// A change of only the TTL changes no revision, so [`check`] cannot tell whether a TTL is newer than the source.
pub(super) fn keep_lifetimes(wanted: &mut Wanted, state: &State) -> Result<(), Failure> {
    for old in &state.entries {
        let Some(new) = wanted.get_mut(&old.key) else {
            continue;
        };

        // Discard the lifetime from the source, as if the source had none for this key.
        let source_disagrees = match std::mem::take(&mut new.lifetime) {
            Lifetime::Ttl(_) => old.ttl.is_none(),
            Lifetime::Forever => old.ttl.is_some(),
            _ => false,
        };
        if source_disagrees {
            let key = excerpt(&old.key);
            let message =
                format!("the expiry of key {key} differs from the source, and may be newer");
            return Err(
                conflict(message).with_hint("without --unless-changed-since, the source decides")
            );
        }
    }
    Ok(())
}

/// Creates the failure of the guard. Unlike a failed condition, `--quiet` does not hide it.
fn conflict(message: String) -> Failure {
    Failure::new(Exit::PRECONDITION, "changed_since", message)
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
