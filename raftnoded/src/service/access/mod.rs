//! Users of a closed cluster and their rights. In an open cluster, everybody has all rights.
//!
//! The member that runs a request checks it: the leader, or for a read or a watch the member that
//! received it. A member that forwards a request names the token of its client, and the leader finds the
//! rights in its own state. So a new, changed or revoked right applies on every member at once.
//!
//! Rights may change between the check and the effect:
//!
//! - **Writes.** The log entry has the access revision of the check. If it is not current, the command is
//!   not applied, and the leader checks again. See [`Author`].
//! - **Reads.** The access revision is compared after the read. If it has changed, the result is discarded, and
//!   the read runs again. See [`read`](super::read).
//!
//! The functions that read the state or propose a command take a [`Permit`], and only the check creates
//! one.

pub(super) mod audit;

use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use common::{
    Error,
    protocol::{Command, Query, QueryReply, Step, etcd::certificate_hash},
    token::{InvalidToken, KeyHash, Token, TokenId, TokenKind},
    transport::Socket,
    types::{Consistency, GetRevision, Grant, Sender},
};
use futures::future::BoxFuture;
use parking_lot::RwLock;
use raftnoded_state::state_machine::{self, Account, Author, KeyRange};
use strum::{IntoStaticStr, VariantArray};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::rules::rights::{Checked, Rights};
use super::{
    Call, Replica, Service,
    context::lifecycle::Lifecycle,
    internal,
    rules::{self, AnyQuery, RevokedLease},
};

/// How long it may take to learn the latest users and rights.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before a read runs again, because the rights of its sender change.
const RECHECK: Duration = Duration::from_millis(1);

/// The maximum number of users in memory.
const MAX_ACCOUNTS: usize = 10_000;

/// The protocol of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "lowercase")]
pub(crate) enum Protocol {
    /// The protocol of the Rust client. The first frame is short, so its length starts with 0.
    Rpc,
    /// HTTP/1.0 and HTTP/1.1.
    Http,
    /// HTTP on a port for health checks and metrics only.
    Health,
    /// The Redis protocol: an array, or a line that is not HTTP.
    Redis,
    /// JSON objects, as in the original raftnode.
    Classic,
    /// HTTP/2, for the gRPC of etcd clients.
    Etcd,
}

/// The client of a connection, before authentication.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    pub(super) address: Option<SocketAddr>,
    pub(super) protocol: Protocol,
    is_encrypted: bool,
    /// The key of its certificate. Members have one, and etcd clients may.
    key: Option<KeyHash>,
}

impl Caller {
    pub(crate) fn new(socket: &Socket, protocol: Protocol) -> Self {
        let peer = socket.peer();
        let peer = peer.filter(|_| matches!(protocol, Protocol::Rpc | Protocol::Etcd));
        Self {
            address: socket.tcp().peer_addr().ok(),
            protocol,
            is_encrypted: matches!(socket, Socket::Tls(_)),
            key: peer.map(|peer| peer.key()),
        }
    }

    /// Returns whether it has sent a certificate.
    pub(crate) fn has_key(self) -> bool {
        self.key.is_some()
    }

    /// Returns whether the connection uses TLS.
    pub(crate) fn is_encrypted(self) -> bool {
        self.is_encrypted
    }
}

/// The sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Identity {
    /// Has all rights: a client of an open cluster, another member, or the operator of this machine.
    Cluster,
    /// The holder of a token, with the rights of its user. See [`Accounts::of`].
    Token(TokenId),
}

impl Identity {
    /// Returns the sender of a request that this one may have forwarded.
    pub(crate) fn on_behalf_of(self, token: Option<TokenId>) -> Self {
        match (self, token) {
            (Self::Cluster, Some(token)) => Self::Token(token),
            _ => self,
        }
    }
}

