//! Who is at the other end of a connection: a [`Caller`] before its login, and an [`Identity`] after it.

use std::net::SocketAddr;

use common::{
    token::{KeyHash, TokenId},
    transport::Socket,
};
use raftnoded_base::process::owners::Refusal;
use strum::{IntoStaticStr, VariantArray};

/// The protocol of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "lowercase")]
pub(crate) enum Protocol {
    /// The protocol of the Rust client. The first frame is short, so its length starts with 0.
    Rpc,
    /// HTTP/1.0 and HTTP/1.1.
    Http,
    /// HTTP on a port for health checks and metrics only.
    Health,
    /// The Redis protocol: an array, or a line that is not HTTP.
    Redis,
    /// JSON objects, as in the original raftnode.
    Classic,
    /// HTTP/2, for the gRPC of etcd clients.
    Etcd,
}

/// The client of a connection, before authentication.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    pub(in crate::service) address: Option<SocketAddr>,
    pub(in crate::service) protocol: Protocol,
    pub(in crate::service) is_encrypted: bool,
    /// The key of its certificate. Members have one, and etcd clients may.
    pub(in crate::service) key: Option<KeyHash>,
    pub(in crate::service) refusal: Option<Refusal>,
}

impl Caller {
    pub(crate) fn new(socket: &Socket, protocol: Protocol, refusal: Option<Refusal>) -> Self {
        let peer = socket.peer();
        let peer = peer.filter(|_| matches!(protocol, Protocol::Rpc | Protocol::Etcd));
        Self {
            address: socket.tcp().peer_addr().ok(),
            protocol,
            is_encrypted: matches!(socket, Socket::Tls(_)),
            key: peer.map(|peer| peer.key()),
            refusal,
        }
    }

    /// Returns why an open member does not serve the account that the connection belongs to.
    pub(crate) fn refusal(self) -> Option<Refusal> {
        self.refusal
    }

    /// Returns whether it has sent a certificate.
    pub(crate) fn has_key(self) -> bool {
        self.key.is_some()
    }

    /// Returns whether the connection uses TLS.
    pub(crate) fn is_encrypted(self) -> bool {
        self.is_encrypted
    }
}

/// The sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Identity {
    /// Has all rights: a client of an open cluster, another member, or the operator of this machine.
    Cluster,
    /// The holder of a token, with the rights of its user.
    Token(TokenId),
}

impl Identity {
    /// Returns the sender of a request that this one may have forwarded.
    pub(crate) fn on_behalf_of(self, token: Option<TokenId>) -> Self {
        match (self, token) {
            (Self::Cluster, Some(token)) => Self::Token(token),
            _ => self,
        }
    }
}
