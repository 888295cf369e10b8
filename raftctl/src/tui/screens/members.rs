//! Screen 2: one member in full, beside the list of all.

use bytes::Bytes;
use common::types::{Formats, MemberStatus, Role, TransferDirection};
use ratatui::{
    buffer::Buffer,
    layout::{Constraint, Layout, Rect},
    style::Style,
    text::{Line, Span},
};

use super::{
    View,
    usage::{self, Share},
};
use crate::{
    output,
    tui::{
        Shared,
        bindings::{Binding, Run, keys},
        dialogs,
        monitor::{Health, MemberReport, Monitor, Survey, label},
        text::{self, grouped, latency, rounded, size},
        theme, trouble,
        widgets::{
            Pane, Panel, message, side_by_side,
            table::{Cell, Column, Row, Table},
        },
    },
};

pub(super) const KEYS: &[Binding] = keys! {
    "Enter"  "details"    ""                "scroll the details"            Run::View(|it| it.next_pane(1));
    "T"      "transfer"   ""                "transfer leadership"           Run::Operate(dialogs::transfer);
    "a"      "add member" ""                "add a member"                  Run::Operate(dialogs::add_member);
    "p"      "promote"    "promote member"  "make the learner a voter"      Run::Operate(dialogs::promote_member);
    "Ctrl-d" "remove"     "remove member"   "remove the member"             Run::Operate(dialogs::remove_member);
};

/// The cells for a name, on a narrow and on a wide terminal.
const SHORT_NAME: u16 = 12;
const LONG_NAME: u16 = 32;

/// Returns the columns of the table of members. A symbol precedes the name.
const fn columns(name: u16) -> [Column; 12] {
    [
        Column::text("  name", name + 2).sorts(),
        Column::text("role", 11).sorts(),
        Column::number("term", 4).spare(3),
        Column::number("last log", 11).spare(4).sorts(),
        Column::number("applied", 11).spare(6).sorts(),
        Column::number("lag", 10).spare(2).sorts(),
        Column::number("rtt", 6).spare(5).sorts(),
        Column::number("fsync p99", 9).spare(7).sorts(),
        Column::text("store", 7).spare(9),
        Column::number("memory", 8).spare(1).sorts(),
        Column::number("disk", 6).spare(1).sorts(),
        Column::number("up", 7).spare(8).sorts(),
    ]
}

#[derive(Default)]
pub(crate) struct Members {
    pub(crate) table: Table,
    details: Pane,
}

impl View for Members {
    fn table(&mut self) -> &mut Table {
        &mut self.table
    }

    fn pane(&mut self) -> Option<&mut Pane> {
        Some(&mut self.details)
    }

    fn rows(&self, shared: &Shared) -> Vec<Row> {
        rows(&self.table, shared.shown())
    }

    fn draw(&mut self, buffer: &mut Buffer, area: Rect, shared: &Shared) {
        let monitor = shared.shown();
        if monitor.survey.is_none() {
            let inner = panel(&self.table).draw(buffer, area);
            return draw_absence(buffer, inner, monitor);
        }

        // The list is hidden while the details are zoomed. It is beside them on a wide terminal, and above them on a
        // narrow one.
        let rows = self.rows(shared);
        let count = u16::try_from(rows.len()).unwrap_or(u16::MAX).clamp(1, 50);
        let layout = if self.details.is_zoomed() {
            Layout::vertical([Constraint::Length(0), Constraint::Fill(1)])
        } else if area.width >= 80 {
            let width = (area.width / 4).clamp(31, 36);
            Layout::horizontal([Constraint::Length(width), Constraint::Fill(1)])
        } else {
            let height = (count + 3).min(area.height / 2);
            Layout::vertical([Constraint::Length(height), Constraint::Fill(1)])
        };
        let [list, details] = layout.areas(area);

        let list = panel(&self.table).draw(buffer, list);
        let focused = !self.details.focused;
        table(&mut self.table, buffer, list, monitor, focused);

        let selected = self.table.selected(&rows).map(|row| row.item);
        let (Some(survey), Some(selected)) = (&monitor.survey, selected) else {
            Panel::new("Member").draw(buffer, details);
            return;
        };
        let seen = &survey.members[selected];
        let panel =
            Panel::new(monitor.shorten(label(&seen.member), usize::from(details.width / 2)))
                .about(role(monitor, survey, seen).0);

        // The details take two columns if there is room.
        let cells = usize::from(details.width).saturating_sub(4);
        let lines = match cells {
            78.. => {
                let half = (cells - 3) / 2;
                side_by_side(self::details(monitor, survey, seen, half), half)
            }
            _ => self::details(monitor, survey, seen, cells).concat(),
        };
        self.details.draw(buffer, details, panel, &lines);
    }
}

