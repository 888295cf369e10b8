//! Moves between the keys of the browser and their history.

use bytes::Bytes;
use common::types::Revision;

use super::Dashboard;
use crate::tui::{Screen, screens::history::Scope};

impl Dashboard {
    /// Returns the namespace and the prefix of the browser or its history. The prefix is written with escapes.
    pub(crate) fn browsed(&self) -> Option<(String, String)> {
        let (browser, history) = (&self.browser, &self.history);
        match self.screen {
            Screen::History => Some((history.namespace.clone(), history.prefix().to_owned())),
            _ => Some((browser.namespace.clone()?, browser.table.filter.clone())),
        }
    }

    /// Returns which changes are listed, if the history is open.
    pub(crate) fn scope(&self) -> Option<&Scope> {
        (self.screen == Screen::History).then_some(&self.history.scope)
    }

    /// Returns the selected key. In a history, it comes with the revision of the selected change.
    pub(crate) fn selected_change(&mut self) -> Option<(Bytes, Option<Revision>)> {
        if self.screen != Screen::History {
            return Some((self.browser.selected_key()?, None));
        }
        let event = &self.history.change()?.event;
        Some((event.key.clone(), Some(event.revision)))
    }

    pub(crate) fn open_history(&mut self, scope: Scope) {
        let Some((namespace, prefix)) = self.browsed() else {
            return self.shared.show_error("no namespace is open");
        };
        self.history.open(namespace, scope, &prefix);
        self.show_screen(Screen::History);
    }

    /// Shows the history of the selected key or folder.
    pub(crate) fn open_key_history(&mut self) {
        if self.screen == Screen::Browser && self.browser.enter_folder() {
            return self.open_history(Scope::Changes);
        }
        let Some((key, _)) = self.selected_change() else {
            return self.shared.show_error("no key is selected");
        };
        if self.screen != Screen::History {
            self.open_history(Scope::Key(key));
        } else if !matches!(self.history.scope, Scope::Key(_)) {
            self.show_screen(Screen::History);
            self.history.open_key(key);
        }
    }

    /// Asks for a prefix. One key has none, so its history gives way to a list of several.
    pub(crate) fn filter_history(&mut self) {
        if matches!(self.history.scope, Scope::Key(_)) && !self.history.close_key() {
            self.open_history(Scope::Changes);
        }
        self.filter();
    }

    /// Leaves the diff, or returns to the list from which the history was opened.
    pub(crate) fn leave_history(&mut self) {
        if let Some(pane) = self.view().0.focused_pane() {
            pane.focused = false;
        } else if !self.history.close_key() {
            self.show_screen(Screen::Browser);
        }
    }

    pub(crate) fn copy_past_value(&mut self) {
        match self.history.value() {
            Ok(value) => self.copy_bytes(value),
            Err(reason) => self.shared.show_error(reason),
        }
    }
}
