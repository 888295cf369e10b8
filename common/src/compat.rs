//! Understands members of earlier releases.
//!
//! Releases up to 0.4 have no [`ProblemCode`]. They send sentences, and search them for words. Their errors cannot gain
//! a field either. This is the only place that may look for a problem in a text.

use crate::types::{MemberStatus, Problem, ProblemCode, Severity};

/// Released clients search the alarms and errors of a member for the start of these words.
pub const WAITS_FOR_DISK: &str = "waits for disk space to start";

/// Returns a problem as the released `alarms` and `notices` have it.
pub fn sentence(problem: &Problem) -> String {
    use ProblemCode::*;

    let message = &problem.message;
    if problem.code.rejects_writes() {
        return format!("rejects writes: {message}");
    }

    let Some(remedy) = &problem.remedy else {
        return message.clone();
    };

    // The problem's code decides whether the sentence includes the remedy, and with which punctuation.
    match problem.code {
        DiskLow
        | SnapshotPostponed
        | WaitsForDisk
        | DiskHangs
        | FsyncOff
        | FileDamaged
        | Repairing
        | ComparisonFailed
        | EraseFailed
        | Erasing
        | NoContact
        | SnapshotRefused
        | UpgradeFailed
        | CertificateShortLived
        | CertificateUnusable
        | QuotaNearLimit
        | BackupRetentionFailed
        | BackupPaused => message.clone(),
        DiskFullAtStart | LogLost | DataDisputed | ClockSkew | NameUnresolved | ConnectionLimit => {
            format!("{message}: {remedy}")
        }
        SecondCluster => format!("{message}. {remedy}"),
        _ => problem.to_string(),
    }
}

/// Fills `alarms`, `notices` and `read_only` of a status.
pub fn describe(problems: &[Problem], status: &mut MemberStatus) {
    for problem in problems {
        match problem.severity {
            Severity::Notice => status.notices.push(sentence(problem)),
            Severity::Problem | Severity::Outage => status.alarms.push(sentence(problem)),
        }
        if problem.code.rejects_writes() {
            status.read_only = Some(problem.message.clone());
        }
    }
}

/// Returns the problems of a member that reports only sentences. Most get the code [`ProblemCode::Other`].
pub fn problems_of(status: &MemberStatus) -> Vec<Problem> {
    let mut problems = Vec::new();
    let reason = status.read_only.as_deref();
    problems.extend(reason.map(|reason| Problem::new(code_of_read_only(reason), reason)));
    for alarm in &status.alarms {
        let repeats_reason = reason.is_some_and(|reason| alarm.contains(reason));
        if !repeats_reason {
            problems.push(Problem::new(code_of(alarm), alarm).without_remedy());
        }
    }
    for notice in &status.notices {
        let mut problem = Problem::new(ProblemCode::Other, notice).without_remedy();
        problem.severity = Severity::Notice;
        problems.push(problem);
    }
    problems
}

/// Returns the code for an alarm, for the refusal of a snapshot, or for the error of a member that is starting.
pub fn code_of(text: &str) -> ProblemCode {
    if text.contains(WAITS_FOR_DISK) {
        ProblemCode::WaitsForDisk
    } else if text.starts_with("memory is low") {
        ProblemCode::MemoryLow
    } else if text.contains("--max-memory") {
        ProblemCode::SnapshotTooLarge
    } else {
        ProblemCode::Other
    }
}

/// Returns the code for the reason in an [`Error::ReadOnly`](crate::Error::ReadOnly).
pub fn code_of_read_only(reason: &str) -> ProblemCode {
    match (reason.contains("memory"), reason.contains("disk")) {
        (true, true) => ProblemCode::VotersFull,
        (true, false) => ProblemCode::MemoryFull,
        (false, _) => ProblemCode::DiskFull,
    }
}

#[cfg(test)]
mod tests {
    use super::{ProblemCode::*, *};

    #[test]
    fn the_released_fields_keep_their_words() {
        let problems = [
            Problem::new(MemoryFull, "memory is full"),
            Problem::new(WaitsForDisk, WAITS_FOR_DISK),
            Problem::new(SnapshotTooLarge, "--max-memory is 1 MiB"),
            Problem::new(LogLost, "n1 has lost entries"),
            Problem::new(BackupPaused, "it is paused"),
        ];
        let mut status = MemberStatus::default();
        describe(&problems, &mut status);
        let alarms = [
            "rejects writes: memory is full",
            "waits for disk space to start",
            "--max-memory is 1 MiB; delete keys, or give this member more memory",
            "n1 has lost entries: replace it",
        ];
        assert_eq!(status.alarms, alarms);
        assert_eq!(status.notices, ["it is paused"]);
        assert_eq!(status.read_only.as_deref(), Some("memory is full"));

        let read = problems_of(&status);
        let codes = Vec::from_iter(read.iter().map(|problem| problem.code));
        assert_eq!(
            codes,
            [MemoryFull, WaitsForDisk, SnapshotTooLarge, Other, Other]
        );
        let mut again = MemberStatus::default();
        describe(&read, &mut again);
        assert_eq!(again, status);
    }
}
