//! The settings of a namespace.

use super::Client;
use crate::{
    error::Error,
    protocol::{Configure, DescribeSettings, Description, PreviewSettings, SettingsPreview},
    types::Consistency::{self, Linearizable},
};

impl Client {
    /// Creates a namespace or changes its settings. Only `raftnoded` and `raftctl` may use it.
    #[doc(hidden)]
    pub async fn configure(&self, change: &Configure) -> Result<Description, Error> {
        Ok(*self.write(Box::new(change.clone())).await?)
    }

    /// Returns what [`Client::configure`] would do. Only `raftnoded` and `raftctl` may use it.
    #[doc(hidden)]
    pub async fn preview_settings(&self, change: &Configure) -> Result<SettingsPreview, Error> {
        let preview = PreviewSettings(Box::new(change.clone()));
        Ok(*self.read(preview, Linearizable).await?)
    }

    /// Returns the size and all settings of a namespace. Only `raftnoded` and `raftctl` may use it.
    #[doc(hidden)]
    pub async fn describe_settings(
        &self,
        name: &str,
        consistency: Consistency,
    ) -> Result<Description, Error> {
        let namespace = name.to_owned();
        Ok(*self
            .read(DescribeSettings { namespace }, consistency)
            .await?)
    }
}
