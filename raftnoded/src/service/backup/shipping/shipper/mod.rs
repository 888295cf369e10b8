//! Decides what happens next to the log of one schedule. It is pure: a [task](super::task) acts, and reports back.
//!
//! A normal life is `List`, and then `Upload` every 10 seconds, with `Wait` in between. After a failure, the storage is
//! listed again, because it may have got the file anyway. If the log no longer continues the last base, `RequestBase`
//! asks for a new one.

use std::time::{Duration, Instant};

use common::{
    json::time::date_in_seconds,
    protocol::LogTail,
    types::{BackupFile, Problem, ProblemCode},
};

/// How often the shipper looks for new entries.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The time between two uploads, unless one is urgent. Cloud storage charges for each request.
const UPLOAD_EVERY: Duration = Duration::from_secs(10);

/// How often the storage is listed while it lacks the base. It may only be unmounted, and the log must follow its return.
const SEARCH_EVERY: Duration = Duration::from_secs(5);

/// The pause after a failure, and after a foreign log was found.
const RETRY_AFTER: Duration = Duration::from_secs(2);
const RETRY_FOREIGN_AFTER: Duration = Duration::from_secs(30);

/// The shortest and the longest time between two requests for a base. It doubles with each request, because a storage
/// that is too slow for the log would get one base after the other.
const MIN_REQUEST_PAUSE: Duration = Duration::from_secs(10);
const MAX_REQUEST_PAUSE: Duration = Duration::from_secs(15 * 60);

/// A write that is not stored for this long raises an alarm.
const ALARM_AFTER: Duration = Duration::from_secs(60);

/// What the leader knows without asking the storage.
#[derive(Clone, Debug)]
pub(super) struct Facts {
    pub(super) now: Instant,
    /// The last applied entry.
    pub(super) applied: u64,
    /// Whether the entries that are not stored fill a file, or are about to be purged.
    pub(super) is_urgent: bool,
    /// The last verified backup, if this log can be replayed on it.
    pub(super) base: Option<BackupFile>,
    /// Whether a member has asked to replace that base. It may have found damage that the names do not show.
    pub(super) is_base_rejected: bool,
    /// Whether a backup is requested or running.
    pub(super) is_backup_coming: bool,
    /// When a check of the storage has found that base or its log incomplete.
    pub(super) found_break_at: Option<Instant>,
}

/// What the task does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Wait(Duration),
    /// Find the end of the stored log, and look for the base.
    List,
    /// Upload one file, with the entries from `first` to at most `last`.
    Upload {
        first: u64,
        last: u64,
    },
    RequestBase,
}

/// The result of an [`Action`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Event {
    Waited,
    Listed {
        tail: LogTail,
        lacks_base: bool,
    },
    Uploaded {
        /// The last entry in the file.
        last: u64,
        /// Whether that was the last wanted one.
        has_caught_up: bool,
        /// The file has all writes up to this moment.
        complete_at: Instant,
    },
    /// No member that can use the storage has the first entry.
    Purged,
    /// An upload has not found the base.
    BaseGone,
    /// The cluster has taken the request for a base, or not.
    Requested(bool),
    Failed(Failure),
}

/// Why the log is not uploaded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Failure {
    #[error("{0}")]
    Upload(String),
    /// The name of a file whose last entry is not that of this cluster.
    #[error("{0} has entries that this cluster has not written")]
    Foreign(String),
}

/// The state of the upload of one log. Only `tail` says how far it is stored, and `complete_at` when that was all.
#[derive(Clone, Debug)]
pub(super) struct Shipper {
    /// The first entry to store.
    since: u64,
    /// How often the storage is listed again, to find files that have vanished or are foreign.
    list_every: Duration,
    started: Instant,

    /// The end of the stored log. It is unknown before the first listing.
    tail: Option<LogTail>,
    /// All writes before this moment are stored, or lost in a gap. It is unknown until the first upload.
    complete_at: Option<Instant>,
    /// Why the last attempt has failed.
    failure: Option<Failure>,

    /// The base of the latest facts, and what is wrong with it.
    base: Option<BackupFile>,
    lacks_base: bool,
    is_base_rejected: bool,

    /// Whether `tail` may be wrong, so that nothing is uploaded before a listing.
    must_list: bool,
    /// The end of the last listing.
    listed: Instant,
    /// When the other actions are due.
    next_upload: Instant,
    next_request: Instant,
    request_pause: Duration,
}

