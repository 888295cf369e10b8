//! The settings of a namespace.

use super::Client;
use crate::{
    compat::if_supported,
    error::Error,
    protocol::{
        Configure, ConfigureError, Configured, DescribeSettings, Description, PreviewSettings,
        SettingsPreview,
    },
    types::Consistency::{self, Linearizable},
};

impl Client {
    /// Creates a namespace or changes its settings. Only `raftnoded` and `raftctl` may use it.
    #[doc(hidden)]
    pub async fn configure(&self, change: &Configure) -> Result<Configured, ConfigureError> {
        match self.request(Box::new(change.clone())).await {
            // No older cluster has a policy.
            Err(Error::UpgradeRequired { .. }) if change.evict_policy.is_none() => {
                self.configure_in_parts(change).await
            }
            reply => Ok(Configured {
                space: *reply?,
                is_complete: true,
            }),
        }
    }

    /// Returns what [`Client::configure`] would do. Only `raftnoded` and `raftctl` may use it.
    #[doc(hidden)]
    pub async fn preview_settings(&self, change: &Configure) -> Result<SettingsPreview, Error> {
        let preview = PreviewSettings(Box::new(change.clone()));
        Ok(*self.ask(preview, Linearizable).await?)
    }

    /// Returns the size and all settings of a namespace. Only `raftnoded` and `raftctl` may use it.
    #[doc(hidden)]
    pub async fn describe_settings(
        &self,
        name: &str,
        consistency: Consistency,
    ) -> Result<Description, Error> {
        if let Some(description) = self.describe_at_once(name, consistency).await? {
            return Ok(description);
        }
        self.describe_in_parts(name, consistency).await
    }

    /// Returns `None` if the member runs an older release.
    pub(super) async fn describe_at_once(
        &self,
        name: &str,
        consistency: Consistency,
    ) -> Result<Option<Description>, Error> {
        let namespace = name.to_owned();
        let reply = self.ask(DescribeSettings { namespace }, consistency).await;
        Ok(if_supported(reply)?.map(|description| *description))
    }
}
