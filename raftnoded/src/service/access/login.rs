//! Finds out who a caller is.
//!
//! A login has two steps. [`Logins::examine`] looks only at the connection and the token, so it works before the member
//! has joined. That is enough to admit the operator of this machine, and to refuse a caller without TLS. Any other
//! caller makes a [`Claim`], which [`Logins::verify`] compares with the state.

use std::sync::Arc;

use common::{
    Error,
    protocol::etcd::certificate_hash,
    token::{InvalidToken, KeyHash, Token, TokenHash, TokenId, TokenKind},
};
use raftnoded_state::state_machine;

use super::{accounts::unauthenticated, audit::AuditLog};
use crate::service::{
    context::{
        node::LocalNode,
        replica::Replica,
        sender::{Caller, Identity, Protocol},
    },
    routing::catch_up::CatchUp,
};

/// What a caller says that it is. Only the state can confirm that.
pub(crate) enum Claim {
    /// A member with this key.
    Member(KeyHash),
    /// An etcd client, whose certificate stands for the token with this hash.
    Certificate(TokenHash),
    /// The holder of a token with this id.
    Token(Token, TokenId),
}

/// Checks and audits logins.
pub(crate) struct Logins {
    node: Arc<LocalNode>,
    audit: Arc<AuditLog>,
}

impl Logins {
    pub(crate) fn new(node: &Arc<LocalNode>, audit: &Arc<AuditLog>) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(node),
            audit: Arc::clone(audit),
        })
    }

    /// Returns the claim of a caller, or `None` if it has all rights anyway.
    ///
    /// A client of a closed cluster needs TLS and a token. An etcd client may have a certificate instead. A client of an
    /// open cluster needs only an account that the member serves.
    pub(crate) fn examine(
        &self,
        caller: Caller,
        token: Option<Result<Token, InvalidToken>>,
    ) -> Result<Option<Claim>, Error> {
        let Some(keys) = &self.node.keys else {
            return match caller.refusal {
                Some(refusal) => Err(unauthenticated(&refusal.to_string())),
                None => Ok(None),
            };
        };

        // A missing encryption or token is not audited as a failed login, because probes look for a server like that.
        if !caller.is_encrypted() {
            return Err(unauthenticated(
                "this cluster is secured: use TLS and a token",
            ));
        }

        // A certificate counts only without a token, because a member that relays a connection sends both its own
        // certificate and the token of its client.
        let Some(token) = token else {
            let Some(key) = caller.key else {
                return Err(unauthenticated(
                    "this cluster is secured, and the request has no token; `raftctl token new USER` creates one",
                ));
            };
            let claim = if caller.protocol == Protocol::Etcd {
                Claim::Certificate(certificate_hash(keys.ca(), key))
            } else {
                Claim::Member(key)
            };
            return Ok(Some(claim));
        };

        let token = token.map_err(|error| self.reject(caller, &error.to_string()))?;
        if token.kind() != TokenKind::Client {
            return Err(self.reject(
                caller,
                "this token lets a node join, and a client needs one with rnt_",
            ));
        }

        let hash = token.hash();
        if keys.is_local(&hash) {
            return Ok(None);
        }
        Ok(Some(Claim::Token(token, TokenId::from(&hash))))
    }

    /// Compares a claim with the state. An unknown key or token may be new, so the member catches up before it refuses.
    ///
    /// # Errors
    /// [`Error::Unauthenticated`], or why the claim cannot be checked now.
    pub(crate) async fn verify(
        &self,
        replica: &Replica,
        catch_up: &CatchUp,
        caller: Caller,
        claim: Claim,
    ) -> Result<Identity, Error> {
        let keyring = replica.raft.keyring();
        let id = match claim {
            Claim::Member(key) => {
                if keyring.is_member_key(key) {
                    return Ok(Identity::Cluster);
                }
                catch_up.wait().await?;
                if keyring.is_member_key(key) {
                    return Ok(Identity::Cluster);
                }

                // A removed member passes this error on to its client, who should then try another member.
                let reason = "the sender is not a member, or was removed".to_owned();
                return Err(Error::NoLeader { reason });
            }
            Claim::Certificate(hash) => {
                let is_known = || {
                    let now = *replica.consensus.ttl_time()?.start();
                    state_machine::has_token(&*replica.engine, &hash, false, now)
                };
                if !is_known()? {
                    catch_up.wait().await?;
                }
                if !is_known()? {
                    return Err(self.reject(caller, "no token has the key of this certificate"));
                }
                TokenId::from(&hash)
            }
            Claim::Token(token, id) => {
                if !keyring.has_token(&token, TokenKind::Client) {
                    catch_up.wait().await?;
                    if !keyring.has_token(&token, TokenKind::Client) {
                        replica.check_damage()?;
                        return Err(self.reject(
                            caller,
                            "the token has expired, or this member does not know it",
                        ));
                    }
                }
                id
            }
        };

        self.audit.record_login(caller, id);
        Ok(Identity::Token(id))
    }

    /// Audits a failed login, and returns its error.
    fn reject(&self, caller: Caller, message: &str) -> Error {
        self.audit.failed_login(caller, message);
        unauthenticated(message)
    }
}