impl Shipper {
    pub(super) fn new(since: u64, list_every: Duration, now: Instant) -> Self {
        Self {
            since,
            list_every,
            started: now,
            tail: None,
            complete_at: None,
            failure: None,
            base: None,
            lacks_base: false,
            is_base_rejected: false,
            must_list: true,
            listed: now,
            next_upload: now,
            next_request: now,
            request_pause: MIN_REQUEST_PAUSE,
        }
    }

    /// Returns the state after an event, and what to do next.
    pub(super) fn next(mut self, event: Event, facts: &Facts) -> (Self, Action) {
        // Learn.
        self.note_event(&event, facts);
        self.note_base(facts);
        let is_idle = self.tail.is_some_and(|tail| tail.next > facts.applied);
        if is_idle && !self.must_list {
            self.complete_at = Some(facts.now);
            self.failure = None;
        }

        // Decide.
        let action = self.decide(&event, is_idle, facts);
        (self, action)
    }

    fn note_event(&mut self, event: &Event, facts: &Facts) {
        let now = facts.now;
        match event {
            Event::Waited => {}
            Event::Listed { tail, lacks_base } => {
                self.tail = Some(*tail);
                self.lacks_base = *lacks_base;
                self.must_list = false;
                self.listed = now;
                // A listing that succeeds clears only the failure about a foreign log.
                self.failure.take_if(|it| matches!(it, Failure::Foreign(_)));
            }
            Event::Uploaded {
                last,
                has_caught_up,
                complete_at,
            } => {
                self.tail = self.tail.map(|tail| LogTail {
                    next: last + 1,
                    ..tail
                });
                self.complete_at = Some(*complete_at);
                self.failure = None;

                // While the log is behind, the next upload follows at once.
                self.next_upload = match has_caught_up {
                    true => *complete_at + UPLOAD_EVERY,
                    false => now,
                };
            }
            Event::Purged => self.tail = self.tail.map(|tail| skip_purged(tail, facts)),
            Event::BaseGone => self.list_first(now),
            Event::Requested(true) => {
                // A long time without a request shows that the storage keeps up again, so reset the pause.
                if now >= self.next_request + MAX_REQUEST_PAUSE {
                    self.request_pause = MIN_REQUEST_PAUSE;
                }

                self.next_request = now + self.request_pause;
                self.request_pause = MAX_REQUEST_PAUSE.min(2 * self.request_pause);
            }
            Event::Requested(false) => self.next_request = now + RETRY_AFTER,
            Event::Failed(failure) => {
                self.failure = Some(failure.clone());
                self.list_first(now);
            }
        }
    }

    fn note_base(&mut self, facts: &Facts) {
        // The log so far may have gone to an empty mount point. The new base shows where it belongs.
        if self.base != facts.base && self.lacks_base {
            self.lacks_base = false;
            self.list_first(facts.now);
        }
        self.base.clone_from(&facts.base);
        self.is_base_rejected = facts.is_base_rejected;
    }

    /// Makes a listing the next action, and an upload the one after it.
    fn list_first(&mut self, now: Instant) {
        self.must_list = true;
        self.next_upload = now;
    }

    fn decide(&self, event: &Event, is_idle: bool, facts: &Facts) -> Action {
        let tail = match (event, self.tail) {
            (Event::Failed(Failure::Upload(_)), _) => return Action::Wait(RETRY_AFTER),
            (Event::Failed(Failure::Foreign(_)), _) => return Action::Wait(RETRY_FOREIGN_AFTER),
            (_, Some(tail)) if !self.must_list => tail,
            _ => return Action::List,
        };

        let needs_base = !self.continues_base() && !facts.is_backup_coming;
        let is_upload_due = !is_idle && (facts.is_urgent || facts.now >= self.next_upload);

        // A regular listing must not delay an upload that is nearly due.
        let has_time = is_idle || matches!(event, Event::Uploaded { .. });
        let is_listing_due = (has_time && facts.now >= self.next_listing())
            || facts.found_break_at > Some(self.listed);

        // Without a base, an upload cannot tell that the share is back. Its file would follow a gap there.
        let is_place_unsure =
            self.lacks_base && !matches!(event, Event::Listed { .. } | Event::Purged);

        if needs_base && facts.now >= self.next_request {
            Action::RequestBase
        } else if is_listing_due || (is_upload_due && is_place_unsure) {
            Action::List
        } else if is_upload_due {
            Action::Upload {
                first: tail.next,
                last: facts.applied,
            }
        } else {
            Action::Wait(LOOK_EVERY)
        }
    }

