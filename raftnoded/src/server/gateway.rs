//! Gives embedded clients to HTTP, Redis, etcd and the classic protocol.
//!
//! A session belongs to one user, so each token has its own client. The gateway keeps the clients of
//! the latest tokens, because an open session makes writes cheaper. When it is full, it drops the least
//! recently used one.
//!
//! # Invariants
//!
//! - Eviction interrupts nothing. A request, a watch or a connection has its own clone of the client, and
//!   leases and locks are in the state machine.
//! - An invalid token evicts nothing. Callers get an [`Identity`] from [`Service::authenticate`].
//! - A client starts no task and opens no separate connection. The state of a protocol is in its server.

use std::{num::NonZeroUsize, sync::Arc};

use common::{Client, token::TokenId};
use lru::LruCache;
use parking_lot::Mutex;
use raftnoded_base::process::tasks;
use tokio_util::task::AbortOnDropHandle;

use super::{MAX_TIMEOUT, rpc};
use crate::service::{Fitness, Identity, Service};

/// The maximum number of tokens whose client is kept.
const MAX_CLIENTS: NonZeroUsize = NonZeroUsize::new(1000).unwrap();

/// The access of a protocol to the cluster and to this member.
pub(super) struct Gateway {
    clients: Clients,
    /// For requests that concern only this member, such as logins and health checks.
    pub(super) service: Arc<Service>,
    _checking: AbortOnDropHandle<()>,
}

impl Gateway {
    pub(super) fn new(service: Arc<Service>) -> Self {
        let member = Arc::new(rpc::Local(Arc::clone(&service)));
        let credentials = service.keys().map(|keys| keys.credentials().clone());
        let clients = Clients::new(Client::embedded(member, MAX_TIMEOUT, credentials));
        let client = clients.get(Identity::Cluster);
        let check = move |fitness| Fitness::check_forwarding(fitness, client.clone());
        Self {
            _checking: tasks::restarting(
                "checking the link to the leader",
                service.fitness(),
                check,
            ),
            clients,
            service,
        }
    }

    /// Returns a client with the rights of a sender. Its timeout is [`MAX_TIMEOUT`].
    pub(super) fn client(&self, sender: Identity) -> Client {
        self.clients.get(sender)
    }
}

struct Clients {
    /// Has all rights. The other clients share its connection to the leader.
    cluster: Client,
    tokens: Mutex<LruCache<TokenId, Client>>,
}

impl Clients {
    fn new(cluster: Client) -> Self {
        let tokens = Mutex::new(LruCache::sparse(MAX_CLIENTS));
        Self { cluster, tokens }
    }

    fn get(&self, sender: Identity) -> Client {
        let Identity::Token(token) = sender else {
            return self.cluster.clone();
        };
        let create = || self.cluster.on_behalf_of(token);
        self.tokens.lock().get_or_insert(token, create).clone()
    }
}

#[cfg(test)]
mod tests {
    use common::ClientConfig;
    use tokio::runtime::Handle;

    use super::*;

    #[tokio::test]
    async fn a_new_token_evicts_only_the_least_recently_used_one() {
        let clients = Clients::new(Client::new(ClientConfig::new([""; 0])));
        let limit = MAX_CLIENTS.get() as u64;
        for token in (0..limit).chain([0, limit]) {
            clients.get(Identity::Token(TokenId(token)));
        }
        let kept = clients.tokens.lock();
        let evicted = (0..=limit).filter(|token| !kept.contains(&TokenId(*token)));
        assert_eq!(evicted.collect::<Vec<_>>(), [1]);
        assert_eq!(Handle::current().metrics().num_alive_tasks(), 0);
    }
}
