//! Screen 4: the namespaces, their quotas, their load and their histories.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use bytes::Bytes;
use common::{
    protocol::{CacheInfo, CacheInfos},
    types::{
        Grant, HistoryInfo, ListNamespaces, NamespaceInfo, NamespaceSettings, Revision, Scope,
    },
};
use ratatui::{buffer::Buffer, layout::Rect};

use super::View;
use crate::{
    cluster::quota,
    tui::{
        Shared,
        bindings::{Binding, Run, keys},
        dialogs,
        requests::read_anywhere,
        rights::Rights,
        text::{self, grouped, rounded, size},
        theme,
        widgets::{
            Panel, chart, message,
            table::{Cell, Column, Row, Table},
        },
    },
};

pub(super) const KEYS: &[Binding] = keys! {
    "Enter"  "browse"  ""                  "open it in the browser"               Run::Read(|it| it.browse_selected());
    "a"      "create"  ""                  "create a namespace"                   Run::Create(dialogs::create_namespace);
    "e"      "settings" "settings"         "change quotas and default TTL"        Run::Manage(dialogs::set_namespace);
    "Ctrl-d" "delete"  "delete namespace"  "delete it and its keys"               Run::Manage(dialogs::delete_namespace);
    "w"      "watch"   "watch namespace"   "watch the namespace"                  Run::Read(|it| it.watch_selected());
};

const COLUMNS: &[Column] = &[
    Column::name("name", 18).grows(),
    Column::number("keys", 10).sorts(),
    Column::number("bytes", 8).sorts(),
    Column::text("quota", 22).spare(1).sorts(),
    Column::number("writes/s", 8).spare(2).sorts(),
    Column::number("reads/s", 7).spare(3).sorts(),
    Column::number("default ttl", 11).spare(4).sorts(),
    Column::number("history", 9).spare(5).sorts(),
    // These are shown only if there is a cache.
    Column::number("evicted", 10).spare(1).sorts(),
    Column::number("hits", 11).spare(2).sorts(),
    Column::number("misses", 11).spare(2).sorts(),
];

/// The width of the quota bar.
const BAR: usize = 10;

const INTERVAL: Duration = Duration::from_secs(1);

const HISTORY_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Namespaces {
    table: Table,
    /// The selected namespace. It decides which keys are offered.
    pub(crate) current: Option<String>,
    /// None before the first reply.
    pub(crate) listed: Option<Vec<NamespaceInfo>>,
    /// The number of lists that have arrived.
    pub(crate) lists: u64,
    error: Option<String>,
    requested: Option<Instant>,
    /// The histories, by namespace.
    histories: BTreeMap<String, HistoryInfo>,
    /// Namespaces that were created up to this revision have no history unless it is in `histories`.
    described: Option<Revision>,
    histories_requested: Option<Instant>,
    pub(crate) caches: CacheInfos,
}

impl Namespaces {
    pub(crate) fn on_list(&mut self, result: Result<Vec<NamespaceInfo>, String>) {
        match result {
            Ok(mut listed) => {
                listed.sort_by(|one, other| one.name.cmp(&other.name));
                self.listed = Some(listed);
                self.lists += 1;
                self.error = None;
            }
            Err(reason) => self.error = Some(reason),
        }
    }

    /// Reads the namespaces, unless it has just done so.
    pub(crate) fn read_list(&mut self, shared: &mut Shared) {
        let monitor = &shared.monitor;
        if self
            .requested
            .is_none_or(|at| monitor.since(at) >= INTERVAL)
        {
            self.requested = Some(monitor.now);
            shared.requests.read(ListNamespaces, |it, result| {
                let listed = result.map(|listed| with_granted(listed, &it.shared.rights));
                it.namespaces.on_list(listed);
            });
        }
    }

    /// Records the histories, or that they are unknown. Namespaces after the revision `newest` may be missing.
    pub(crate) fn on_histories(&mut self, all: Option<Vec<HistoryInfo>>, newest: Revision) {
        self.described = all.is_some().then_some(newest);
        let all = all.into_iter().flatten();
        self.histories = all
            .map(|history| (history.namespace.clone(), history))
            .collect();
    }

    /// Returns how far back the history of a namespace reaches, in seconds.
    fn reach(&self, shared: &Shared, it: &NamespaceInfo) -> Option<u64> {
        let history = self.histories.get(&it.name)?;
        let since_ms = history
            .reach
            .map_or(history.since_ms, |reach| reach.since_ms);
        Some(shared.shown().clock().saturating_sub(since_ms) / 1000)
    }

