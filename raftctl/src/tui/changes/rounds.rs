//! Chooses the namespaces whose changes are read.
//!
//! The polls already show which namespaces change: the log names them, the members count their writes, and their sizes
//! differ. A round reads those, one at a time, and a pause follows. So a quiet cluster gets no requests, and a busy one
//! gets about ten per second, however many namespaces it has.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    ops::Range,
    time::{Duration, Instant},
};

use bytes::Bytes;
use common::{
    Error,
    types::{LogLine, NamespaceInfo, Revision},
};

use crate::tui::{Shared, requests::reason};

/// The most namespaces in a round.
pub(crate) const ROUND: usize = 32;

/// The most namespaces in the first round. It cannot tell which have changed before the end of the log.
const FIRST_ROUND: usize = 256;

/// The pause after a round, for each of its namespaces.
const PAUSE_EACH: Duration = Duration::from_millis(100);

/// The pause after a slow round, as a multiple of the time that its reads took.
const PAUSE_FACTOR: u32 = 2;

const MIN_PAUSE: Duration = Duration::from_millis(500);
const MAX_PAUSE: Duration = Duration::from_secs(5);

/// A namespace to read.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub(crate) info: NamespaceInfo,
    /// The prefixes that the user may read.
    pub(crate) prefixes: Vec<Bytes>,
    /// The commit index at the last read, if there was one.
    pub(crate) since: Option<Revision>,
    /// The commit index now.
    pub(crate) commit: Revision,
    began: Instant,
}

/// The signs of a change in a namespace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Signs {
    /// The last log entry that has named it.
    logged: Revision,
    writes: u64,
    /// An expiry shows only in these.
    keys: u64,
    bytes: u64,
}

#[derive(Default)]
struct Known {
    id: u32,
    /// The signs at its last round. None if that has failed.
    signs: Option<Signs>,
    since: Option<Revision>,
}

#[derive(Default)]
pub(crate) struct Rounds {
    known: BTreeMap<String, Known>,
    queue: VecDeque<NamespaceInfo>,
    /// The id of the request that runs, and what it reads.
    reading: Option<(u64, Source)>,
    /// The size of the round that runs, and the time of its successful reads. Another screen may interrupt it.
    running: Option<(usize, Duration)>,
    pause_end: Option<Instant>,
    /// The commit index at the start of the last round.
    commit: Revision,
    /// The revisions in which more namespaces have changed than a round reads.
    pub(crate) overflow: Option<Range<Revision>>,
    /// Whether the first round has ended.
    pub(crate) has_read: bool,
    /// Why a read of the last round has failed.
    pub(crate) error: Option<String>,
}

impl Rounds {
    /// Returns the namespace to read now, if there is one. The caller then calls [`Rounds::begin`].
    pub(crate) fn next(
        &mut self,
        shared: &Shared,
        listed: &[NamespaceInfo],
        log: &[LogLine],
    ) -> Option<Source> {
        let monitor = &shared.monitor;
        let commit = monitor.survey.as_ref()?.commit;
        // A member audits each refusal, so nothing is read until the grants are known.
        if self.reading.is_some() || shared.rights.sender().is_none() {
            return None;
        }
        // The log tells where to start, so it is worth a short wait.
        let has_log = !log.is_empty() || monitor.samples.len() > 2;
        let has_rested = self.pause_end.is_none_or(|end| end <= monitor.now);
        if self.running.is_none() && has_rested && has_log {
            self.plan(shared, listed, log, commit);
        }
        let Some(info) = self.queue.pop_front() else {
            self.end_round(monitor.now);
            return None;
        };
        Some(Source {
            prefixes: shared.rights.prefixes(&info.name),
            since: self.known.get(&info.name).and_then(|it| it.since),
            commit,
            began: monitor.now,
            info,
        })
    }

    /// Notes the request that reads a namespace.
    pub(crate) fn begin(&mut self, id: u64, source: Source) {
        self.reading = Some((id, source));
    }

