//! Errors: what went wrong, what to do next, and the exit code.

use std::io;

pub(crate) use common::transport::describe_io_error as reason;
use common::{
    Error, ErrorCode, Rejection,
    json::{Current, HistoryFailure},
    types::Revision,
};
use serde_json::json;
use tokio::task::JoinError;

use super::{
    Hint, Record, command, hint, remedy,
    text::{exact, quote, since},
};

/// Longer arguments are replaced by a placeholder in hints.
const MAX_ARGUMENT: usize = 128;

/// An exit code: one that `raftctl help exit-codes` documents, or that of another program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Exit(pub(crate) u8);

impl Exit {
    pub(crate) const OK: Self = Self(0);
    pub(crate) const ERROR: Self = Self(1);
    pub(crate) const USAGE: Self = Self(2);
    pub(crate) const NOT_FOUND: Self = Self(3);
    /// A condition failed, or something exists already.
    pub(crate) const PRECONDITION: Self = Self(4);
    pub(crate) const UNREACHABLE: Self = Self(5);
    /// No leader or no quorum. Nothing was applied.
    pub(crate) const NO_QUORUM: Self = Self(6);
    /// A write may have been applied.
    pub(crate) const TIMEOUT: Self = Self(7);
    pub(crate) const NOT_PERMITTED: Self = Self(8);
    /// A quota or limit was exceeded, or a disk is full.
    pub(crate) const LIMIT: Self = Self(9);
    pub(crate) const UNCONFIRMED: Self = Self(10);

    /// Ends a command that has printed everything.
    pub(crate) fn result(self) -> Result<(), Failure> {
        match self {
            Self::OK => Ok(()),
            exit => Err(Failure::Silent(exit)),
        }
    }
}