    /// Returns how far back deleted collections reach, if that is less far than the history.
    fn shorter_reach(&self, shared: &Shared, it: &NamespaceInfo) -> Option<Duration> {
        let reach = self.histories.get(&it.name)?.reach?;
        let seconds = shared
            .shown()
            .clock()
            .saturating_sub(reach.collections_since_ms)
            / 1000;
        (reach.collections_oldest > reach.oldest).then(|| Duration::from_secs(seconds))
    }

    fn history(&self, shared: &Shared, it: &NamespaceInfo) -> Cell {
        match self.reach(shared, it) {
            Some(seconds) => {
                let all = rounded(Duration::from_secs(seconds));
                match self.shorter_reach(shared, it) {
                    Some(collections) => {
                        (format!("{all}/{}", rounded(collections)), theme::WARNING)
                    }
                    None => (all, theme::PLAIN),
                }
            }
            None if self
                .described
                .is_some_and(|newest| it.create_revision <= newest) =>
            {
                ("off".to_owned(), theme::DIM)
            }
            None => ("-".to_owned(), theme::DIM),
        }
    }

    pub(crate) fn note_selection(&mut self, shared: &Shared) {
        self.current = self.selected(shared).map(|row| row.name);
    }

    pub(crate) fn find(&self, name: &str) -> Option<&NamespaceInfo> {
        self.listed.iter().flatten().find(|it| it.name == name)
    }
}

impl View for Namespaces {
    fn table(&mut self) -> &mut Table {
        &mut self.table
    }

    fn update(&mut self, shared: &mut Shared) {
        self.read_list(shared);
        let (monitor, requested) = (&shared.monitor, self.histories_requested);
        let is_due = requested.is_none_or(|at| monitor.since(at) >= HISTORY_INTERVAL);
        if let Some(listed) = self.listed.as_ref().filter(|_| is_due) {
            self.histories_requested = Some(monitor.now);
            let newest = listed.iter().map(|it| it.create_revision).max();
            let client = &shared.requests.client;
            let histories = read_anywhere(client.clone(), |client, consistency| async move {
                client.describe_histories(None, consistency).await
            });
            shared.requests.run(histories, move |it, all| {
                it.namespaces.on_histories(all.ok(), newest.unwrap_or(0));
            });
            let caches = read_anywhere(client.clone(), |client, consistency| async move {
                client.describe_caches(consistency).await
            });
            shared.requests.run(caches, |it, all| {
                if let Ok(all) = all {
                    it.namespaces.caches = all;
                }
            });
        }
    }

    fn rows(&self, shared: &Shared) -> Vec<Row> {
        let traffic = |it: &NamespaceInfo| shared.shown().traffic(&it.name);
        // Rates are compared by thousandths.
        let rate = |value: f64| (value * 1e3) as u64;
        let listed = self.listed.iter().flatten().enumerate();
        self.table.arrange(listed.map(|(item, it)| {
            let order = match self.table.column {
                1 => it.keys,
                2 => it.bytes,
                3 => quota(it).map_or(0, |(percent, _)| percent),
                4 => rate(traffic(it).0),
                5 => rate(traffic(it).1),
                6 => it.settings.default_ttl.map_or(u64::MAX, |it| it.as_secs()),
                7 => self.reach(shared, it).unwrap_or(0),
                8 => self.caches.get(&it.name).map_or(0, |it| it.evicted),
                9 => self.caches.get(&it.name).map_or(0, |it| it.hits),
                10 => self.caches.get(&it.name).map_or(0, |it| it.misses),
                _ => 0,
            };
            Row {
                item,
                id: Bytes::copy_from_slice(it.name.as_bytes()),
                name: it.name.clone(),
                order: (order, String::new()),
                ..Row::default()
            }
        }))
    }

    fn draw(&mut self, buffer: &mut Buffer, area: Rect, shared: &Shared) {
        let rows = self.rows(shared);
        self.current = self.table.selected(&rows).map(|row| row.name.clone());

        let mut panel = Panel::new("Namespaces");
        if let Some(listed) = &self.listed {
            panel = panel.about(listed.len().to_string());
        }
        panel = panel.about(self.table.filter_text());

        // If there are rows, an error goes into the border of the panel, so that the last list stays visible.
        if let Some(error) = self.error.as_ref().filter(|_| !rows.is_empty()) {
            panel = panel.right(
                text::cut(error, usize::from(area.width / 2)),
                theme::WARNING,
            );
        }
        let inner = panel.draw(buffer, area);

        if rows.is_empty() {
            let (text, details) = match (&self.listed, &self.error) {
                (None, Some(error)) => ("The namespaces could not be read.", &**error),
                (None, None) => ("Reading the namespaces…", ""),
                (Some(listed), _) if !listed.is_empty() => {
                    ("No namespace matches.", "Esc removes the filter.")
                }
                _ => ("There are no namespaces.", "A put creates one."),
            };
            return message(buffer, inner, text, details);
        }

        let listed = self.listed.iter().flatten().collect::<Vec<_>>();
        let histories: Vec<Cell> = listed.iter().map(|it| self.history(shared, it)).collect();
        let cells = |row: &Row| {
            let it = listed[row.item];
            let cache = self.caches.get(&it.name);
            cells(shared, it, histories[row.item].clone(), cache)
        };

        // The last three columns describe caches, so they are left out if there is no cache.
        let columns = &COLUMNS[..COLUMNS.len() - 3 * usize::from(self.caches.is_empty())];
        self.table.draw(buffer, inner, columns, &rows, true, cells);
    }
}

