//! Caches: namespaces that evict keys instead of refusing writes.

use super::Client;
use crate::{
    error::Error,
    protocol::{Cache, ListCaches, SetEviction},
    types::Consistency,
};

impl Client {
    /// Decides whether a namespace evicts keys when its quota or the memory is full. It evicts those nearest to expiry
    /// first, and then those that were written longest ago.
    ///
    /// # Errors
    /// See [`Client::write`].
    pub async fn set_eviction(&self, namespace: &str, is_on: bool) -> Result<(), Error> {
        let namespace = namespace.to_owned();
        self.request(SetEviction { namespace, is_on }).await
    }

    /// Returns the namespaces that evict keys. Only `raftnoded` and `raftctl` may use it.
    #[doc(hidden)]
    pub async fn caches(&self, consistency: Consistency) -> Result<Vec<Cache>, Error> {
        match self.ask(ListCaches, consistency).await {
            Err(Error::UpgradeRequired { .. }) => Ok(Vec::new()),
            result => result,
        }
    }
}
