//! Two panels of the overview: the memory and disk of the members, and the busiest namespaces.

use std::collections::BTreeMap;

use common::types::NamespaceInfo;
use ratatui::{
    buffer::Buffer,
    layout::{Constraint, Layout, Rect},
    style::Style,
    text::{Line, Span},
};

use crate::{
    cluster::used_percent,
    tui::{
        monitor::{MemberReport, Monitor, label},
        text::{self, escape, grouped, pad, size},
        theme,
        widgets::{Panel, chart, inset, message, put, table::Cell},
    },
};

/// The most namespaces that are ranked.
const RANKS: usize = 12;

/// The used part of a resource. A member rejects writes when one is full.
pub(super) struct Share {
    pub(super) percent: u64,
    total: u64,
    /// The percentage from which it needs attention.
    high: u64,
}

impl Share {
    pub(super) fn memory(seen: &MemberReport) -> Option<Self> {
        seen.status()?;
        Some(Self {
            percent: seen.memory_percent()?,
            total: seen.memory().1?,
            high: 80,
        })
    }

    pub(super) fn disk(seen: &MemberReport) -> Option<Self> {
        let disk = seen.status()?.disk?;
        Some(Self {
            percent: used_percent(disk),
            total: disk.total,
            high: 90,
        })
    }

    fn style(&self, normal: Style) -> Style {
        match self.percent {
            100.. => theme::BAD,
            percent if percent >= self.high => theme::WARNING,
            _ => normal,
        }
    }

    /// Returns `▓▓▓░░░  42 % of 8.0 GiB`, without the bar if there is no room.
    fn line(&self, cells: usize) -> Line<'static> {
        let figures = format!("{:>3} % of {:8}", self.percent, size(self.total));
        let bar = chart::bar(self.percent, cells.saturating_sub(figures.len()));
        Line::from_iter([
            Span::styled(bar, self.style(theme::CHART)),
            Span::styled(figures, self.style(theme::PLAIN)),
        ])
    }
}

/// Returns a share for a table.
pub(super) fn cell(share: Option<Share>) -> Cell {
    match share {
        Some(it) => (format!("{} %", it.percent), it.style(theme::PLAIN)),
        None => ("-".to_owned(), theme::DIM),
    }
}

/// Draws the memory and the disk of each member.
pub(super) fn draw_capacity(buffer: &mut Buffer, area: Rect, monitor: &Monitor) {
    let inner = inset(Panel::new("Capacity").draw(buffer, area), 1);
    let members = || monitor.survey.iter().flat_map(|it| &it.members);
    let longest = text::widest(members().map(|seen| label(&seen.member)));
    let name = u16::try_from(longest).unwrap_or(u16::MAX).clamp(4, 12);
    let widths = [
        Constraint::Length(name),
        Constraint::Fill(1),
        Constraint::Fill(1),
    ];
    let [names, memory, disk] = Layout::horizontal(widths).spacing(2).areas(inner);
    for (area, title) in [(names, "name"), (memory, "memory"), (disk, "disk")] {
        put(buffer, area, 0, Span::styled(title, theme::DIM));
    }
    for (row, seen) in (1..).zip(members()) {
        let name = monitor.shorten(label(&seen.member), name.into());
        put(buffer, names, row, name);
        for (area, share) in [(memory, Share::memory(seen)), (disk, Share::disk(seen))] {
            match share {
                Some(share) => put(buffer, area, row, share.line(area.width.into())),
                None => put(buffer, area, row, Span::styled("-", theme::DIM)),
            }
        }
    }
}

/// The load of a namespace.
#[derive(Default)]
pub(super) struct Load {
    writes: f64,
    reads: f64,
    /// Its bytes and keys, if the user may see them.
    size: Option<(u64, u64)>,
}

/// Returns the namespaces with the most requests. Of idle ones, the largest come first.
pub(super) fn busiest(listed: &[NamespaceInfo], monitor: &Monitor) -> Vec<(String, Load)> {
    let mut all: BTreeMap<&str, Load> = BTreeMap::new();
    for (name, (writes, reads)) in monitor.all_traffic() {
        if writes + reads > 0.0 {
            let load = all.entry(name).or_default();
            (load.writes, load.reads) = (writes, reads);
        }
    }

    // The sizes are those of the client's cluster, so they do not belong in the picture of another one.
    let listed = if monitor.is_replaced() {
        &[][..]
    } else {
        listed
    };

    // A namespace that only a grant names has no id.
    for it in listed.iter().filter(|it| it.id != 0) {
        all.entry(&it.name).or_default().size = Some((it.bytes, it.keys));
    }
    let mut all = Vec::from_iter(all);
    let rate = |it: &Load| it.writes + it.reads;
    all.sort_by(|(_, one), (_, other)| {
        rate(other)
            .total_cmp(&rate(one))
            .then(other.size.cmp(&one.size))
    });
    let first = all.into_iter().take(RANKS);
    first.map(|(name, load)| (escape(name), load)).collect()
}

/// Draws the result of [`busiest`].
pub(super) fn draw_busiest(
    buffer: &mut Buffer,
    area: Rect,
    ranked: &[(String, Load)],
    monitor: &Monitor,
) {
    let inner = inset(Panel::new("Busiest namespaces").draw(buffer, area), 1);
    if ranked.is_empty() {
        return message(buffer, inner, "No requests.", "");
    }
    let line = |name: &str, others: &[&str], [writes, reads, keys, bytes]: [&str; 4]| {
        let mut figures = format!(" {writes:>8} {reads:>8}");
        if inner.width >= 50 {
            figures += &format!(" {keys:>11} {bytes:>9}");
        }
        let cells = usize::from(inner.width).saturating_sub(text::width(&figures));
        pad(&text::distinct(name, others, cells), cells) + &figures
    };
    let titles = line("name", &[], ["writes/s", "reads/s", "keys", "bytes"]);
    put(buffer, inner, 0, Span::styled(titles, theme::DIM));
    // A rate needs two samples, and most other screens take none.
    let is_measured = monitor.has_traffic();
    let rate = |rate| match is_measured {
        true => text::rate(rate),
        false => "-".to_owned(),
    };
    let others: Vec<&str> = ranked.iter().map(|(name, _)| name.as_str()).collect();
    for (row, (name, load)) in (1..).zip(ranked) {
        let [writes, reads] = [load.writes, load.reads].map(rate);
        let [keys, bytes] = match load.size {
            Some((bytes, keys)) => [grouped(keys), size(bytes)],
            None => ["-", "-"].map(str::to_owned),
        };
        let line = line(name, &others, [&writes, &reads, &keys, &bytes]);
        put(buffer, inner, row, line);
    }
}
