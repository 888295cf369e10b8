//! The problems of a member or a cluster.

mod codes;

use std::fmt;

use serde::{Deserialize, Serialize};

use super::MemberStatus;

pub use codes::ProblemCode;

/// How serious a [`Problem`] is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// All is well, but may not stay so.
    Notice,
    /// The cluster works, but somebody should act.
    Problem,
    /// Writes fail, because there is no leader or no majority.
    Outage,
}

impl Severity {
    /// Returns the name in lower case.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Notice => "notice",
            Self::Problem => "problem",
            Self::Outage => "outage",
        }
    }
}

/// Something that an operator should know. Programs should select it by its code, because its words may change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "json", derive(utoipa::ToSchema), schema(as = MemberProblem))]
#[non_exhaustive]
pub struct Problem {
    /// Its kind, such as `disk_full`.
    #[cfg_attr(feature = "json", schema(value_type = String))]
    pub code: ProblemCode,
    /// How serious it is: `notice`, `problem` or `outage`.
    #[cfg_attr(feature = "json", schema(value_type = String))]
    pub severity: Severity,
    /// The description.
    pub message: String,
    /// The recommended action.
    pub remedy: Option<String>,
}

impl Problem {
    /// Creates a problem with the severity and the usual remedy of its code.
    pub fn new(code: ProblemCode, message: impl Into<String>) -> Self {
        Self {
            code,
            severity: code.severity(),
            message: message.into(),
            remedy: Some(code.remedy().to_owned()),
        }
    }

    /// Replaces the remedy with a more exact one.
    #[must_use]
    pub fn with_remedy(mut self, remedy: impl Into<String>) -> Self {
        self.remedy = Some(remedy.into());
        self
    }

    /// Removes the remedy, for a situation in which the usual one would not help.
    #[must_use]
    pub fn without_remedy(mut self) -> Self {
        self.remedy = None;
        self
    }

    /// Returns the problem as `alarms` and `notices` of a [`MemberStatus`] have it.
    pub fn sentence(&self) -> String {
        use ProblemCode::*;

        let message = &self.message;
        if self.code.rejects_writes() {
            return format!("rejects writes: {message}");
        }

        let Some(remedy) = &self.remedy else {
            return message.clone();
        };

        // The problem's code decides whether the sentence includes the remedy, and with which punctuation.
        match self.code {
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
            DiskFullAtStart | LogLost | DataDisputed | ClockSkew | NameUnresolved
            | ConnectionLimit => {
                format!("{message}: {remedy}")
            }
            SecondCluster => format!("{message}. {remedy}"),
            _ => self.to_string(),
        }
    }
}

impl MemberStatus {
    /// Fills `alarms`, `notices` and `read_only`.
    pub fn describe(&mut self, problems: &[Problem]) {
        for problem in problems {
            match problem.severity {
                Severity::Notice => self.notices.push(problem.sentence()),
                Severity::Problem | Severity::Outage => self.alarms.push(problem.sentence()),
            }
            if problem.code.rejects_writes() {
                self.read_only = Some(problem.message.clone());
            }
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.remedy {
            Some(remedy) => write!(f, "{}; {remedy}", self.message),
            None => f.write_str(&self.message),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_status_has_a_sentence_for_each_problem() {
        let mut status = MemberStatus::default();
        status.describe(&[
            Problem::new(ProblemCode::MemoryFull, "memory is full"),
            Problem::new(ProblemCode::SnapshotTooLarge, "--max-memory is 1 MiB"),
            Problem::new(ProblemCode::LogLost, "n1 has lost entries"),
            Problem::new(ProblemCode::BackupPaused, "it is paused"),
        ]);

        let alarms = [
            "rejects writes: memory is full",
            "--max-memory is 1 MiB; delete keys, or give this member more memory",
            "n1 has lost entries: replace it",
        ];
        assert_eq!(status.alarms, alarms);
        assert_eq!(status.notices, ["it is paused"]);
        assert_eq!(status.read_only.as_deref(), Some("memory is full"));
    }

    #[test]
    fn each_code_survives_json() {
        for code in ProblemCode::ALL {
            let problem = Problem::new(*code, "text");
            let json = json!(problem);
            assert_eq!(json["code"], code.as_str());
            assert_eq!(json["severity"], code.severity().as_str());
            assert_eq!(Problem::deserialize(json).unwrap(), problem);
        }
    }

    #[test]
    fn the_problem_of_a_later_release_keeps_its_severity_and_words() {
        let json = json!({ "code": "later", "severity": "notice", "message": "a", "remedy": "b", "more": 1 });
        let problem = Problem::deserialize(json).unwrap();
        assert_eq!(problem.code, ProblemCode::Other);
        assert_eq!(problem.severity, Severity::Notice);
        assert_eq!(problem.to_string(), "a; b");
    }
}
