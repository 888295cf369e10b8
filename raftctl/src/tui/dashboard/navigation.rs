//! Moves between rows, panes and screens.

use common::protocol::Window;

use super::{Dashboard, Overlay};
use crate::tui::{
    Screen,
    bindings::Run,
    screens::{View, browser::Prompt},
    text,
    widgets::input::Input,
};

impl Dashboard {
    /// Moves the selection, or scrolls the pane that has the focus.
    pub(crate) fn step(&mut self, by: isize) {
        let (view, shared) = self.view();
        if let Some(pane) = view.focused_pane() {
            return pane.step(by);
        }
        view.step(by, shared);
    }

    pub(crate) fn page(&mut self, pages: isize) {
        let (view, _) = self.view();
        let pane = view.focused_pane().map(|pane| pane.page());
        let page = pane.unwrap_or_else(|| view.table().page());
        self.step(pages * page);
    }

    pub(crate) fn end(&mut self, last: bool) {
        self.step(if last { isize::MAX } else { isize::MIN });
    }

    /// Selects the first or the last key of the namespace.
    pub(crate) fn jump(&mut self, to: Window) {
        let last = to == Window::Last;
        if !self.browser.jump(to) {
            self.end(last);
        }
    }

    /// Moves the focus to the other pane, or to another screen if there is only one.
    pub(crate) fn next_pane(&mut self, screens: usize) {
        let (view, _) = self.view();
        match view.pane() {
            Some(pane) => pane.focused = !pane.focused,
            None => {
                let screens = self.screen.tab() as usize + screens;
                self.show_screen(Screen::ALL[screens % Screen::ALL.len()]);
            }
        }
    }

    pub(crate) fn back(&mut self) {
        if let Some(pane) = self.view().0.focused_pane() {
            pane.focused = false;
            return;
        }
        let has_moved = match (self.screen, &self.browser.namespace) {
            (Screen::Browser, Some(namespace)) => {
                self.browser.back(self.allowed_prefix(namespace, ""))
            }
            (screen, _) => {
                let filter = std::mem::take(&mut self.view().0.table().filter);
                !filter.is_empty() || screen == Screen::Table && self.tables.ascend()
            }
        };
        self.shared.message = None;
        if !has_moved {
            self.leave_screen();
        }
    }

    /// Returns to the screen from which the user came, or else to the one above this one.
    fn leave_screen(&mut self) {
        let above = match self.screen {
            Screen::Browser | Screen::Watch => Screen::Namespaces,
            _ => Screen::Overview,
        };
        let mut screens = self.trail.iter().rev().copied().chain([above]);
        let is_allowed = |to: &Screen| self.refusal(&Run::Show(*to), *to).is_none();
        if let Some(screen) = screens.find(is_allowed) {
            let left = self.screen;
            self.show_screen(screen);
            // Otherwise Esc would switch between two screens forever.
            self.trail.retain(|it| *it != left);
        }
    }

    pub(crate) fn search(&mut self, forward: bool) {
        let (view, shared) = self.view();
        let rows = view.rows(shared);
        view.table().search(&rows, forward);
    }

    pub(crate) fn filter(&mut self) {
        let (view, _) = self.view();
        if let Some(pane) = view.pane() {
            pane.focused = false;
        }
        let filter = view.filter().1.to_owned();
        self.overlay = Some(Overlay::Filter(Input::new(filter.clone()), filter));
    }

    /// Asks for a prefix or a search in the browser.
    pub(crate) fn prompt(&mut self, prompt: Prompt) {
        self.browser.prompt = prompt;
        self.filter();
    }

    /// Shows the pane on the whole screen, or beside its table again.
    pub(crate) fn zoom(&mut self) {
        if let Some(pane) = self.view().0.pane() {
            pane.zoom();
        }
    }

    /// Shows a screen. This ends a freeze.
    pub(crate) fn show_screen(&mut self, screen: Screen) {
        let (view, _) = self.view();
        if let Some(pane) = view.pane() {
            pane.focused = false;
        }
        if screen != self.screen {
            self.view().0.leave();
            self.trail.push(self.screen);
        }
        // The parts of the browser end when it shows its keys again.
        self.trail.retain(|it| *it != screen && it.tab() != screen);
        self.shared.frozen = None;
        self.screen = screen;
        let selected = self.namespaces.selected(&self.shared).map(|row| row.name);
        let (browser, watch) = (&self.browser, &self.watch);
        match screen {
            Screen::Browser if browser.namespace.is_none() => {
                if let Some(namespace) = watch.namespace.clone().or(selected) {
                    self.browse(namespace, "");
                }
            }
            Screen::Watch if watch.namespace.is_none() => {
                if let Some(namespace) = browser.namespace.clone().or(selected) {
                    self.watch_keys(namespace, "");
                }
            }
            _ => {}
        }
    }

    /// Opens a namespace in the browser. The prefix is written with escapes.
    pub(crate) fn browse(&mut self, namespace: String, prefix: &str) {
        let prefix = self.allowed_prefix(&namespace, prefix);
        self.browser.open(namespace, &prefix);
        self.show_screen(Screen::Browser);
    }

    /// Shows a key that another screen names. Esc returns there at once.
    pub(crate) fn visit(&mut self, namespace: String, key: &str) {
        self.browse(namespace, key);
        self.browser.visited = Some(self.browser.table.filter.clone());
    }

    /// Opens the selected collection or folder, or moves the focus between the keys and the value.
    pub(crate) fn open_row(&mut self) {
        match self.browser.select_collection() {
            true => self.show_screen(Screen::Elements),
            false => self.browser.enter(),
        }
    }

    pub(crate) fn watch_keys(&mut self, namespace: String, prefix: &str) {
        let prefix = self.allowed_prefix(&namespace, prefix);
        self.watch.open(namespace, &prefix);
        self.show_screen(Screen::Watch);
    }

    pub(crate) fn browse_selected(&mut self) {
        if let Some(row) = self.namespaces.selected(&self.shared) {
            self.browse(row.name, "");
        }
    }

    /// Watches the selected namespace, or the prefix of the browser.
    pub(crate) fn watch_selected(&mut self) {
        if self.screen != Screen::Browser {
            if let Some(row) = self.namespaces.selected(&self.shared) {
                self.watch_keys(row.name, "");
            }
        } else if let Some(namespace) = self.browser.namespace.clone() {
            let prefix = self.browser.table.filter.clone();
            self.watch_keys(namespace, &prefix);
        }
    }

    pub(crate) fn open_member(&mut self) {
        if let Some(row) = self.overview.selected(&self.shared) {
            self.members.table.select_id(row.id);
        }
        self.show_screen(Screen::Members);
    }

    /// Opens the selected one of the changed keys.
    pub(crate) fn open_changed_key(&mut self) {
        if let Some((namespace, key)) = self.overview.changed.key(&self.shared) {
            self.visit(namespace, &key);
        }
    }

    /// Opens the key of the selected log entry.
    pub(crate) fn open_entry(&mut self) {
        match self.raft.key(&self.shared) {
            Some((namespace, key)) => self.visit(namespace, &text::escape(&key)),
            None => self.shared.show_error("this entry has no key"),
        }
    }

    /// Opens the key of the selected change.
    pub(crate) fn open_change(&mut self) {
        let key = self.watch.key(&self.shared);
        if let Some((namespace, key)) = self.watch.namespace.clone().zip(key) {
            self.visit(namespace, &text::escape(&key));
        }
    }
}
