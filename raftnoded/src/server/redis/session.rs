//! The state of a connection.

use std::{net::SocketAddr, sync::Arc, time::Instant};

use bytes::Bytes;
use common::{transport::Socket, types::Grant};

use super::{ARGUMENT_BYTES, messages::Subscriptions, transaction::Watched};
use crate::{
    redis::{
        reply::{Reply, Version},
        request::Request,
    },
    server::Gateway,
    service::Bounds,
    state_machine::Account,
};

/// The number of databases that clients know, as in Redis.
const DATABASES: usize = 16;

/// The size that a transaction counts for each argument in addition to its bytes.
const OVERHEAD: usize = 64;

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
    /// The database 0 of the user.
    home: Option<String>,
    /// Namespaces with their own number.
    numbered: Arc<[String]>,
    transaction: Option<Transaction>,
}

/// The properties of a connection that never change.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    pub(super) id: i64,
    pub(super) client: Option<SocketAddr>,
    pub(super) member: Option<SocketAddr>,
    pub(super) opened: Instant,
}

impl Origin {
    pub(super) fn new(id: i64, socket: &Socket) -> Self {
        Self {
            id,
            client: socket.tcp().peer_addr().ok(),
            member: socket.tcp().local_addr().ok(),
            opened: Instant::now(),
        }
    }
}

/// The settings that the client can change.
#[derive(Clone)]
pub(super) struct Settings {
    pub(super) version: Version,
    /// A name that the client gave itself.
    pub(super) name: String,
    /// The selected database.
    pub(super) namespace: String,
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
    pub(super) fn new(gateway: &Arc<Gateway>, numbered: &Arc<[String]>, origin: Origin) -> Self {
        let mut session = Self {
            gateway: Arc::clone(gateway),
            bounds: *gateway.service.bounds(),
            origin,
            settings: Settings {
                version: Version::Two,
                name: String::new(),
                namespace: String::new(),
            },
            closing: false,
            user: None,
            home: None,
            numbered: Arc::clone(numbered),
            watched: Watched::default(),
            subscriptions: Subscriptions::default(),
            transaction: None,
        };
        session.settings.namespace = session.database(0);
        session
    }

    /// Notes the user of the connection. Its database 0 is the first namespace in its grants.
    pub(super) fn log_in(&mut self, account: Option<&Account>) {
        let grants = account.map_or(&[][..], |account| &account.grants);
        let home = grants.iter().find_map(|grant| match grant {
            Grant::Read(scope) | Grant::Write(scope) => scope.namespace().map(str::to_owned),
            _ => None,
        });
        let is_first = self.settings.namespace == self.database(0);
        self.home = home;
        self.user = account.map(|account| account.name.clone());
        if is_first {
            self.settings.namespace = self.database(0);
        }
    }

    /// Returns the namespace with a number.
    pub(super) fn database(&self, number: usize) -> String {
        if let Some(home) = self.home.as_ref().filter(|_| number == 0) {
            return home.clone();
        }
        let listed = self.numbered.get(number).cloned();
        listed.unwrap_or_else(|| number.to_string())
    }

    /// Returns the namespaces with the numbers that clients know.
    pub(super) fn databases(&self) -> Vec<String> {
        (0..DATABASES).map(|number| self.database(number)).collect()
    }

    /// Returns the number of a namespace, if it has one.
    pub(super) fn number_of(&self, namespace: &str) -> Option<usize> {
        let mut numbers = (0..self.numbered.len().max(1)).chain(namespace.parse().ok());
        numbers.find(|number| self.database(*number) == namespace)
    }

    /// Returns the memory that the watched keys, the subscriptions and the transaction need, in bytes.
    pub(super) fn memory(&self) -> usize {
        let queued = self.transaction.as_ref().filter(|it| !it.is_broken);
        self.watched.memory()
            + self.subscriptions.memory()
            + queued.map_or(0, |it| it.bytes + it.arguments * ARGUMENT_BYTES)
    }

    /// Returns whether the client could not tell the replies to ordinary commands from messages.
    pub(super) fn only_listens(&self) -> bool {
        !self.subscriptions.is_empty() && self.settings.version == Version::Two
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
        let limit = self.bounds.max_frame_bytes();
        let transaction = self.transaction.get_or_insert_default();
        transaction.bytes += request
            .iter()
            .map(|part| part.len() + OVERHEAD)
            .sum::<usize>();
        transaction.arguments += request.len();
        if transaction.bytes > limit {
            self.break_transaction();
            return Reply::error(format!("a transaction has at most {limit} bytes"));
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
        *self = Self::new(&self.gateway, &self.numbered, self.origin);
        Ok(Reply::Text("RESET"))
    }
}
