//! Credentials that are replaced while a client runs.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::Credentials;
use crate::token::Token;

/// How long a client waits for a new token after its own was revoked.
const GRACE: Duration = Duration::from_secs(3);

/// How often it looks for one during that time.
const INTERVAL: Duration = Duration::from_millis(100);

/// The source of new credentials, and its last result.
pub(super) struct Rotation {
    load: Box<dyn Fn() -> Option<Credentials> + Send + Sync>,
    state: Mutex<State>,
}

struct State {
    latest: Credentials,
    /// Whether a member has ever accepted a token. Otherwise it is wrong, not revoked.
    was_accepted: bool,
    /// When the latest token was first rejected.
    rejected_at: Option<Instant>,
}

/// The result of loading the credentials again after a token was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reload {
    /// New connections have another token.
    Replaced,
    /// There is no other token yet, but a file may be written just after the revocation.
    Expected,
    /// The rejection is final.
    Failed,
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
            state: Mutex::new(State {
                latest: self.clone(),
                was_accepted: false,
                rejected_at: None,
            }),
        }));
        self
    }

    /// Returns the credentials for a new connection.
    pub(crate) fn latest(&self) -> Self {
        match &self.rotation {
            Some(rotation) => rotation.state.lock().latest.clone(),
            None => self.clone(),
        }
    }

    /// Notes that a member has accepted the latest token.
    pub(crate) fn note_accepted(&self) {
        if let Some(rotation) = &self.rotation {
            let mut state = rotation.state.lock();
            (state.was_accepted, state.rejected_at) = (true, None);
        }
    }

    /// Loads the credentials again, because a token was rejected.
    pub(crate) fn reload(&self, rejected: Option<&Token>) -> Reload {
        let Some(rotation) = &self.rotation else {
            return Reload::Failed;
        };
        let mut state = rotation.state.lock();
        if let Some(loaded) = (rotation.load)().filter(|it| it.ca() == self.ca()) {
            if loaded.token() != state.latest.token() {
                state.rejected_at = None;
            }
            state.latest = loaded;
        }
        if state.latest.token() != rejected {
            return Reload::Replaced;
        }
        let waited = state.rejected_at.get_or_insert_with(Instant::now).elapsed();
        match state.was_accepted && waited < GRACE {
            true => Reload::Expected,
            false => Reload::Failed,
        }
    }

    /// Like [`Credentials::reload`], but waits while a new token is expected. Returns whether there is one.
    pub(crate) async fn await_reload(&self, rejected: Option<&Token>, deadline: Instant) -> bool {
        loop {
            match self.reload(rejected) {
                Reload::Expected if Instant::now() + INTERVAL < deadline => {
                    tokio::time::sleep(INTERVAL).await;
                }
                reload => return reload == Reload::Replaced,
            }
        }
    }
}
