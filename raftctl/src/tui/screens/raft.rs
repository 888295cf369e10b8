//! Screen 3: elections, the growth of the log, the last log entries. Adjacent `expire` entries that have removed
//! no key share a row.

use bytes::Bytes;
use common::types::{Election, ElectionCause, LogLine};
use ratatui::{
    buffer::Buffer,
    layout::{Constraint, Layout, Rect},
    text::{Line, Span},
};

use super::{View, overview::draw_history};
use crate::tui::{
    Shared,
    bindings::{Binding, Run, keys},
    changes::expiries::Expiries,
    dialogs,
    monitor::Monitor,
    text::{self, escape, grouped, pad, size},
    theme,
    widgets::{
        Pane, Panel, message,
        table::{Cell, Column, Row, Table},
    },
};

pub(super) const KEYS: &[Binding] = keys! {
    "Enter" "open key"   ""  "open the key in the browser"   Run::Read(|it| it.open_entry());
    "T"     "transfer"   ""  "transfer leadership"           Run::Operate(dialogs::transfer);
};

const COLUMNS: &[Column] = &[
    Column::number("index", 11),
    Column::number("term", 4),
    Column::text("operation", 16),
    Column::name("namespace", 14).spare(1),
    Column::name("key", 8).grows(),
    Column::number("size", 8).spare(2),
];

#[derive(Default)]
pub(crate) struct Raft {
    table: Table,
    elections: Pane,
    /// The last entries, the newest first.
    pub(crate) log: Vec<LogLine>,
    pub(crate) expiries: Expiries,
    /// The member whose log that is.
    of: String,
}

impl Raft {
    /// Records the end of a member's log.
    pub(crate) fn on_log(&mut self, member: &str, mut log: Vec<LogLine>) {
        log.reverse();
        self.log = log;
        self.table.follows = true;
        member.clone_into(&mut self.of);
    }

    /// Returns namespace and key of the selected entry.
    pub(crate) fn key(&mut self, shared: &Shared) -> Option<(String, Bytes)> {
        let item = self.selected(shared)?.item;
        let (namespace, key) = self.place(&self.log[item]);
        Some((namespace?.to_owned(), key.cloned().unwrap_or_default()))
    }

    /// Returns the namespace and the first key of an entry.
    fn place<'a>(&'a self, entry: &'a LogLine) -> (Option<&'a str>, Option<&'a Bytes>) {
        match self.expiries.removed_by(entry) {
            Some((namespace, key)) => (Some(namespace), Some(key)),
            None => (entry.namespace.as_deref(), entry.key.as_ref()),
        }
    }

    /// Returns the entries in the row that begins at a position of the log.
    fn folded(&self, item: usize) -> &[LogLine] {
        let rest = &self.log[item..];
        let is_idle = |it: &&LogLine| it.term == rest[0].term && self.expiries.is_idle(it);
        &rest[..rest.iter().take_while(is_idle).count().max(1)]
    }

    fn cells(&self, row: &Row, shared: &Shared) -> Vec<Cell> {
        let entries = self.folded(row.item);
        let entry = &entries[0];
        let operation = match entries.len() {
            1 => entry.operation.clone(),
            count => format!("{} ×{count}", entry.operation),
        };
        let (key, style) = match self.expiries.is_idle(entry) {
            false => (row.name.as_str(), theme::PLAIN),
            true if shared.rights.cannot_read("", b"") => ("(none that you may read)", theme::DIM),
            true => ("(none expired)", theme::DIM),
        };
        let sizes = entries.iter().map(|it| it.size);
        vec![
            (entry.index.to_string(), style),
            (entry.term.to_string(), theme::DIM),
            (operation, style),
            (escape(self.place(entry).0.unwrap_or("")), theme::DIM),
            (key.to_owned(), style),
            (size(sizes.fold(0, u64::saturating_add)), theme::DIM),
        ]
    }
}

impl View for Raft {
    fn table(&mut self) -> &mut Table {
        &mut self.table
    }

    fn pane(&mut self) -> Option<&mut Pane> {
        Some(&mut self.elections)
    }

    fn rows(&self, _shared: &Shared) -> Vec<Row> {
        let (mut rows, mut item) = (Vec::new(), 0);
        while let Some(entry) = self.log.get(item) {
            let count = self.folded(item).len();
            let (namespace, key) = self.place(entry);
            // A folded row grows at its newer end.
            let oldest = self.log[item + count - 1].index;
            rows.push(Row {
                item,
                id: Bytes::copy_from_slice(&oldest.to_be_bytes()),
                name: key.map(escape).unwrap_or_default(),
                about: format!("{} {}", entry.operation, namespace.unwrap_or("")),
                ..Row::default()
            });
            item += count;
        }
        self.table.arrange(rows.into_iter())
    }