/// Adds the namespaces in which the user may read only a prefix. The cluster does not list them.
pub(crate) fn with_granted(mut listed: Vec<NamespaceInfo>, rights: &Rights) -> Vec<NamespaceInfo> {
    for name in rights.scopes().filter_map(Scope::namespace) {
        if rights.cannot_describe(name) && listed.iter().all(|it| it.name != name) {
            listed.push(NamespaceInfo {
                name: name.to_owned(),
                id: 0,
                create_revision: 0,
                keys: 0,
                bytes: 0,
                settings: NamespaceSettings::default(),
            });
        }
    }
    listed
}

fn cells(
    shared: &Shared,
    it: &NamespaceInfo,
    history: Cell,
    cache: Option<&CacheInfo>,
) -> Vec<Cell> {
    let none = || ("-".to_owned(), theme::DIM);
    if shared.rights.cannot_describe(&it.name) {
        let prefix = text::escape(shared.rights.prefix(&it.name));
        let mut cells = vec![none(); COLUMNS.len()];
        cells[0] = (format!("{}/{prefix}", it.name), theme::PLAIN);
        return cells;
    }
    let rate = |value: f64| match text::rate(value) {
        _ if shared.rights.lacks(&Grant::Monitor) => none(),
        zero if zero == "0" => (zero, theme::DIM),
        rate => (rate, theme::PLAIN),
    };
    let (writes, reads) = shared.shown().traffic(&it.name);
    let (used, style) = quota(it).map_or_else(none, |(percent, of)| bar(percent, of));
    vec![
        (it.name.clone(), theme::PLAIN),
        (grouped(it.keys), theme::PLAIN),
        (size(it.bytes), theme::PLAIN),
        // A cache is meant to be full.
        (used, if cache.is_some() { theme::PLAIN } else { style }),
        rate(writes),
        rate(reads),
        it.settings
            .default_ttl
            .map_or_else(none, |ttl| (rounded(ttl), theme::PLAIN)),
        history,
        cache.map_or_else(none, |it| (grouped(it.evicted), theme::PLAIN)),
        cache.map_or_else(none, |it| (grouped(it.hits), theme::PLAIN)),
        cache.map_or_else(none, |it| (grouped(it.misses), theme::PLAIN)),
    ]
}

/// Returns `▓▓▓▓▓▓▓░░░  63 % keys`.
fn bar(percent: u64, of: &str) -> Cell {
    let style = match percent {
        100.. => theme::BAD,
        90.. => theme::WARNING,
        _ => theme::PLAIN,
    };
    let bar = chart::bar(percent, BAR);
    (format!("{bar} {percent:>3} % {of}"), style)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bar_shows_the_quota_that_is_nearest_to_its_limit() {
        let bar = |keys, max_keys, bytes, max_bytes| {
            let namespace = NamespaceInfo {
                name: String::new(),
                id: 1,
                create_revision: 1,
                keys,
                bytes,
                settings: NamespaceSettings {
                    max_keys,
                    max_bytes,
                    ..NamespaceSettings::default()
                },
            };
            quota(&namespace).map(|(percent, of)| super::bar(percent, of).0)
        };
        assert_eq!(bar(5, None, 5, None), None);
        assert_eq!(
            bar(63, Some(100), 5, None).unwrap(),
            "▓▓▓▓▓▓▓░░░  63 % keys"
        );
        assert_eq!(
            bar(1, Some(100), 9, Some(100)).unwrap(),
            "▓░░░░░░░░░   9 % bytes"
        );
        assert_eq!(
            bar(99, Some(100), 0, None).unwrap(),
            "▓▓▓▓▓▓▓▓▓░  99 % keys"
        );
        assert_eq!(
            bar(u64::MAX, Some(1), 0, None).unwrap(),
            "▓▓▓▓▓▓▓▓▓▓ 999 % keys"
        );
        assert_eq!(bar(1, Some(0), 0, None).unwrap(), "▓▓▓▓▓▓▓▓▓▓ 100 % keys");
    }
}
