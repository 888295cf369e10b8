//! A client that needs one address and finds the rest.
//!
//! It connects to any member, learns the others and the leader from the handshake, and sends its
//! requests to the leader over one connection, which all clones of the [`Client`] share. If the
//! connection breaks or the member no longer leads, the next request searches for the leader. If the
//! leader cannot be reached from here, another member forwards to it. With TLS, the client also keeps an
//! idle connection to each other voter, so that a change of leader needs no handshake.
//!
//! **Retries.** The client retries until its timeout. Each write has a [`Tag`], so the cluster applies
//! it once, however often the client sends it. Only if the time is up, or the session of the write
//! has expired, a write without a reply ends in [`Error::OutcomeUnknown`].
//!
//! **Old and empty disks.** The client uses no leader whose history another endpoint contradicts. Before its first request,
//! it waits for the endpoints that the leader does not list as voters.
//!
//! **Restores.** The client uses one cluster, and rejects others with [`Error::OtherCluster`]. If its cluster has lost
//! the majority, it moves to one that was restored from it. Watches then get [`Error::Compacted`], and a write without a
//! reply is not retried.

mod backup;
mod cache;
mod call;
mod collection;
mod coordination;
mod diff;
mod dispatch;
mod etcd;
mod greeting;
mod history;
mod link;
mod local;
mod members;
mod namespace;
mod observer;
mod pages;
mod read;
mod request;
mod retry;
mod route;
mod scrub;
mod search;
mod session;
mod settings;
#[cfg(test)]
mod tests;
mod trust;
mod typed;
mod undo;
mod watch;
mod write;

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use crate::{
    error::{Error, format_duration},
    protocol::EmbeddedMember,
    token::TokenId,
    transport::{Credentials, Endpoint, Welcome},
    types::{Member, MemberStatus, Tag},
};
use route::{OwnGreeting, Router};
use session::Sessions;

pub use backup::{Backup, BackupError};
pub use collection::Loader;
pub use coordination::{Contender, LockRequest};
pub use diff::DiffRequest;
pub use history::HistoryRequest;
pub use link::Route;
pub use namespace::Namespace;
pub use observer::{Observer, Report};
pub use request::{ReadRequest, WriteRequest};
pub use undo::UndoRequest;
pub use watch::{Changes, Start, Watch, WatchItem, WatchOptions};

/// How a [`Client`] finds the cluster and how long it waits.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// Addresses (`host:port`) or URLs of members; one that responds is enough. `https://` needs `credentials`, and
    /// `http://` excludes them.
    pub endpoints: Vec<String>,
    /// For a closed cluster: how the client identifies itself.
    pub credentials: Option<Credentials>,
    /// How long a request may take, with all attempts.
    pub timeout: Duration,
    /// How long one connection attempt may take, with the handshake.
    ///
    /// A distant member that has accepted the connection in this time gets more for its handshakes, but a request
    /// never exceeds `timeout`.
    pub connect_timeout: Duration,
    /// For a member that forwards requests: make one attempt, and never ask another member to
    /// forward. The writes have the tags of [`Client::with_tag`].
    pub relay: bool,
    /// Give each write a tag. Without it, a write whose reply was lost is not retried and ends in
    /// [`Error::OutcomeUnknown`].
    pub exactly_once: bool,
}

impl ClientConfig {
    /// Creates a configuration with 5 s for a request and 1 s for a connection attempt.
    pub fn new<I>(endpoints: I) -> Self
    where
        I: IntoIterator,
        I::Item: Into<String>,
    {
        Self {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            credentials: None,
            timeout: Duration::from_secs(5),
            connect_timeout: Duration::from_secs(1),
            relay: false,
            exactly_once: true,
        }
    }

    /// Returns the endpoints, with an address in place of each URL.
    fn addresses(&self) -> Result<Vec<String>, Error> {
        let address = |text: &String| {
            if !text.contains("://") {
                return Ok(text.clone());
            }
            let endpoint: Endpoint = text.parse().map_err(|message| Error::Invalid { message })?;
            endpoint.check(self.credentials.is_some())?;
            Ok(endpoint.address)
        };
        self.endpoints.iter().map(address).collect()
    }
}

/// Connects to a cluster. The address (`host:port`) of one member is enough.
///
/// # Errors
/// See [`Client::connect`].
pub async fn connect(endpoint: impl Into<String>) -> Result<Client, Error> {
    Client::connect(ClientConfig::new([endpoint])).await
}

/// A connection to a cluster. It is cheap to clone; clones share the connection.
#[derive(Clone)]
pub struct Client {
    router: Arc<Router>,
    timeout: Duration,
    writes: Writes,
    /// The client that this member serves.
    on_behalf_of: Option<TokenId>,
    /// Present if writes have no deadline. See [`Client::patient`].
    is_withdrawn: Option<Arc<AtomicBool>>,
    /// See [`Client::reporting_locks`].
    reports_locks: bool,
}

/// Where the tags of writes come from.
#[derive(Clone)]
enum Writes {
    /// The sessions of this client.
    Sessions(Arc<Sessions>),
    /// The caller, or nowhere.
    Tagged(Option<Tag>),
}

