//! The open client connections of this member.
//!
//! A request only updates the two counters of its connection, so connections do not contend.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Instant,
};

use common::types::{ConnectedClient, Grant, MAX_LISTED_CLIENTS};
use parking_lot::Mutex;

use crate::service::{
    access::{accounts::Accounts, need::Need},
    context::sender::{Identity, Protocol},
};

/// A longer name is cut, so that the list has a bounded size.
const MAX_NAME_BYTES: usize = 64;

/// The Redis connections of this member.
#[derive(Clone, Copy, Default)]
pub(crate) struct Traffic {
    pub(crate) open: usize,
    /// All connections since the start.
    pub(crate) connections: u64,
    pub(crate) requests: u64,
}

impl Traffic {
    fn add(&mut self, visit: &Visit) {
        self.connections += 1;
        self.requests += visit.requests.load(Relaxed);
    }
}

/// The open connections.
pub(crate) struct Clients {
    accounts: Arc<Accounts>,
    /// The connections, by id.
    open: Mutex<BTreeMap<u64, Arc<Visit>>>,
    /// The sums of the Redis connections that have ended. They change only while `open` is locked.
    ended: Mutex<Traffic>,
    last_id: AtomicU64,
}

impl Clients {
    pub(crate) fn new(accounts: &Arc<Accounts>) -> Arc<Self> {
        Arc::new(Self {
            accounts: Arc::clone(accounts),
            open: Mutex::default(),
            ended: Mutex::default(),
            last_id: AtomicU64::new(0),
        })
    }

    /// Lists a new connection.
    pub(crate) fn enter(&self, protocol: Protocol, address: Option<SocketAddr>) -> Listed<'_> {
        let visit = Arc::new(Visit {
            id: self.last_id.fetch_add(1, Relaxed) + 1,
            protocol,
            address,
            opened: Instant::now(),
            requests: AtomicU64::new(0),
            active_ms: AtomicU64::new(0),
            labels: Mutex::default(),
        });
        self.open.lock().insert(visit.id, Arc::clone(&visit));
        Listed {
            clients: self,
            visit,
        }
    }

    /// Returns the library of a connection. It is empty unless the client has named it.
    pub(crate) fn library(&self, id: u64) -> Library {
        let visit = self.open.lock().get(&id).cloned();
        visit.map_or_else(Library::default, |visit| {
            visit.labels.lock().library.clone()
        })
    }

    pub(crate) fn set_library(&self, id: u64, library: &Library) {
        if let Some(visit) = self.open.lock().get(&id) {
            visit.labels.lock().library = Library {
                name: shortened(&library.name).to_owned(),
                version: shortened(&library.version).to_owned(),
            };
        }
    }

    /// Returns the oldest connections that a sender may see: all with the grant `monitor`, or else those of
    /// its user.
    pub(crate) fn list(&self, viewer: Identity) -> Vec<ConnectedClient> {
        let sees_all = self.accounts.may(viewer, &Need::Grant(Grant::Monitor));
        let own = self.accounts.of(viewer).map(|account| account.user);
        let open: Vec<_> = self.open.lock().values().cloned().collect();
        let describe = |visit: Arc<Visit>| {
            let labels = visit.labels.lock().clone();
            let account = labels.sender.and_then(|sender| self.accounts.of(sender));
            let is_own = own.is_some() && own == account.as_ref().map(|account| account.user);
            let mut client = ConnectedClient::default();
            client.id = visit.id;
            client.protocol = <&str>::from(visit.protocol).to_owned();
            client.address = visit.address.map(|address| address.to_string());
            client.user = account.map(|account| account.name.clone());
            client.name = Some(labels.name).filter(|name| !name.is_empty());
            client.namespace = Some(labels.namespace).filter(|name| !name.is_empty());
            client.age_ms = visit.age_ms();
            client.idle_ms = client.age_ms.saturating_sub(visit.active_ms.load(Relaxed));
            client.requests = visit.requests.load(Relaxed);
            (sees_all || is_own).then_some(client)
        };
        let visible = open.into_iter().filter_map(describe);
        visible.take(MAX_LISTED_CLIENTS).collect()
    }

    /// Returns the number of connections with a protocol.
    pub(crate) fn count(&self, protocol: Protocol) -> usize {
        let open = self.open.lock();
        open.values()
            .filter(|visit| visit.protocol == protocol)
            .count()
    }

    pub(crate) fn traffic(&self) -> Traffic {
        let open = self.open.lock();
        let mut traffic = *self.ended.lock();
        for visit in open
            .values()
            .filter(|visit| visit.protocol == Protocol::Redis)
        {
            traffic.open += 1;
            traffic.add(visit);
        }
        traffic
    }
}

