//! The keys of newer members, which this member has learned from others and not from its log.
//!
//! A member that was down must accept a leader that has joined since. It believes that leader's key if a member that it
//! knows has named or endorsed it, perhaps through others:
//!
//! ```text
//! n3 knows n1, n2 and n3.    n1 endorses n4, and n4 endorses n6.    So n3 trusts n4 and n6.
//! ```
//!
//! A key counts only while none of the members on that way is known to be removed. So a removed member cannot leave a
//! key behind. An honest member that loses its trust in this way is introduced again, through a later member.

use std::collections::BTreeMap;

use common::token::KeyHash;
use raftnoded_base::tls::Endorsement;

/// The part of a membership that tells who has which key, and who was removed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Roster {
    /// The members of a cluster that was secured later have no keys at first.
    pub keys: BTreeMap<u64, Option<KeyHash>>,
    /// The highest id ever used.
    pub highest_id: u64,
}

impl Roster {
    fn has_removed(&self, id: u64) -> bool {
        id <= self.highest_id && !self.keys.contains_key(&id)
    }
}

/// A key, and the members on whose word it rests.
struct Heard {
    key: KeyHash,
    vouchers: Vec<u64>,
}

/// The keys and removals that a member knows only from others. Each method gets its `own` roster.
#[derive(Default)]
pub(super) struct Hearsay {
    keys: BTreeMap<u64, Heard>,
    /// The keys that this member has stored before its start.
    stored: BTreeMap<u64, KeyHash>,
    /// The latest roster that each member has reported.
    rosters: BTreeMap<u64, Roster>,
}

impl Hearsay {
    /// Starts with the keys that this member has stored. They rest on nobody's word.
    pub(super) fn new(stored: &[(u64, KeyHash)]) -> Self {
        Self {
            stored: stored.iter().copied().collect(),
            ..Self::default()
        }
    }

    /// Returns the key of a member, unless that member or one of its vouchers was removed.
    pub(super) fn key_of(&self, id: u64, own: &Roster) -> Option<KeyHash> {
        // An addition that is not applied may never be committed, and the next node then gets the same id.
        let in_log = own.keys.get(&id).copied().flatten();
        let stored = self.stored.get(&id).filter(|_| !self.is_removed(id, own));
        self.committed_key_of(id, own)
            .or(in_log)
            .or(stored.copied())
    }

    /// The same for a member whose addition is known to be committed.
    fn committed_key_of(&self, id: u64, own: &Roster) -> Option<KeyHash> {
        if let Some(Some(key)) = own.keys.get(&id).filter(|_| id <= own.highest_id) {
            return Some(*key);
        }

        let heard = self.keys.get(&id)?;
        let mut involved = heard.vouchers.iter().chain([&id]);
        let is_void = involved.any(|id| self.is_removed(*id, own));
        (!is_void).then_some(heard.key)
    }

    /// Returns the member that has a key.
    pub(super) fn owner_of(&self, key: KeyHash, own: &Roster) -> Option<u64> {
        let ids = own
            .keys
            .keys()
            .chain(self.keys.keys())
            .chain(self.stored.keys());
        ids.copied().find(|id| self.key_of(*id, own) == Some(key))
    }

    fn is_removed(&self, id: u64, own: &Roster) -> bool {
        let reports_removal = |(reporter, theirs): (&u64, &Roster)| {
            theirs.has_removed(id) && self.is_credible(*reporter, own)
        };
        own.has_removed(id) || self.rosters.iter().any(reports_removal)
    }

    /// Returns whether the report of a member counts. Other reports have no say in that, or two could void each other.
    fn is_credible(&self, reporter: u64, own: &Roster) -> bool {
        let mut involved = self.way_to(reporter, own).into_iter();
        !involved.any(|id| own.has_removed(id))
    }

