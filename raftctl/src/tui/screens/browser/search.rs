//! Searches and sorts all keys with a prefix.
//!
//! A pass reads them in small pages, and pauses after each one, so that other clients do not notice. It keeps only the
//! first results. If keys change, another pass follows in the background.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use bytes::Bytes;
use common::{
    Client,
    protocol::{BrowseItem, TypedPage},
    types::{Consistency, Entry, List, Revision},
};
use regex::bytes::Regex;
use tokio::{sync::mpsc::Sender, time::sleep};

use super::{
    pages::{PAUSE, RETRY},
    pattern,
};
use crate::tui::{
    Shared,
    requests::{Reply, Task, read_anywhere, reason},
    text::{counted_as, grouped},
};

/// The number of results that are kept.
pub(super) const RESULTS: usize = 1000;

/// The number of keys in a request.
const PAGE: u32 = 1000;

/// The pause after a page, as a multiple of its time.
const PAGE_REST: u32 = 2;

/// The pause before another pass, as a multiple of the time of the last one.
pub(super) const PASS_REST: u32 = 10;

/// The time between two reports, and the longest pause after a page.
const REPORT: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Order {
    #[default]
    Key,
    Size,
    Revision,
    Ttl,
}

/// The keys to find, and their order. The default needs no search.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Criteria {
    pub(super) in_keys: String,
    pub(super) in_values: String,
    pub(super) order: Order,
    pub(super) descending: bool,
}

/// The state of a pass.
#[derive(Clone, Default)]
pub(crate) struct Report {
    pub(crate) items: Vec<BrowseItem>,
    pub(crate) scanned: u64,
    pub(crate) matched: u64,
    pub(crate) is_complete: bool,
    /// Why the pass makes no progress.
    pub(crate) error: Option<String>,
}

#[derive(Default)]
pub(super) struct Search {
    /// The running pass, and its start.
    pass: Option<(Task, Instant)>,
    /// The report whose items are listed.
    shown: Report,
    /// The revision at which each result matched.
    pub(super) matched: BTreeMap<Bytes, Revision>,
    is_cancelled: bool,
    /// Whether a key has changed since the last pass began.
    pub(super) is_stale: bool,
    rests_until: Option<Instant>,
}

impl Search {
    pub(super) fn awaits(&self, id: u64) -> bool {
        self.pass.as_ref().is_some_and(|(task, _)| task.id == id)
    }

    /// Returns whether the first pass still has to complete.
    pub(super) fn is_first(&self) -> bool {
        !self.shown.is_complete && !self.is_cancelled
    }

    /// Returns whether there may be more results than are listed.
    pub(super) fn is_partial(&self) -> bool {
        !self.shown.is_complete || self.shown.matched > RESULTS as u64
    }

    pub(super) fn error(&self) -> Option<&String> {
        self.shown.error.as_ref()
    }

    /// Ends the first pass, and keeps its results. Returns whether it was running.
    pub(super) fn cancel(&mut self) -> bool {
        let cancels = self.is_first() && self.pass.take().is_some();
        self.is_cancelled |= cancels;
        cancels
    }

    /// Ends the pass. It starts again with the next update.
    pub(super) fn leave(&mut self) {
        self.is_stale |= self.pass.take().is_some();
    }

    /// Starts a pass if one is due.
    pub(super) fn update(
        &mut self,
        namespace: &str,
        prefix: &Bytes,
        criteria: &Criteria,
        shared: &mut Shared,
    ) {
        let now = shared.monitor.now;
        let is_due = self
            .rests_until
            .is_none_or(|until| self.is_stale && until <= now);
        if !is_due || self.is_cancelled || self.pass.is_some() {
            return;
        }
        match Pass::new(namespace, prefix, criteria) {
            Ok(pass) => {
                let client = shared.requests.client.clone();
                let task = shared
                    .requests
                    .task(|id, replies| pass.run(client, id, replies));
                (self.pass, self.is_stale) = (Some((task, now)), false);
            }
            Err(reason) => (self.shown.error, self.is_cancelled) = (Some(reason), true),
        }
    }

