//! The ports of a member, and the addresses at which others reach them.

use std::{io, net::SocketAddr};

use common::transport::HostPort;
use raftnoded_base::process::failure::{Failure, PORT};
use tokio::net::TcpListener;

use crate::{config::Config, service::Protocol};

/// An address on which another process listens.
pub(super) struct Taken {
    pub(super) setting: &'static str,
    pub(super) address: SocketAddr,
}

pub(super) struct Ports {
    pub(super) clients: TcpListener,
    /// The ports that serve only one protocol.
    pub(super) special: Vec<(TcpListener, Protocol)>,
    pub(super) peers: TcpListener,
    pub(super) client_address: String,
    pub(super) peer_address: String,
}

impl Ports {
    /// Returns `None` if one of the ports is in use.
    pub(super) async fn try_open(config: &Config) -> Result<Option<Self>, Failure> {
        let Some(clients) = listen(config.listen, "listen").await? else {
            return Ok(None);
        };
        let mut special = Vec::new();
        for (setting, address, protocol) in special_ports(config) {
            let Some(listener) = listen(address, setting).await? else {
                return Ok(None);
            };
            special.push((listener, protocol));
        }
        let peers = listen(config.peer_listen, "peer-listen").await?;
        Ok(peers.map(|peers| Self {
            client_address: advertised(config.advertise.as_ref(), &clients),
            peer_address: advertised(config.peer_advertise.as_ref(), &peers),
            clients,
            special,
            peers,
        }))
    }

    /// Returns the address of the Redis port. It has the advertised host of the client port, unless it has its own.
    pub(super) fn redis_address(&self, listen: SocketAddr) -> Option<String> {
        let (listener, _) = self.special.iter().find(|it| it.1 == Protocol::Redis)?;
        let own = listener.local_addr().ok()?;
        let shares_host = own.ip().is_unspecified() || own.ip() == listen.ip();
        Some(match HostPort::parse(&self.client_address) {
            Some(client) if shares_host => client.with_port(own.port()),
            _ => own.to_string(),
        })
    }
}

/// Returns the settings of the ports that serve only one protocol.
fn special_ports(config: &Config) -> Vec<(&'static str, SocketAddr, Protocol)> {
    let all = [
        ("http-listen", config.http_listen, Protocol::Http),
        ("health-listen", config.health_listen, Protocol::Health),
        ("redis-listen", config.redis_listen, Protocol::Redis),
    ];
    all.into_iter()
        .filter_map(|(setting, address, protocol)| Some((setting, address?, protocol)))
        .collect()
}

/// Returns all addresses on which a node listens, with their settings.
pub(super) fn wanted(config: &Config) -> Vec<(&'static str, SocketAddr)> {
    let mut all = vec![
        ("listen", config.listen),
        ("peer-listen", config.peer_listen),
    ];
    all.extend(special_ports(config).into_iter().map(|it| (it.0, it.1)));
    all
}

/// Returns those that are in use.
pub(super) async fn taken(config: &Config) -> Vec<Taken> {
    // The listeners stay open, because two settings may have the same address.
    let (mut open, mut taken) = (Vec::new(), Vec::new());
    for (setting, address) in wanted(config) {
        let result = listen(address, setting).await;
        if matches!(result, Ok(None)) {
            taken.push(Taken { setting, address });
        }
        open.push(result);
    }
    taken
}

/// Binds a port. Returns `None` if it is in use.
async fn listen(address: SocketAddr, setting: &str) -> Result<Option<TcpListener>, Failure> {
    match TcpListener::bind(address).await {
        Ok(listener) => Ok(Some(listener)),
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => Ok(None),
        Err(error) => {
            let message = format!("cannot listen on {address}: {error}. Give another --{setting}");
            Err(Failure::new(PORT, message))
        }
    }
}

/// Returns the given address, or the real one of a listener: its port may have been 0.
fn advertised(given: Option<&String>, listener: &TcpListener) -> String {
    let real = listener.local_addr().map(|address| address.to_string());
    given.cloned().unwrap_or_else(|| real.unwrap_or_default())
}