    /// Returns a member and its vouchers.
    fn way_to(&self, id: u64, own: &Roster) -> Vec<u64> {
        let heard = self.keys.get(&id).filter(|_| id > own.highest_id);
        let vouchers = heard.iter().flat_map(|heard| &heard.vouchers);
        vouchers.copied().chain([id]).collect()
    }

    /// Returns whether a key would be the first of a member, or would correct one that is not known to be committed.
    fn is_news(&self, id: u64, key: KeyHash, own: &Roster) -> bool {
        match self.key_of(id, own) {
            None => true,
            Some(known) => {
                known != key && id > own.highest_id && self.committed_key_of(id, own).is_none()
            }
        }
    }

    /// Takes a key on the word of a trusted member, unless it is known or void.
    fn take(&mut self, id: u64, key: KeyHash, voucher: u64, own: &Roster) {
        if self.is_news(id, key, own) && !self.is_removed(id, own) {
            let vouchers = self.way_to(voucher, own);
            self.keys.insert(id, Heard { key, vouchers });
        }
    }

    /// Takes the roster of the node with this key, if that is a member.
    pub(super) fn hear_roster(&mut self, from: KeyHash, theirs: Roster, own: &Roster) {
        let Some(reporter) = self.owner_of(from, own) else {
            return;
        };

        for (id, key) in &theirs.keys {
            if let Some(key) = key {
                self.take(*id, *key, reporter, own);
            }
        }
        self.rosters.insert(reporter, theirs);
    }