    /// Applies a report. Returns the rows to list. A later pass shows them only when it is complete.
    pub(super) fn on_report(&mut self, report: Report, now: Instant) -> Option<Vec<BrowseItem>> {
        if let Some((_, began)) = self.pass.take_if(|_| report.is_complete) {
            self.rests_until = Some(now + PAUSE + PASS_REST * (now - began));
        } else if !self.is_first() {
            self.shown.error = report.error;
            return None;
        }
        let entries = report.items.iter().filter_map(BrowseItem::entry);
        self.matched = entries.map(|it| (it.key.clone(), it.revision)).collect();
        self.shown = report;
        Some(std::mem::take(&mut self.shown.items))
    }

    /// Describes the progress, if the first pass is not complete.
    pub(super) fn progress(&self, total: Option<u64>) -> Option<String> {
        let scanned = self.shown.scanned;
        let part = match total.and_then(|total| (100 * scanned).checked_div(total)) {
            Some(percent) => format!("{} %", percent.min(99)),
            None => format!("{} keys", grouped(scanned)),
        };
        (!self.shown.is_complete).then(|| match self.is_cancelled {
            true => format!("cancelled at {part}"),
            false => format!("searched {part}, Esc cancels"),
        })
    }

    /// Describes the number of results, of which some are listed.
    pub(super) fn summary(&self, listed: u64) -> String {
        match self.shown.matched > RESULTS as u64 {
            true => format!(
                "the first {} of {}",
                grouped(listed),
                grouped(self.shown.matched)
            ),
            false => counted_as(listed, "match", "matches"),
        }
    }
}

/// One read of all keys.
struct Pass {
    list: List,
    criteria: Criteria,
    in_keys: Regex,
    in_values: Regex,
    /// The first results in order, each with the number that it is sorted by.
    best: Vec<(u64, BrowseItem)>,
    report: Report,
}

impl Pass {
    fn new(namespace: &str, prefix: &Bytes, criteria: &Criteria) -> Result<Self, String> {
        Ok(Self {
            list: List {
                namespace: namespace.to_owned(),
                prefix: prefix.clone(),
                limit: PAGE,
                keys_only: criteria.in_values.is_empty(),
                reverse: criteria.order == Order::Key && criteria.descending,
                ..List::default()
            },
            criteria: criteria.clone(),
            in_keys: pattern::compile(&criteria.in_keys)?,
            in_values: pattern::compile(&criteria.in_values)?,
            best: Vec::new(),
            report: Report::default(),
        })
    }

    fn matches(&self, entry: &Entry) -> bool {
        // A pattern may also leave out the open folder.
        let short = entry
            .key
            .strip_prefix(&*self.list.prefix)
            .filter(|it| it.len() < entry.key.len());
        let in_key =
            self.in_keys.is_match(&entry.key) || short.is_some_and(|it| self.in_keys.is_match(it));
        // The value of a collection only describes it.
        in_key
            && (self.list.keys_only
                || entry.collection().is_none() && self.in_values.is_match(&entry.value))
    }

    /// Adds a page that was read this long after the first one.
    fn add(&mut self, typed: &TypedPage, later: Duration) {
        self.report.scanned += typed.page.entries.len() as u64;
        let worst = self.best.get(RESULTS - 1).map(|(rank, _)| *rank);
        for (entry, value_type) in typed.entries() {
            if !self.matches(entry) {
                continue;
            }
            self.report.matched += 1;
            let number = match self.criteria.order {
                Order::Key => None,
                Order::Size => Some(entry.size),
                Order::Revision => Some(entry.revision),
                Order::Ttl => entry
                    .ttl
                    .and_then(|it| it.saturating_add(later).as_millis().try_into().ok()),
            };
            // Keys without a TTL are last in both directions.
            let rank = number.map_or(
                u64::MAX,
                |it| if self.criteria.descending { !it } else { it },
            );
            if worst.is_none_or(|worst| rank < worst) {
                self.best
                    .push((rank, BrowseItem::key(entry.clone(), value_type)));
            }
        }
        // The sort is stable, so equal ranks stay in the order of their keys.
        self.best.sort_by_key(|(rank, _)| *rank);
        self.best.truncate(RESULTS);
    }

