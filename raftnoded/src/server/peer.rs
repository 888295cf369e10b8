//! The client of a connection, and the form in which the requests of HTTP share it.

use std::sync::Arc;

use parking_lot::Mutex;
use raftnoded_base::process::connections::{Capacity, PendingLogin};

use crate::service::{Caller, Visit, budget::Account};

/// The state of a new connection, which the listener passes to the server of its protocol.
pub(super) struct Newcomer<'a> {
    pub(super) caller: Caller,
    pub(super) capacity: Capacity,
    pub(super) pending_login: PendingLogin,
    pub(super) visit: &'a Arc<Visit>,
    pub(super) account: &'a Account,
}

/// The client's identity, login state and memory account. Clones share them.
#[derive(Clone)]
pub(super) struct Peer {
    pub(super) caller: Caller,
    pub(super) capacity: Capacity,
    /// The first request that logs in takes it.
    pub(super) pending_login: Arc<Mutex<Option<PendingLogin>>>,
    pub(super) visit: Arc<Visit>,
    pub(super) account: Account,
}

impl Peer {
    pub(super) fn new(newcomer: Newcomer<'_>) -> Self {
        Self {
            caller: newcomer.caller,
            capacity: newcomer.capacity,
            pending_login: Arc::new(Mutex::new(Some(newcomer.pending_login))),
            visit: Arc::clone(newcomer.visit),
            account: newcomer.account.clone(),
        }
    }
}
