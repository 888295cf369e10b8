//! The ways in which a command fails.

use std::io;

use common::{Error, Rejection};

use crate::{redis::reply::Reply, service::Dismissal};

/// Why a command has no regular reply.
pub(super) enum Failed {
    /// The client gets this error, and the connection continues.
    Reply(Reply),
    /// The connection ends.
    Connection(io::Error),
}

pub(super) type Outcome<T> = Result<T, Failed>;

impl From<Reply> for Failed {
    fn from(reply: Reply) -> Self {
        Self::Reply(reply)
    }
}

impl From<Error> for Failed {
    fn from(error: Error) -> Self {
        Self::Reply(Reply::from(&error))
    }
}

impl From<io::Error> for Failed {
    fn from(error: io::Error) -> Self {
        Self::Connection(error)
    }
}

/// Returns `None` if the namespace does not exist: it is an empty database.
pub(super) fn existing<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the error that ends a connection without a reply.
pub(super) fn aborted(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, reason)
}

/// Returns the error that sends a waiting client to another member. Every library reconnects after it.
pub(super) fn dismissed(dismissal: Dismissal) -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, Error::from(dismissal))
}