    /// Reads all pages, and sends reports of the results so far.
    async fn run(mut self, client: Client, id: u64, replies: Sender<Reply>) {
        let began = Instant::now();
        let (mut next_report, mut is_stale) = (began, false);

        while !self.report.is_complete {
            let asked = Instant::now();
            let list = self.list.clone();
            let read = move |client: Client, consistency| {
                let list = list.clone();
                async move { client.list_typed(list, None, consistency).await }
            };

            // After a stale page, ask any member at once. Without a leader, each page would otherwise wait for one.
            let page = match is_stale {
                true => read(client.clone(), Consistency::STALE).await,
                false => read_anywhere(client.clone(), read).await,
            };

            // Add the page, and choose the pause before the next request.
            self.report.error = page.as_ref().err().map(reason);
            let pause = match page {
                Ok(typed) => {
                    self.add(&typed, began.elapsed());
                    let page = typed.page;
                    is_stale = page.staleness.is_some();
                    self.report.is_complete = page.next.is_none();
                    self.list.page = page.next;
                    REPORT.min(PAGE_REST * asked.elapsed())
                }
                Err(error) if error.is_retryable() => RETRY,
                // A retry would fail again, so end this pass. The next one follows when a key changes.
                Err(_) => {
                    self.report.is_complete = true;
                    Duration::ZERO
                }
            };

            // Report at intervals, and at the end.
            if self.report.is_complete || next_report <= Instant::now() {
                next_report = Instant::now() + REPORT;
                let items = self.best.iter().map(|(_, item)| item.clone()).collect();
                let report = Report {
                    items,
                    ..self.report.clone()
                };
                let reply: Reply =
                    Box::new(move |it| it.browser.on_found(id, report, it.shared.monitor.now));

                // Ignore an error. It means that the dashboard has ended, which also ends this task.
                replies.send(reply).await.ok();
            }

            sleep(pause).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_results_of_all_pages_are_kept() {
        let entry = |number: u64| Entry {
            key: format!("k/{number:04}").into(),
            value: format!("v{}", number % 1000).into(),
            size: number % 1500,
            create_revision: 1,
            revision: 9000 - number,
            version: 1,
            ttl: (number % 700 == 1).then_some(Duration::from_secs(9000 - number)),
            lease: None,
            bloom: None,
        };
        for (in_keys, in_values, order, descending, matched, first) in [
            ("", "", Order::Size, true, 3000, ["k/1499", "k/2999"]),
            ("", "", Order::Revision, false, 3000, ["k/2999", "k/2998"]),
            ("", "", Order::Ttl, false, 3000, ["k/2801", "k/2101"]),
            ("", "", Order::Ttl, true, 3000, ["k/0001", "k/0701"]),
            ("2*9", "", Order::Key, false, 100, ["k/2009", "k/2019"]),
            ("~/[12]", "V777", Order::Key, false, 2, ["k/1777", "k/2777"]),
        ] {
            let criteria = Criteria {
                in_keys: in_keys.into(),
                in_values: in_values.into(),
                order,
                descending,
            };
            let mut pass = Pass::new("n", &"k/".into(), &criteria).unwrap();
            for start in [0, 1000, 2000] {
                let page = common::types::ListReply {
                    entries: (start..start + 1000).map(entry).collect(),
                    next: None,
                    revision: 0,
                    staleness: None,
                };
                pass.add(&page.into(), Duration::ZERO);
            }
            assert_eq!(
                (pass.report.scanned, pass.report.matched),
                (3000, matched as u64)
            );
            assert_eq!(pass.best.len(), RESULTS.min(matched));
            assert_eq!(
                [0, 1].map(|at| pass.best[at].1.name().clone()),
                first,
                "{criteria:?}"
            );
        }
    }
}