    /// Ends a request. Returns its namespace and its result, unless it has failed or is no longer wanted.
    pub(crate) fn finish<T>(
        &mut self,
        id: u64,
        result: Result<T, Error>,
        shared: &mut Shared,
    ) -> Option<(NamespaceInfo, T)> {
        let (_, source) = self.reading.take_if(|(request, _)| *request == id)?;
        let known = self.known.entry(source.info.name.clone()).or_default();
        match result {
            // A frozen screen must not change, so the next round repeats the read.
            Ok(_) if shared.frozen.is_some() => known.signs = None,
            Ok(found) => {
                known.since = Some(source.commit);
                if let Some((_, took)) = &mut self.running {
                    *took += shared.monitor.since(source.began);
                }
                return Some((source.info, found));
            }
            // The namespace was deleted.
            Err(Error::Rejected(_)) => {}
            Err(error) => {
                shared.rights.on_error(&error);
                known.signs.take_if(|_| error.is_retryable());
                self.error = Some(reason(&error));
            }
        }
        None
    }

    /// Starts a round with the namespaces that have changed, the latest first.
    fn plan(
        &mut self,
        shared: &Shared,
        listed: &[NamespaceInfo],
        log: &[LogLine],
        commit: Revision,
    ) {
        // Find the last log entry that names each namespace.
        let mut logged: BTreeMap<&str, Revision> = BTreeMap::new();
        for line in log {
            if let Some(name) = &line.namespace {
                let last = logged.entry(name).or_default();
                *last = line.index.max(*last);
            }
        }

        // Compare the signs of each readable namespace with those of the last round. `known` is built again, so it
        // loses the deleted namespaces.
        let writes = shared.monitor.all_writes();
        let mut before = std::mem::take(&mut self.known);
        let mut changed = Vec::new();
        for info in listed {
            let name = info.name.as_str();
            if shared.rights.reads_nothing(Some(name)) {
                continue;
            }

            // Another id means that the namespace was created again, so its old signs do not apply.
            let known = before.remove(name).filter(|it| it.id == info.id);
            let known = known.unwrap_or_default();

            // Keep the earlier index if the visible end of the log no longer names the namespace. Otherwise, the loss
            // of that entry would look like a change.
            let earlier = known.signs.map_or(0, |it| it.logged);
            let signs = Signs {
                logged: logged.get(name).copied().unwrap_or(earlier),
                writes: writes.get(name).copied().unwrap_or(0),
                keys: info.keys,
                bytes: info.bytes,
            };
            if known.signs != Some(signs) {
                changed.push((signs, info));
            }

            let known = Known {
                id: info.id,
                signs: Some(signs),
                since: known.since,
            };
            self.known.insert(info.name.clone(), known);
        }

        // Queue the namespaces with the latest changes. If some do not fit, note the revisions that have gaps.
        changed.sort_by_key(|(it, info)| Reverse((it.logged, it.writes > 0, info.create_revision)));
        let size = if self.has_read { ROUND } else { FIRST_ROUND };
        self.overflow = (changed.len() > size).then_some(self.commit..commit.saturating_add(1));
        let first = changed.into_iter().take(size);
        self.queue = first.map(|(_, info)| info.clone()).collect();
        self.running = Some((self.queue.len(), Duration::ZERO));
        (self.commit, self.error) = (commit, None);
    }

    fn end_round(&mut self, now: Instant) {
        let Some((size, took)) = self.running.take() else {
            return;
        };
        let by_size = PAUSE_EACH * u32::try_from(size.min(ROUND)).unwrap_or(0);
        // The first round happens once, and the user is waiting for the changes since.
        let pause = if self.has_read {
            by_size.max(took * PAUSE_FACTOR)
        } else {
            MIN_PAUSE
        };
        self.pause_end = Some(now + pause.clamp(MIN_PAUSE, MAX_PAUSE));
        self.has_read = true;
    }
}
