//! Screen 1: members, load, leaders, events. On a short terminal, the events are hidden last.

use common::types::{NodeId, OperationKind};
use ratatui::{
    buffer::Buffer,
    layout::{Constraint, Layout, Rect},
    style::Style,
    text::{Line, Span},
};

use super::{View, members};
use crate::tui::{
    Shared,
    bindings::{Binding, Run, keys},
    dialogs,
    events::{self, Event},
    monitor::{Monitor, Sample, Survey},
    text::{self, latency},
    theme,
    widgets::{
        Panel, chart, inset, message, put,
        table::{Row, Table},
    },
};

pub(super) const KEYS: &[Binding] = keys! {
    "Enter"  "open"       ""                "show the member in full"       Run::View(|it| it.open_member());
    "T"      "transfer"   ""                "transfer leadership"           Run::Change(dialogs::transfer);
    "a"      "add member" ""                "add a member"                  Run::Change(dialogs::add_member);
    "p"      "promote"    "promote member"  "make the learner a voter"      Run::Change(dialogs::promote_member);
    "Ctrl-d" "remove"     "remove member"   "remove the member"             Run::Change(dialogs::remove_member);
};

/// The minimum width for three charts.
const WIDE: u16 = 100;

#[derive(Default)]
pub(crate) struct Overview {
    pub(crate) table: Table,
}

impl View for Overview {
    fn table(&mut self) -> &mut Table {
        &mut self.table
    }

    fn rows(&self, shared: &Shared) -> Vec<Row> {
        members::rows(&self.table, shared.shown())
    }

    fn draw(&mut self, buffer: &mut Buffer, area: Rect, shared: &Shared) {
        let monitor = shared.shown();
        let count = monitor
            .survey
            .as_ref()
            .map_or(1, |survey| survey.members.len());
        let count = u16::try_from(count).unwrap_or(u16::MAX).clamp(1, 50);
        if area.width < 60 || area.height < 12 {
            let members = (count + 1).min(4.max(area.height / 2));
            let heights = [Constraint::Length(members), Constraint::Fill(1)];
            let [members, events] = Layout::vertical(heights).spacing(1).areas(area);
            members::table(&mut self.table, buffer, members, monitor, true);
            return draw_events(buffer, inset(events, 1), monitor);
        }
        let members = (count + 3).min((area.height / 2).max(5));
        let left = area.height - members;
        let charts = match left {
            0..8 => 0,
            40.. => 8,
            _ => 6,
        };
        let leaders = if left - charts >= 12 { 4 } else { 0 };
        let heights = [members, charts, leaders].map(Constraint::Length);
        let [members, charts, leaders, events] =
            Layout::vertical([heights[0], heights[1], heights[2], Constraint::Fill(1)]).areas(area);
        let members = members::panel(&self.table).draw(buffer, members);
        members::table(&mut self.table, buffer, members, monitor, true);
        if charts.height > 0 {
            draw_charts(buffer, charts, monitor);
        }
        if leaders.height > 0 {
            let inner = Panel::new("Leaders").draw(buffer, leaders);
            draw_leaders(buffer, inset(inner, 1), monitor);
        }
        let inner = Panel::new("Events").about("UTC").draw(buffer, events);
        draw_events(buffer, inset(inner, 1), monitor);
    }
}

fn draw_charts(buffer: &mut Buffer, area: Rect, monitor: &Monitor) {
    if area.width < WIDE {
        let last = monitor
            .samples
            .back()
            .map(|it| it.latency(OperationKind::Put));
        let [p50, p99] = last.unwrap_or_default().map(latency);
        let panel = Panel::new("Writes").about(format!("p50 {p50}  p99 {p99}"));
        return draw_history(buffer, area, monitor, panel, |it| it.writes, "/s");
    }
    let widths = [7, 7, 10].map(Constraint::Fill);
    let [writes, reads, latencies] = Layout::horizontal(widths).areas(area);
    draw_history(
        buffer,
        writes,
        monitor,
        Panel::new("Writes"),
        |it| it.writes,
        "/s",
    );
    draw_history(
        buffer,
        reads,
        monitor,
        Panel::new("Reads"),
        |it| it.reads,
        "/s",
    );
    let inner = inset(Panel::new("Latency").draw(buffer, latencies), 1);
    let halves = Layout::vertical([Constraint::Fill(1); 2]).areas::<2>(inner);
    for (area, kind) in halves
        .into_iter()
        .zip([OperationKind::Put, OperationKind::Get])
    {
        let last = monitor.samples.back().map(|sample| sample.latency(kind));
        let [p50, p99] = last.unwrap_or_default().map(latency);
        let text = format!("{}   p50 {p50:>6}   p99 {p99:>6}  ", kind.as_str());
        let [figures, graph] =
            Layout::horizontal([Constraint::Length(34), Constraint::Fill(1)]).areas(area);
        put(
            buffer,
            figures,
            usize::from(area.height.saturating_sub(1)),
            text,
        );
        let millis =
            |sample: &Sample| sample.latency(kind)[1].unwrap_or_default().as_secs_f64() * 1e3;
        let values: Vec<f64> = monitor.samples.iter().map(millis).collect();
        chart::area(buffer, graph, &values, style(monitor));
    }
}