/// The library of a client, as the client has named it.
#[derive(Clone, Default)]
pub(crate) struct Library {
    pub(crate) name: String,
    pub(crate) version: String,
}

/// Returns as much of a name as the list keeps.
fn shortened(name: &str) -> &str {
    let end = (0..=MAX_NAME_BYTES.min(name.len())).rfind(|end| name.is_char_boundary(*end));
    &name[..end.unwrap_or(0)]
}

/// The record of one connection.
pub(crate) struct Visit {
    /// It is unique until the member restarts.
    pub(crate) id: u64,
    protocol: Protocol,
    address: Option<SocketAddr>,
    opened: Instant,
    requests: AtomicU64,
    /// The age of the connection at its last request.
    active_ms: AtomicU64,
    labels: Mutex<Labels>,
}

#[derive(Clone, Default)]
struct Labels {
    sender: Option<Identity>,
    name: String,
    namespace: String,
    library: Library,
}

impl Visit {
    fn age_ms(&self) -> u64 {
        self.opened.elapsed().as_millis() as u64
    }

    /// Counts requests that have just arrived.
    pub(crate) fn count(&self, requests: usize) {
        self.requests.fetch_add(requests as u64, Relaxed);
        self.active_ms.store(self.age_ms(), Relaxed);
    }

    /// Notes who has logged in, or that nobody has.
    pub(crate) fn set_sender(&self, sender: Option<Identity>) {
        self.labels.lock().sender = sender;
    }

    /// Notes the name that the client gave itself, and the namespace that it has selected. Either may be empty.
    pub(crate) fn set_names(&self, name: &str, namespace: &str) {
        let mut labels = self.labels.lock();
        shortened(name).clone_into(&mut labels.name);
        namespace.clone_into(&mut labels.namespace);
    }
}

/// Lists a connection until it is dropped.
pub(crate) struct Listed<'a> {
    clients: &'a Clients,
    pub(crate) visit: Arc<Visit>,
}

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        let mut open = self.clients.open.lock();
        open.remove(&self.visit.id);
        if self.visit.protocol == Protocol::Redis {
            self.clients.ended.lock().add(&self.visit);
        }
    }
}

#[cfg(test)]
mod tests {
    use common::token::TokenId;

    use super::*;
    use crate::service::context::lifecycle::Lifecycle;

    fn clients() -> Arc<Clients> {
        let lifecycle = Arc::new(Lifecycle::new("a".to_owned()));
        Clients::new(&Arc::new(Accounts::new(&lifecycle)))
    }

    #[test]
    fn the_traffic_of_redis_includes_connections_that_have_ended() {
        let clients = clients();
        let open = clients.enter(Protocol::Redis, None);
        open.visit.count(1);
        for protocol in [Protocol::Redis, Protocol::Http] {
            clients.enter(protocol, None).visit.count(10);
        }

        let traffic = clients.traffic();
        assert_eq!(
            (traffic.open, traffic.connections, traffic.requests),
            (1, 2, 11)
        );
    }

    #[test]
    fn an_unknown_token_sees_no_connection() {
        let clients = clients();
        let _anonymous = clients.enter(Protocol::Redis, None);
        let unknown = Identity::Token(TokenId::from(&[7; 32]));

        assert_eq!(clients.list(Identity::Cluster).len(), 1);
        assert!(clients.list(unknown).is_empty());
    }
}
