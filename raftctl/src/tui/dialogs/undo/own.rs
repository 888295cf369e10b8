//! The user's own changes, which `u` reverts from the last to the first.

use std::{collections::BTreeMap, sync::Arc};

use common::{
    Error, ErrorCode,
    types::{Revision, WatchTarget},
};

use super::Subject;

/// The number of changes that are remembered for each namespace.
const KEPT: usize = 100;

/// A change that the user has made in this dashboard.
#[derive(Clone)]
pub(crate) struct Action {
    /// Completes "your …", as in "your delete of host".
    pub(super) name: String,
    pub(super) subject: Subject,
    /// The keys that it has changed, and the folders whose keys it has all changed.
    changed: Arc<[WatchTarget]>,
    /// None if no history records the change, or if its outcome is unknown.
    pub(super) revision: Option<Revision>,
    pub(super) is_in_doubt: bool,
    /// The number of later changes of its key that cancel out: actions of the user, and their undos.
    pub(super) cancelled: u64,
}

impl Action {
    pub(crate) fn new(name: String, namespace: &str, target: WatchTarget) -> Self {
        let namespace = namespace.to_owned();
        let key = Some(&target).filter(|it| matches!(it, WatchTarget::Key(_)));
        Self {
            name,
            changed: key.into_iter().cloned().collect(),
            subject: Subject { namespace, target },
            revision: None,
            is_in_doubt: false,
            cancelled: 0,
        }
    }

    /// Sets the keys and folders that the action changes.
    pub(crate) fn of(self, targets: &[WatchTarget]) -> Self {
        let changed = targets.into();
        Self { changed, ..self }
    }

    fn has_changed(&self, key: &[u8]) -> bool {
        self.changed.iter().any(|target| match target {
            WatchTarget::Key(changed) => changed == key,
            WatchTarget::Prefix(folder) => key.starts_with(folder),
        })
    }

    /// Sets the revision at which the history has the change.
    pub(crate) fn at(self, revision: Revision) -> Self {
        Self {
            revision: Some(revision),
            ..self
        }
    }
}

/// The actions by namespace, the last one at the end.
#[derive(Default)]
pub(crate) struct Actions(BTreeMap<String, Vec<Action>>);

impl Actions {
    /// Notes that a change is sent. It may take effect without a reply, so `u` no longer means the selected key.
    pub(crate) fn begin(&mut self, namespace: &str) -> &mut Vec<Action> {
        self.0.entry(namespace.to_owned()).or_default()
    }

    pub(crate) fn push(&mut self, action: Action) {
        let actions = self.begin(&action.subject.namespace);
        if actions.len() == KEPT {
            actions.remove(0);
        }
        actions.push(action);
    }

    /// Notes an action that has failed. If it may have taken effect anyway, `u` must not pass over it in silence.
    pub(crate) fn failed(&mut self, action: &Action, error: &Error) {
        if error.code() == ErrorCode::OutcomeUnknown {
            self.push(Action {
                is_in_doubt: true,
                ..action.clone()
            });
        }
    }

    /// Returns the actions that are left. None if the user has never changed the namespace.
    pub(super) fn of(&self, namespace: &str) -> Option<&[Action]> {
        self.0.get(namespace).map(Vec::as_slice)
    }

    /// Returns the revision up to which the user knows a key that the browser shows at the revision `shown`.
    ///
    /// The browser gets a change a moment after its reply. Until then, the user's own change must not count as unseen.
    pub(crate) fn known_revision(&self, namespace: &str, key: &[u8], shown: Revision) -> Revision {
        let actions = self.of(namespace).unwrap_or_default();
        let of_key = actions.iter().filter(|action| action.has_changed(key));
        of_key
            .filter_map(|action| action.revision)
            .fold(shown, Revision::max)
    }

    /// Notes that an action was undone.
    pub(super) fn undone(&mut self, action: &Action) {
        self.forget(action);
        for earlier in self.begin(&action.subject.namespace) {
            if matches!(&earlier.subject.target, WatchTarget::Key(key) if action.has_changed(key)) {
                earlier.cancelled += 2;
            }
        }
    }

    /// Forgets an action, so that the next `u` reaches the one before it.
    pub(crate) fn forget(&mut self, action: &Action) {
        let actions = self.begin(&action.subject.namespace);
        if let Some(at) = actions
            .iter()
            .rposition(|kept| kept.revision == action.revision && kept.name == action.name)
        {
            actions.remove(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_user_knows_an_own_change_before_the_browser_shows_it() {
        let mut actions = Actions::default();
        let put = Action::new("put".to_owned(), "shop", WatchTarget::Key("a".into()));
        actions.push(put.at(12));

        assert_eq!(actions.known_revision("shop", b"a", 7), 12);
        assert_eq!(actions.known_revision("shop", b"a", 13), 13);
        assert_eq!(actions.known_revision("shop", b"b", 7), 7);
        assert_eq!(actions.known_revision("other", b"a", 7), 7);
    }
}
