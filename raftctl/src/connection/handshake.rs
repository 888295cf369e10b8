//! Finds out who is at an address of a secured cluster, by a TLS handshake alone. No token is sent.

use std::{io, time::Duration};

use common::transport::{Credentials, Peer, names};
use futures::{StreamExt, stream::FuturesUnordered};

use crate::system::block_on;

/// The time limit for connecting and the handshake.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the identity of a server, or `None` if it does not speak TLS.
async fn identify(address: &str, credentials: &Credentials) -> io::Result<Option<Peer>> {
    let handshake = async {
        let socket = names::connect(address).await?;
        match credentials.encrypt(socket).await {
            Ok(socket) => Ok(socket.peer()),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(None),
            Err(error) => Err(error),
        }
    };
    tokio::time::timeout(TIMEOUT, handshake).await?
}

/// Returns the identity of the first endpoint that responds, or `None` if it does not speak TLS. It
/// blocks, so a task must not call it.
///
/// # Errors
/// If no endpoint responds.
pub(super) fn identify_any(
    endpoints: &[String],
    credentials: &Credentials,
) -> io::Result<Option<Peer>> {
    block_on(async {
        let attempts = endpoints.iter().map(|it| identify(it, credentials));
        let mut attempts: FuturesUnordered<_> = attempts.collect();
        while let Some(attempt) = attempts.next().await {
            if attempt.is_ok() {
                return attempt;
            }
        }
        Err(io::ErrorKind::NotConnected.into())
    })?
}
