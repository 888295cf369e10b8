//! The progress of a large delete or undo, above every screen.
//!
//! The dashboard asks about the keys that it shows. It follows a change that it has found to its end.

use std::time::{Duration, Instant};

use bytes::Bytes;
use common::{Error, types::LargeChange};
use ratatui::{buffer::Buffer, layout::Rect, text::Span};

use super::{
    Dashboard, Screen,
    screens::View,
    text::{self, counted, escape, grouped, parse_prefix},
    theme,
    widgets::{below, inset, put},
};

/// The time between two questions, unless a change runs.
const IDLE: Duration = Duration::from_secs(1);

/// The width of the bar.
const BAR: u64 = 10;

/// The placeholder for locked keys.
pub(crate) const WAITING: &str = "Waiting for a large change…";

#[derive(Default)]
pub(crate) struct Progress {
    /// The namespace and the prefix of the last question.
    keys: (String, Bytes),
    change: Option<LargeChange>,
    request: Option<u64>,
    replied: Option<Instant>,
    /// The request of the dashboard's last undo.
    pub(crate) undo: Option<u64>,
}

impl Progress {
    /// Returns whether a large change has locked keys with a prefix.
    pub(crate) fn locks(&self, namespace: &str, prefix: &[u8]) -> bool {
        let overlaps =
            |it: &LargeChange| it.prefix.starts_with(prefix) || prefix.starts_with(&it.prefix);
        self.keys.0 == namespace && self.change.as_ref().is_some_and(overlaps)
    }

    /// Draws a line if a change runs, and returns the rest of the area.
    pub(crate) fn draw(&self, buffer: &mut Buffer, area: Rect) -> Rect {
        let Some(change) = self.change.as_ref().filter(|_| area.height > 4) else {
            return area;
        };
        let verb = if change.is_undo {
            "Undoing"
        } else {
            "Deleting"
        };
        let count = match (change.done, change.total) {
            (done, Some(total @ 1..)) => {
                let full = done.saturating_mul(BAR) / total;
                let bar: String = (0..BAR)
                    .map(|at| if at < full { '█' } else { '░' })
                    .collect();
                format!("{bar} {} of {}", grouped(done), counted(total, "key"))
            }
            (0, _) => "keys".to_owned(),
            (done, _) => format!("{} so far", counted(done, "key")),
        };
        let mut line = format!("{verb} {count} in {}", escape(&self.keys.0));
        if !change.prefix.is_empty() {
            line += &format!(", prefix \"{}\"", text::key(&change.prefix, 24));
        }
        put(buffer, inset(area, 1), 0, Span::styled(line, theme::BOLD));
        below(area, 1)
    }
}

impl Dashboard {
    /// Asks for the progress, if that is due.
    pub(crate) fn read_progress(&mut self) {
        // Choose the keys to ask about, and the pause between two questions. A running change is followed on every
        // screen, and as often as the members are polled.
        let (shared, progress) = (&self.shared, &self.shared.progress);
        let (keys, pause) = match self.screen {
            _ if progress.change.is_some() => {
                (Some(progress.keys.clone()), shared.settings.interval)
            }
            Screen::Browser | Screen::History => {
                (self.browsed().map(|it| (it.0, parse_prefix(&it.1))), IDLE)
            }
            Screen::Watch => (
                self.watch
                    .namespace
                    .clone()
                    .map(|it| (it, self.watch.prefix.clone())),
                IDLE,
            ),
            _ => return,
        };

        let is_due = progress.request.is_none()
            && progress
                .replied
                .is_none_or(|at| shared.monitor.since(at) >= pause);
        let Some((namespace, prefix)) = keys.filter(|_| is_due) else {
            return;
        };

        let (requests, progress) = (&mut self.shared.requests, &mut self.shared.progress);
        if self.shared.rights.cannot_read(&namespace, &prefix) {
            progress.change = None;
            return;
        }

        let space = requests.client.namespace(&namespace);
        progress.keys = (namespace, prefix.clone());
        let find = async move { space.large_change(prefix).await };
        progress.request = Some(requests.run_with_id(find, Self::on_progress));
    }

    pub(crate) fn on_progress(&mut self, id: u64, result: Result<Option<LargeChange>, Error>) {
        let progress = &mut self.shared.progress;
        if progress.request.take_if(|request| *request == id).is_none() {
            return;
        }
        progress.replied = Some(self.shared.monitor.now);
        let change = match result.inspect_err(|error| self.shared.rights.on_error(error)) {
            // A change outlasts an outage.
            Err(error) if error.is_retryable() => return,
            result => result.ok().flatten(),
        };
        let before = std::mem::replace(&mut progress.change, change);
        match (&self.shared.progress.change, self.shared.progress.undo) {
            // The line takes the place of the dialog, so the keys work again.
            (Some(change), Some(undo)) if change.is_undo && self.awaits(undo) => {
                self.overlay = None
            }
            // A new watch skips the events of all those keys.
            (None, _) if before.is_some() => self.browser.leave(),
            _ => {}
        }
    }
}
