//! How far the log of one schedule is stored, and the alarms that follow from that.

use std::time::{Duration, Instant};

use common::{
    json::time::date_in_seconds,
    types::{Problem, ProblemCode},
};

use crate::backup::StorageError;

/// A write that is not stored for this long raises an alarm.
const ALARM_AFTER: Duration = Duration::from_secs(60);

/// Why an upload has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Failure {
    #[error("{0}")]
    Upload(String),
    /// The name of a file whose last entry is not that of this cluster.
    #[error("{0} has entries that this cluster has not written")]
    Foreign(String),
}

impl From<String> for Failure {
    fn from(reason: String) -> Self {
        Self::Upload(reason)
    }
}

impl From<StorageError> for Failure {
    fn from(error: StorageError) -> Self {
        Self::Upload(error.to_string())
    }
}

pub(super) struct Progress {
    /// The first entry that the storage lacks. It is 0 before the first listing.
    pub(super) next: u64,
    /// All entries before this moment are stored, or lost in a gap. At first, it is the start of the shipper.
    pub(super) stored_until: Instant,
    /// The date up to which a restore has every write.
    pub(super) restorable_until: Option<u64>,
    /// Whether entries after the last base are missing.
    pub(super) has_gap: bool,
    /// Why the last attempt has failed.
    pub(super) failure: Option<Failure>,
}

impl Progress {
    pub(super) fn new() -> Self {
        Self {
            next: 0,
            stored_until: Instant::now(),
            restorable_until: None,
            has_gap: false,
            failure: None,
        }
    }

    pub(super) fn problem(&self, name: &str) -> Option<Problem> {
        self.problem_after(name, self.stored_until.elapsed())
    }

    fn problem_after(&self, name: &str, lag: Duration) -> Option<Problem> {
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
            _ if self.has_gap => (
                ProblemCode::BackupLogGap,
                format!("the stored log of {name} has a gap, and no backup follows it yet"),
            ),
            _ => return None,
        };
        let reach = self.restorable_until.map(date_in_seconds);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failing_storage_gets_time_before_its_alarm() {
        let mut progress = Progress::new();
        let codes = |progress: &Progress| {
            let lags = [ALARM_AFTER, ALARM_AFTER * 2];
            lags.map(|lag| Some(progress.problem_after("nightly", lag)?.code))
        };
        let behind = Some(ProblemCode::BackupLogBehind);
        assert_eq!(codes(&progress), [None, behind]);
        progress.failure = Some(Failure::Upload("refused".to_owned()));
        assert_eq!(codes(&progress), [None, behind]);
        progress.has_gap = true;
        assert_eq!(codes(&progress), [Some(ProblemCode::BackupLogGap), behind]);
        progress.failure = Some(Failure::Foreign("a.log".to_owned()));
        assert_eq!(codes(&progress), [Some(ProblemCode::BackupLogForeign); 2]);
    }
}
