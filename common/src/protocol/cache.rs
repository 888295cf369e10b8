//! Caches: namespaces that evict keys instead of refusing writes.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Decides whether a namespace is a cache. An existing cache keeps its policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetEviction {
    pub namespace: String,
    pub is_on: bool,
}

/// Lists the caches that the user may describe, by name. Only clients of 0.6 send it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListCaches;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cache {
    pub namespace: String,
    /// The number of keys that it has evicted since it became a cache.
    pub evicted: u64,
}

/// The keys that a cache may evict. It takes the least recently used one first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum EvictionPolicy {
    #[default]
    #[serde(rename = "allkeys-lru")]
    AllKeys,
    /// Only keys with a TTL.
    #[serde(rename = "volatile-lru")]
    Volatile,
}

impl EvictionPolicy {
    pub const ALL: [Self; 2] = [Self::AllKeys, Self::Volatile];

    /// Returns the name that Redis has for it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::AllKeys => "allkeys-lru",
            Self::Volatile => "volatile-lru",
        }
    }
}

/// Makes a namespace a cache with this policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetEvictionPolicy {
    pub namespace: String,
    pub policy: EvictionPolicy,
}

/// Reports the reads that a member has served from a cache.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoteReads {
    pub namespace: String,
    /// They become the most recently used keys.
    pub keys: Vec<Bytes>,
    pub hits: u64,
    pub misses: u64,
}

/// Like [`ListCaches`], with all that is known about each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DescribeCaches;

/// The policy of a cache, and its counts since it became one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheInfo {
    /// `None` in the [sum](Self::total) of several caches.
    pub policy: Option<EvictionPolicy>,
    pub evicted: u64,
    /// The reads that have found their key.
    pub hits: u64,
    pub misses: u64,
    /// The number of keys that the policy never evicts.
    pub kept_keys: u64,
    /// The size of those keys and their values.
    pub kept_bytes: u64,
}

/// Caches by the name of their namespace.
pub type CacheInfos = std::collections::BTreeMap<String, CacheInfo>;

impl CacheInfo {
    /// Returns the sums of the counts of several caches.
    pub fn total<'a>(all: impl IntoIterator<Item = &'a Self>) -> Self {
        all.into_iter().fold(Self::default(), |sum, one| Self {
            evicted: sum.evicted.saturating_add(one.evicted),
            hits: sum.hits.saturating_add(one.hits),
            misses: sum.misses.saturating_add(one.misses),
            ..sum
        })
    }
}
