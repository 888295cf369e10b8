//! Caches: namespaces that evict keys instead of refusing writes.

use std::time::Duration;

use super::Client;
use crate::{
    error::Error,
    protocol::{CacheInfo, CacheInfos, DescribeCaches, Description, SetEviction},
    types::Consistency,
};

/// The pause between two looks at a cache that is still evicting.
const EVICTING_PAUSE: Duration = Duration::from_millis(200);

impl Client {
    /// Decides whether a namespace evicts keys when its quota or the memory is full. It evicts the least recently
    /// used key first.
    ///
    /// # Errors
    /// See [`Client::write`].
    pub async fn set_eviction(&self, namespace: &str, is_on: bool) -> Result<(), Error> {
        let namespace = namespace.to_owned();
        self.write(SetEviction { namespace, is_on }).await
    }

    /// Returns the policy and the counts of each cache. Only `raftnoded` and `raftctl` may use it.
    #[doc(hidden)]
    pub async fn describe_caches(&self, consistency: Consistency) -> Result<CacheInfos, Error> {
        self.read(DescribeCaches, consistency).await
    }

    /// Starts to count the keys that a namespace evicts. Only `raftnoded` and `raftctl` may use it.
    #[doc(hidden)]
    pub async fn count_evictions(&self, namespace: &str) -> Evictions {
        let mut evictions = Evictions {
            client: self.clone(),
            namespace: namespace.to_owned(),
            before: None,
        };
        if self
            .is_allowed(|sender| sender.may_describe(namespace))
            .await
        {
            evictions.before = evictions.describe().await.and_then(|it| it.cache);
        }
        evictions
    }
}

/// Counts the keys that a cache evicts while a large write runs. Other writes may cause some of that.
pub struct Evictions {
    client: Client,
    namespace: String,
    /// `None` unless it is a cache that the user may describe.
    before: Option<CacheInfo>,
}

impl Evictions {
    /// The write must not fail because of this read.
    async fn describe(&self) -> Option<Description> {
        let described = self
            .client
            .describe_settings(&self.namespace, Consistency::Linearizable);
        described.await.ok()
    }

    /// Returns the number of evicted keys, if there are any. After a large write, it waits while the cache evicts.
    pub async fn count(&self) -> Option<u64> {
        let (before, mut last) = (self.before?.evicted, None);
        loop {
            let Description { info, cache, .. } = self.describe().await?;
            let evicted = cache?.evicted;
            let exceeds = |used, limit: Option<u64>| limit.is_some_and(|limit| used > limit);
            let is_over = exceeds(info.keys, info.settings.max_keys)
                || exceeds(info.bytes, info.settings.max_bytes);
            if !is_over
                || last
                    .replace(info.keys)
                    .is_some_and(|keys| keys <= info.keys)
            {
                return evicted.checked_sub(before).filter(|count| *count > 0);
            }
            tokio::time::sleep(EVICTING_PAUSE).await;
        }
    }
}
