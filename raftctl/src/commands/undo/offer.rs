//! Tells the user how to revert a change that a command has just made.
//!
//! The offered undo names the revisions of that command. So whenever it runs, it reverts only those, or refuses. The
//! facts come from the reply to the write, or from the checks before it. Nothing here sends a request.

use std::str;

use bytes::Bytes;
use common::{
    glob,
    protocol::{Retention, WayBack},
    types::{ChangeSelection, Revision},
};

use super::{AT_RISK, Invocation, Scope};
use crate::{operations::transfer::Progress, output::Output};

/// The command that reverts a change, or why there is none.
pub(crate) struct Offer {
    pub(crate) text: String,
    is_warning: bool,
}

impl Offer {
    pub(crate) fn print(&self, output: &Output) {
        match self.is_warning && !output.is_quiet() {
            true => output.warn(self.text.clone()),
            false => output.note(self.text.clone()),
        }
    }
}

/// The writes of a command in one namespace.
pub(in crate::commands) struct Written<'a> {
    /// Their revisions, and keys that cover them.
    scope: Scope<'a>,
    /// Whether a further transaction may be stored.
    is_in_doubt: bool,
}

impl<'a> Written<'a> {
    /// Returns what a writer has changed in a namespace, if a write was confirmed.
    pub(in crate::commands) fn of(namespace: &'a str, progress: &Progress) -> Option<Self> {
        let prefix = common_prefix(progress.touched.bounds.as_ref()?);
        Self::within(Scope::new(namespace, None, Some(&prefix)), progress)
    }

    /// Returns the same for a scope that has all of those keys.
    pub(in crate::commands) fn within(mut scope: Scope<'a>, progress: &Progress) -> Option<Self> {
        scope.target.revisions.clone_from(&progress.revisions);
        progress.revision().map(|_| Self {
            scope,
            is_in_doubt: progress.is_in_doubt(),
        })
    }

    /// Returns a single write. The scope has all of its keys.
    pub(in crate::commands) fn at(mut scope: Scope<'a>, revision: Revision) -> Self {
        scope.target.revisions = vec![revision..=revision];
        Self {
            scope,
            is_in_doubt: false,
        }
    }

    /// Returns a single write of these keys, or of keys with these prefixes.
    pub(in crate::commands) fn of_keys(
        namespace: &'a str,
        keys: &[Bytes],
        revision: Revision,
    ) -> Self {
        Self::at(
            Scope::new(namespace, None, Some(&common_prefix(keys))),
            revision,
        )
    }

    /// Prints the way back from a reply. The undo of a single key is obvious, so that gets a note only if there is none.
    pub(in crate::commands) fn print_way_back(
        self,
        way_back: &WayBack,
        is_obvious: bool,
        invocation: &Invocation,
    ) {
        let is_lost = matches!(
            way_back.retention,
            Retention::Dropped | Retention::NoHistory
        );
        if is_lost || !is_obvious {
            let offer = self.offer(Some(way_back), invocation.program());
            offer.print(&invocation.output);
        }
    }

    /// Returns how to revert the writes. If the way back is unknown, the undo itself tells whether it can run.
    pub(in crate::commands) fn offer(mut self, way_back: Option<&WayBack>, program: &str) -> Offer {
        if let Some(way_back) = way_back {
            self.fit_into(&way_back.writable);
        }
        let command = self.scope.command(program, "undo", "");
        let purpose = match self.is_in_doubt {
            true => "to revert this, except for the last transaction",
            false => "to revert this",
        };

        let retention = way_back.map_or(Retention::Kept, |way_back| way_back.retention);
        let text = match retention {
            Retention::Kept => format!("{purpose}: {command}"),
            Retention::AtRisk => format!("{AT_RISK}; {purpose}, try at once: {command}"),
            Retention::Dropped => "this cannot be undone: the history could not keep it".into(),
            Retention::NoHistory => "this cannot be undone: the namespace keeps no history".into(),
        };

        // A namespace without a history is the user's choice, and no reason for a warning.
        let is_warning = matches!(retention, Retention::AtRisk | Retention::Dropped);
        Offer { text, is_warning }
    }

    /// Replaces the keys of the scope by the `writable` prefixes, if those do not cover it.
    ///
    /// Grants may cover each key, but not their common prefix. The revisions keep the undo to the same changes.
    fn fit_into(&mut self, writable: &[Bytes]) {
        let target = &mut self.scope.target;
        let is_covered = |prefix: &[u8]| writable.iter().any(|granted| prefix.starts_with(granted));
        if !target.prefixes().all(is_covered) {
            let globs = writable.iter().map(|prefix| glob::of_prefix(prefix));
            *target = ChangeSelection::matching(globs).of_revisions(target.revisions.clone());
        }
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
        let scope = Scope::new("my app", Some(&"-y".into()), None);
        let expected = "raftctl undo 'my app' --revision 7 -- -y";
        assert_eq!(scope.command("raftctl", "undo", "--revision 7"), expected);
    }

    #[test]
    fn an_offer_stays_within_the_grants_and_promises_only_what_is_kept() {
        let offer = |retention, writable: &[&'static str]| {
            let way_back = WayBack {
                namespace: "app".to_owned(),
                retention,
                writable: writable.iter().copied().map(Bytes::from).collect(),
            };
            let written = Written::of_keys("app", &["a/b/1".into(), "a/c/1".into()], 7);
            written.offer(Some(&way_back), "raftctl")
        };

        assert_eq!(
            offer(Retention::Kept, &["a"]).text,
            "to revert this: raftctl undo app --prefix a/ --revision 7"
        );
        assert_eq!(
            offer(Retention::Kept, &["a/b/", "a/c/"]).text,
            "to revert this: raftctl undo app --glob 'a/b/*' --glob 'a/c/*' --revision 7"
        );
        assert!(offer(Retention::AtRisk, &[""]).is_warning);
    }
}
