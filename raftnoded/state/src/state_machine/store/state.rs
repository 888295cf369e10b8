use common::{Error, protocol::Feature};

use crate::engine::{EngineError, Reader};
use crate::state_machine::apply::applier::Applier;
use crate::state_machine::layout::keys::{Key, NamespaceId};
use crate::state_machine::layout::namespace;
use crate::state_machine::layout::record::NamespaceRecord;
use crate::state_machine::refusal::StoreError;

/// Records of the batch that nearly every write reads. A rollback forgets them.
#[derive(Default)]
pub(crate) struct Decoded {
    /// The namespace of the last put.
    pub(crate) namespace: Option<(String, NamespaceRecord)>,
    /// A namespace, and whether it is for etcd.
    pub(crate) etcd: Option<(NamespaceId, bool)>,
    /// The last user, and the size of the large replies in its sessions.
    pub(crate) session_bytes: Option<(u64, u64)>,
}

impl Applier<'_> {
    /// Returns whether a namespace is for etcd. It looks that up once for consecutive writes.
    fn is_etcd(&mut self, name: &str, id: NamespaceId) -> Result<bool, EngineError> {
        let is_etcd = match self.decoded.etcd {
            Some((known, is_etcd)) if known == id => is_etcd,
            _ => self.has(Feature::Etcd) && self.batch.get(&Key::Etcd(name).encode())?.is_some(),
        };
        self.decoded.etcd = Some((id, is_etcd));
        Ok(is_etcd)
    }

    /// Refuses a change if the namespace is for etcd. `lack` says what such a namespace does not have.
    pub(crate) fn refuse_in_etcd(
        &mut self,
        name: &str,
        id: NamespaceId,
        lack: &str,
    ) -> Result<(), StoreError> {
        if !self.is_etcd(name, id)? {
            return Ok(());
        }
        let message = format!("namespace {name:?} is for etcd clients, so {lack}");
        Err(Error::Invalid { message }.into())
    }
}

impl Applier<'_> {
    /// Like [`find`], but decodes the record once for consecutive writes to a namespace.
    pub(crate) fn namespace(&mut self, name: &str) -> Result<Option<NamespaceRecord>, EngineError> {
        if let Some((known, record)) = &self.decoded.namespace
            && known == name
        {
            return Ok(Some(record.clone()));
        }
        let found = namespace::find(&self.batch, name)?;
        self.decoded.namespace = found.clone().map(|record| (name.to_owned(), record));
        Ok(found)
    }

    pub(crate) fn store_namespace(&mut self, name: &str, record: &NamespaceRecord) {
        namespace::store(&mut self.batch, name, record);
        if let Some((known, decoded)) = &mut self.decoded.namespace
            && known == name
        {
            decoded.clone_from(record);
        }
    }
}
