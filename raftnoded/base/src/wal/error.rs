//! The errors of the log.

use std::io;
use std::path::PathBuf;

use rustix::io::Errno;

use crate::process::disk::may_get_space;

/// Why a log cannot be opened. Only [`Io`](Self::Io) may leave changes.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("cannot {action} {}: {source}; check the disk and the permissions, then start again", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("{} does not belong to the log: the log's directory must hold nothing else; move this file elsewhere and start again", path.display())]
    ForeignFile { path: PathBuf },
    #[error("log segment {} is missing though older and newer ones exist", path.display())]
    MissingSegment { path: PathBuf },
    #[error("log segment {} is damaged at offset 0: its header does not match its checksum", path.display())]
    DamagedHeader { path: PathBuf },
    #[error("log segment {} holds segment {found}: the file was renamed or copied", path.display())]
    WrongSequence { path: PathBuf, found: u32 },
    #[error("log segment {} has format version {found}, this program knows versions up to {supported}; start the newer release again", path.display())]
    NewerVersion {
        path: PathBuf,
        found: u32,
        supported: u32,
    },
    /// The caller rejected a record.
    #[error("log segment {} holds a record at offset {offset} that cannot be used", path.display())]
    Unwanted { path: PathBuf, offset: u32 },
    /// A record that was durable is invalid.
    #[error("log segment {} is damaged at offset {offset}: the record there had been synced, as {evidence} proves, and no longer matches its checksum", path.display())]
    Damaged {
        path: PathBuf,
        offset: u32,
        evidence: String,
    },
    /// The log ends before records that the caller knows to be durable.
    #[error("log segment {} is damaged at offset {offset}: the log ends there, but later records had been synced", path.display())]
    CutShort { path: PathBuf, offset: u32 },
}

impl OpenError {
    /// Returns whether records are lost. The message then has no remedy, because a repair may follow.
    pub fn is_damage(&self) -> bool {
        if let Self::Io {
            action: "read",
            source,
            ..
        } = self
        {
            return Errno::from_io_error(source) == Some(Errno::IO);
        }
        matches!(
            self,
            Self::MissingSegment { .. }
                | Self::DamagedHeader { .. }
                | Self::WrongSequence { .. }
                | Self::Damaged { .. }
                | Self::CutShort { .. }
        )
    }

    /// Returns whether the log can be opened once the disk has space.
    pub fn lacks_space(&self) -> bool {
        matches!(self, Self::Io { source, .. } if may_get_space(source))
    }

    pub(super) fn io(
        action: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::Io {
            action,
            path,
            source,
        }
    }
}

/// A record that is too large for any log. Nothing was queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a log record of {size} bytes exceeds the limit of {limit} bytes")]
pub struct RecordTooLarge {
    pub size: usize,
    pub limit: usize,
}

/// Copies an error: `io::Error` is not `Clone`.
pub(super) fn copy_of(error: &io::Error) -> io::Error {
    match error.raw_os_error() {
        Some(code) => io::Error::from_raw_os_error(code),
        None => io::Error::new(error.kind(), error.to_string()),
    }
}
