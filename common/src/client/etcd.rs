//! Namespaces for the clients of etcd.

use super::Client;
use crate::{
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
        self.write(etcd::CreateNamespace(create)).await
    }

    /// Returns the etcd namespaces, and the tokens that name one. Only `raftctl` may use it.
    #[doc(hidden)]
    pub async fn etcd_tenants(&self, consistency: Consistency) -> Result<Tenants, Error> {
        self.read(ListTenants, consistency).await
    }
}