/// Lists the members. Without another order they are sorted by id.
pub(super) fn rows(table: &Table, monitor: &Monitor) -> Vec<Row> {
    let members = monitor.survey.iter().flat_map(|survey| &survey.members);
    table.arrange(members.enumerate().map(|(item, seen)| {
        let status = monitor.status(seen);
        let probe = monitor.probe(seen.member.id);

        // `order` is the value by which the chosen column sorts. The cases are indexes into `columns`. An unknown value
        // counts as the largest.
        let number = |number: &dyn Fn(&MemberStatus) -> u64| status.map_or(u64::MAX, number);
        let micros =
            |time: std::time::Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let order = match table.column {
            1 => match (seen.leads(), seen.is_up(), seen.member.voter) {
                (true, ..) => 0,
                (_, true, true) => 1,
                (_, true, false) => 2,
                _ => 3,
            },
            3 => number(&|status| status.last_log),
            4 => number(&|status| status.applied),
            5 => seen.entries_behind.unwrap_or(u64::MAX),
            6 => probe
                .and_then(|probe| probe.round_trip)
                .map_or(u64::MAX, micros),
            7 => number(&|status| micros(status.fsync_p99)),
            9 => Share::memory(seen).map_or(u64::MAX, |it| it.percent),
            10 => Share::disk(seen).map_or(u64::MAX, |it| it.percent),
            11 => number(&|status| status.uptime.as_secs()),
            _ => 0,
        };

        // The filter matches the current role. `status` may be the last one of a member that is down.
        let role = seen.status().map_or("down", |status| status.role.as_str());
        Row {
            item,
            // Several nodes may have the id 0, so the address identifies their rows.
            id: match seen.member.id {
                0 => Bytes::copy_from_slice(seen.member.client_address.as_bytes()),
                id => Bytes::copy_from_slice(&id.to_be_bytes()),
            },
            name: label(&seen.member).to_owned(),
            about: format!("{} {role}", seen.member.client_address),
            order: (order, String::new()),
        }
    }))
}

/// Returns the panel around the table of members.
pub(super) fn panel(table: &Table) -> Panel {
    Panel::new("Members").about(table.filter_text())
}

/// Draws the members.
pub(super) fn table(
    table: &mut Table,
    buffer: &mut Buffer,
    area: Rect,
    monitor: &Monitor,
    focused: bool,
) {
    let rows = rows(table, monitor);
    match &monitor.survey {
        Some(_) if rows.is_empty() => message(buffer, area, "No member matches.", ""),
        Some(survey) => {
            let (name, columns) = match area.width {
                140.. => (LONG_NAME, &const { columns(LONG_NAME) }),
                _ => (SHORT_NAME, &const { columns(SHORT_NAME) }),
            };
            let cells = |row: &Row| {
                let name = monitor.shorten(&row.name, name.into());
                cells(monitor, survey, &survey.members[row.item], &name)
            };
            table.draw(buffer, area, columns, &rows, focused, cells);
        }
        None => draw_absence(buffer, area, monitor),
    }
}

/// Explains why no member is known, and how to start one.
pub(super) fn draw_absence(buffer: &mut Buffer, area: Rect, monitor: &Monitor) {
    match trouble::silence(monitor) {
        Some(it) => message(
            buffer,
            area,
            &it.problem.message,
            &it.problem.remedy.unwrap_or_default(),
        ),
        None => message(buffer, area, "Waiting for the first reply…", ""),
    }
}

