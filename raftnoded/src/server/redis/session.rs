//! The state of a connection.

use std::{future::pending, io, sync::Arc};

use bytes::Bytes;
use common::types::Grant;
use raftnoded_base::limits::MAX_QUEUED_ARGUMENTS;
use raftnoded_state::state_machine::Account;

use super::{
    limits::ARGUMENT_BYTES,
    origin::Origin,
    outcome::dismissed,
    roles::Role,
    sentinel::{Asker, Sentinel},
    subscriptions::Subscriptions,
    watched::Watched,
};
use crate::{
    redis::{
        databases::Databases,
        reply::{Reply, Version},
        request::Request,
    },
    server::Gateway,
    service::Bounds,
};

/// The size that a transaction counts for each command, in addition to its arguments.
const COMMAND_OVERHEAD: usize = 64;

/// The size that it counts for each argument, in addition to its bytes.
const ARGUMENT_OVERHEAD: usize = 16;

/// The state of a connection.
pub(super) struct Session {
    pub(super) gateway: Arc<Gateway>,
    pub(super) bounds: Bounds,
    pub(super) origin: Origin,
    pub(super) settings: Settings,
    pub(super) closing: bool,
    /// The conditions of the next transaction.
    pub(super) watched: Watched,
    pub(super) subscriptions: Subscriptions,
    pub(super) user: Option<String>,
    grants: Vec<Grant>,
    pub(super) databases: Databases,
    /// Whether the member knew the settings of the cluster when it chose the databases.
    pub(super) has_databases: bool,
    pub(super) sentinel: Arc<Sentinel>,
    pub(super) role: Role,
    transaction: Option<Transaction>,
}

/// The settings that the client can change.
#[derive(Clone)]
pub(super) struct Settings {
    pub(super) version: Version,
    /// A name that the client gave itself.
    pub(super) name: String,
    /// The number or name of the selected database.
    pub(super) database: Bytes,
    /// Its namespace.
    pub(super) namespace: String,
    /// Whether caches ignore its reads: CLIENT NO-TOUCH.
    pub(super) no_touch: bool,
    /// Whether it gets more time while it keeps others waiting: CLIENT NO-EVICT.
    pub(super) no_evict: bool,
}

/// The commands after MULTI.
#[derive(Default)]
pub(super) struct Transaction {
    pub(super) requests: Vec<Request>,
    pub(super) watched: Watched,
    bytes: usize,
    arguments: usize,
    /// A command was rejected, so no other may run.
    is_broken: bool,
}

impl Session {
    pub(super) fn new(gateway: &Arc<Gateway>, sentinel: &Arc<Sentinel>, origin: Origin) -> Self {
        let has_databases = gateway.service.settings().are_known();
        let databases = gateway.service.settings().databases();
        Self {
            gateway: Arc::clone(gateway),
            bounds: gateway.service.bounds(),
            origin,
            settings: Settings {
                version: Version::Two,
                name: String::new(),
                database: Bytes::from_static(b"0"),
                namespace: databases.name(0),
                no_touch: false,
                no_evict: false,
            },
            closing: false,
            user: None,
            grants: Vec::new(),
            databases,
            has_databases,
            sentinel: Arc::clone(sentinel),
            watched: Watched::default(),
            subscriptions: Subscriptions::default(),
            role: Role::Unknown,
            transaction: None,
        }
    }

    /// Notes the user of the connection, and chooses its databases. Returns whether those or the grants have changed.
    pub(super) fn log_in(&mut self, account: Option<&Account>) -> bool {
        let settings = self.gateway.service.settings();
        self.has_databases = settings.are_known();

        let own = account.map_or(&[][..], |account| &account.databases);
        let databases = settings.databases().of_user(own);
        let grants = account.map_or_else(Vec::new, |account| account.grants.clone());
        let has_changed = databases != self.databases || grants != self.grants;

        // A number may stand for another namespace now.
        if let Ok(namespace) = databases.parse(&self.settings.database) {
            self.settings.namespace = namespace;
        }
        self.databases = databases;
        self.grants = grants;
        self.user = account.map(|account| account.name.clone());
        has_changed
    }

    /// Returns the memory that the watched keys, the subscriptions and the transaction need, in bytes.
    pub(super) fn memory(&self) -> usize {
        let queued = self.transaction.as_ref().filter(|queued| !queued.is_broken);
        self.watched.memory()
            + self.subscriptions.memory()
            + queued.map_or(0, |queued| queued.bytes + queued.arguments * ARGUMENT_BYTES)
    }

