//! The timeout of requests whose time grows with the number of keys.

use std::time::Duration;

use common::{Client, Error, transport::MAX_TIMEOUT};

/// It is enough for the largest revision that a history keeps.
pub(crate) const MANY_KEYS_TIMEOUT: Duration = Duration::from_secs(120);

/// How often a long read checks that the cluster still has a leader.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Returns a client that may wait for millions of keys. A cluster without a leader still fails quickly, because
/// it has to reply to a small request first.
pub(crate) async fn for_many_keys(client: &Client) -> Result<Client, Error> {
    client.revision().await?;
    Ok(client.with_timeout(MANY_KEYS_TIMEOUT))
}

/// Runs a read with the longest timeout. It fails earlier if a small request fails within the timeout of `client`.
pub(crate) async fn while_available<T>(
    client: &Client,
    read: impl AsyncFnOnce(Client) -> Result<T, Error>,
) -> Result<T, Error> {
    let outage = async {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            if let Err(error) = client.revision().await {
                return error;
            }
        }
    };
    tokio::select! {
        reply = read(client.with_timeout(MAX_TIMEOUT)) => reply,
        error = outage => Err(error),
    }
}