impl From<Exit> for std::process::ExitCode {
    fn from(exit: Exit) -> Self {
        exit.0.into()
    }
}

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The cluster rejected a request, or cannot be reached.
    #[error("{}{}", cause(.0), self.promise())]
    Api(#[from] Error),
    /// stdout cannot be written. If its reader closed the pipe, the command ends quietly.
    #[error("cannot write to standard output: {}", reason(.0))]
    Output(#[source] io::Error),
    /// The command has printed everything. Only the exit code remains.
    #[error("exit code {}", .0.0)]
    Silent(Exit),
    /// An error of `raftctl` itself.
    #[error("{message}{}", self.promise())]
    Other {
        exit: Exit,
        /// The stable name for scripts.
        code: &'static str,
        message: String,
        /// Whether the message ends with "nothing was changed".
        is_unchanged: bool,
        hint: Option<Hint>,
        is_retryable: bool,
        /// Further fields for JSON.
        details: Box<Record>,
    },
}

impl From<JoinError> for Failure {
    fn from(error: JoinError) -> Self {
        Self::io("an internal task failed", &error.into())
    }
}

impl Failure {
    pub(crate) fn new(exit: Exit, code: &'static str, message: impl Into<String>) -> Self {
        Self::Other {
            exit,
            code,
            message: message.into(),
            is_unchanged: false,
            hint: None,
            is_retryable: false,
            details: Box::default(),
        }
    }

    /// Adds what to do next.
    pub(crate) fn with_hint(mut self, text: impl Into<Hint>) -> Self {
        if let Self::Other { hint, .. } = &mut self {
            *hint = Some(text.into()).filter(|text| !text.is_empty());
        }
        self
    }

    /// Adds the promise that nothing was changed.
    pub(crate) fn unchanged(mut self) -> Self {
        if let Self::Other { is_unchanged, .. } = &mut self {
            *is_unchanged = true;
        }
        self
    }

    /// Adds fields to the JSON form.
    pub(crate) fn with_details(mut self, fields: Record) -> Self {
        if let Self::Other { details, .. } = &mut self {
            **details = fields;
        }
        self
    }

    /// Creates the failure of a command line that makes no sense.
    pub(crate) fn usage(message: impl Into<String>, hint: impl Into<Hint>) -> Self {
        Self::new(Exit::USAGE, "usage", message).with_hint(hint)
    }

    /// Creates the failure of an operation on a file or another part of this system: "cannot read
    /// FILE".
    pub(crate) fn io(what: impl std::fmt::Display, error: &io::Error) -> Self {
        Self::new(Exit::ERROR, "io", format!("{what}: {}", reason(error)))
    }

    pub(crate) fn key_not_found(namespace: &str, key: &[u8]) -> Self {
        let key = quote(key);
        let message = format!("key {key} not found in namespace {namespace:?}");
        Self::new(Exit::NOT_FOUND, "key_not_found", message)
    }

    /// Returns a failure with the same exit code and name, but with nothing else of this one.
    pub(crate) fn retold(&self, message: String) -> Self {
        Self::new(self.exit(), self.code(), message)
    }

    /// Replaces the hint, if the command knows a better one than the error.
    pub(crate) fn with_other_hint(self, hint: impl Into<Hint>) -> Self {
        self.reworded(|cause| cause).with_hint(hint)
    }

    /// Makes a new message from the [cause](Self::cause). The promise that nothing was changed stays.
    pub(crate) fn reworded(self, reword: impl FnOnce(String) -> String) -> Self {
        let (message, is_unchanged) = (reword(self.cause()), self.promises_no_change());
        let failure = self.with_message(message);
        match is_unchanged {
            true => failure.unchanged(),
            false => failure,
        }
    }

    /// Replaces the message. Everything else that scripts read stays.
    pub(crate) fn with_message(mut self, text: String) -> Self {
        match &mut self {
            Self::Api(error) => {
                let (is_retryable, details) = (error.is_retryable(), Box::new(details(error)));
                return Self::Other {
                    exit: self.exit(),
                    code: self.code(),
                    message: text,
                    is_unchanged: false,
                    hint: self.hint(),
                    is_retryable,
                    details,
                };
            }
            Self::Other {
                message,
                is_unchanged,
                ..
            } => (*message, *is_unchanged) = (text, false),
            Self::Output(_) | Self::Silent(_) => {}
        }
        self
    }

    /// Returns the message without its promise that nothing was changed. That holds only for one request.
    pub(crate) fn cause(&self) -> String {
        match self {
            Self::Api(error) => cause(error),
            Self::Other { message, .. } => message.clone(),
            Self::Output(_) | Self::Silent(_) => self.to_string(),
        }
    }

    fn promises_no_change(&self) -> bool {
        match self {
            Self::Api(Error::Rejected(
                Rejection::ConditionFailed { .. } | Rejection::NotAnInteger { .. },
            )) => true,
            Self::Api(error) => error.promises_no_change(),
            Self::Other { is_unchanged, .. } => *is_unchanged,
            Self::Output(_) | Self::Silent(_) => false,
        }
    }

    /// Returns what follows the cause in the message.
    fn promise(&self) -> &'static str {
        match self.promises_no_change() {
            true => "; nothing was changed",
            false => "",
        }
    }

    /// Converts the failure of a later request of a command. `done` says what the earlier ones have changed.
    pub(crate) fn after(self, done: &str, next: impl Into<Hint>) -> Self {
        if matches!(self, Self::Output(_) | Self::Silent(_)) {
            return self;
        }
        let cause = self.cause();
        let hint = match self.hint() {
            Some(first) => hint![first, "; then ", next],
            None => next.into(),
        };
        let failure = self.retold(format!("{done}, but then: {cause}"));
        match &self {
            Self::Api(error) => failure.with_details(details(error)),
            _ => failure,
        }
        .with_hint(hint)
    }

    /// Converts the error of a request for the changes of a revision. If they are too old, the error would
    /// name the state before that revision.
    pub(crate) fn of_change(error: Error, revision: Option<Revision>) -> Self {
        let Some(revision) = revision else {
            return error.into();
        };
        let Error::RevisionUnavailable {
            is_future: false,
            namespace,
            oldest,
            newest,
            since_ms,
            ..
        } = &error
        else {
            return error.into();
        };
        let message = format!(
            "the changes of revision {revision} are not kept; namespace {namespace:?} has those \
             after revision {oldest} up to {newest}, since {}",
            since(*since_ms)
        );
        Self::Api(error)
            .with_message(message)
            .with_hint("only a backup has older values")
    }

    pub(crate) fn exit(&self) -> Exit {
        match self {
            // Not `NOT_FOUND`, which would say that the key did not exist.
            Self::Api(
                Error::RevisionUnavailable { .. }
                | Error::ValueNotKept { .. }
                | Error::TimeUnknown { .. },
            ) => Exit::PRECONDITION,
            Self::Api(error) => exit(error.code()),
            Self::Output(error) if error.kind() == io::ErrorKind::BrokenPipe => Exit::OK,
            Self::Output(_) => Exit::ERROR,
            Self::Silent(exit) => *exit,
            Self::Other { exit, .. } => *exit,
        }
    }

    /// Returns the stable name for scripts.
    pub(crate) fn code(&self) -> &'static str {
        match self {
            Self::Api(error) => error.code().as_str(),
            Self::Output(_) => "io",
            Self::Silent(_) => "exit",
            Self::Other { code, .. } => code,
        }
    }

    /// Returns what has happened. The error of a member may have a command in it.
    pub(super) fn message(&self) -> Hint {
        let message = self.to_string();
        match self {
            // These quote keys, or have a command for an admin, who must not use this user's token.
            Self::Api(
                Error::Rejected(_)
                | Error::ValueNotKept { .. }
                | Error::UndoConflict { .. }
                | Error::UndoAmbiguous { .. }
                | Error::TypeMismatch { .. }
                | Error::PreviewOutdated { .. }
                | Error::Forbidden { .. },
            ) => message.into(),
            Self::Api(_) => Hint::of_member(&message),
            _ => message.into(),
        }
    }

    /// Returns what to do next.
    pub(crate) fn hint(&self) -> Option<Hint> {
        match self {
            Self::Api(error) => remedy::of_error(error),
            Self::Other { hint, .. } => hint.clone(),
            Self::Output(_) | Self::Silent(_) => None,
        }
    }

    /// Returns the message and the hint in one line.
    pub(crate) fn in_full(&self) -> String {
        match self.hint() {
            Some(hint) => format!("{self} ({hint})"),
            None => self.to_string(),
        }
    }

    /// Whether a script expects the failure: then `--quiet` leaves only the exit code.
    pub(crate) fn is_expected(&self) -> bool {
        matches!(
            self.code(),
            "key_not_found" | "condition_failed" | "not_held"
        )
    }

    /// Returns the error as `-o json` prints it.
    pub(crate) fn record(&self) -> Record {
        let retryable = match self {
            Self::Api(error) => error.is_retryable(),
            Self::Other { is_retryable, .. } => *is_retryable,
            Self::Output(_) | Self::Silent(_) => false,
        };
        let record = Record::new()
            .json("code", self.code())
            .json("message", self.to_string())
            .json("hint", self.hint().map(|hint| hint.to_string()))
            .json("retryable", json!(retryable));
        match self {
            Self::Api(error) => record.extend(details(error)),
            Self::Other { details, .. } => record.extend(Record::clone(details)),
            _ => record,
        }
    }
}

