//! Draws the list of changes and the diff.

use std::time::Duration;

use common::{
    Error,
    json::time::date_in_seconds,
    types::{EventKind, Moment, Moved, PastChange},
};
use ratatui::{buffer::Buffer, layout::Rect, text::Line};

use super::{History, Scope};
use crate::operations::undo::other_name;
use crate::tui::{
    Shared,
    progress::WAITING,
    requests::reason,
    screens::watch,
    text::{self, escape, grouped, rounded, size},
    theme,
    widgets::{
        Panel, message,
        table::{Cell, Column, Row},
    },
};

/// The columns of one key.
const OF_KEY: &[Column] = &[
    Column::number("size", 8).spare(2),
    Column::text("change", 8),
    Column::number("age", 7),
    Column::number("revision", 11),
    Column::text("user", 10).spare(1).grows(),
];

/// The columns of several keys.
const OF_PREFIX: &[Column] = &[
    Column::name("key", 16).grows(),
    Column::text("change", 8),
    Column::number("age", 7),
    Column::number("revision", 11).spare(1),
    Column::text("user", 10).spare(2),
];

impl History {
    pub(super) fn draw_list(&mut self, buffer: &mut Buffer, area: Rect, shared: &Shared) {
        let rows = self.list();
        let now = shared.shown().clock();

        let title = match &self.scope {
            Scope::Key(key) => format!("History of {}", text::key(key, 40)),
            Scope::Changes => "Changes".to_owned(),
            Scope::Deleted => "Deleted keys".to_owned(),
            Scope::Since(Moment::Revision(revision)) => {
                format!("Differences since revision {revision}")
            }
            Scope::Since(_) => "Differences".to_owned(),
        };
        let is_key = matches!(self.scope, Scope::Key(_));
        let mut panel = Panel::new(title).about(&*self.namespace);
        if !is_key && !self.prefix().is_empty() {
            panel = panel.about(format!("prefix \"{}\"", self.prefix()));
        }

        // The corner of the panel shows whether the list is current. An empty list explains its state in the middle.
        let follows = self.follows();
        let (state, style) = match &self.error {
            _ if shared.frozen.is_some() => ("frozen".to_owned(), theme::WARNING),
            _ if rows.is_empty() => (String::new(), theme::PLAIN),
            Some(Error::Locked { .. }) => ("waiting".to_owned(), theme::DIM),
            Some(error) => (reason(error), theme::WARNING),
            None if follows => ("following".to_owned(), theme::GOOD),
            None => ("paused".to_owned(), theme::DIM),
        };
        panel = panel.right(text::cut(&state, usize::from(area.width / 2)), style);

        if rows.is_empty() {
            let (text, details) = self.explain(now);
            let inner = panel.bottom("Esc back", "").draw(buffer, area);
            return message(buffer, inner, text, &details);
        }

        // The bottom shows the position, and either that more pages follow or how far back the history reaches.
        let place = grouped(self.table.position(&rows) as u64 + 1);
        let place = format!("{place} of {}", grouped(rows.len() as u64));
        let Some(listed) = &self.listed else {
            return;
        };
        panel = match listed.next {
            Some(_) => panel.bottom(place + "+", "↓ more"),
            None if matches!(self.scope, Scope::Since(_)) => panel.bottom(place, ""),
            None => panel.bottom(place, since(listed.since_ms, now)),
        };
        let inner = panel.draw(buffer, area);

        let cells = |row: &Row| -> Vec<Cell> {
            let PastChange {
                event, user, moved, ..
            } = &listed.changes[row.item];
            let none = || ("-".to_owned(), theme::DIM);
            let age = Duration::from_secs(now.saturating_sub(event.at_ms) / 1000);
            vec![
                // The first column has the key. The history of a single key has the size there instead.
                match event.kind {
                    _ if !is_key => (text::escape(&event.key), theme::PLAIN),
                    EventKind::Put | EventKind::Change => (size(event.size), theme::PLAIN),
                    _ => none(),
                },
                match moved {
                    Some(Moved::To(_)) => ("- moved".to_owned(), theme::PLAIN),
                    Some(Moved::From(_)) => ("+ moved".to_owned(), theme::PLAIN),
                    None => watch::kind(event),
                },
                (rounded(age), theme::PLAIN),
                (event.revision.to_string(), theme::PLAIN),
                user.as_ref()
                    .map_or_else(none, |user| (escape(user), theme::PLAIN)),
            ]
        };

        let columns = if is_key { OF_KEY } else { OF_PREFIX };
        self.table
            .draw(buffer, inner, columns, &rows, !self.pane.focused, cells);
    }

    /// Returns why the list is empty, and what to do next.
    fn explain(&self, now: u64) -> (&'static str, String) {
        match (&self.error, &self.listed) {
            (Some(Error::NoHistory { .. }), _) => (
                "The namespace keeps no history.",
                "`raftctl ns set NAME --history 24h` turns it on.".to_owned(),
            ),
            (Some(error @ Error::Forbidden { .. }), _) => (
                "You may not read this history.",
                format!("{error}. Press / to type a prefix that you may read."),
            ),
            (Some(Error::Locked { .. }), _) => (WAITING, String::new()),
            (Some(error), _) => ("The history could not be read.", reason(error)),
            (None, Some(listed)) if listed.next.is_none() => {
                let text = match self.scope {
                    Scope::Key(_) => "The history has no change of this key.",
                    Scope::Changes => "The history has no changes.",
                    Scope::Deleted => "The history has no deleted keys.",
                    Scope::Since(_) => return ("No key differs from that state.", String::new()),
                };
                let since = since(listed.since_ms, now);
                (text, format!("It has everything {since}."))
            }
            (None, _) => ("Reading the history…", String::new()),
        }
    }

    pub(super) fn draw_diff(&mut self, buffer: &mut Buffer, area: Rect) {
        let Some(change) = self.change().cloned() else {
            return;
        };
        let (event, width) = (&change.event, usize::from(area.width.saturating_sub(4)));
        let before = match &event.previous {
            Some(previous) => format!("   after {}", previous.revision),
            None => String::new(),
        };
        let user = change.user.as_ref();
        let user = user.map_or_else(String::new, |user| format!("   by {}", escape(user)));
        let diff = self.diff.as_ref().filter(|diff| diff.change == change);
        let mut lines = vec![
            Line::raw(format!("revision {}{before}", event.revision)),
            Line::raw(date_in_seconds(event.at_ms) + &user),
            Line::from(diff.map(|it| it.form(self.form).tabs()).unwrap_or_default()),
            Line::default(),
        ];
        if let Some(moved) = &change.moved {
            let other = format!("moved {}", other_name(&self.namespace, moved));
            lines.insert(2, Line::raw(text::cut(&other, width)));
        }
        match diff {
            Some(diff) => lines.extend(diff.rows(width)),
            None => lines.push(Line::styled("…", theme::DIM)),
        }
        let panel = Panel::new(text::key(&event.key, width));
        self.pane.draw(buffer, area, panel, &lines);
    }
}

/// Returns how far back a history reaches: "since 13:43:19 UTC".
fn since(since_ms: u64, now: u64) -> String {
    format!("since {} UTC", text::clock(since_ms, now))
}
