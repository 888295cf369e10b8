//! Opens the dashboard on the screens and keys that the token allows.

use std::collections::BTreeSet;

use common::{
    Error,
    types::{Grant, Scope, Sender},
};

use super::Dashboard;
use crate::tui::{
    Screen,
    bindings::Run,
    monitor::Monitor,
    rights::Rights,
    screens::tables::Need,
    text::{escape, parse_prefix},
};

impl Dashboard {
    /// Applies the reply to the question for the grants. A user who may not see the members starts at its keys.
    pub(crate) fn on_sender(&mut self, reply: Result<Sender, Error>) {
        self.shared.rights.on_reply(reply, self.shared.monitor.now);
        self.narrow_to_grants();
        let rights = &self.shared.rights;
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

    /// Opens the first screen, and a namespace with a prefix if there is one. `place` names a screen or a view.
    pub(crate) fn arrive(&mut self, place: Option<&str>, keys: Option<(&str, &[u8])>) {
        if let Some((namespace, prefix)) = keys {
            self.browse(namespace.to_owned(), &escape(prefix));
            if place == Some("watch") {
                self.watch_selected();
            }
        }
        if let Some(place) = place {
            self.run_command(place);
        }
        // The user has not seen the overview.
        self.trail.retain(|it| *it != Screen::Overview);
    }

    /// Moves to the readable prefix of a namespace that was opened before the grants were known.
    fn narrow_to_grants(&mut self) {
        let is_partial = |name: &String| !self.shared.rights.prefix(name).is_empty();
        let (browser, watch) = (&self.browser, &self.watch);
        let browsed = browser
            .namespace
            .clone()
            .filter(|name| is_partial(name) && browser.table.filter.is_empty());
        let watched = watch
            .namespace
            .clone()
            .filter(|name| is_partial(name) && watch.prefix.is_empty());
        if let Some(namespace) = browsed {
            let prefix = self.allowed_prefix(&namespace, "");
            self.browser.open(namespace, &prefix);
        }
        if let Some(namespace) = watched {
            let prefix = self.allowed_prefix(&namespace, "");
            self.watch.open(namespace, &prefix);
        }
    }

    /// Returns why an action of a screen is not offered, if that is so. Footer, help, palette and keys all ask here.
    pub(crate) fn refusal(&self, run: &Run, screen: Screen) -> Option<String> {
        let rights = &self.shared.rights;

        // Find the namespace to check. Another tab has no selected one, so there a grant for any namespace is enough.
        let namespace = match screen {
            _ if screen.tab() != self.screen.tab() => None,
            Screen::Namespaces => self.namespaces.current.as_deref(),
            Screen::Browser | Screen::History | Screen::Elements => {
                self.browser.namespace.as_deref()
            }
            _ => None,
        };

        // Each of these closures returns the name of a missing grant.
        let plain = |grant: &Grant| rights.lacks(grant).then(|| grant.to_string());
        let of_view = |need: &Need| match need {
            Need::Grant(grant) => plain(grant),
            _ => None,
        };
        let scoped = |verb: &str, lacks: fn(&Rights, Option<&str>) -> bool, name: Option<&str>| {
            lacks(rights, name).then(|| format!("{verb}:{}", name.unwrap_or("NS")))
        };

        let need = &self.tables.kind.need;
        let missing = match run {
            Run::View(_) | Run::Show(Screen::Namespaces) => None,
            Run::Show(Screen::Overview | Screen::Members | Screen::Raft) => plain(&Grant::Monitor),
            Run::Show(Screen::ChangedKeys) => {
                plain(&Grant::Monitor).or_else(|| scoped("read", Rights::reads_nothing, None))
            }
            Run::Show(Screen::Browser | Screen::History | Screen::Elements | Screen::Watch) => {
                scoped("read", Rights::reads_nothing, None)
            }
            Run::Show(Screen::Table) => of_view(need),
            Run::Open(view) => of_view(&view.need),
            Run::Read(_) => scoped("read", Rights::reads_nothing, namespace),

            // All remaining actions change something.
            _ if self.shared.settings.read_only => {
                return Some("--read-only disables all changes".to_owned());
            }
            _ if rights.rejection().is_some() => {
                return Some("the token is not accepted".to_owned());
            }
            // These views list the user's leases. Only a writer gets a lease, so require a grant to write.
            Run::Change(_) if *need == Need::Token => scoped("write", Rights::writes_nothing, None),
            Run::Change(_) => of_view(need),
            Run::Write(_) => scoped("write", Rights::writes_nothing, namespace),
            Run::Manage(_) => scoped("manage", Rights::manages_nothing, namespace),
            Run::Create(_) => scoped("manage", Rights::manages_nothing, None),
            Run::Operate(_) => plain(&Grant::Operate),
        };

        missing.map(|grant| format!("this needs the grant {grant}"))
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
    pub(crate) fn obstacle(&self) -> Option<(String, String)> {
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
        let checked = self.may_write(namespace, prefix);
        checked
            .map_err(|reason| self.shared.show_error(reason))
            .is_ok()
    }

    /// Checks that the user may write all keys with a prefix. The error names the grant.
    pub(crate) fn may_write(&self, namespace: &str, prefix: &[u8]) -> Result<(), String> {
        match self.shared.rights.cannot_write(namespace, prefix) {
            true => Err(format!(
                "this needs the grant write:{}",
                scope(namespace, prefix)
            )),
            false => Ok(()),
        }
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
            Screen::ChangedKeys if rights.reads_nothing(None) => Some("read:NS".to_owned()),
            Screen::ChangedKeys => grant(&Grant::Monitor),
            Screen::Namespaces => None,
            Screen::Browser | Screen::History | Screen::Elements => {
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
