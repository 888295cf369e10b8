//! Finds the user of a token in the state of this member, and caches it until the rights change.

use std::{collections::HashMap, sync::Arc};

use common::{Error, token::TokenId};
use parking_lot::RwLock;
use raftnoded_state::state_machine::{self, Account};

use super::need::Need;
use crate::service::context::{lifecycle::Lifecycle, replica::Replica, sender::Identity};

/// The maximum number of users in memory.
const MAX_ACCOUNTS: usize = 10_000;

/// The users of recent requests.
pub(crate) struct Accounts {
    lifecycle: Arc<Lifecycle>,
    known: RwLock<HashMap<TokenId, Arc<Account>>>,
}

impl Accounts {
    pub(crate) fn new(lifecycle: &Arc<Lifecycle>) -> Self {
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

    /// Returns whether the sender has a right, as far as this member knows. A refusal gets no audit line.
    pub(crate) fn may(&self, sender: Identity, need: &Need<'_>) -> bool {
        match sender {
            Identity::Cluster => true,
            Identity::Token(_) => self
                .of(sender)
                .is_some_and(|account| need.require_of(&account).is_ok()),
        }
    }

    /// Returns the user of a token, unless the token was revoked or has expired.
    pub(super) fn find(&self, replica: &Replica, token: TokenId) -> Result<Arc<Account>, Error> {
        // A cached user counts only while the access revision stays the same.
        let current = replica.consensus.access_revision();
        let known = self.known.read().get(&token).cloned();
        let account = match known.filter(|account| account.access == current) {
            Some(account) => account,
            None => self.load(replica, token)?,
        };

        let Some(ends) = account.ends else {
            return Ok(account);
        };
        let now = replica.consensus.ttl_time()?;
        if ends <= *now.start() {
            Err(unauthenticated("the token has expired"))
        } else if ends <= *now.end() {
            let reason =
                "the token has expired by this member's clock, which no majority has confirmed yet";
            Err(Error::NoLeader {
                reason: reason.to_owned(),
            })
        } else {
            Ok(account)
        }
    }

    /// Reads the user of a token from the state, and caches it.
    fn load(&self, replica: &Replica, token: TokenId) -> Result<Arc<Account>, Error> {
        let found = state_machine::account(&*replica.engine.snapshot(), token);
        let Some(account) = found?.map(Arc::new) else {
            return Err(unauthenticated("the token was revoked or has expired"));
        };

        let mut known = self.known.write();
        if known.len() >= MAX_ACCOUNTS {
            known.clear();
        }
        known.insert(token, Arc::clone(&account));
        Ok(account)
    }
}

pub(super) fn unauthenticated(message: &str) -> Error {
    Error::Unauthenticated {
        message: message.to_owned(),
    }
}