fn cells(monitor: &Monitor, survey: &Survey, seen: &MemberReport, name: &str) -> Vec<Cell> {
    let down = seen.health == Health::Unreachable;

    // The last values of a member that is down stay, dimmed. `cell` shows such a value, and `live` shows one that only
    // makes sense while the member is up.
    let plain = theme::dim_if(down);
    let status = monitor.status(seen);
    let cell = |text: &dyn Fn(&MemberStatus) -> String| match status {
        Some(status) => (text(status), plain),
        None => ("-".to_owned(), theme::DIM),
    };
    let live = |text: &dyn Fn(&MemberStatus) -> String| match status {
        Some(status) if plain == theme::PLAIN => (text(status), plain),
        _ => ("-".to_owned(), theme::DIM),
    };

    let (mark, style) = mark(seen);
    let (word, word_style) = role(monitor, survey, seen);
    let trip = monitor
        .probe(seen.member.id)
        .and_then(|probe| probe.round_trip);
    vec![
        (format!("{mark} {name}"), style),
        (word, word_style),
        cell(&|status| status.term.to_string()),
        cell(&|status| status.last_log.to_string()),
        cell(&|status| status.applied.to_string()),
        (lag(seen), plain),
        live(&|_| latency(trip)),
        cell(&|status| latency(Some(status.fsync_p99).filter(|time| !time.is_zero()))),
        cell(&|status| status.store.clone()),
        usage::cell(Share::memory(seen)),
        usage::cell(Share::disk(seen)),
        live(&|status| rounded(status.uptime)),
    ]
}

/// Returns the symbol of a member. The word beside it says the same.
fn mark(seen: &MemberReport) -> (&'static str, Style) {
    use Health::{Forming, Removed, Starting, Stopping, Unreachable, Waiting};
    match (seen.health, seen.status().map(|status| status.role)) {
        (Unreachable, _) => ("✗", theme::BAD),
        (Forming | Starting | Stopping | Waiting | Removed, _) => ("?", theme::WARNING),
        (_, Some(Role::Leader)) => ("★", theme::LEADER),
        (_, Some(Role::Candidate)) => ("?", theme::WARNING),
        _ if seen.member.voter => ("●", theme::PLAIN),
        _ => ("◌", theme::PLAIN),
    }
}

/// Returns the role of a member, or its problem.
fn role(monitor: &Monitor, survey: &Survey, seen: &MemberReport) -> (String, Style) {
    let role = seen.status().map(|status| status.role);
    let leader = survey.leader.as_ref().map(|leader| leader.id);
    let word = seen.role().unwrap_or(seen.kind().as_str());
    let percent = seen.catch_up.and_then(|way| way.percent());
    match (seen.health, percent) {
        // It is cut off from the others and does not know about the new leader yet.
        _ if role == Some(Role::Leader) && leader != Some(seen.member.id) => {
            ("old leader".to_owned(), theme::WARNING)
        }
        _ if seen.leads() && !survey.has_quorum() => ("no quorum".to_owned(), theme::BAD),
        (Health::Ok, _) if seen.leads() => (word.to_owned(), theme::LEADER),
        (Health::Ok, _) => (word.to_owned(), theme::PLAIN),
        (Health::Unreachable, _) if survey.differs(seen.member.id) => {
            ("differs".to_owned(), theme::BAD)
        }
        (Health::Unreachable, _) => {
            let probe = monitor.probe(seen.member.id);
            let probe = probe.or_else(|| monitor.probes.get(&seen.member.client_address));
            let since = probe.and_then(|probe| probe.down_since);
            let down = since.map(|since| format!("down {}", rounded(monitor.since(since))));
            (down.unwrap_or_else(|| "no reply".to_owned()), theme::BAD)
        }
        (Health::Joining, Some(percent)) => (format!("joining {percent}%"), theme::WARNING),
        (Health::CatchingUp, Some(percent)) => (format!("behind {percent}%"), theme::WARNING),
        (Health::Alarm, _) => (format!("{word} !"), theme::WARNING),
        (health, _) => (health.words().to_owned(), theme::WARNING),
    }
}

/// Returns how far a member is behind: `412 · 12 ms`, without the time if there is no room.
fn lag(seen: &MemberReport) -> String {
    let entries = seen
        .entries_behind
        .filter(|_| !seen.leads() && seen.is_up());
    let Some(entries) = entries else {
        return "-".to_owned();
    };
    let count = match entries {
        10_000.. => text::rate(entries as f64),
        _ => grouped(entries),
    };
    let time = seen
        .time_behind
        .filter(|time| entries > 0 && time.as_millis() > 0);
    let whole = time.map(|time| format!("{count} · {}", text::span(time)));
    whole
        .filter(|text| text::width(text) <= 10)
        .unwrap_or(count)
}

/// Breaks a line of a record. Its value stays in its column.
fn wrap_value(field: &str, cells: usize) -> Vec<Line<'static>> {
    let value = field
        .split_once("  ")
        .map_or(field, |(_, value)| value.trim_start());
    let mut name = &field[..field.len() - value.len()];
    let indent = text::width(name);
    let parts = text::wrap(value, cells.saturating_sub(indent)).into_iter();
    parts
        .map(|part| Line::raw(text::pad(std::mem::take(&mut name), indent) + &part))
        .collect()
}