    /// Takes the keys that trusted members have endorsed. Anybody may send `endorsements`.
    pub(super) fn hear_endorsements(
        &mut self,
        cluster: u128,
        mut endorsements: Vec<Endorsement>,
        own: &Roster,
    ) {
        // A member is endorsed by older ones, so in this order each signer is judged before its signatures.
        endorsements.sort_by_key(|endorsement| endorsement.member);

        for endorsement in endorsements {
            if self.is_news(endorsement.member, endorsement.key, own)
                && let Some(signer) = self.owner_of(endorsement.signer(), own)
                && endorsement.is_valid(cluster)
            {
                self.take(endorsement.member, endorsement.key, signer, own);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use raftnoded_base::tls::ca::{hash_of, new_key};

    use super::*;

    const CLUSTER: u128 = 7;

    /// Signs with the keys of the ids 0 to 9, and returns their hashes, too.
    fn signers() -> (impl Fn(u128, u64, u64) -> Endorsement, Vec<KeyHash>) {
        let pairs = Vec::from_iter((0..10).map(|_| new_key().unwrap()));
        let hashes = Vec::from_iter(pairs.iter().map(hash_of));
        let endorse = move |cluster, signer: u64, member: u64| {
            let key = hash_of(&pairs[member as usize]);
            Endorsement::sign(&pairs[signer as usize], cluster, member, key).unwrap()
        };
        (endorse, hashes)
    }

    fn roster(ids: &[u64], highest_id: u64, keys: &[KeyHash]) -> Roster {
        let keys = ids.iter().map(|id| (*id, Some(keys[*id as usize])));
        Roster {
            keys: keys.collect(),
            highest_id,
        }
    }

    fn trusted(hearsay: &Hearsay, own: &Roster) -> Vec<u64> {
        let is_trusted = |id: &u64| hearsay.key_of(*id, own).is_some();
        (1..10).filter(is_trusted).collect()
    }

    #[test]
    fn only_a_chain_from_a_current_member_is_believed() {
        let (endorse, keys) = signers();
        let own = roster(&[1, 3], 3, &keys);
        let mut altered = endorse(CLUSTER, 1, 5);
        altered.key = keys[0];
        let endorsements = vec![
            endorse(CLUSTER, 4, 6),
            endorse(CLUSTER, 1, 4),
            altered,
            // A removed member neither returns nor endorses.
            endorse(CLUSTER, 1, 2),
            endorse(CLUSTER, 2, 7),
            endorse(CLUSTER + 1, 1, 8),
            endorse(CLUSTER, 9, 9),
        ];

        let mut hearsay = Hearsay::default();
        hearsay.hear_endorsements(CLUSTER, endorsements, &own);
        assert_eq!(trusted(&hearsay, &own), [1, 3, 4, 6]);
    }

    #[test]
    fn an_endorsement_corrects_only_a_key_that_is_not_applied() {
        let (endorse, keys) = signers();
        for (highest_id, expected) in [(3, keys[4]), (4, keys[0])] {
            let mut own = roster(&[1, 2, 3], highest_id, &keys);
            own.keys.insert(4, Some(keys[0]));
            let mut hearsay = Hearsay::new(&[(4, keys[0])]);
            hearsay.hear_endorsements(CLUSTER, vec![endorse(CLUSTER, 1, 4)], &own);
            assert_eq!(hearsay.key_of(4, &own), Some(expected));
        }
    }

    #[test]
    fn a_key_that_a_member_has_vouched_for_is_not_replaced() {
        let (endorse, keys) = signers();
        let own = roster(&[1, 2, 3], 3, &keys);
        let mut hearsay = Hearsay::default();
        hearsay.hear_endorsements(CLUSTER, vec![endorse(CLUSTER, 1, 4)], &own);

        let mut theirs = own.clone();
        theirs.keys.insert(4, Some(keys[0]));
        hearsay.hear_roster(keys[2], theirs, &own);
        assert_eq!(hearsay.key_of(4, &own), Some(keys[4]));
    }

    #[test]
    fn a_stored_key_counts_until_a_current_member_reports_its_removal() {
        let (_, keys) = signers();
        let own = roster(&[1, 2, 3], 3, &keys);
        let mut hearsay = Hearsay::new(&[(4, keys[4])]);
        hearsay.hear_roster(keys[2], roster(&[1, 2, 3], 4, &keys), &own);
        assert_eq!(trusted(&hearsay, &own), [1, 2, 3]);

        let without_the_reporter = roster(&[1, 3], 3, &keys);
        assert_eq!(trusted(&hearsay, &without_the_reporter), [1, 3, 4]);
    }

    #[test]
    fn a_member_in_the_log_no_longer_depends_on_its_voucher() {
        let (endorse, keys) = signers();
        let mut hearsay = Hearsay::default();
        let old = roster(&[1, 2, 3], 3, &keys);
        hearsay.hear_endorsements(CLUSTER, vec![endorse(CLUSTER, 1, 4)], &old);

        let new = roster(&[2, 3, 4], 4, &keys);
        hearsay.hear_endorsements(CLUSTER, vec![endorse(CLUSTER, 4, 5)], &new);
        assert_eq!(trusted(&hearsay, &new), [2, 3, 4, 5]);
    }

    #[test]
    fn a_removal_voids_all_keys_that_the_member_has_vouched_for() {
        let (endorse, keys) = signers();
        let old = roster(&[1, 2, 3], 3, &keys);
        let chain = || vec![endorse(CLUSTER, 1, 4), endorse(CLUSTER, 4, 9)];
        let mut hearsay = Hearsay::default();
        hearsay.hear_endorsements(CLUSTER, chain(), &old);
        hearsay.hear_roster(keys[4], roster(&[1, 2, 3, 4, 8, 9], 4, &keys), &old);
        assert_eq!(trusted(&hearsay, &old), [1, 2, 3, 4, 8, 9]);

        // The removal arrives in the log.
        let new = roster(&[1, 2, 3], 4, &keys);
        assert_eq!(trusted(&hearsay, &new), [1, 2, 3]);

        // Or another member does, but no stranger.
        hearsay.hear_roster(keys[7], new.clone(), &old);
        assert!(trusted(&hearsay, &old).contains(&4));
        hearsay.hear_roster(keys[2], new, &old);
        hearsay.hear_endorsements(CLUSTER, chain(), &old);
        assert_eq!(trusted(&hearsay, &old), [1, 2, 3]);
    }
}