/// Returns the further fields of an error in JSON.
fn details(error: &Error) -> Record {
    let record = Record::new();
    match error {
        Error::Rejected(Rejection::ConditionFailed { key, current, .. }) => {
            let current = current.map(|current| json!(Current::from(current)));
            record.json("key", key).json("current", current)
        }
        error => record.flatten(&HistoryFailure::of(error)),
    }
}

fn exit(code: ErrorCode) -> Exit {
    use ErrorCode::*;
    match code {
        NotLeader | NoLeader | ShuttingDown => Exit::NO_QUORUM,
        OutcomeUnknown | DeadlineExceeded | SessionExpired => Exit::TIMEOUT,
        NamespaceNotFound | LeaseNotFound | MemberNotFound | ScheduleNotFound | AccessNotFound
        | ChangeNotFound => Exit::NOT_FOUND,
        Overloaded | TooLarge | QuotaExceeded | ReadOnly | IntegerOverflow | FilterFull => {
            Exit::LIMIT
        }
        NamespaceExists | NamespaceNotEmpty | ConditionFailed | MemberExists | AccessExists
        | QuorumAtRisk | ChangeInProgress | TooStale | UpgradeRequired | UpgradeBlocked
        | NoHistory | UndoConflict => Exit::PRECONDITION,
        Invalid => Exit::USAGE,
        Unauthenticated | Forbidden => Exit::NOT_PERMITTED,
        Unreachable | NodeUnavailable => Exit::UNREACHABLE,
        _ => Exit::ERROR,
    }
}

/// Returns the cause of an error, with keys and durations as `raftctl` writes them.
fn cause(error: &Error) -> String {
    match error {
        Error::Rejected(Rejection::ConditionFailed {
            namespace,
            key,
            current,
        }) => {
            let found = match current {
                Some(current) => {
                    let (version, revision) = (current.version, current.revision);
                    format!("has version {version} (revision {revision})")
                }
                None => "does not exist".to_owned(),
            };
            let key = quote(key);
            format!("condition failed: key {key} in namespace {namespace:?} {found}")
        }

        Error::Rejected(Rejection::NotAnInteger { namespace, key }) => {
            let key = quote(key);
            format!("the value of key {key} in namespace {namespace:?} is not a 64-bit integer")
        }

        Error::TooStale { age, max_age } => {
            let age = match age {
                Some(age) => format!("may be {} old", exact(*age)),
                None => {
                    "may be of any age, because the member never heard from a leader".to_owned()
                }
            };
            format!("the data {age}; --max-age is {}", exact(*max_age))
        }

        Error::RevisionUnavailable { since_ms, .. } => {
            format!("{error}, since {}", since(*since_ms))
        }

        Error::ValueNotKept {
            namespace,
            key,
            revision,
        } => {
            let key = quote(key);
            format!(
                "the value that revision {revision} gave to key {key} in namespace {namespace:?} is not kept: it was purged, has moved to a key that you may not read, or is a collection or a sketch"
            )
        }

        Error::UndoConflict {
            namespace,
            key,
            undone,
            later,
        } => {
            let key = quote(key);
            format!(
                "revision {undone} cannot be undone, because revision {later} changed key {key} in namespace {namespace:?} again"
            )
        }

        Error::PreviewOutdated {
            namespace,
            key,
            later,
        } => {
            let key = quote(key);
            format!(
                "revision {later} changed key {key} in namespace {namespace:?} after the preview"
            )
        }

        error => error.cause(),
    }
}

