//! Caches: namespaces that evict keys instead of refusing writes.

use serde::{Deserialize, Serialize};

/// Decides whether a namespace is a cache.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetEviction {
    pub namespace: String,
    pub is_on: bool,
}

/// Lists the caches that the user may describe, by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListCaches;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cache {
    pub namespace: String,
    /// The number of keys that it has evicted since it became a cache.
    pub evicted: u64,
}
