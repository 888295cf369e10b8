//! Freezes the screen, changes settings and copies to the clipboard.

use std::time::Duration;

use bytes::Bytes;
use common::types::Get;

use super::Dashboard;
use crate::tui::{Screen, TerminalAction, screens::browser::elements::Listed, text};

/// The refresh intervals that `+` and `-` select, in milliseconds.
const INTERVALS: [u64; 7] = [100, 250, 500, 1000, 2000, 5000, 10_000];

impl Dashboard {
    pub(crate) fn freeze(&mut self) {
        if self.shared.frozen.take().is_none() {
            self.shared.frozen = Some(self.shared.monitor.clone());
            self.view().0.leave();
        }
    }

    pub(crate) fn set_interval(&mut self, faster: bool) {
        let settings = &mut self.shared.settings;
        let mut intervals = INTERVALS.map(Duration::from_millis).into_iter();
        let next = match faster {
            true => intervals.rfind(|it| *it < settings.interval),
            false => intervals.find(|it| *it > settings.interval),
        };
        settings.interval = next.unwrap_or(settings.interval);
        let text = format!("refresh interval: {}", text::exact(settings.interval));
        self.shared.show_message(text);
    }

    /// Copies the key or name of the selected row.
    pub(crate) fn copy(&mut self) {
        let (view, shared) = self.view();
        match view.selected(shared).filter(|row| !row.name.is_empty()) {
            Some(row) => self.copy_bytes(row.name.into()),
            None => self.shared.show_error("nothing is selected"),
        }
    }

    pub(crate) fn copy_value(&mut self) {
        if self.screen == Screen::Browser
            && let Some(reason) = self.browser.lacks_value()
        {
            return self.shared.show_error(reason);
        }
        let (key, namespace) = match self.screen {
            Screen::Watch => (self.watch.key(&self.shared), &self.watch.namespace),
            _ => (self.browser.selected_key(), &self.browser.namespace),
        };
        let Some((namespace, key)) = namespace.as_ref().zip(key) else {
            return self.shared.show_error("no key is selected");
        };
        let get = Get::new(namespace, key);
        self.shared
            .requests
            .read(get, |it, reply| match reply.map(|reply| reply.entry) {
                Ok(Some(entry)) => it.copy_bytes(entry.value),
                Ok(None) => it.shared.show_error("the key no longer exists"),
                Err(reason) => it.shared.show_error(reason),
            });
    }

    /// Copies the name or the value of the selected element.
    pub(crate) fn copy_element(&mut self, part: fn(&Listed) -> Bytes) {
        match self.browser.elements.current().map(part) {
            Some(bytes) => self.copy_bytes(bytes),
            None => self.shared.show_error("no element is selected"),
        }
    }

    pub(super) fn copy_bytes(&mut self, bytes: Bytes) {
        self.shared
            .show_message(format!("copied {}", text::size(bytes.len() as u64)));
        self.shared.actions.push(TerminalAction::Copy(bytes));
    }

    pub(crate) fn toggle_mouse(&mut self) {
        self.mouse = !self.mouse;
        self.shared
            .actions
            .push(TerminalAction::SetMouse(self.mouse));
        self.shared.show_message(match self.mouse {
            true => "mouse on: it selects rows and scrolls",
            false => "mouse off: the terminal selects text",
        });
    }
}