    fn draw(&mut self, buffer: &mut Buffer, area: Rect, shared: &Shared) {
        let monitor = shared.shown();

        // Choose the height of the upper row. It takes the whole area if it is zoomed, and is hidden in a short area.
        let elections = u16::try_from(monitor.elections.len()).unwrap_or(50).min(50) + 3;
        let upper = elections.clamp(7, (area.height / 3).max(7));
        let upper = match area.height {
            all if self.elections.is_zoomed() => all,
            ..14 => 0,
            _ => upper,
        };
        let [upper, log] =
            Layout::vertical([Constraint::Length(upper), Constraint::Fill(1)]).areas(area);

        // Draw the elections. A wide area also has room for the growth of the log.
        if upper.height > 0 {
            let chart = if area.width >= 100 {
                Constraint::Fill(5)
            } else {
                Constraint::Length(0)
            };
            let [left, right] = Layout::horizontal([Constraint::Fill(6), chart]).areas(upper);

            let panel = Panel::new("Elections").about("UTC");
            self.elections
                .draw(buffer, left, panel, &elections_of(monitor));

            if right.width > 0 {
                let panel = Panel::new("Log growth");
                draw_history(buffer, right, monitor, panel, |it| it.entries, " entries/s");
            }
        }

        let rows = self.rows(shared);
        let mut panel = Panel::new("Log").about(self.table.filter_text());
        if !self.of.is_empty() {
            panel = panel.about(format!("of {}", self.of));
        }
        let inner = panel.draw(buffer, log);

        if rows.is_empty() {
            let text = match self.log.is_empty() {
                true => "No entries yet.",
                false => "No entry matches.",
            };
            return message(buffer, inner, text, "");
        }

        // `cells` borrows all of `self`, so the table is moved out while it draws.
        let (mut table, focused) = (std::mem::take(&mut self.table), !self.elections.focused);
        let cells = |row: &Row| self.cells(row, shared);
        table.draw(buffer, inner, COLUMNS, &rows, focused, cells);
        self.table = table;
    }
}

/// Returns the elections as lines, the newest first.
fn elections_of(monitor: &Monitor) -> Vec<Line<'static>> {
    let name = |id: Option<u64>| {
        id.map_or_else(
            || "—".to_owned(),
            |id| monitor.shorten(&monitor.name(id), 12),
        )
    };
    let elections = || monitor.elections.values().rev();

    // Measure the columns: `cells` is the width of a name, and `times` is the width of a time.
    let names = elections().flat_map(|it| [name(it.from), name(Some(it.to))]);
    let cells = names
        .map(|name| text::width(&name))
        .max()
        .unwrap_or(2)
        .clamp(2, 12);
    let clock = |election: &Election| text::clock(election.at_ms, monitor.clock());
    let times = elections()
        .map(|election| clock(election).len())
        .max()
        .unwrap_or(8);

    let head = format!(
        "{:times$}  term  {}  leaderless  cause",
        "time",
        pad("leader", 2 * cells + 3)
    );
    let mut lines = vec![Line::styled(head, theme::DIM)];

    for (at, election) in elections().enumerate() {
        let cause = match election.cause {
            ElectionCause::First => "first seen",
            ElectionCause::ProcessEnded => "process ended",
            ElectionCause::HandedOver => "transferred",
            ElectionCause::Silence => "leader silent",
        };
        let leaderless = match election.leaderless.as_millis() {
            0 => "-".to_owned(),
            millis => format!("{} ms", grouped(u64::try_from(millis).unwrap_or(u64::MAX))),
        };

        let from = pad(&name(election.from), cells);
        let to = pad(&name(Some(election.to)), cells);
        let leads = at == 0 && monitor.failing.is_none();
        let style = if leads { theme::LEADER } else { theme::PLAIN };

        lines.push(Line::from(vec![
            Span::styled(format!("{:times$}", clock(election)), theme::DIM),
            Span::raw(format!("  {:>4}  ", election.term)),
            Span::styled(format!("{from} → {to}"), style),
            Span::raw(format!("  {leaderless:>10}  {cause}")),
        ]));
    }

    lines
}
