//! Screen 1: members, changed keys, load, capacity, leaders, events. On a short terminal, the events are hidden last.

use std::time::Instant;

use common::types::{NodeId, OperationKind};
use ratatui::{
    buffer::Buffer,
    layout::{Constraint, Layout, Rect},
    text::{Line, Span},
};

use super::{Screen, View, changed::ChangedKeys, members, namespaces::Namespaces, usage};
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
    "c"      "keys"       "changed keys"    "select a changed key"          Run::Read(|it| it.show_screen(Screen::ChangedKeys));
    "T"      "transfer"   ""                "transfer leadership"           Run::Operate(dialogs::transfer);
    "a"      "add member" ""                "add a member"                  Run::Operate(dialogs::add_member);
    "p"      "promote"    "promote member"  "make the learner a voter"      Run::Operate(dialogs::promote_member);
    "Ctrl-d" "remove"     "remove member"   "remove the member"             Run::Operate(dialogs::remove_member);
};

/// The minimum width for all panels.
const WIDE: u16 = 100;

/// The minimum height of a chart.
const CHART: u16 = 4;

/// The minimum height of the changed keys.
const CHANGED: u16 = 6;

/// The height of the leaders.
const LEADERS: u16 = 4;

const HALVES: [Constraint; 2] = [Constraint::Fill(1); 2];

#[derive(Default)]
pub(crate) struct Overview {
    pub(crate) table: Table,
    pub(crate) changed: ChangedKeys,
    busiest: Vec<(String, usage::Load)>,
    /// The list of namespaces and the sample that `busiest` comes from.
    ranked: (u64, Option<Instant>),
}

impl Overview {
    /// Finds the busiest namespaces for the next frame. Sorting thousands of them takes too long for every frame.
    pub(crate) fn rank(&mut self, namespaces: &Namespaces, monitor: &Monitor) {
        let sources = (namespaces.lists, monitor.sampled);
        if std::mem::replace(&mut self.ranked, sources) != sources {
            let listed = namespaces.listed.as_deref().unwrap_or_default();
            self.busiest = usage::busiest(listed, monitor);
        }
    }

    /// Draws the namespaces, the capacity and the leaders at the bottom, as far as they fit. Returns the rest.
    fn draw_details(
        &self,
        buffer: &mut Buffer,
        area: Rect,
        monitor: &Monitor,
        members: u16,
    ) -> Rect {
        let free = area.height.saturating_sub(2 * CHART);
        let lists = members.max(height(self.busiest.len() + 3).min(area.height / 4));
        let lists = if area.width >= WIDE && free >= lists {
            lists
        } else {
            0
        };
        let leaders = if free >= lists.max(CHART) + LEADERS {
            LEADERS
        } else {
            0
        };
        let heights = [area.height - lists - leaders, lists, leaders];
        let [rest, lists, leaders] = Layout::vertical(heights.map(Constraint::Length)).areas(area);
        if lists.height > 0 {
            let [busiest, capacity] = Layout::horizontal(HALVES).areas(lists);
            usage::draw_busiest(buffer, busiest, &self.busiest, monitor);
            usage::draw_capacity(buffer, capacity, monitor);
        }
        if leaders.height > 0 {
            let inner = Panel::new("Leaders").draw(buffer, leaders);
            draw_leaders(buffer, inset(inner, 1), monitor);
        }
        rest
    }

    /// Draws the changed keys and the load. On a narrow terminal, the keys get the whole width and most rows.
    fn draw_activity(&self, buffer: &mut Buffer, area: Rect, shared: &Shared) {
        let monitor = shared.shown();
        let keys = Some(&self.changed).filter(|_| !shared.rights.reads_nothing(None));
        if area.width >= WIDE {
            let [left, right] = Layout::horizontal(HALVES).areas(area);
            let charts = match keys {
                Some(keys) => {
                    keys.draw_panel(buffer, left, shared);
                    Layout::vertical(HALVES).areas(right)
                }
                None => [left, right],
            };
            return draw_charts(buffer, charts, monitor);
        }
        let load = match keys {
            None => area.height,
            Some(_) if area.height < CHANGED + CHART => 0,
            Some(_) => CHART.max(area.height / 3),
        };
        let heights = [area.height - load, load].map(Constraint::Length);
        let [upper, load] = Layout::vertical(heights).areas(area);
        if let Some(keys) = keys {
            keys.draw_panel(buffer, upper, shared);
        }
        if load.height > 0 {
            let [writes, busiest] = Layout::horizontal(HALVES).areas(load);
            let [_, p99] = last_latency(monitor, OperationKind::Put);
            let panel = Panel::new("Writes").about(format!("p99 {p99}"));
            draw_history(buffer, writes, monitor, panel, |it| it.writes, "/s");
            usage::draw_busiest(buffer, busiest, &self.busiest, monitor);
        }
    }
}

