//! Tells the user how to revert a change that a command has just made.
//!
//! A dry run checks each command before it is offered. The change is complete, so nothing here fails.

use std::str;

use bytes::Bytes;
use common::{
    Client, Error,
    types::{Revision, WatchTarget},
};

use super::{Invocation, Scope, changed};
use crate::output::{
    self,
    shell::{option, word},
    text::{counted, quote},
};

/// Offers to revert a revision that changed these keys, or keys with these prefixes.
pub(crate) async fn revert_keys(
    namespace: &str,
    keys: &[Bytes],
    revision: Revision,
    client: &Client,
    invocation: &Invocation,
) {
    // The prefix lets the command work with a token that is restricted to it.
    let target = WatchTarget::Prefix(common_prefix(keys));
    let key = keys.first().cloned().unwrap_or_default();
    revert(
        &Scope { namespace, target },
        key,
        revision,
        client,
        invocation,
    )
    .await;
}

/// Prints the command that reverts a revision, or why a history that is on does not allow it. `permitted` is
/// a key or prefix that the user has written.
pub(super) async fn revert(
    scope: &Scope<'_>,
    permitted: Bytes,
    revision: Revision,
    client: &Client,
    invocation: &Invocation,
) {
    let output = &invocation.output;
    // Scripts must not wait for the dry run.
    if output.is_quiet() {
        return;
    }
    let program = &invocation.program;
    let command = command(program, scope, revision);
    let not_kept = || output::warning("this cannot be undone: the history could not keep it");
    let plan = async {
        let client = invocation.for_many_keys(client).await?;
        scope.request(&client, Some(revision)).dry_run().await
    };
    let note = match plan.await {
        Ok(plan) if changed(&plan) == 0 => {
            return output::warning("this cannot be undone: none of the keys can be restored");
        }
        Ok(plan) if plan.skipped > 0 => {
            let skipped = counted(plan.skipped, "key");
            format!("to revert this, except for {skipped}: {command}")
        }
        Ok(_) => format!("to revert this: {command}"),
        Err(Error::RevisionUnavailable { .. }) => return not_kept(),
        Err(Error::NoHistory { .. } | Error::UpgradeRequired { .. }) => return,
        // The token covers each key, but not their common prefix.
        Err(Error::Forbidden { .. }) => {
            let history = client.namespace(scope.namespace).history(permitted);
            match history.revision(revision).limit(1).await {
                Ok(page) if page.oldest < revision => {
                    let each = Scope {
                        target: WatchTarget::Key("KEY".into()),
                        ..*scope
                    };
                    format!(
                        "to revert this, run for each key: {}",
                        self::command(program, &each, revision)
                    )
                }
                Ok(_) | Err(Error::RevisionUnavailable { .. }) => return not_kept(),
                Err(_) => return,
            }
        }
        Err(Error::UndoConflict { later, .. }) => {
            format!("this cannot be undone as a whole: revision {later} changed a key again")
        }
        Err(Error::ValueNotKept { key, .. }) => {
            format!(
                "this cannot be undone as a whole: the old value of {} is not kept",
                quote(key)
            )
        }
        Err(error) => format!("cannot check the history ({error}); to revert this, try: {command}"),
    };
    output.note(&note);
}

fn command(program: &str, scope: &Scope, revision: Revision) -> String {
    let start = format!("{program} undo {}", word(scope.namespace));
    let revision = option("revision", revision.to_string());
    match &scope.target {
        WatchTarget::Key(key) if key.starts_with(b"-") => {
            format!("{start}{revision} -- {}", word(key))
        }
        WatchTarget::Key(key) => format!("{start} {}{revision}", word(key)),
        WatchTarget::Prefix(prefix) if prefix.is_empty() => format!("{start}{revision}"),
        WatchTarget::Prefix(prefix) => format!("{start}{}{revision}", option("prefix", prefix)),
    }
}

/// Returns the longest common prefix that fits into an argument, and does not end within a character.
fn common_prefix(keys: &[Bytes]) -> Bytes {
    let Some(first) = keys.first() else {
        return Bytes::new();
    };
    let shared = |key: &Bytes| {
        let pairs = first.iter().zip(key);
        pairs.take_while(|(a, b)| a == b && **a != 0).count()
    };
    let prefix = first.slice(..keys.iter().map(shared).min().unwrap_or(0));
    match str::from_utf8(&prefix) {
        Err(error) if keys.len() > 1 && error.error_len().is_none() => {
            prefix.slice(..error.valid_up_to())
        }
        _ => prefix,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_common_prefix_can_be_typed() {
        let table: [(&[&'static str], &str); 5] = [
            (&["a/1", "a/2", "a/"], "a/"),
            (&["a", "b"], ""),
            (&["a/"], "a/"),
            (&["xä", "xö"], "x"),
            (&["a\0b", "a\0c"], "a"),
        ];
        for (keys, expected) in table {
            let keys: Vec<Bytes> = keys.iter().copied().map(Bytes::from).collect();
            assert_eq!(common_prefix(&keys), expected);
        }
    }

    #[test]
    fn a_key_with_a_dash_is_no_option() {
        let scope = Scope {
            namespace: "my app",
            target: WatchTarget::Key("-y".into()),
        };
        let expected = "raftctl undo 'my app' --revision 7 -- -y";
        assert_eq!(command("raftctl", &scope, 7), expected);
    }
}
