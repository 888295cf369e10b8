//! Opens the dashboard on the screens and keys that the token allows.

use std::collections::BTreeSet;

use common::{
    Error,
    types::{Grant, Scope, Sender},
};

use super::Dashboard;
use crate::tui::{
    Screen,
    monitor::Monitor,
    screens::tables::Need,
    text::{escape, parse_prefix},
};

impl Dashboard {
    /// Applies the reply to the question for the grants. A user who may not see the members starts at its keys.
    pub(crate) fn on_sender(&mut self, reply: Result<Sender, Error>) {
        let (rights, now) = (&mut self.shared.rights, self.shared.monitor.now);
        rights.on_reply(reply, now);
        if !rights.lacks(&Grant::Monitor) {
            return;
        }
        // The grant may have been removed, and the last state of the members would look current.
        let is_closed = self.shared.requests.client.credentials().is_some();
        self.shared.monitor = Monitor::new(self.shared.settings.endpoints.clone(), is_closed);
        let names: BTreeSet<_> = rights.scopes().map(Scope::namespace).collect();
        let only = names.first().filter(|_| names.len() == 1).copied();
        match (self.screen, only.flatten().map(str::to_owned)) {
            (Screen::Overview, Some(namespace)) => self.browse(namespace, ""),
            (Screen::Overview, None) => self.show_screen(Screen::Namespaces),
            (Screen::Browser, Some(namespace)) if self.browser.namespace.is_none() => {
                self.browse(namespace, "");
            }
            (Screen::Watch, Some(namespace)) if self.watch.namespace.is_none() => {
                self.watch_keys(namespace, "");
            }
            _ => {}
        }
    }

    /// Returns a prefix, or in place of an empty one the widest that the user may read. Both have escapes.
    pub(super) fn allowed_prefix(&self, namespace: &str, prefix: &str) -> String {
        match prefix {
            "" => escape(self.shared.rights.prefix(namespace)),
            prefix => prefix.to_owned(),
        }
    }

    /// Returns whether the screen may send its requests.
    pub(super) fn may_request(&self) -> bool {
        self.is_local() || self.shared.rights.is_ready() && self.missing_grant().is_none()
    }

    /// Returns why the screen cannot be shown, and what to do.
    pub(super) fn obstacle(&self) -> Option<(String, String)> {
        let rights = &self.shared.rights;
        if let Some(reason) = rights.rejection().filter(|_| !self.is_local()) {
            return Some(("The token is not accepted.".to_owned(), reason.to_owned()));
        }
        let (missing, (user, grants)) = self.missing_grant().zip(rights.user())?;
        let (user, grants) = (escape(user), escape(grants));
        Some((
            format!("This screen needs the grant {missing}."),
            format!("User {user} has {grants}. Press 4 for its namespaces."),
        ))
    }

    /// Returns whether the user may write all keys with a prefix. If not, it names the grant.
    pub(crate) fn check_write(&mut self, namespace: &str, prefix: &[u8]) -> bool {
        let is_denied = self.shared.rights.cannot_write(namespace, prefix);
        if is_denied {
            let scope = scope(namespace, prefix);
            self.shared
                .show_error(format!("this needs the grant write:{scope}"));
        }
        !is_denied
    }

    fn is_local(&self) -> bool {
        self.screen == Screen::Table && self.tables.kind.need == Need::Nothing
    }

    fn missing_grant(&self) -> Option<String> {
        let rights = &self.shared.rights;
        let grant = |grant: &Grant| rights.lacks(grant).then(|| grant.to_string());
        let keys = |namespace: &str, prefix: &[u8]| {
            let missing = || format!("read:{}", scope(namespace, prefix));
            rights.cannot_read(namespace, prefix).then(missing)
        };
        match self.screen {
            Screen::Overview | Screen::Members | Screen::Raft => grant(&Grant::Monitor),
            Screen::Namespaces => None,
            Screen::Browser | Screen::History => {
                let (namespace, prefix) = self.browsed()?;
                keys(&namespace, &parse_prefix(&prefix))
            }
            Screen::Watch => keys(self.watch.namespace.as_ref()?, &self.watch.prefix),
            Screen::Table => match &self.tables.kind.need {
                Need::Grant(needed) => grant(needed),
                Need::Nothing | Need::Token => None,
            },
        }
    }
}

/// Returns the scope of a grant as it is typed.
fn scope(namespace: &str, prefix: &[u8]) -> String {
    let slash = if prefix.is_empty() { "" } else { "/" };
    format!("{namespace}{slash}{}", escape(prefix))
}
