//! The user of the token, and the requests that its grants allow.
//!
//! A member writes an audit line for each request that it refuses. So the dashboard asks for the grants first,
//! and repeats only requests that they allow. It asks again if a member refuses one nevertheless.

use std::time::{Duration, Instant};

use bytes::Bytes;
use common::{
    Error,
    transport::Credentials,
    types::{Grant, Scope, Sender},
};

use crate::output::describe::words;

/// The time between two questions, if the first one got no reply or is outdated.
const RETRY: Duration = Duration::from_secs(1);

/// The time between two questions with a token that the cluster rejects.
const RETRY_REJECTED: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
enum State {
    /// The reply is awaited.
    Pending,
    /// No member has replied. Requests may be tried, and their errors show why.
    Unknown,
    /// The token is not valid, for this reason.
    Rejected(String),
    Known(Sender),
}

/// The rights of the dashboard. Only the members enforce them.
#[derive(Clone, Debug)]
pub(crate) struct Rights {
    state: State,
    asking: bool,
    /// Whether a member has rejected the token since the last reply.
    doubted: bool,
    replied: Option<Instant>,
}

impl Rights {
    pub(crate) fn new(credentials: Option<&Credentials>) -> Self {
        // An open cluster and the token in a data directory allow everything.
        let state = match credentials.is_some_and(|it| it.only().is_none()) {
            true => State::Pending,
            false => State::Known(Sender {
                user: None,
                grants: vec![Grant::Admin],
            }),
        };
        Self {
            state,
            asking: false,
            doubted: false,
            replied: None,
        }
    }

    /// Returns whether to ask for the grants now. The caller then passes the reply to [`Rights::on_reply`].
    pub(crate) fn should_ask(&mut self, now: Instant) -> bool {
        let pause = match self.state {
            State::Known(_) if !self.doubted => return false,
            State::Known(_) | State::Rejected(_) => RETRY_REJECTED,
            State::Pending | State::Unknown => RETRY,
        };
        let is_due = !self.asking && self.replied.is_none_or(|at| now >= at + pause);
        self.asking |= is_due;
        is_due
    }

    pub(crate) fn on_reply(&mut self, reply: Result<Sender, Error>, now: Instant) {
        (self.asking, self.doubted, self.replied) = (false, false, Some(now));
        self.state = match reply {
            Ok(sender) => State::Known(sender),
            Err(Error::Unauthenticated { message }) => State::Rejected(message),
            Err(_) => State::Unknown,
        };
    }

    /// Asks again if a request was refused: the grants may have changed, or the token was revoked.
    pub(crate) fn on_error(&mut self, error: &Error) {
        match error {
            Error::Forbidden { .. } => self.state = State::Pending,
            // One member may be wrong, so the requests to the others continue.
            Error::Unauthenticated { .. } => self.doubted = true,
            _ => {}
        }
    }

    /// Returns whether requests may be sent at all.
    pub(crate) fn is_ready(&self) -> bool {
        matches!(self.state, State::Known(_) | State::Unknown)
    }

    /// Returns why the cluster rejects the token, if it does.
    pub(crate) fn rejection(&self) -> Option<&str> {
        match &self.state {
            State::Rejected(reason) => Some(reason),
            _ => None,
        }
    }

    pub(crate) fn sender(&self) -> Option<&Sender> {
        match &self.state {
            State::Known(sender) => Some(sender),
            _ => None,
        }
    }

    /// Returns the name of the user, and its grants as they are typed.
    pub(crate) fn user(&self) -> Option<(&str, String)> {
        let sender = self.sender()?;
        Some((&sender.user.as_ref()?.0, words(&sender.grants)))
    }

    /// Returns whether the grants are known, and none of them is enough.
    fn lacks_any(&self, is_enough: impl Fn(&Grant) -> bool) -> bool {
        let is_enough = |grant: &Grant| *grant == Grant::Admin || is_enough(grant);
        self.sender()
            .is_some_and(|sender| !sender.grants.iter().any(is_enough))
    }