impl Client {
    /// Connects to one of the endpoints within [`ClientConfig::timeout`].
    ///
    /// # Errors
    /// [`Error::Unreachable`] if no endpoint responds, [`Error::Overloaded`] if all have too many
    /// connections, [`Error::Unauthenticated`] if they reject this client, [`Error::Incompatible`] if they run a
    /// release before 0.6. See [`Endpoint::check`] for the errors of a URL.
    pub async fn connect(config: ClientConfig) -> Result<Self, Error> {
        let client = Self::new(config);
        let timeout = client.timeout;
        match tokio::time::timeout(timeout, client.router.start()).await {
            Ok(started) => started.map(|()| client),
            Err(_) => Err(Error::Unreachable {
                reason: format!("no endpoint answered within {}", format_duration(timeout)),
            }),
        }
    }

    /// Creates a client that connects with its first request.
    pub fn new(config: ClientConfig) -> Self {
        Self::build(config, None, None)
    }

    /// Creates a client of a member in the same process. It calls this member without a connection,
    /// and connects to the others with `credentials`. `timeout` is the longest for
    /// [`Client::with_timeout`]. Only `raftnoded` may use it.
    #[doc(hidden)]
    pub fn embedded(
        member: Arc<dyn EmbeddedMember>,
        timeout: Duration,
        credentials: Option<Credentials>,
    ) -> Self {
        let mut config = ClientConfig::new([member.address()]);
        config.timeout = timeout;
        config.credentials = credentials;
        let own = Arc::clone(&member);
        Self::build(config, Some(member), Some(Box::new(move || own.welcome())))
    }

    fn build(
        config: ClientConfig,
        local: Option<Arc<dyn EmbeddedMember>>,
        own: Option<OwnGreeting>,
    ) -> Self {
        Self {
            timeout: config.timeout,
            writes: if config.exactly_once && !config.relay {
                Writes::Sessions(Arc::new(Sessions::new(config.timeout)))
            } else {
                Writes::Tagged(None)
            },
            on_behalf_of: None,
            is_withdrawn: None,
            reports_locks: false,
            router: Arc::new(Router::new(config, local, own)),
        }
    }

    /// Returns a client with another timeout on the same connection.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self {
            timeout,
            ..self.clone()
        }
    }

    /// Returns a client on the same connection whose writes wait for a majority, however long that takes. Once
    /// `is_withdrawn` is set, a write fails unless an attempt may have been applied. Only `raftnoded` may use it.
    #[doc(hidden)]
    #[must_use]
    pub fn patient(&self, is_withdrawn: Arc<AtomicBool>) -> Self {
        Self {
            is_withdrawn: Some(is_withdrawn),
            ..self.clone()
        }
    }

    /// Returns a client on the same connection that does not retry after [`Error::Locked`]. Only `raftnoded` may use it.
    #[doc(hidden)]
    #[must_use]
    pub fn reporting_locks(&self) -> Self {
        Self {
            reports_locks: true,
            ..self.clone()
        }
    }

    /// Creates a client for a member. It uses no leader that the current greeting of that member contradicts. Only
    /// `raftnoded` may use it.
    #[doc(hidden)]
    pub fn of_member(
        config: ClientConfig,
        greeting: impl Fn() -> Welcome + Send + Sync + 'static,
    ) -> Self {
        Self::build(config, None, Some(Box::new(greeting)))
    }

    /// Returns a client on the same connection whose write has this tag.
    #[must_use]
    pub fn with_tag(&self, tag: Option<Tag>) -> Self {
        Self {
            writes: Writes::Tagged(tag),
            ..self.clone()
        }
    }

    /// Returns a client on the same connection whose requests have the rights of a token. Only members of a
    /// closed cluster can use it.
    #[must_use]
    pub fn on_behalf_of(&self, token: TokenId) -> Self {
        Self {
            // A session belongs to its user.
            writes: match &self.writes {
                Writes::Sessions(_) => Writes::Sessions(Arc::new(Sessions::new(self.timeout))),
                Writes::Tagged(tag) => Writes::Tagged(*tag),
            },
            on_behalf_of: Some(token),
            ..self.clone()
        }
    }

    /// Returns the members of the cluster, as the last member contacted knew them.
    pub fn members(&self) -> Vec<Member> {
        self.router.members()
    }

    /// Returns the configured endpoints and the client addresses of all known members.
    pub fn addresses(&self) -> Vec<String> {
        self.router.addresses()
    }

    /// Returns the status of a member, over a separate connection. `timeout` includes connecting.
    ///
    /// # Errors
    /// [`Error::Unreachable`] if it does not respond in time.
    pub async fn status_of(
        &self,
        route: impl Into<Route>,
        timeout: Duration,
    ) -> Result<MemberStatus, Error> {
        let (status, _) = self.relayed_status_of(route, timeout).await?;
        Ok(status)
    }

    /// Returns the same, and whether another member relayed the connection.
    ///
    /// # Errors
    /// See [`Client::status_of`].
    pub async fn relayed_status_of(
        &self,
        route: impl Into<Route>,
        timeout: Duration,
    ) -> Result<(MemberStatus, bool), Error> {
        let report = self.report_of(route, timeout).await?;
        Ok((report.status, report.relayed))
    }

    /// Returns how the client identifies itself to a closed cluster.
    pub fn credentials(&self) -> Option<&Credentials> {
        self.router.config.credentials.as_ref()
    }
}
