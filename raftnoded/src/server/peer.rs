//! The client of a connection with HTTP.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::{
    process::connections::{Capacity, PendingLogin},
    service::{Caller, Visit, budget::Account},
};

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
    pub(super) fn new(
        caller: Caller,
        (capacity, pending_login): (Capacity, PendingLogin),
        (visit, account): (&Arc<Visit>, &Account),
    ) -> Self {
        Self {
            caller,
            capacity,
            pending_login: Arc::new(Mutex::new(Some(pending_login))),
            visit: Arc::clone(visit),
            account: account.clone(),
        }
    }
}
