//! The timeout of requests whose time grows with the number of keys.

use std::time::Duration;

use common::{Client, Error};

/// It is enough for the largest revision that a history keeps.
const MANY_KEYS_TIMEOUT: Duration = Duration::from_secs(120);

/// Returns a client that may wait for millions of keys. A cluster without a leader still fails quickly, because
/// it has to reply to a small request first.
pub(crate) async fn for_many_keys(client: &Client) -> Result<Client, Error> {
    client.revision().await?;
    Ok(client.with_timeout(MANY_KEYS_TIMEOUT))
}