fn style(monitor: &Monitor) -> Style {
    if monitor.silent.is_some() {
        theme::DIM
    } else {
        theme::CHART
    }
}

/// Draws values over time in a panel, with the newest and the highest one.
pub(super) fn draw_history(
    buffer: &mut Buffer,
    area: Rect,
    monitor: &Monitor,
    panel: Panel,
    value: fn(&Sample) -> f64,
    unit: &str,
) {
    let width = usize::from(area.width.saturating_sub(4));
    let hidden = monitor.samples.len().saturating_sub(width);
    let values: Vec<f64> = monitor.samples.iter().skip(hidden).map(value).collect();
    let peak = values.iter().copied().fold(0.0, f64::max);
    let now = values.last().copied().unwrap_or(0.0);
    let panel = panel
        .right(format!("{}{unit}", text::rate(now)), theme::BOLD)
        .bottom(
            format!("{} s", values.len()),
            format!("peak {}{unit}", text::rate(peak)),
        );
    let inner = inset(panel.draw(buffer, area), 1);
    chart::area(buffer, inner, &values, style(monitor));
}

/// Draws the leaders over time.
fn draw_leaders(buffer: &mut Buffer, area: Rect, monitor: &Monitor) {
    const FILLS: [&str; 5] = ["█", "▓", "▒", "░", "▚"];
    let members = monitor.survey.iter().flat_map(Survey::membership);
    let mut ids: Vec<NodeId> = members.map(|seen| seen.member.id).collect();
    ids.extend(monitor.elections.values().map(|election| election.to));
    ids.sort_unstable();
    ids.dedup();
    let mut parts: Vec<chart::Part> = Vec::new();
    for election in monitor.elections.values() {
        let label = monitor.name(election.to);
        if parts.last().is_some_and(|last| last.label == label) {
            continue;
        }
        let at = ids.iter().position(|id| *id == election.to).unwrap_or(0);
        // The clocks of members differ.
        let earliest = parts.last().map_or(0, |last| last.since);
        parts.push(chart::Part {
            label,
            since: election.at_ms.max(earliest),
            fill: FILLS[at % FILLS.len()],
            style: theme::CHART,
        });
    }
    match monitor.electing {
        Some(since) => {
            let ago = u64::try_from(monitor.since(since).as_millis()).unwrap_or(u64::MAX);
            parts.push(chart::Part {
                label: String::new(),
                since: monitor.clock().saturating_sub(ago),
                fill: "·",
                style: theme::WARNING,
            });
        }
        None => {
            if let Some(last) = parts.last_mut() {
                last.style = theme::LEADER;
            }
        }
    }
    if parts.is_empty() {
        return message(buffer, area, "No leader yet.", "");
    }
    chart::timeline(buffer, area, &parts, monitor.clock());
}

/// Draws the last events, the newest at the bottom.
fn draw_events(buffer: &mut Buffer, area: Rect, monitor: &Monitor) {
    let elections = monitor.elections.values().rev().take(area.height.into());
    let elections = elections.map(|election| events::of_election(monitor, election));
    let mut events: Vec<Event> = monitor.events.iter().cloned().chain(elections).collect();
    events.sort_by_key(|event| event.at);
    let hidden = events.len().saturating_sub(area.height.into());
    for (row, event) in events[hidden..].iter().enumerate() {
        let needs_attention = [theme::BAD, theme::WARNING].contains(&event.style);
        let mark = if needs_attention { "!" } else { " " };
        let time = text::clock(event.at, monitor.clock());
        let text = format!(" {mark} {}", event.text);
        let spans = [
            Span::styled(time, theme::DIM),
            Span::styled(text, event.style),
        ];
        put(buffer, area, row, Line::from_iter(spans));
    }
}
