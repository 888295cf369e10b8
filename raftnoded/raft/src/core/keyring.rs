//! The keys and tokens by which a closed cluster knows its callers.
//!
//! The membership has the key of each member. But a member that was down has an old membership, and must accept a leader
//! that has joined since. So it also trusts some [hearsay](super::hearsay).

use std::sync::Arc;

use common::{
    token::{KeyHash, Token, TokenKind},
    transport::Peer,
};
use parking_lot::Mutex;
use raftnoded_base::tls::{Endorsement, Keys};
use raftnoded_state::state_machine;

use super::{
    consensus::Consensus,
    hearsay::{Hearsay, Roster},
};
use crate::peer::protocol::{NodeInfo, NodeState};

/// The keys that this member trusts.
pub struct Keyring {
    consensus: Arc<Consensus>,
    hearsay: Mutex<Hearsay>,
}

impl Keyring {
    pub(crate) fn new(consensus: &Arc<Consensus>) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            hearsay: Mutex::new(Hearsay::new(&consensus.settings().member_keys)),
        })
    }

    /// Returns the members of the latest membership. A removal counts only once it is applied.
    fn roster(&self) -> Roster {
        let applied = self.consensus.applied_members();
        let latest = self.consensus.server_state().membership_config;
        let leaving = applied.membership.nodes().map(|(id, _)| (*id, None));
        let current = latest.nodes().map(|(id, info)| (*id, info.key));
        Roster {
            keys: leaving.chain(current).collect(),
            highest_id: applied.highest_id,
        }
    }

    /// Returns the key of a member, if it has one and was not removed.
    pub(crate) fn key_of(&self, id: u64) -> Option<KeyHash> {
        let roster = self.roster();
        self.hearsay.lock().key_of(id, &roster)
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
        let roster = self.roster();
        self.hearsay.lock().owner_of(key, &roster).is_some()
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
        let Ok(time) = self.consensus.ttl_time() else {
            return false;
        };

        // Each request of a client checks its token again, so only an invitation must be valid beyond doubt.
        let now = if joins { *time.end() } else { *time.start() };
        state_machine::has_token(&**self.consensus.engine(), &hash, joins, now).unwrap_or(false)
    }

    /// Returns whether a caller has the key of a member.
    pub(crate) fn has_key_of(&self, peer: &Peer, id: u64) -> bool {
        self.key_of(id) == Some(peer.key())
    }

    /// Learns keys and removals from the reply of another member of this cluster.
    pub(crate) fn learn_from(&self, node: &NodeInfo) {
        if let Some(from) = node.key
            && let NodeState::Member {
                members,
                highest_id,
                ..
            } = &node.state
        {
            let theirs = Roster {
                keys: members.iter().map(|(id, info)| (*id, info.key)).collect(),
                highest_id: *highest_id,
            };
            let own = self.roster();
            self.hearsay.lock().hear_roster(from, theirs, &own);
        }
    }

    /// Learns the keys that trusted members have endorsed.
    pub(crate) fn learn_endorsed(&self, endorsements: Vec<Endorsement>) {
        let (cluster, own) = (self.consensus.id().cluster, self.roster());
        let mut hearsay = self.hearsay.lock();
        hearsay.hear_endorsements(cluster, endorsements, &own);
    }
}
