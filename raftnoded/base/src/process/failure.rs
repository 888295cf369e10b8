//! Why the process ends: a message for the operator, and an exit code.

use std::{borrow::Borrow, fmt::Display, io, ops::Range, path::Path};

use super::disk::may_get_space;

/// A settings or command line error.
pub const SETTINGS: u8 = 2;
/// A file or directory cannot be used.
pub const DATA: u8 = 3;
/// An address cannot be used now. A later start may succeed.
pub const PORT: u8 = 4;
/// The cluster rejects this node.
pub const REJECTED: u8 = 5;
/// This member was removed from its cluster.
pub const REMOVED: u8 = 6;

/// The advice for a member that cannot continue with its data.
const REPLACE: &str = "replace the member: keep this data directory, and start the member with a new --data-dir, \
                       --join and --rejoin, so that it gets its data from the others; a closed cluster also needs \
                       the RAFTNODED_TOKEN that `raftctl members invite` prints";

#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    message: String,
    pub exit_code: u8,
    lacks_space: bool,
    /// Whether the files of the state or the log are damaged. The message then has no remedy, because a repair may follow.
    pub is_damage: bool,
    /// The byte range of the message that advises replacing the member.
    replacement: Option<Range<usize>>,
}

impl Failure {
    pub fn new(exit_code: u8, message: impl Display) -> Self {
        Self {
            message: message.to_string(),
            exit_code,
            lacks_space: false,
            is_damage: false,
            replacement: None,
        }
    }

    /// Returns damage to the files of the state or the log.
    pub fn damage(message: impl Display) -> Self {
        Self {
            is_damage: true,
            ..Self::new(DATA, message)
        }
    }

    /// Returns a failure whose message continues with the advice to replace the member. So `start` ends with words
    /// such as "put it back, or".
    pub fn replace_member(start: impl Display) -> Self {
        let message = format!("{start} {REPLACE}");
        Self {
            replacement: Some(message.len() - REPLACE.len()..message.len()),
            ..Self::new(DATA, message)
        }
    }

    /// Returns whether the message advises to replace the member, which needs other members.
    pub fn advises_replacement(&self) -> bool {
        self.replacement.is_some()
    }

    /// Gives other advice instead of that to replace the member.
    pub fn instead_of_replacement(mut self, advice: &str) -> Self {
        if let Some(replacement) = self.replacement.take() {
            self.message.replace_range(replacement, advice);
        }
        self
    }

    /// Adds text to the start of the message.
    pub fn preceded_by(mut self, start: &str) -> Self {
        self.message.insert_str(0, start);
        if let Some(replacement) = &mut self.replacement {
            *replacement = replacement.start + start.len()..replacement.end + start.len();
        }
        self
    }

    /// Adds a sentence to the message.
    pub fn followed_by(mut self, sentence: impl Display) -> Self {
        self.message = format!("{}. {sentence}", self.message);
        self
    }

    /// Notes whether only a full disk has caused the failure.
    pub fn for_lack_of_space(self, lacks_space: bool) -> Self {
        Self {
            lacks_space,
            ..self
        }
    }

    /// Returns whether another attempt can succeed once the disk has space.
    pub fn lacks_space(&self) -> bool {
        self.lacks_space
    }

    /// Returns a function that adds to an I/O error what failed, as in "cannot `action` `path`".
    pub fn io<'a>(action: &'a str, path: &'a Path) -> impl FnOnce(io::Error) -> Self + use<'a> {
        move |error| {
            let path = path.display();
            let lacks_space = may_get_space(&error);
            let advice = match lacks_space {
                true => "free some disk space",
                false => "check that it exists and is yours",
            };
            Self::new(DATA, format!("cannot {action} {path}: {error}; {advice}"))
                .for_lack_of_space(lacks_space)
        }
    }

    /// Returns a failed write to the log.
    pub fn log(error: impl Borrow<io::Error>) -> Self {
        let reason = error.borrow();
        Self::new(
            1,
            format!(
                "the log could not be written or synced: {reason}; acknowledged writes are safe, but this \
                 member must stop. Check the disk, then restart"
            ),
        )
        .for_lack_of_space(may_get_space(reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_advice_takes_the_place_of_the_replacement() {
        let failure = Failure::replace_member("put the log back, or")
            .preceded_by("cannot start: ")
            .followed_by("The files are unchanged");
        assert!(failure.advises_replacement());

        let failure = failure.instead_of_replacement("restore a backup");
        assert!(!failure.advises_replacement());
        assert_eq!(
            failure.to_string(),
            "cannot start: put the log back, or restore a backup. The files are unchanged"
        );
    }
}
