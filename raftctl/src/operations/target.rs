//! The grants and settings of the namespace that a command is about to write.
//!
//! A transfer or an undo needs that to check quotas or to count evictions. It also tells how to revert the writes, so
//! no read has to follow them.

use common::{
    Client, Error, Rejection,
    protocol::{Description, Retention, WayBack},
    types::{Consistency, Sender, WhoAmI},
};

/// The grants of the user, and the settings of a namespace.
pub(crate) struct TargetInfo {
    pub(crate) sender: Sender,
    /// `None` if the namespace is missing, or the user may not describe it.
    pub(crate) description: Option<Description>,
}

impl TargetInfo {
    pub(crate) async fn read(namespace: &str, client: &Client) -> Result<Self, Error> {
        let sender = client.read(WhoAmI, Consistency::Linearizable).await?;

        // A refused request would leave a line in the audit log.
        let mut description = None;
        if sender.may_describe(namespace) {
            let described = client.describe_settings(namespace, Consistency::Linearizable);
            description = match described.await {
                Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => None,
                described => Some(described?),
            };
        }
        Ok(Self {
            sender,
            description,
        })
    }

    pub(crate) fn is_cache(&self) -> bool {
        let description = self.description.as_ref();
        description.is_some_and(|space| space.cache.is_some())
    }

    /// Returns the way back from the coming writes. A namespace that they create has a history.
    pub(crate) fn way_back(&self, namespace: &str) -> WayBack {
        let retention = match &self.description {
            Some(Description { history: None, .. }) => Retention::NoHistory,
            _ => Retention::Kept,
        };
        WayBack::new(namespace, retention, &self.sender)
    }
}
