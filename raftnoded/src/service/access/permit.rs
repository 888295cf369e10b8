//! Checks the rights of a request, and returns the proof of that check: a [`Permit`].

use std::{sync::Arc, time::Duration};

use common::{
    Error,
    token::TokenId,
    types::{Grant, Sender},
};
use futures::future::BoxFuture;
use raftnoded_state::state_machine::{self, Account, Author, KeyRange};

use super::{accounts::Accounts, audit::AuditLog, need::Need};
use crate::service::{
    context::{replica::Replica, sender::Identity},
    routing::catch_up::CatchUp,
    rules::{RevokedLease, rights::Rights},
};

/// The pause before a read runs again, because the rights of its sender change.
const RECHECK: Duration = Duration::from_millis(1);

/// The proof that a request was checked. It has the user, unless the sender has all rights.
#[derive(Clone, Debug)]
pub(crate) struct Permit(Option<Arc<Account>>);

impl Permit {
    /// Returns the permit of a sender that has all rights. Checking such a sender needs no state.
    pub(crate) fn of_cluster(sender: Identity) -> Option<Self> {
        match sender {
            Identity::Cluster => Some(Self(None)),
            Identity::Token(_) => None,
        }
    }

    /// Returns the author for a log entry.
    pub(crate) fn author(&self) -> Author {
        self.0.as_ref().map_or(Author::default(), |account| Author {
            user: account.user,
            is_admin: account.grants.contains(&Grant::Admin),
            access: account.access,
        })
    }

    /// Returns whether the user may see the size and settings of a namespace.
    pub(crate) fn shows(&self, namespace: &str) -> bool {
        let account = self.0.as_ref();
        account.is_none_or(|account| Rights(&account.grants).describe(namespace).is_ok())
    }

    /// Returns whether the user may read all keys of a namespace.
    pub(crate) fn reads_all(&self, namespace: &str) -> bool {
        let account = self.0.as_ref();
        account.is_none_or(|account| {
            Rights(&account.grants)
                .read(namespace, KeyRange::ALL)
                .is_ok()
        })
    }

    /// Returns whether the user may write some key of a namespace.
    pub(crate) fn writes_in(&self, namespace: &str) -> bool {
        let account = self.0.as_ref();
        account.is_none_or(|account| Rights(&account.grants).write_in(namespace).is_ok())
    }

    /// Checks another right of the user.
    pub(crate) fn require(&self, need: &Need<'_>) -> Result<(), Error> {
        match &self.0 {
            Some(account) => need.require_of(account),
            None => Ok(()),
        }
    }

    pub(crate) fn is_admin(&self) -> bool {
        self.0.is_none() || self.author().is_admin
    }

    /// Returns the namespaces of the user's own Redis databases.
    pub(crate) fn databases(&self) -> &[String] {
        self.0.as_ref().map_or(&[], |account| &account.databases)
    }

    /// Returns the etcd namespace that the token names.
    pub(crate) fn etcd(&self) -> Option<&str> {
        self.0.as_ref()?.etcd.as_deref()
    }

    /// Returns whether the rights of the user are still the same. If not, it first waits for a moment, so that a
    /// caller that tries again does not spin.
    pub(crate) async fn is_current(&self, replica: &Replica) -> bool {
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

    pub(crate) fn sender(&self) -> Sender {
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

/// Checks rights against the state of this member, and audits each refusal.
pub(crate) struct Permits {
    replica: Arc<Replica>,
    accounts: Arc<Accounts>,
    audit: Arc<AuditLog>,
    catch_up: Arc<CatchUp>,
}

impl Permits {
    pub(crate) fn new(
        replica: &Arc<Replica>,
        accounts: &Arc<Accounts>,
        audit: &Arc<AuditLog>,
        catch_up: &Arc<CatchUp>,
    ) -> Arc<Self> {
        Arc::new(Self {
            replica: Arc::clone(replica),
            accounts: Arc::clone(accounts),
            audit: Arc::clone(audit),
            catch_up: Arc::clone(catch_up),
        })
    }

    /// Checks the rights of the sender of a request.
    ///
    /// Each write, read and watch of each protocol needs a permit. So this is also where they wait until the cluster has
    /// the base level.
    ///
    /// # Errors
    /// [`Error::Forbidden`] names a missing grant. [`Error::Unauthenticated`] if the token is no longer valid.
    pub(crate) async fn permit(&self, sender: Identity, need: Need<'_>) -> Result<Permit, Error> {
        if need.is_for_data() && !self.replica.has_base_level() {
            // Boxed to keep the request's future small.
            Box::pin(self.replica.await_base_level()).await?;
        }

        let Identity::Token(token) = sender else {
            return Ok(Permit(None));
        };

        match self.check(token, &need) {
            Ok(permit) => Ok(permit),
            // The right may be new, and this member may lag. So only a current state can refuse.
            Err(_) => self.check_latest(token, need).await,
        }
    }

    /// Checks the rights after this member has caught up with the leader.
    ///
    /// Boxed to keep the request's future small.
    fn check_latest<'a>(
        &'a self,
        token: TokenId,
        need: Need<'a>,
    ) -> BoxFuture<'a, Result<Permit, Error>> {
        Box::pin(async move {
            self.catch_up.wait().await?;

            let checked = self.check(token, &need);
            if let Err(Error::Forbidden { user, missing }) = &checked {
                self.audit.request(user, token, missing);
            }
            checked
        })
    }

    fn check(&self, token: TokenId, need: &Need<'_>) -> Result<Permit, Error> {
        let account = self.accounts.find(&self.replica, token)?;
        need.require_of(&account)?;
        Ok(Permit(Some(account)))
    }

    /// Like [`Permit::require`], but a refusal gets an audit line.
    pub(crate) fn check_permit(&self, permit: &Permit, need: &Need<'_>) -> Result<(), Error> {
        let checked = permit.require(need);
        if let (Some(account), Err(Error::Forbidden { user, missing })) = (&permit.0, &checked) {
            self.audit.request(user, account.token, missing);
        }
        checked
    }

    /// Checks that the user may delete each key of a lease that a command revokes. Its grants may have changed, and
    /// another user may have renamed a key.
    pub(crate) fn check_revocation(
        &self,
        permit: &Permit,
        lease: RevokedLease<'_>,
    ) -> Result<(), Error> {
        if permit.is_admin() {
            return Ok(());
        }

        let state = &*self.replica.engine;
        let id = match lease {
            RevokedLease::Native(id) => Some(id),
            RevokedLease::Etcd(namespace, id) => {
                state_machine::etcd::native_lease(state, namespace, id)?
            }
        };

        // Look for a key of the lease that the user may not write. Its check then gives the error and the audit line.
        let is_allowed = |namespace: &str, prefix: &[u8]| {
            let need = Need::WriteKeys(namespace, KeyRange::with_prefix(prefix));
            permit.require(&need).is_ok()
        };
        let outside = |id| state_machine::leased_outside(state, permit.author(), id, is_allowed);
        let forbidden_key = id.map(outside).transpose()?.flatten();
        match forbidden_key {
            Some((namespace, key)) => {
                self.check_permit(permit, &Need::WriteKeys(&namespace, KeyRange::of_key(&key)))
            }
            None => Ok(()),
        }
    }
}
