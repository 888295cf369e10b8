//! Why the process ends: a message for the operator, and an exit code.

use std::{borrow::Borrow, fmt::Display, io, path::Path};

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

#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    message: String,
    pub exit_code: u8,
    lacks_space: bool,
    /// Whether the files of the state or the log are damaged. The message then has no remedy, because a repair may follow.
    pub is_damage: bool,
}

impl Failure {
    pub fn new(exit_code: u8, message: impl Display) -> Self {
        Self {
            message: message.to_string(),
            exit_code,
            lacks_space: false,
            is_damage: false,
        }
    }

    /// Returns damage to the files of the state or the log.
    pub fn damage(message: impl Display) -> Self {
        Self {
            is_damage: true,
            ..Self::new(DATA, message)
        }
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
