//! Counts the subscribers of all members.

use std::{collections::BTreeMap, collections::HashMap, time::Duration};

use bytes::Bytes;
use common::{Client, Error, client::Observer, protocol::ListTopics};
use futures::future::join_all;
use parking_lot::Mutex;

use super::Service;

/// How long a member may take to reply. One that is down has no subscribers.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The connections to other members, by address. Socket.IO counts its servers for many requests.
#[derive(Default)]
pub(super) struct Census(Mutex<HashMap<String, Observer>>);

impl Service {
    /// Returns topics with the number of their subscribers in the cluster. `client` has all rights.
    pub(crate) async fn count_subscribers(
        &self,
        client: &Client,
        list: &ListTopics,
    ) -> Result<BTreeMap<Bytes, u64>, Error> {
        let replica = self.replica()?;
        let mut others = replica.consensus.members();
        others.retain(|member| member.id != replica.consensus.node_id());
        let known = |address: &String| others.iter().any(|it| it.client_address == *address);
        self.census.0.lock().retain(|address, _| known(address));
        let asked = others.iter().map(|member| async {
            let address = member.client_address.clone();
            let kept = self.census.0.lock().remove(&address);
            let mut observer = kept.unwrap_or_else(|| Observer::new(client, address.clone()));
            let topics = observer.topics(list, TIMEOUT).await;
            self.census.0.lock().insert(address, observer);
            topics.unwrap_or_default()
        });
        let theirs = join_all(asked).await.into_iter().flatten();
        let mut counts = BTreeMap::new();
        for (name, count) in theirs.chain(replica.hub.channels().topics(list)) {
            *counts.entry(name).or_default() += count;
        }
        Ok(counts)
    }
}
