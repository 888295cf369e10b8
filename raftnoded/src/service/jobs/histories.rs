//! Tells the operator of histories that have ended early, or are about to.

use std::{collections::BTreeMap, time::Duration};

use common::{
    json::time::{date, rounded},
    types::{DEFAULT_HISTORY_BYTES, HistoryInfo, Problem, ProblemCode},
};
use raftnoded_base::engine::Reader;
use raftnoded_state::state_machine::{StoreError, cut_histories, describe_histories, etcd};

/// etcd clients need this much of their history. Kubernetes pages through a listing, and resumes its watches in it.
const NEEDED_HISTORY: Duration = Duration::from_secs(10 * 60);

/// How long a cut is reported at most.
const REPORTED_FOR: Duration = Duration::from_secs(24 * 3600);

/// A shortage may cut a history many times a second. It is logged again after this many milliseconds.
const LOG_PAUSE_MS: u64 = 60_000;

/// A history that has ended before its limits, and the date of that.
pub(crate) type Cut = (HistoryInfo, u64);

pub(crate) struct Findings {
    pub alarms: Vec<Problem>,
    pub notices: Vec<Problem>,
    pub cuts: Vec<Cut>,
}

/// Checks all histories at a date.
pub(crate) fn check(view: &dyn Reader, now: u64) -> Result<Findings, StoreError> {
    let mut cuts = cut_histories(view)?;
    cuts.retain(|(history, at)| {
        Duration::from_millis(now.saturating_sub(*at)) < REPORTED_FOR.min(history.max_age)
    });
    let (mut alarms, mut notices) = (Vec::new(), Vec::from_iter(cuts.iter().map(cut_notice)));
    for name in etcd::namespaces(view)? {
        for history in describe_histories(view, Some(&name))? {
            alarms.extend(short_history(&history, now));
            notices.extend(uncompacted(&history, etcd::compacted(view, &name)?));
        }
    }
    Ok(Findings {
        alarms,
        notices,
        cuts,
    })
}

/// The text has no figure that changes, so that all members report the same.
fn cut_notice((history, _): &Cut) -> Problem {
    let message = format!(
        "the history of namespace {} has ended before its limits, for lack of space",
        history.namespace
    );
    Problem::new(ProblemCode::HistoryCut, message)
}

/// Returns a notice if the size limit is going to compact revisions for etcd clients that have not asked for it.
fn uncompacted(history: &HistoryInfo, compacted: Option<u64>) -> Option<Problem> {
    let limit = history.max_bytes.unwrap_or(DEFAULT_HISTORY_BYTES);
    (history.bytes > limit / 5 * 4 && compacted <= Some(history.oldest)).then(|| {
        let message = format!(
            "the history of the etcd namespace {} uses over 80 % of its limit, at which old revisions are compacted",
            history.namespace
        );
        Problem::new(ProblemCode::HistoryNearLimit, message)
    })
}

/// Returns an alarm if the history of an etcd namespace is full, and is too short at a date.
fn short_history(history: &HistoryInfo, date: u64) -> Option<Problem> {
    let limit = history.max_bytes.unwrap_or(DEFAULT_HISTORY_BYTES);
    let reach = Duration::from_millis(date.saturating_sub(history.since_ms));
    (history.bytes >= limit / 8 * 7 && reach < NEEDED_HISTORY.min(history.max_age)).then(|| {
        let message = format!(
            "the history of the etcd namespace {} is full and reaches back only {}, so listings and watches may fail",
            history.namespace,
            rounded(reach)
        );
        Problem::new(ProblemCode::HistoryTooShort, message)
    })
}

/// The date of the last cut that was logged, by namespace.
#[derive(Default)]
pub(crate) struct Logged(BTreeMap<String, u64>);

impl Logged {
    /// Logs the cuts that are new.
    pub(crate) fn log(&mut self, cuts: Vec<Cut>) {
        let before = std::mem::take(&mut self.0);
        for (history, at) in cuts {
            let HistoryInfo {
                namespace, oldest, ..
            } = history;
            let known = before
                .get(&namespace)
                .filter(|it| at.abs_diff(**it) < LOG_PAUSE_MS);
            if known.is_none() {
                tracing::warn!(
                    namespace,
                    oldest,
                    at = date(at),
                    "a history has ended before its limits"
                );
            }
            self.0.insert(namespace, *known.unwrap_or(&at));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_history_that_is_full_and_short_causes_an_alarm() {
        let has_alarm = |bytes, seconds: u64| {
            let mut history = HistoryInfo::default();
            (history.max_age, history.max_bytes) = (Duration::from_secs(3600), Some(1000));
            history.bytes = bytes;
            short_history(&history, seconds * 1000).is_some()
        };
        assert!(has_alarm(990, 599));
        assert!(!has_alarm(990, 600) && !has_alarm(500, 1));
    }

    #[test]
    fn a_filling_history_gets_a_notice_unless_its_clients_compact() {
        let has_notice = |bytes, compacted| {
            let mut history = HistoryInfo::default();
            (history.bytes, history.max_bytes, history.oldest) = (bytes, Some(1000), 50);
            uncompacted(&history, compacted).is_some()
        };
        assert!(has_notice(801, None) && has_notice(801, Some(50)));
        assert!(!has_notice(800, None) && !has_notice(1000, Some(51)));
    }
}
