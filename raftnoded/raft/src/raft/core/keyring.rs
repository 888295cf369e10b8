//! The keys and tokens by which a closed cluster knows its callers.
//!
//! The membership has the key of each member. But a member that was down has an old membership, and must accept a leader
//! that has joined since. So it also trusts the keys that known members have named, until their owners are removed.

use std::{collections::BTreeMap, sync::Arc};

use common::{
    token::{KeyHash, Token, TokenKind},
    transport::Peer,
};
use parking_lot::Mutex;

use super::consensus::Consensus;
use crate::{state_machine, tls::Keys};

/// The keys that this member trusts.
pub struct Keyring {
    consensus: Arc<Consensus>,
    /// The keys of members that this one does not have in its membership yet. Other members named them.
    new_keys: Mutex<BTreeMap<u64, KeyHash>>,
}

impl Keyring {
    pub(crate) fn new(consensus: &Arc<Consensus>) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            new_keys: Mutex::new(consensus.settings().member_keys.iter().copied().collect()),
        })
    }

    /// Returns the key of a member, if it has one and was not removed.
    pub(super) fn key_of(&self, id: u64) -> Option<KeyHash> {
        match self
            .consensus
            .server_state()
            .membership_config
            .get_node(&id)
        {
            // The log of a cluster that was secured later begins with memberships without keys.
            Some(info) => info.key.or_else(|| self.new_keys.lock().get(&id).copied()),
            None if self.consensus.applied_members().removed(id) => None,
            None => self.new_keys.lock().get(&id).copied(),
        }
    }

    /// Returns the keys of the members of a closed cluster.
    pub fn member_keys(&self) -> Vec<(u64, KeyHash)> {
        let members = self.consensus.effective_members().into_iter();
        members
            .filter_map(|(id, info)| Some((id, info.key?)))
            .collect()
    }

    /// Returns whether a current member has this key.
    pub fn is_member_key(&self, key: KeyHash) -> bool {
        let new: Vec<u64> = self.new_keys.lock().keys().copied().collect();
        let members = self.consensus.server_state().membership_config;
        let mut ids = members.nodes().map(|(id, _)| *id).chain(new);
        ids.any(|id| self.key_of(id) == Some(key))
    }

    /// Waits until no current member has this key.
    pub async fn key_revoked(&self, key: KeyHash) {
        let mut metrics = self.consensus.server_metrics().clone();
        while self.is_member_key(key) {
            let membership = metrics.borrow_watched().membership_config.clone();
            let is_listed = membership.nodes().any(|(_, info)| info.key == Some(key));
            // Other keys are valid until the removal is applied, which the metrics do not report.
            if !is_listed || metrics.changed().await.is_err() {
                tokio::time::sleep(self.consensus.settings().heartbeat).await;
            }
        }
    }

    /// Returns whether this member knows a token of this kind, and the token has not expired.
    pub fn has_token(&self, token: &Token, kind: TokenKind) -> bool {
        // A restored state contains the tokens of the old cluster, which name the old CA.
        if self.consensus.keys().map(Keys::ca) != Some(token.ca()) {
            return false;
        }
        let hash = token.hash();
        let joins = kind == TokenKind::Join;
        // If the state cannot be read, the member stops when it applies the next entry.
        state_machine::has_token(
            &**self.consensus.engine(),
            &hash,
            joins,
            self.consensus.clock(),
        )
        .unwrap_or(false)
    }

    /// Returns whether a caller has the key of a member.
    pub(crate) fn has_key_of(&self, peer: &Peer, id: u64) -> bool {
        self.key_of(id) == Some(peer.key())
    }

    /// Trusts the keys that a known member has named.
    pub(crate) fn learn_keys(&self, keys: impl IntoIterator<Item = (u64, KeyHash)>) {
        self.new_keys.lock().extend(keys);
    }
}
