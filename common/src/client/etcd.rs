//! Namespaces for the clients of etcd.

use super::Client;
use crate::{
    compat::if_supported,
    error::Error,
    protocol::etcd::{self, ListTenants, Tenants},
    types::{Consistency, CreateNamespace, NamespaceInfo},
};

impl Client {
    /// Creates a namespace that etcd clients can use. It has only plain values, and always keeps a history.
    ///
    /// # Errors
    /// See [`Client::write`].
    pub async fn create_etcd_namespace(
        &self,
        create: CreateNamespace,
    ) -> Result<NamespaceInfo, Error> {
        self.request(etcd::CreateNamespace(create)).await
    }

    /// Returns the etcd namespaces, and the tokens that name one. Only `raftctl` may use it.
    #[doc(hidden)]
    pub async fn etcd_tenants(&self, consistency: Consistency) -> Result<Tenants, Error> {
        let reply = self.ask(ListTenants, consistency).await;
        Ok(if_supported(reply)?.unwrap_or_default())
    }
}
