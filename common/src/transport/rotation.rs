//! Credentials that are replaced while a client runs.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::Credentials;
use crate::token::Token;

/// How long a client waits for a new token after the one of its connection was revoked.
const GRACE: Duration = Duration::from_secs(3);

/// How often it looks for one during that time.
const INTERVAL: Duration = Duration::from_millis(100);

/// The source of new credentials, and its last result.
pub(super) struct Rotation {
    load: Box<dyn Fn() -> Option<Credentials> + Send + Sync>,
    latest: Mutex<Credentials>,
}

impl fmt::Debug for Rotation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rotation").finish_non_exhaustive()
    }
}

impl Credentials {
    /// Makes a [`Client`](crate::Client) call `load` whenever its token is rejected. If that returns another token
    /// of the same certificate authority, the request is repeated with it.
    ///
    /// `load` runs in the task of the request, so it must be quick. [`Credentials::token`] keeps returning the first
    /// token.
    ///
    /// ```no_run
    /// # use raftnode::transport::Credentials;
    /// let load = || {
    ///     let text = std::fs::read_to_string("app.token").ok()?;
    ///     text.trim().parse().ok().map(Credentials::new)
    /// };
    /// let credentials = load().map(|first| first.with_reload(load));
    /// ```
    #[must_use]
    pub fn with_reload(mut self, load: impl Fn() -> Option<Self> + Send + Sync + 'static) -> Self {
        self.rotation = Some(Arc::new(Rotation {
            load: Box::new(load),
            latest: Mutex::new(self.clone()),
        }));
        self
    }

    /// Returns the credentials for a new connection.
    pub(crate) fn latest(&self) -> Self {
        match &self.rotation {
            Some(rotation) => rotation.latest.lock().clone(),
            None => self.clone(),
        }
    }

    /// Loads the credentials again. Returns whether new connections have another token than `rejected`.
    pub(crate) fn reload(&self, rejected: Option<&Token>) -> bool {
        let Some(rotation) = &self.rotation else {
            return false;
        };
        let mut latest = rotation.latest.lock();
        if let Some(loaded) = (rotation.load)().filter(|it| it.ca() == self.ca()) {
            *latest = loaded;
        }
        latest.token() != rejected
    }

    /// Like [`Credentials::reload`], but waits briefly: a file may be written just after the revocation.
    pub(crate) async fn await_reload(&self, rejected: Option<&Token>, deadline: Instant) -> bool {
        let deadline = deadline.min(Instant::now() + GRACE);
        while !self.reload(rejected) {
            if self.rotation.is_none() || Instant::now() + INTERVAL >= deadline {
                return false;
            }
            tokio::time::sleep(INTERVAL).await;
        }
        true
    }
}