fn height(rows: usize) -> u16 {
    u16::try_from(rows).unwrap_or(u16::MAX)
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
        let Some(survey) = &monitor.survey else {
            return members::draw_absence(buffer, area, monitor);
        };
        let count = height(survey.members.len()).clamp(1, 50);
        if area.width < 60 || area.height < 12 {
            let members = (count + 1).min(4.max(area.height / 2));
            let heights = [Constraint::Length(members), Constraint::Fill(1)];
            let [members, events] = Layout::vertical(heights).spacing(1).areas(area);
            members::table(&mut self.table, buffer, members, monitor, true);
            return draw_events(buffer, inset(events, 1), monitor);
        }
        let members = (count + 3).min((area.height / 2).max(5));
        let left = area.height - members;
        let events = height(monitor.events.len() + monitor.elections.len() + 2);
        let events = match left.saturating_sub(CHANGED) {
            ..3 => left,
            free => events.clamp(3, free.min((left / 4).max(5))),
        };
        let heights = [members, left - events, events].map(Constraint::Length);
        let [members, middle, events] = Layout::vertical(heights).areas(area);
        let inner = members::panel(&self.table).draw(buffer, members);
        members::table(&mut self.table, buffer, inner, monitor, true);
        if middle.height > 0 {
            let rest = self.draw_details(buffer, middle, monitor, members.height);
            self.draw_activity(buffer, rest, shared);
        }
        let inner = Panel::new("Events").about("UTC").draw(buffer, events);
        draw_events(buffer, inset(inner, 1), monitor);
    }
}

/// Returns the median and the 99th percentile of the last second.
fn last_latency(monitor: &Monitor, kind: OperationKind) -> [String; 2] {
    let last = monitor.samples.back().map(|it| it.latency(kind));
    last.unwrap_or_default().map(latency)
}

/// Draws the rates of writes and reads. A high area has their latencies below them.
fn draw_charts(buffer: &mut Buffer, areas: [Rect; 2], monitor: &Monitor) {
    let has_latencies = areas.iter().all(|area| area.height >= 5 * CHART / 2);
    let charts = [
        ("Writes", "Put latency", OperationKind::Put),
        ("Reads", "Get latency", OperationKind::Get),
    ];
    for (area, (title, lower_title, kind)) in areas.into_iter().zip(charts) {
        let [p50, p99] = last_latency(monitor, kind);
        let rate = |it: &Sample| if kind.is_write() { it.writes } else { it.reads };
        let panel = Panel::new(title).about(format!("p50 {p50}  p99 {p99}"));
        if !has_latencies {
            draw_history(buffer, area, monitor, panel, rate, "/s");
            continue;
        }
        let [upper, lower] = Layout::vertical([3, 2].map(Constraint::Fill)).areas(area);
        draw_history(buffer, upper, monitor, panel, rate, "/s");
        let millis = |it: &Sample| it.latency(kind)[1].map(|it| it.as_secs_f64() * 1e3);
        let panel = Panel::new(lower_title).about("p99");
        draw_history(buffer, lower, monitor, panel, millis, " ms");
    }
}

/// Draws values over time in a panel, with the newest and the highest one. A second without requests has no latency.
pub(super) fn draw_history<V: Into<Option<f64>>>(
    buffer: &mut Buffer,
    area: Rect,
    monitor: &Monitor,
    panel: Panel,
    value: impl Fn(&Sample) -> V,
    unit: &str,
) {
    let width = usize::from(area.width.saturating_sub(4));
    let hidden = monitor.samples.len().saturating_sub(width);
    let shown = monitor.samples.iter().skip(hidden);
    let values: Vec<f64> = shown.map(|it| value(it).into().unwrap_or(0.0)).collect();
    let peak = values.iter().copied().fold(0.0, f64::max);
    let now = monitor
        .samples
        .back()
        .map_or(Some(0.0), |it| value(it).into());
    let now = now.map_or("-".to_owned(), |it| format!("{}{unit}", text::rate(it)));
    let panel = panel.right(now, theme::BOLD).bottom(
        format!("{} s", values.len()),
        format!("peak {}{unit}", text::rate(peak)),
    );
    let inner = inset(panel.draw(buffer, area), 1);
    let style = monitor.silent.as_ref().map_or(theme::CHART, |_| theme::DIM);
    chart::area(buffer, inner, &values, style);
}

/// Draws the leaders over time.
fn draw_leaders(buffer: &mut Buffer, area: Rect, monitor: &Monitor) {
    const FILLS: [&str; 5] = ["█", "▓", "▒", "░", "▚"];

    // A leader's position in `ids` chooses its fill. The list includes leaders that are no longer members.
    let members = monitor.survey.iter().flat_map(Survey::membership);
    let mut ids: Vec<NodeId> = members.map(|seen| seen.member.id).collect();
    ids.extend(monitor.elections.values().map(|election| election.to));
    ids.sort_unstable();
    ids.dedup();

    // Each election starts a part of the timeline, unless the label stays the same.
    let mut parts: Vec<chart::Part> = Vec::new();
    for election in monitor.elections.values() {
        let label = monitor.shorten(&monitor.name(election.to), 24);
        if parts.last().is_some_and(|last| last.label == label) {
            continue;
        }

        let at = ids.iter().position(|id| *id == election.to).unwrap_or(0);

        // The clocks of members differ, so keep a part from starting before the previous one.
        let earliest = parts.last().map_or(0, |last| last.since);
        parts.push(chart::Part {
            label,
            since: election.at_ms.max(earliest),
            fill: FILLS[at % FILLS.len()],
            style: theme::CHART,
        });
    }

    // End the timeline with the current failure. If there is none, highlight the last leader.
    match monitor.failing {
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
