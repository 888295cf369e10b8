//! The state that all screens share.

use std::time::Instant;

use bytes::Bytes;
use ratatui::style::Style;

use super::{
    Settings,
    canary::Canary,
    monitor::Monitor,
    progress::Progress,
    requests::{Edit, Requests},
    rights::Rights,
    theme,
};

/// An operation on the terminal. Only the event loop can perform it.
pub(crate) enum TerminalAction {
    Copy(Bytes),
    SetMouse(bool),
    Redraw,
    Suspend,
    Edit(Edit),
}

/// The state that all screens share.
pub(crate) struct Shared {
    pub(crate) settings: Settings,
    pub(crate) monitor: Monitor,
    /// The cluster when the screen was frozen.
    pub(crate) frozen: Option<Monitor>,
    pub(crate) canary: Canary,
    pub(crate) requests: Requests,
    pub(crate) progress: Progress,
    pub(crate) rights: Rights,
    pub(crate) actions: Vec<TerminalAction>,
    /// The last result or error, and when it was shown.
    pub(crate) message: Option<(String, Style, Instant)>,
}

impl Shared {
    /// Returns the cluster as the screens show it.
    pub(crate) fn shown(&self) -> &Monitor {
        self.frozen.as_ref().unwrap_or(&self.monitor)
    }

    /// Returns the name of the cluster: its context, or else the address of a member that is up, if there is one.
    pub(crate) fn cluster_name(&self) -> &str {
        let name = &self.settings.cluster;
        self.monitor.substitute_for(name).unwrap_or(name)
    }

    /// Shows a result in the footer.
    pub(crate) fn show_message(&mut self, text: impl Into<String>) {
        self.message = Some((text.into(), theme::BOLD, self.monitor.now));
    }

    /// Shows an error in the footer.
    pub(crate) fn show_error(&mut self, text: impl Into<String>) {
        let text = format!("! {}", text.into());
        self.message = Some((text, theme::BAD, self.monitor.now));
    }
}