/// Returns the command that lists the history of a namespace, even if a subcommand has its name.
pub(crate) fn history_command(namespace: &str) -> Hint {
    command(history_arguments(namespace, ""))
}

pub(super) fn history_arguments(namespace: &str, options: &str) -> String {
    let separator = if namespace == "purge" { " --" } else { "" };
    let name = argument(namespace, "NS");
    format!("history{options}{separator} {name}")
}

/// Returns a namespace and a key as arguments of a command.
pub(crate) fn arguments(namespace: &str, key: &[u8]) -> String {
    format!("{} {}", argument(namespace, "NS"), argument(key, "KEY"))
}

/// Returns an argument that the user can copy: in quotes if it has spaces, or `placeholder` if a
/// shell could change it in another way.
pub(crate) fn argument(bytes: impl AsRef<[u8]>, placeholder: &str) -> String {
    let bytes = bytes.as_ref();
    let is_harmless = |byte: &u8| byte.is_ascii_alphanumeric() || b"._-/:@%+,= ".contains(byte);
    match std::str::from_utf8(bytes) {
        Ok(text)
            if (1..=MAX_ARGUMENT).contains(&text.len())
                && !text.starts_with('-')
                && bytes.iter().all(is_harmless) =>
        {
            match text.contains(' ') {
                true => format!("'{text}'"),
                false => text.to_owned(),
            }
        }
        _ => placeholder.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hint_has_only_arguments_that_a_shell_does_not_change() {
        assert_eq!(argument("bank", "NAME"), "bank");
        assert_eq!(argument("two words", "NAME"), "'two words'");
        for odd in ["", "-x", "\x1b[31m", "$(rm)", "ü"] {
            assert_eq!(argument(odd, "NAME"), "NAME");
        }
    }

    #[test]
    fn a_failed_condition_tells_the_current_version() {
        let failure = |current| {
            Failure::from(Error::from(Rejection::ConditionFailed {
                namespace: "default".to_owned(),
                key: "k".into(),
                current,
            }))
        };
        let current = common::types::Current {
            version: 3,
            revision: 1200,
        };
        let failed = failure(Some(current));
        assert_eq!(
            serde_json::to_value(failed.record()).unwrap(),
            json!({
                "code": "condition_failed",
                "message": "condition failed: key \"k\" in namespace \"default\" has version 3 \
                            (revision 1200); nothing was changed",
                "hint": "`raftctl get default k --meta` shows the current value",
                "retryable": false,
                "key": "k",
                "current": {"version": 3, "revision": "1200"},
            })
        );
        assert!(failure(None).to_string().contains("does not exist"));
        assert_eq!(failure(None).hint(), None);
        assert_eq!(Failure::usage("wrong", "").hint(), None);
    }

    #[test]
    fn a_later_failure_does_not_promise_that_nothing_was_changed() {
        let failure =
            Failure::from(Error::ShuttingDown).reworded(|cause| format!("line 3: {cause}"));
        assert_eq!(
            failure.to_string(),
            "line 3: the member is shutting down; nothing was changed"
        );
        assert_eq!(
            failure.after("2 keys were stored", "repeat it").to_string(),
            "2 keys were stored, but then: line 3: the member is shutting down"
        );
    }

    #[test]
    fn a_closed_pipe_is_no_error() {
        let closed = io::Error::from(io::ErrorKind::BrokenPipe);
        assert_eq!(Failure::Output(closed).exit(), Exit::OK);
        let missing = io::Error::from_raw_os_error(2);
        let failure = Failure::io("cannot read f", &missing);
        assert_eq!(
            failure.to_string(),
            "cannot read f: No such file or directory"
        );
    }
}
