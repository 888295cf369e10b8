//! A member's signed statement that another member has a certain key.
//!
//! A certificate of the CA cannot say that. Removed members keep the key of the CA, so they could issue any.

use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use common::token::KeyHash;
use rcgen::{KeyPair, PublicKeyData, SigningKey};
use serde::{Deserialize, Serialize};

/// Says that the `member` of a cluster has this `key`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endorsement {
    pub member: u64,
    pub key: KeyHash,
    /// The public key of the signer.
    signer: Vec<u8>,
    signature: Vec<u8>,
}

impl Endorsement {
    /// Signs the statement. Returns `None` if the system has no random numbers.
    pub fn sign(signer: &KeyPair, cluster: u128, member: u64, key: KeyHash) -> Option<Self> {
        let signature = signer.sign(statement(cluster, member, key).as_bytes());
        Some(Self {
            member,
            key,
            signer: signer.subject_public_key_info(),
            signature: signature.ok()?,
        })
    }

    /// Returns the key that claims to have signed it.
    pub fn signer(&self) -> KeyHash {
        KeyHash::of(&self.signer)
    }

    /// Returns whether that key has signed it for this cluster.
    pub fn is_valid(&self, cluster: u128) -> bool {
        let statement = statement(cluster, self.member, self.key);
        let signer = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, &self.signer);
        signer.verify(statement.as_bytes(), &self.signature).is_ok()
    }
}

/// Returns the signed text. The same key signs TLS handshakes, whose messages start with spaces.
fn statement(cluster: u128, member: u64, key: KeyHash) -> String {
    format!("raftnode: member {member} of cluster {cluster:032x} has the key {key}")
}