/// The right that a request needs.
pub(super) enum Need<'a> {
    /// To have a valid token.
    Token,
    /// To apply a command.
    Write(&'a Command),
    /// To apply steps.
    Steps(&'a [Step]),
    /// To run a query.
    Read(&'a dyn AnyQuery),
    /// To read some keys of a namespace. The namespace "" stands for all.
    Keys(&'a str, &'a KeyRange<'a>),
    /// To write some keys of a namespace.
    WriteKeys(&'a str, KeyRange<'a>),
    /// To have a grant without a scope.
    Grant(Grant),
}

impl Need<'_> {
    fn check(&self, user: &Rights<'_>) -> Checked {
        match self {
            Self::Token => Ok(()),
            Self::Write(command) => rules::of_command(command).rights(user),
            Self::Steps(steps) => {
                let mut rules = steps.iter().map(rules::of_step);
                rules.try_for_each(|step| step.rights(user))
            }
            Self::Read(query) => query.rights(user),
            Self::Keys(namespace, keys) => user.read(namespace, **keys),
            Self::WriteKeys(namespace, keys) => user.write(namespace, *keys),
            Self::Grant(grant) => user.has(grant),
        }
    }
}

/// The proof that a request was checked. It has the user, unless the sender has all rights.
#[derive(Clone, Debug)]
pub(super) struct Permit(Option<Arc<Account>>);

impl Permit {
    /// Returns the author for a log entry.
    pub(super) fn author(&self) -> Author {
        self.0.as_ref().map_or(Author::default(), |account| Author {
            user: account.user,
            is_admin: account.grants.contains(&Grant::Admin),
            access: account.access,
        })
    }

    /// Returns whether the user may see the size and settings of a namespace.
    pub(super) fn shows(&self, namespace: &str) -> bool {
        let account = self.0.as_ref();
        account.is_none_or(|account| Rights(&account.grants).describe(namespace).is_ok())
    }

    /// Returns whether the user may read all keys of a namespace.
    pub(super) fn reads_all(&self, namespace: &str) -> bool {
        let account = self.0.as_ref();
        account.is_none_or(|it| Rights(&it.grants).read(namespace, KeyRange::ALL).is_ok())
    }

    /// Returns whether the user may write some key of a namespace.
    pub(super) fn writes_in(&self, namespace: &str) -> bool {
        let account = self.0.as_ref();
        account.is_none_or(|it| Rights(&it.grants).write_in(namespace).is_ok())
    }

    /// Checks another right of the user.
    pub(super) fn require(&self, need: &Need<'_>) -> Result<(), Error> {
        let Some(account) = &self.0 else {
            return Ok(());
        };
        need.check(&Rights(&account.grants)).map_err(|missing| {
            let user = account.name.clone();
            Error::Forbidden { user, missing }
        })
    }

    pub(super) fn is_admin(&self) -> bool {
        self.0.is_none() || self.author().is_admin
    }

    /// Returns the etcd namespace that the token names.
    pub(super) fn etcd(&self) -> Option<&str> {
        self.0.as_ref()?.etcd.as_deref()
    }

    /// Returns whether the rights of the user are still the same. If not, waits for a moment.
    pub(super) async fn is_current(&self, replica: &Replica) -> bool {
        let current = match &self.0 {
            Some(account) => account.access == replica.consensus.access_revision(),
            None => true,
        };
        if !current {
            // Boxed to keep the request's future small.
            Box::pin(tokio::time::sleep(RECHECK)).await;
        }
        current
    }

    pub(super) fn sender(&self) -> Sender {
        match &self.0 {
            None => Sender {
                user: None,
                grants: vec![Grant::Admin],
            },
            Some(account) => Sender {
                user: Some((account.name.clone(), account.token)),
                grants: account.grants.clone(),
            },
        }
    }
}

/// The users of recent requests.
pub(crate) struct Accounts {
    lifecycle: Arc<Lifecycle>,
    known: RwLock<HashMap<TokenId, Arc<Account>>>,
}

impl Accounts {
    pub(super) fn new(lifecycle: &Arc<Lifecycle>) -> Self {
        Self {
            lifecycle: Arc::clone(lifecycle),
            known: RwLock::default(),
        }
    }

    /// Returns the user of a sender, unless the sender has all rights or its token is not valid any more.
    pub(crate) fn of(&self, sender: Identity) -> Option<Arc<Account>> {
        match sender {
            Identity::Cluster => None,
            Identity::Token(token) => self.find(self.lifecycle.joined()?, token).ok(),
        }
    }

    fn find(&self, replica: &Replica, token: TokenId) -> Result<Arc<Account>, Error> {
        let current = replica.consensus.access_revision();
        let known = self.known.read().get(&token).cloned();
        let account = match known.filter(|account| account.access == current) {
            Some(account) => account,
            None => {
                let found = state_machine::account(&*replica.engine.snapshot(), token);
                let Some(account) = found?.map(Arc::new) else {
                    return Err(unauthenticated("the token was revoked or has expired"));
                };
                let mut known = self.known.write();
                if known.len() >= MAX_ACCOUNTS {
                    known.clear();
                }
                known.insert(token, Arc::clone(&account));
                account
            }
        };
        let now = replica.consensus.clock();
        if account.ends.is_some_and(|ends| ends <= now) {
            Err(unauthenticated("the token has expired"))
        } else {
            Ok(account)
        }
    }
}

fn unauthenticated(message: &str) -> Error {
    Error::Unauthenticated {
        message: message.to_owned(),
    }
}

impl Service {
    /// Finds out who sends a request. A client of a closed cluster needs TLS and a token. An etcd client may have a
    /// certificate instead.
    ///
    /// # Errors
    /// [`Error::Unauthenticated`], or why the token cannot be checked now.
    pub(crate) async fn authenticate(
        &self,
        caller: Caller,
        token: Option<Result<Token, InvalidToken>>,
    ) -> Result<Identity, Error> {
        let Some(keys) = &self.node.keys else {
            return Ok(Identity::Cluster);
        };
        let rejected = |message: &str| {
            self.audit.failed_login(caller, message);
            Err(unauthenticated(message))
        };
        // Without a token, it is not a failed login: probes look for a server.
        let closed = |message| Err(unauthenticated(message));
        if !caller.is_encrypted {
            return closed("this cluster is secured: use TLS and a token");
        }
        // A member that relays a connection sends the token of the client.
        let Some(token) = token else {
            if let (Some(key), Protocol::Etcd) = (caller.key, caller.protocol) {
                let hash = certificate_hash(keys.ca(), key);
                let replica = self.replica()?;
                let now = || replica.consensus.clock();
                let is_known = || state_machine::has_token(&*replica.engine, &hash, false, now());
                // It may be new.
                if !is_known()? {
                    self.catch_up().await?;
                }
                if !is_known()? {
                    return rejected("no token has the key of this certificate");
                }
                let id = TokenId::from(&hash);
                self.audit.record_login(caller, id);
                return Ok(Identity::Token(id));
            }
            if let Some(key) = caller.key {
                let keyring = self.replica()?.raft.keyring();
                if keyring.is_member_key(key) {
                    return Ok(Identity::Cluster);
                }
                // It may be a new member.
                self.catch_up().await?;
                if keyring.is_member_key(key) {
                    return Ok(Identity::Cluster);
                }
                // A removed member must not pass on that its client has no token: another one may help.
                let reason = "the sender is not a member, or was removed".to_owned();
                return Err(Error::NoLeader { reason });
            }
            return closed(
                "this cluster is secured, and the request has no token; `raftctl token new USER` creates one",
            );
        };
        let token = match &token {
            Ok(token) => token,
            Err(error) => return rejected(&error.to_string()),
        };
        if token.kind() != TokenKind::Client {
            return rejected("this token lets a node join, and a client needs one with rnt_");
        }
        let hash = token.hash();
        if keys.is_local(&hash) {
            return Ok(Identity::Cluster);
        }
        let keyring = self.replica()?.raft.keyring();
        if !keyring.has_token(token, TokenKind::Client) {
            // It may be new.
            self.catch_up().await?;
            if !keyring.has_token(token, TokenKind::Client) {
                self.check_damage()?;
                return rejected("the token has expired, or this member does not know it");
            }
        }
        let id = TokenId::from(&hash);
        self.audit.record_login(caller, id);
        Ok(Identity::Token(id))
    }

    /// Cancels `connection` when its caller is removed from the cluster, if the caller is a member. Dropping
    /// the result ends the wait.
    pub(crate) fn close_on_removal(
        &self,
        caller: Caller,
        connection: CancellationToken,
    ) -> Option<AbortOnDropHandle<()>> {
        let key = caller.key?;
        let replica = Arc::clone(self.lifecycle.joined()?);
        Some(AbortOnDropHandle::new(tokio::spawn(async move {
            replica.raft.keyring().key_revoked(key).await;
            connection.cancel();
        })))
    }

    /// Checks the rights of the sender of a request.
    ///
    /// # Errors
    /// [`Error::Forbidden`] names a missing grant. [`Error::Unauthenticated`] if the token is not valid any
    /// more.
    pub(super) async fn permit(&self, sender: Identity, need: Need<'_>) -> Result<Permit, Error> {
        let Identity::Token(token) = sender else {
            return Ok(Permit(None));
        };
        match self.check(token, &need) {
            Ok(permit) => Ok(permit),
            Err(_) => self.check_latest(token, need).await,
        }
    }

    /// Checks the rights after this member has caught up, because they may be new.
    ///
    /// Boxed to keep the request's future small.
    fn check_latest<'a>(
        &'a self,
        token: TokenId,
        need: Need<'a>,
    ) -> BoxFuture<'a, Result<Permit, Error>> {
        Box::pin(async move {
            self.catch_up().await?;
            let checked = self.check(token, &need);
            if let Err(Error::Forbidden { user, missing }) = &checked {
                self.audit.request(user, token, missing);
            }
            checked
        })
    }

    fn check(&self, token: TokenId, need: &Need<'_>) -> Result<Permit, Error> {
        let permit = Permit(Some(self.accounts.find(self.replica()?, token)?));
        permit.require(need).map(|()| permit)
    }

    /// Like [`Permit::require`], but a refusal gets an audit line.
    pub(super) fn check_permit(&self, permit: &Permit, need: &Need<'_>) -> Result<(), Error> {
        let checked = permit.require(need);
        if let (Some(account), Err(Error::Forbidden { user, missing })) = (&permit.0, &checked) {
            self.audit.request(user, account.token, missing);
        }
        checked
    }

    /// Checks that the user may delete each key of a lease that a command revokes. Its grants may have changed, and
    /// another user may have renamed a key.
    pub(super) fn check_revocation(
        &self,
        permit: &Permit,
        lease: RevokedLease<'_>,
    ) -> Result<(), Error> {
        if permit.is_admin() {
            return Ok(());
        }
        let state = &*self.replica()?.engine;
        let id = match lease {
            RevokedLease::Native(id) => Some(id),
            RevokedLease::Etcd(namespace, id) => {
                state_machine::etcd::native_lease(state, namespace, id)?
            }
        };
        let is_allowed = |namespace: &str, prefix: &[u8]| {
            let need = Need::WriteKeys(namespace, KeyRange::with_prefix(prefix));
            permit.require(&need).is_ok()
        };
        let outside = |id| state_machine::leased_outside(state, permit.author(), id, is_allowed);
        match id.map(outside).transpose()?.flatten() {
            Some((namespace, key)) => {
                self.check_permit(permit, &Need::WriteKeys(&namespace, KeyRange::of_key(&key)))
            }
            None => Ok(()),
        }
    }

    /// Checks whether the sender may read the keys or channels with a prefix.
    ///
    /// # Errors
    /// See [`Service::permit`].
    pub(crate) async fn check_reading(
        &self,
        sender: Identity,
        namespace: &str,
        prefix: &[u8],
    ) -> Result<(), Error> {
        let keys = KeyRange::with_prefix(prefix);
        self.permit(sender, Need::Keys(namespace, &keys))
            .await
            .map(drop)
    }

    /// Returns whether the sender may read the keys with a prefix. A refusal gets no audit line.
    pub(crate) fn may_read(&self, sender: Identity, namespace: &str, prefix: &[u8]) -> bool {
        self.may(
            sender,
            &Need::Keys(namespace, &KeyRange::with_prefix(prefix)),
        )
    }

    /// Returns whether the sender has a right, as far as this member knows.
    pub(super) fn may(&self, sender: Identity, need: &Need<'_>) -> bool {
        match sender {
            Identity::Cluster => true,
            Identity::Token(token) => self.check(token, need).is_ok(),
        }
    }

    /// Checks whether the sender may apply steps. They are checked again when they run.
    ///
    /// # Errors
    /// See [`Service::permit`].
    pub(crate) async fn check_steps(&self, sender: Identity, steps: &[Step]) -> Result<(), Error> {
        self.permit(sender, Need::Steps(steps)).await.map(drop)
    }

    /// Waits until this member has applied everything that is committed now.
    pub(super) async fn catch_up(&self) -> Result<(), Error> {
        self.catch_up_until(Instant::now() + CATCH_UP_TIMEOUT).await
    }

    /// The same, with another deadline.
    pub(super) async fn catch_up_until(&self, deadline: Instant) -> Result<(), Error> {
        let timeout = deadline.saturating_duration_since(Instant::now());
        let call = Call::new(Identity::Cluster, timeout);
        let query = Query::from(GetRevision);
        let latest = self.read(&call, Consistency::Linearizable, &query);
        let QueryReply::Revision(revision) = latest.await? else {
            return Err(internal("the leader replied to another query"));
        };
        if self
            .replica()?
            .consensus
            .wait_for_applied(revision, call.reply_deadline())
            .await
        {
            Ok(())
        } else {
            Err(Error::DeadlineExceeded { timeout })
        }
    }
}
