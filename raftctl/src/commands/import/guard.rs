//! `raftctl import --replace --unless-changed-since`: refuses to revert what happened after a revision.
//!
//! A key that exists has the revision of its last write. Only the history tells a deleted key from a new one.

use std::collections::BTreeMap;

use bytes::Bytes;
use common::{
    Error, ErrorCode,
    types::{Lifetime, Revision, WatchTarget},
};

use super::Invocation;
use crate::{
    formats::read::excerpt,
    operations::transfer::plan::{Plan, Wanted},
    output::{
        Exit, Failure, Output, Tally, command, hint,
        shell::{option, word},
        text::counted,
        warning,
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
        return Err(
            Failure::new(Exit::PRECONDITION, code, message).with_hint(hint![
                "pass the revision that ",
                command("export"),
                " has printed for this cluster"
            ]),
        );
    }
    let mut newer = BTreeMap::new();
    for old in plan.changes().filter_map(|it| it.old) {
        if old.create_revision > since {
            newer.insert(old.key.clone(), ("created", old.create_revision));
        } else if old.revision > since {
            newer.insert(old.key.clone(), ("changed", old.revision));
        }
    }
    let added = Vec::from_iter(plan.changes().filter(|it| it.old.is_none()));
    if since == now || newer.is_empty() && added.is_empty() {
        return Ok(());
    }
    let scope = word(&prefix.namespace) + &option("prefix", &prefix.prefix);
    let mut hint = "export the keys again, and repeat your edit there".to_owned();
    match (removed(prefix, since, now).await, added.first()) {
        (Ok(removed), _) => {
            let back = added.iter().flat_map(|it| holders(it.key));
            let back = back.filter_map(|key| removed.get_key_value(key));
            newer.extend(back.map(|(key, revision)| (key.clone(), ("deleted", *revision))));
            let diff = format!("{} diff {scope} --from {since}", invocation.program());
            hint = format!("`{diff}` shows what has changed; {hint}");
        }
        (Err(error), Some(first)) if newer.is_empty() => {
            let edit = format!("{} edit {scope}", invocation.program());
            return Err(unknown(first.key, since, error, &edit));
        }
        (Err(_), _) => {}
    }
    let Some((key, (how, revision))) = newer.first_key_value() else {
        return Ok(());
    };
    let key = excerpt(key);
    let mut message =
        format!("key {key} was {how} in revision {revision}, and the import would revert that");
    if let others @ 1.. = newer.len() - 1 {
        message += &format!(" and {}", counted(others as u64, "other newer change"));
    }
    Err(conflict(message).with_hint(hint))
}

/// Lets the keys that exist keep their TTLs. A new TTL changes no revision, so it may be newer than the source.
pub(super) fn keep_lifetimes(wanted: &mut Wanted, state: &State, output: &Output) {
    let mut warnings = Tally::default();
    for old in &state.entries {
        let Some(new) = wanted.get_mut(&old.key) else {
            continue;
        };
        let differs = match std::mem::replace(&mut new.lifetime, Lifetime::Default) {
            Lifetime::Ttl(_) => old.ttl.is_none(),
            Lifetime::Forever => old.ttl.is_some(),
            _ => false,
        };
        if differs {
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

/// Returns a key and the folders above it. A nested export unfolds an object, so any of them may have held its value.
fn holders(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    let ends = (0..key.len()).filter(|end| key[*end] == b'/');
    ends.map(|end| &key[..end]).chain([key])
}

/// Returns the keys that existed at one revision and are gone at another, with the revisions that removed them.
async fn removed(
    prefix: &Prefix,
    from: Revision,
    to: Revision,
) -> Result<BTreeMap<Bytes, Revision>, Error> {
    let space = prefix.client.namespace(&prefix.namespace);
    let (mut removed, mut next) = (BTreeMap::new(), None::<Bytes>);
    loop {
        let target = WatchTarget::Prefix(prefix.prefix.clone());
        let mut request = space.diff_of(target, from).to(to);
        if let Some(next) = next {
            request = request.page(next);
        }
        let page = request.await?;
        let gone = page.differences.into_iter().filter(|it| it.after.is_none());
        removed.extend(gone.map(|it| (it.key, it.revision)));
        next = page.next;
        if next.is_none() {
            return Ok(removed);
        }
    }
}

/// Returns the failure for a key that may be new or deleted, because the history cannot be read.
fn unknown(key: &[u8], since: Revision, error: Error, edit: &str) -> Failure {
    let hint = match error {
        Error::NoHistory { .. }
        | Error::RevisionUnavailable { .. }
        | Error::UpgradeRequired { .. } => {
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
