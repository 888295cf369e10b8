//! The clients that are connected to a member.

use serde::{Deserialize, Serialize};

/// The maximum number of connections that a member lists. It omits the newer ones.
pub const MAX_LISTED_CLIENTS: usize = 10_000;

/// A connection to a member. See [`Client::clients_of`](crate::Client::clients_of).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ConnectedClient {
    /// The number of the connection. It is unique until the member restarts.
    pub id: u64,
    /// `rpc`, `http`, `health`, `redis` or `classic`.
    pub protocol: String,
    /// The address of the client.
    pub address: Option<String>,
    /// The user of its token. Open clusters and members have none.
    pub user: Option<String>,
    /// The start of the name that the client gave itself: its program, `User-Agent` or `CLIENT SETNAME`.
    pub name: Option<String>,
    /// The namespace that a Redis client has selected.
    pub namespace: Option<String>,
    /// The time since it connected, in milliseconds.
    pub age_ms: u64,
    /// The time since its last request, in milliseconds.
    pub idle_ms: u64,
    /// The number of its requests.
    pub requests: u64,
}