    /// Returns whether the client could not tell the replies to ordinary commands from messages.
    pub(super) fn only_listens(&self) -> bool {
        !self.subscriptions.is_empty() && self.settings.version == Version::Two
    }

    /// Returns what the Sentinel needs to know about this client.
    pub(super) fn asker(&self) -> Asker<'_> {
        Asker {
            service: &self.gateway.service,
            origin: &self.origin,
            role: self.role,
            user: &self.user,
        }
    }

    /// Returns whether the client uses this member as a Sentinel, which works even while the member is unfit.
    pub(super) fn is_with_sentinel(&self) -> bool {
        self.role.is_sentinel()
            || (self.subscriptions.subscriber().is_some() && self.subscriptions.is_of_sentinel())
    }

    /// Waits until the connection should [deliver](super::pubsub::deliver) messages. Fails if a subscriber must
    /// leave this member.
    pub(super) async fn await_message(&self) -> io::Result<()> {
        let Some(subscriber) = self.subscriptions.subscriber() else {
            return pending().await;
        };
        if self.subscriptions.is_of_sentinel() {
            subscriber.filled().await;
            return Ok(());
        }

        let service = &self.gateway.service;
        let filled = service
            .fitness()
            .wait(self.origin.stay(), subscriber.filled());
        // Boxed to keep the connection's future small.
        Box::pin(filled).await.map_err(dismissed)
    }

    pub(super) fn in_transaction(&self) -> bool {
        self.transaction.is_some()
    }

    pub(super) fn multi(&mut self) -> Result<Reply, Reply> {
        if self.in_transaction() {
            return Err(Reply::error("MULTI calls can not be nested"));
        }
        self.transaction = Some(Transaction::default());
        Ok(Reply::OK)
    }

    /// Adds a command to the transaction.
    pub(super) fn queue(&mut self, request: Request) -> Reply {
        let limit = self.bounds.max_run_bytes();
        let most = MAX_QUEUED_ARGUMENTS * self.bounds.scale.get() as usize;
        let transaction = self.transaction.get_or_insert_default();
        let sizes = request.iter().map(|part| part.len() + ARGUMENT_OVERHEAD);
        transaction.bytes += COMMAND_OVERHEAD + sizes.sum::<usize>();
        transaction.arguments += request.len();
        if transaction.bytes > limit || transaction.arguments > most {
            self.break_transaction();
            return Reply::error(format!(
                "a transaction has at most {most} arguments and {limit} bytes, with {COMMAND_OVERHEAD} more for \
                 each command and {ARGUMENT_OVERHEAD} for each argument; split it"
            ));
        }
        if !transaction.is_broken {
            // The arguments would keep the whole buffer in which they arrived.
            let copy = request.iter().map(|part| Bytes::copy_from_slice(part));
            transaction.requests.push(copy.collect());
        }
        Reply::Text("QUEUED")
    }

    pub(super) fn break_transaction(&mut self) {
        if let Some(transaction) = &mut self.transaction {
            transaction.is_broken = true;
            transaction.requests = Vec::new();
        }
    }

    pub(super) fn take_transaction(&mut self) -> Result<Transaction, Reply> {
        let transaction = self.transaction.take();
        let mut transaction = transaction.ok_or_else(|| Reply::error("EXEC without MULTI"))?;
        transaction.watched = std::mem::take(&mut self.watched);
        if transaction.is_broken {
            return Err(Reply::Error(
                "EXECABORT Transaction discarded because of previous errors.".to_owned(),
            ));
        }
        Ok(transaction)
    }

    pub(super) fn discard(&mut self) -> Result<Reply, Reply> {
        let transaction = self.transaction.take();
        transaction.ok_or_else(|| Reply::error("DISCARD without MULTI"))?;
        self.unwatch()
    }

    pub(super) fn unwatch(&mut self) -> Result<Reply, Reply> {
        self.watched = Watched::default();
        Ok(Reply::OK)
    }

    pub(super) fn quit(&mut self) -> Result<Reply, Reply> {
        self.closing = true;
        Ok(Reply::OK)
    }

    pub(super) fn reset(&mut self) -> Result<Reply, Reply> {
        *self = Self::new(&self.gateway, &self.sentinel, self.origin);
        Ok(Reply::Text("RESET"))
    }
}
