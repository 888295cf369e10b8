//! The settings of a namespace, also in clusters that lack the atomic command.

use super::{Client, Writes};
use crate::{
    error::Error,
    protocol::{
        Configure, ConfigureError, Configured, DescribeSettings, Description, Outcome,
        PreviewSettings, Recipient, SettingsPreview, mismatch,
    },
    types::{
        Consistency::{self, Linearizable},
        DescribeNamespace, Tag,
    },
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
        let name = name.to_owned();
        let describe = DescribeNamespace { name: name.clone() };
        let info = self.read(describe, consistency).await?;
        let history = match self.describe_histories(Some(name), consistency).await {
            Err(Error::UpgradeRequired { .. }) => None,
            histories => histories?.pop(),
        };
        let mut caches = self.describe_caches(consistency).await?;
        let tenants = self.etcd_tenants(consistency).await?;
        Ok(Description {
            history,
            // This read needs a leader, and a stale read must work without one.
            large_hashes: !consistency.is_stale() && self.has_large_hashes(&info.name).await?,
            cache: caches.remove(&info.name),
            is_etcd: tenants.namespaces.contains(&info.name),
            info,
        })
    }

    /// Returns `None` if the member runs an older release.
    async fn describe_at_once(
        &self,
        name: &str,
        consistency: Consistency,
    ) -> Result<Option<Description>, Error> {
        let namespace = name.to_owned();
        match self.ask(DescribeSettings { namespace }, consistency).await {
            Err(Error::UpgradeRequired { .. }) => Ok(None),
            reply => Ok(Some(*reply?)),
        }
    }

    /// Sends the parts of a change one by one.
    async fn configure_in_parts(&self, change: &Configure) -> Result<Configured, ConfigureError> {
        let (name, parts) = (change.name(), change.parts());
        if parts.len() > 1 {
            self.check_parts(change).await?;
        }
        let (mut info, mut history, mut is_partial) = (None, None, false);
        for (position, part) in (0..).zip(&parts) {
            match self.for_part(position).submit(part).await {
                Ok(Outcome::Namespace(reply)) => info = Some(reply),
                Ok(Outcome::History(reply)) => history = reply,
                Ok(_) => {}
                Err(Error::UpgradeRequired { .. }) if part.ends_history() => {}
                Err(cause) if !is_partial && position + 1 < parts.len() as u128 => {
                    return Err(of_first_part(cause).into());
                }
                Err(cause) => return Err(ConfigureError { cause, is_partial }),
            }
            is_partial |= !part.keeps_limits();
        }
        let info = info.ok_or_else(mismatch)?;
        let described = self.describe_settings(name, Linearizable).await;
        let is_complete = described.is_ok();
        let space = match described {
            Ok(described) => Description { info, ..described },
            // The change has succeeded, so a failed read must not report an error.
            Err(_) => Description {
                info,
                history,
                large_hashes: change.large_hashes == Some(true),
                cache: change.evicts().then(Default::default),
                is_etcd: change.recipient == Recipient::NewForEtcd,
            },
        };
        Ok(Configured { space, is_complete })
    }

    /// Fails if a later part would be refused, so that the first one is not sent. An older release cannot tell.
    async fn check_parts(&self, change: &Configure) -> Result<(), Error> {
        match self.preview_settings(change).await {
            // The first part gets the same rejection, unless it is a retry.
            Ok(_) | Err(Error::Rejected(_)) => Ok(()),
            Err(error @ Error::UpgradeRequired { .. }) => {
                match self.describe_at_once(change.name(), Linearizable).await {
                    Ok(None) => Ok(()),
                    Ok(Some(_)) | Err(_) => Err(error),
                }
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the client for one of several writes. Each derives its tag from the one that the caller has chosen.
    fn for_part(&self, position: u128) -> Self {
        match self.writes {
            Writes::Tagged(Some(Tag::Once(id))) => {
                self.with_tag(Some(Tag::Once(id.wrapping_add(position))))
            }
            _ => self.clone(),
        }
    }
}

/// Converts the error of the first part that changes something. If it was applied, the later parts are still missing.
fn of_first_part(mut error: Error) -> Error {
    if let Error::OutcomeUnknown { reason } = &mut error {
        reason.push_str(", so the remaining settings were not sent");
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_reply_to_the_first_part_names_the_missing_settings() {
        let reason = "the connection was lost".to_owned();
        let message = of_first_part(Error::OutcomeUnknown { reason }).to_string();
        assert!(message.contains("lost, so the remaining settings were not sent; "));
        assert_eq!(of_first_part(Error::ShuttingDown), Error::ShuttingDown);
    }
}
