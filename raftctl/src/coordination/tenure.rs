//! Shared by `lock`, `elect` and `register`: names a key that a lease keeps, and gives it up.

use std::time::Duration;

use common::Error;

use crate::output::{
    self,
    text::{exact, quote},
};

/// How long a release may delay the exit. The lease expires anyway.
pub(super) const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

/// The purpose of a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Lock,
    Election,
    Registration,
}

/// The time for which this process has a key.
#[derive(Clone, Copy)]
pub(crate) struct Tenure<'a> {
    pub(crate) kind: Kind,
    pub(crate) name: &'a [u8],
    pub(crate) ttl: Duration,
}

impl Tenure<'_> {
    pub(crate) fn title(self) -> String {
        let kind = match self.kind {
            Kind::Lock => "lock",
            Kind::Election => "election",
            Kind::Registration => "registration",
        };
        format!("{kind} {}", quote(self.name))
    }

    /// Gives up the key, unless that takes too long or `cancel` returns.
    pub(crate) async fn release(
        self,
        request: impl Future<Output = Result<(), Error>>,
        cancel: impl Future,
    ) {
        let problem = tokio::select! {
            released = tokio::time::timeout(RELEASE_TIMEOUT, request) => match released {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error.to_string(),
                Err(_) => "the cluster does not respond".to_owned(),
            },
            _ = cancel => "interrupted".to_owned(),
        };
        let (title, ttl) = (self.title(), exact(self.ttl));
        output::warning(&format!(
            "{title} was not released ({problem}); it expires within {ttl}"
        ));
    }
}
