//! The ports of a member, and the addresses at which others reach them.

use std::{io, net::SocketAddr, time::Instant};

use tokio::net::TcpListener;

use crate::{
    data_dir::identity::{RELEASE_TIMEOUT, RETRY_EVERY},
    process::failure::{Failure, PORT},
};

/// Binds a port. Another process gets some seconds to release it.
pub(super) async fn listen(address: SocketAddr, setting: &str) -> Result<TcpListener, Failure> {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    let mut logged = false;
    loop {
        match TcpListener::bind(address).await {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {
                if !logged {
                    tracing::info!(%address, "waiting for another process to release the port");
                    logged = true;
                }
                tokio::time::sleep(RETRY_EVERY).await;
            }
            bound => {
                return bound.map_err(|error| {
                    let message = format!(
                        "cannot listen on {address}: {error}; is another raftnoded running? Give \
                         another --{setting}. {}",
                        crate::data_dir::identity::SECOND_NODE
                    );
                    Failure::new(PORT, message)
                });
            }
        }
    }
}

/// Returns the given address, or the real one of a listener: its port may have been 0.
pub(super) fn advertised(given: Option<&String>, listener: &TcpListener) -> String {
    let real = listener.local_addr().map(|address| address.to_string());
    given.cloned().unwrap_or_else(|| real.unwrap_or_default())
}

/// Returns the address of a further port. It has the advertised host of the client port, unless it has its own.
pub(super) fn advertised_beside(
    own: SocketAddr,
    listen: SocketAddr,
    client_address: &str,
) -> String {
    match client_address.rsplit_once(':') {
        Some((host, _)) if own.ip().is_unspecified() || own.ip() == listen.ip() => {
            format!("{host}:{}", own.port())
        }
        _ => own.to_string(),
    }
}