    /// Returns whether the user lacks a grant without a scope.
    pub(crate) fn lacks(&self, wanted: &Grant) -> bool {
        let monitors = |grant: &Grant| matches!(grant, Grant::Operate | Grant::Backup);
        self.lacks_any(|grant| grant == wanted || *wanted == Grant::Monitor && monitors(grant))
    }

    /// Returns whether the user may not read all keys with a prefix.
    pub(crate) fn cannot_read(&self, namespace: &str, prefix: &[u8]) -> bool {
        self.lacks_any(|grant| keys(grant).is_some_and(|scope| scope.covers(namespace, prefix)))
    }

    /// Returns whether the user may not write all keys with a prefix.
    pub(crate) fn cannot_write(&self, namespace: &str, prefix: &[u8]) -> bool {
        self.lacks_any(|it| matches!(it, Grant::Write(it) if it.covers(namespace, prefix)))
    }

    /// Returns whether the user may read no key of a namespace, or of any namespace.
    pub(crate) fn reads_nothing(&self, namespace: Option<&str>) -> bool {
        self.lacks_any(|it| keys(it).is_some_and(|scope| reaches(scope, namespace)))
    }

    /// Returns whether the user may write no key of a namespace, or of any namespace.
    pub(crate) fn writes_nothing(&self, namespace: Option<&str>) -> bool {
        self.lacks_any(|it| matches!(it, Grant::Write(it) if reaches(it, namespace)))
    }

    /// Returns whether the user may not manage a namespace, or any namespace.
    pub(crate) fn manages_nothing(&self, namespace: Option<&str>) -> bool {
        self.lacks_any(|it| matches!(it, Grant::Manage(it) if reaches(it, namespace)))
    }

    /// Returns whether the user may not see the size and the settings of a namespace.
    pub(crate) fn cannot_describe(&self, namespace: &str) -> bool {
        self.cannot_read(namespace, b"") && self.manages_nothing(Some(namespace))
    }

    /// Returns the scopes in which the user may read keys.
    pub(crate) fn scopes(&self) -> impl Iterator<Item = &Scope> {
        let grants = self.sender().into_iter().flat_map(|it| &it.grants);
        grants.filter_map(keys)
    }

    /// Returns the prefixes that the user may read in a namespace. None of them contains another.
    pub(crate) fn prefixes(&self, namespace: &str) -> Vec<Bytes> {
        if !self.cannot_read(namespace, b"") {
            return vec![Bytes::new()];
        }
        let granted = self.scopes().filter_map(|it| prefix_in(it, namespace));
        let mut prefixes: Vec<Bytes> = granted.map(Bytes::from).collect();
        prefixes.sort();
        prefixes.dedup_by(|longer, shorter| longer.starts_with(shorter));
        prefixes
    }

    /// Returns the shortest prefix that the user may read in a namespace. It is empty if there is none.
    pub(crate) fn prefix(&self, namespace: &str) -> String {
        let prefixes = self
            .scopes()
            .filter_map(|scope| prefix_in(scope, namespace));
        let shortest = prefixes.min_by_key(String::len);
        shortest
            .filter(|_| self.cannot_read(namespace, b""))
            .unwrap_or_default()
    }
}

/// Returns the prefix of a scope, if it has keys in a namespace.
fn prefix_in(scope: &Scope, namespace: &str) -> Option<String> {
    let text = scope.to_string();
    let prefix = text.split_once('/').map_or("", |(_, prefix)| prefix);
    let is_inside = scope.covers(namespace, prefix.as_bytes());
    is_inside.then(|| prefix.to_owned())
}

/// Returns whether a scope has keys in a namespace, or in any namespace.
fn reaches(scope: &Scope, namespace: Option<&str>) -> bool {
    match namespace {
        Some(namespace) => prefix_in(scope, namespace).is_some(),
        // A reserved scope, such as that of the grant `script`, has no keys.
        None => !scope.to_string().starts_with('.'),
    }
}

fn keys(grant: &Grant) -> Option<&Scope> {
    match grant {
        Grant::Read(scope) | Grant::Write(scope) => Some(scope),
        _ => None,
    }
}
