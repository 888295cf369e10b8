//! The ports of a member, and the addresses at which others reach them.

use std::{io, mem, net::SocketAddr, time::Instant};

use tokio::net::TcpListener;

use crate::{
    config::Config,
    data_dir::identity::{RELEASE_TIMEOUT, RETRY_EVERY, SECOND_NODE},
    process::failure::{Failure, PORT},
    service::Protocol,
};

pub(super) struct Ports {
    pub(super) clients: TcpListener,
    /// The ports that serve only one protocol.
    pub(super) special: Vec<(TcpListener, Protocol)>,
    pub(super) peers: TcpListener,
    pub(super) client_address: String,
    pub(super) peer_address: String,
}

impl Ports {
    pub(super) async fn open(config: &Config) -> Result<Self, Failure> {
        let clients = listen(config.listen, "listen").await?;
        let mut special = Vec::new();
        for (address, setting, protocol) in [
            (config.http_listen, "http-listen", Protocol::Http),
            (config.health_listen, "health-listen", Protocol::Health),
            (config.redis_listen, "redis-listen", Protocol::Redis),
        ] {
            if let Some(address) = address {
                special.push((listen(address, setting).await?, protocol));
            }
        }
        let peers = listen(config.peer_listen, "peer-listen").await?;
        Ok(Self {
            client_address: advertised(config.advertise.as_ref(), &clients),
            peer_address: advertised(config.peer_advertise.as_ref(), &peers),
            clients,
            special,
            peers,
        })
    }

    /// Returns the address of the Redis port. It has the advertised host of the client port, unless it has its own.
    pub(super) fn redis_address(&self, listen: SocketAddr) -> Option<String> {
        let (listener, _) = self.special.iter().find(|it| it.1 == Protocol::Redis)?;
        let own = listener.local_addr().ok()?;
        let shares_host = own.ip().is_unspecified() || own.ip() == listen.ip();
        Some(match self.client_address.rsplit_once(':') {
            Some((host, _)) if shares_host => format!("{host}:{}", own.port()),
            _ => own.to_string(),
        })
    }
}

/// Binds a port. Another process gets some seconds to release it.
async fn listen(address: SocketAddr, setting: &str) -> Result<TcpListener, Failure> {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    let mut logged = false;
    loop {
        match TcpListener::bind(address).await {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {
                if !mem::replace(&mut logged, true) {
                    tracing::info!(%address, "waiting for another process to release the port");
                }
                tokio::time::sleep(RETRY_EVERY).await;
            }
            Err(error) => {
                let message = format!(
                    "cannot listen on {address}: {error}; is another raftnoded running? Give another --{setting}. \
                     {SECOND_NODE}"
                );
                return Err(Failure::new(PORT, message));
            }
            Ok(listener) => return Ok(listener),
        }
    }
}

/// Returns the given address, or the real one of a listener: its port may have been 0.
fn advertised(given: Option<&String>, listener: &TcpListener) -> String {
    let real = listener.local_addr().map(|address| address.to_string());
    given.cloned().unwrap_or_else(|| real.unwrap_or_default())
}
