//! Does the work of newer requests with older ones, for a cluster that is not upgraded.
//!
//! Such a cluster lacks the atomic command for settings, so a change may stop halfway. Its error says so.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::{Client, Writes};
use crate::{
    compat::if_supported,
    error::Error,
    protocol::{
        CacheInfos, Configure, ConfigureError, Configured, Description, HistoryQuery, HistoryReply,
        Outcome, Query, Recipient, mismatch,
    },
    types::{
        Consistency::{self, Linearizable},
        DescribeNamespace, ElementPage, Moment, ReadElements, Tag,
    },
};

impl Client {
    /// Sends the parts of a change one by one.
    pub(super) async fn configure_in_parts(
        &self,
        change: &Configure,
    ) -> Result<Configured, ConfigureError> {
        let (name, parts) = (change.name(), change.parts());
        if parts.len() > 1 {
            self.check_parts(change).await?;
        }

        // Send the parts in order, and keep the replies that describe the namespace. `is_partial` says whether an
        // earlier part may have changed something.
        let (mut info, mut history, mut is_partial) = (None, None, false);
        for (position, part) in (0..).zip(&parts) {
            match self.for_part(position).submit(part).await {
                Ok(Outcome::Namespace(reply)) => info = Some(reply),
                Ok(Outcome::History(reply)) => history = reply,
                Ok(_) => {}
                // A cluster without histories has none to turn off, so skip this part.
                Err(Error::UpgradeRequired { .. }) if part.ends_history() => {}
                // No earlier part has changed anything. The error may have to say that later parts were not sent.
                Err(cause) if !is_partial && position + 1 < parts.len() as u128 => {
                    return Err(of_first_part(cause).into());
                }
                Err(cause) => return Err(ConfigureError { cause, is_partial }),
            }
            is_partial |= !part.keeps_limits();
        }
        let info = info.ok_or_else(mismatch)?;

        // Read the settings back, because the replies have only some of them.
        let described = self.describe_settings(name, Linearizable).await;
        let is_complete = described.is_ok();
        let space = match described {
            Ok(described) => Description { info, ..described },
            // The change has succeeded, so a failed read must not report an error. Return what is known instead.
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

    /// Reads the settings of a namespace one by one.
    pub(super) async fn describe_in_parts(
        &self,
        name: &str,
        consistency: Consistency,
    ) -> Result<Description, Error> {
        let name = name.to_owned();
        let describe = DescribeNamespace { name: name.clone() };
        let info = self.read(describe, consistency).await?;
        let histories = self.describe_histories(Some(name), consistency).await;
        let history = if_supported(histories)?.unwrap_or_default().pop();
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

    /// Describes caches without their policies and hits.
    pub(super) async fn describe_basic_caches(
        &self,
        consistency: Consistency,
    ) -> Result<CacheInfos, Error> {
        let mut all = CacheInfos::new();
        for cache in self.caches(consistency).await? {
            all.entry(cache.namespace).or_default().evicted = cache.evicted;
        }
        Ok(all)
    }

    /// Returns the page of groups for a stream that cannot have any.
    pub(super) async fn page_without_groups(
        &self,
        read: ReadElements,
        moment: Option<Moment>,
        consistency: Consistency,
    ) -> Result<ElementPage, Error> {
        let read = ReadElements { limit: 1, ..read };
        let entry = self.elements(read, moment, consistency).await?.entry;
        Ok(ElementPage {
            entry,
            ..ElementPage::default()
        })
    }

    /// Reads a past state by the date of this machine. Release 0.2 knows no durations.
    pub(super) async fn read_by_date(
        &self,
        ago: Duration,
        query: &Query,
        consistency: Consistency,
    ) -> Result<HistoryReply, Error> {
        let date = SystemTime::now().checked_sub(ago).unwrap_or(UNIX_EPOCH);
        let dated = HistoryQuery::At(date.into(), query.clone());
        self.send_history(&dated, consistency).await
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