/// Returns everything about a member, in blocks. If it is down, most of it is from its last status.
fn details(
    monitor: &Monitor,
    survey: &Survey,
    seen: &MemberReport,
    cells: usize,
) -> Vec<Vec<Line<'static>>> {
    // Style the spans, because the style of a whole line would also cover the block beside it.
    let wrap = |text: &str, style: Style| {
        let lines = text.lines().flat_map(|line| text::wrap(line, cells));
        lines
            .map(|line| Line::from(Span::styled(line, style)))
            .collect::<Vec<_>>()
    };
    let block = |title: &str, lines: Vec<Line<'static>>| {
        let title = Line::from(Span::styled(title.to_owned(), theme::BOLD));
        [vec![title], lines, vec![Line::default()]].concat()
    };

    let mut blocks = Vec::new();

    // The first block has the problems and notices of the member, and the state of an upgrade.
    let mut attention = Vec::new();
    let findings = survey.findings().into_iter();
    let own = findings.filter(|it| it.member == Some(seen.member.id));
    for finding in own.chain(survey.upgrade().finding()) {
        attention.extend(wrap(
            &finding.problem.message,
            trouble::style(finding.problem.severity),
        ));
        attention.extend(wrap(
            &finding.problem.remedy.unwrap_or_default(),
            theme::DIM,
        ));
    }
    for notice in seen.status().iter().flat_map(|status| &status.notices) {
        attention.extend(wrap(notice, theme::PLAIN));
    }
    if !attention.is_empty() {
        blocks.push(block("Attention", attention));
    }

    // The second block has the fields of the member. `last` is its report with the last known status, so that a member
    // that is down still has them.
    let probe = monitor.probe(seen.member.id);
    let status = monitor.status(seen);
    let last = MemberReport {
        answer: status.cloned().map_or_else(|| seen.answer.clone(), Ok),
        ..seen.clone()
    };
    let leader = status.and_then(|status| status.leader);
    let formats = status.map(|status| {
        let Formats {
            data_directory,
            protocol,
            peer_protocol,
            command,
            snapshot,
        } = status.formats;
        format!(
            "directory {data_directory}, client {protocol}, peer {peer_protocol}, command {command}, \
             snapshot {snapshot}"
        )
    });
    let is_down = seen.health == Health::Unreachable;
    let replied = probe.and_then(|probe| probe.replied).filter(|_| is_down);

    let mut record = last
        .record()
        .table(
            "feature level",
            seen.details
                .as_ref()
                .map(|it| format!("{}, supports {}", it.level, it.supported_level)),
        )
        .table("formats", formats)
        .table("leader", leader.map(|leader| monitor.name(leader)))
        .table(
            "last reply",
            replied.map(|at| format!("{} ago", rounded(monitor.since(at)))),
        )
        .table(
            "round trip",
            latency(probe.and_then(|probe| probe.round_trip)),
        )
        .table(
            "quorum heard",
            latency(status.and_then(|status| status.since_quorum)),
        );

    for transfer in status.iter().flat_map(|status| &status.transfers) {
        let way = match transfer.direction {
            TransferDirection::Sending => "snapshot to",
            TransferDirection::Receiving => "snapshot from",
        };
        let total = transfer.total.map(|total| format!(" of {}", size(total)));
        let (peer, sent) = (monitor.name(transfer.peer), size(transfer.bytes));
        record = record.table(way, format!("{peer} {sent}{}", total.unwrap_or_default()));
    }

    let fields = record.lines(output::Style::PLAIN);
    let fields = fields.lines().flat_map(|field| wrap_value(field, cells));
    blocks.push(block("Member", fields.collect()));

    // The third block has the rate and the latency of each kind of operation.
    let operations = probe.iter().flat_map(|probe| &probe.rates.operations);
    let operations = operations.map(|(kind, rate, done)| {
        let rate = format!("{}/s", text::rate(*rate));
        let [p50, p99] = [0.5, 0.99].map(|part| latency(done.quantile(part)));
        Line::raw(format!("{:12}{rate:>9}{p50:>9}{p99:>9}", kind.as_str()))
    });
    let title = format!("{:12}{:>9}{:>9}{:>9}", "Operations", "rate", "p50", "p99");
    blocks.push(block(&title, operations.collect()));

    blocks
}
