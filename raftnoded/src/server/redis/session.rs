//! The state of a connection.

use std::sync::Arc;

use bytes::Bytes;
use common::types::{Comparison, Grant};

use super::{
    reply::{Reply, Version},
    request::Request,
};
use crate::{server::Gateway, service::Bounds, state_machine::Account};

/// The number of databases that clients know, as in Redis.
const DATABASES: usize = 16;

/// The maximum number of keys that a connection watches. A transaction has room for no more.
const MAX_WATCHED: usize = 16 * 1024;

/// The state of a connection.
pub(super) struct Session {
    pub(super) gateway: Arc<Gateway>,
    pub(super) bounds: Bounds,
    pub(super) id: i64,
    pub(super) version: Version,
    /// A name that the client gave itself.
    pub(super) name: Bytes,
    /// The selected database.
    pub(super) namespace: String,
    pub(super) closing: bool,
    /// The database 0 of the user.
    home: Option<String>,
    /// Namespaces with their own number.
    numbered: Arc<[String]>,
    /// The conditions of the next transaction.
    watched: Vec<Comparison>,
    transaction: Option<Transaction>,
}

/// The commands after MULTI.
#[derive(Default)]
pub(super) struct Transaction {
    pub(super) requests: Vec<Request>,
    pub(super) watched: Vec<Comparison>,
    bytes: usize,
    /// A command was rejected, so no other may run.
    is_broken: bool,
}

impl Session {
    pub(super) fn new(gateway: &Arc<Gateway>, numbered: &Arc<[String]>, id: i64) -> Self {
        let mut session = Self {
            gateway: Arc::clone(gateway),
            bounds: *gateway.service.bounds(),
            id,
            version: Version::Two,
            name: Bytes::new(),
            namespace: String::new(),
            closing: false,
            home: None,
            numbered: Arc::clone(numbered),
            watched: Vec::new(),
            transaction: None,
        };
        session.namespace = session.database(0);
        session
    }

    /// Notes the user of the connection. Its database 0 is the first namespace in its grants.
    pub(super) fn log_in(&mut self, account: Option<&Account>) {
        let grants = account.map_or(&[][..], |account| &account.grants);
        let home = grants.iter().find_map(|grant| match grant {
            Grant::Read(scope) | Grant::Write(scope) => scope.namespace().map(str::to_owned),
            _ => None,
        });
        let is_first = self.namespace == self.database(0);
        self.home = home;
        if is_first {
            self.namespace = self.database(0);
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

    pub(super) fn watch(&mut self, comparisons: Vec<Comparison>) -> Result<Reply, Reply> {
        if self.watched.len() + comparisons.len() > MAX_WATCHED {
            return Err(Reply::error(format!(
                "a connection watches at most {MAX_WATCHED} keys; use UNWATCH or EXEC first"
            )));
        }
        self.watched.extend(comparisons);
        Ok(Reply::OK)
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
        transaction.bytes += request.iter().map(|part| part.len() + 64).sum::<usize>();
        if transaction.bytes > limit {
            transaction.is_broken = true;
            transaction.requests.clear();
            return Reply::error(format!("a transaction has at most {limit} bytes"));
        }
        transaction.requests.push(request);
        Reply::Text("QUEUED")
    }

    pub(super) fn break_transaction(&mut self) {
        if let Some(transaction) = &mut self.transaction {
            transaction.is_broken = true;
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
        self.watched.clear();
        Ok(Reply::OK)
    }

    pub(super) fn quit(&mut self) -> Result<Reply, Reply> {
        self.closing = true;
        Ok(Reply::OK)
    }

    pub(super) fn reset(&mut self) -> Result<Reply, Reply> {
        let home = self.home.take();
        *self = Self::new(&self.gateway, &self.numbered, self.id);
        self.home = home;
        self.namespace = self.database(0);
        Ok(Reply::Text("RESET"))
    }
}