    fn next_listing(&self) -> Instant {
        match self.lacks_base {
            true => self.listed + SEARCH_EVERY,
            false => self.listed + self.list_every,
        }
    }

    pub(super) fn base(&self) -> Option<&BackupFile> {
        self.base.as_ref()
    }

    /// Returns the base, unless the storage is known to lack it.
    pub(super) fn stored_base(&self) -> Option<&BackupFile> {
        self.base.as_ref().filter(|_| !self.lacks_base)
    }

    /// Returns whether the stored log continues the base, or will when it has caught up.
    fn continues_base(&self) -> bool {
        let both = self.stored_base().zip(self.tail);
        both.is_some_and(|(base, tail)| tail.first <= base.revision + 1) && !self.is_base_rejected
    }

    /// Returns whether entries after the last base are missing.
    pub(super) fn has_gap(&self) -> bool {
        let could_be_whole =
            |tail: LogTail| self.stored_base().is_some() || tail.first > self.since;
        self.tail.is_some_and(could_be_whole) && !self.continues_base()
    }

    /// Returns the first entry that the storage lacks, or 0 before the first listing.
    pub(super) fn first_unstored(&self) -> u64 {
        self.tail.map_or(0, |tail| tail.next)
    }

    pub(super) fn failure(&self) -> Option<&Failure> {
        self.failure.as_ref()
    }

    /// Returns the date up to which a restore has every write. `date` is the date at `now`.
    pub(super) fn restorable_until(&self, now: Instant, date: u64) -> Option<u64> {
        let base = self.stored_base()?;

        // A listing may find a gap in what was uploaded earlier, so only the base is certain then.
        let complete_at = self.complete_at.filter(|_| self.continues_base());
        let of_log = complete_at.map(|moment| {
            let lag = now.saturating_duration_since(moment);
            date.saturating_sub(lag.as_millis() as u64)
        });
        of_log.max(Some(base.date))
    }

    /// Returns the alarm of the schedule with this name, if it has one. `date` is the date at `now`.
    pub(super) fn problem(&self, name: &str, now: Instant, date: u64) -> Option<Problem> {
        let lag = now.saturating_duration_since(self.complete_at.unwrap_or(self.started));
        let (code, message) = match &self.failure {
            Some(failure @ Failure::Foreign(_)) => (
                ProblemCode::BackupLogForeign,
                format!(
                    "the log of {name} is no longer uploaded: {failure}, and `restore --latest` may return them"
                ),
            ),
            Some(failure) if lag > ALARM_AFTER => (
                ProblemCode::BackupLogBehind,
                format!("the log of {name} cannot be uploaded: {failure}"),
            ),
            None if lag > ALARM_AFTER => (
                ProblemCode::BackupLogBehind,
                format!("the storage of {name} is too slow for the log"),
            ),
            _ if self.has_gap() => (
                ProblemCode::BackupLogGap,
                format!("the stored log of {name} has a gap, and no backup follows it yet"),
            ),
            _ => return None,
        };

        let reach = self.restorable_until(now, date).map(date_in_seconds);
        let reach = reach.map(|date| format!("; a restore reaches {date}"));
        let problem = Problem::new(code, message + &reach.unwrap_or_default());
        Some(match code == ProblemCode::BackupLogGap {
            true => problem.with_remedy(format!(
                "`raftctl backup run {name}` makes a backup now; a larger --log-retain bridges longer outages of the storage"
            )),
            false => problem,
        })
    }
}

/// Returns where the log begins again, now that its next entry is purged.
fn skip_purged(tail: LogTail, facts: &Facts) -> LogTail {
    // Entries up to the base are useless after a gap. Without those after it, the log continues with the present.
    let after_base = facts.base.as_ref().map(|base| base.revision + 1);
    let mut starts = after_base.into_iter().chain([facts.applied]);
    let start = starts.find(|start| *start > tail.next);
    LogTail::starting_at(start.unwrap_or(tail.next + 1))
}

#[cfg(test)]
mod tests;
