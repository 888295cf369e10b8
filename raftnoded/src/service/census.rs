//! Asks the other members for their subscribers and their progress.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use common::{Client, Error, client::Observer, protocol::ListTopics, types::Member};
use futures::future::join_all;
use parking_lot::Mutex;

use super::Service;

/// How long a member may take to reply.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The other members, each with the index that it has applied if it has replied.
pub(crate) type Progress = Arc<[(Member, Option<u64>)]>;

#[derive(Default)]
pub(super) struct Census {
    /// The connections to other members, by address. Socket.IO counts its servers for many requests.
    observers: Mutex<HashMap<String, Observer>>,
    /// The last progress, and when it was asked for.
    progress: tokio::sync::Mutex<Option<(Instant, Progress)>>,
}

impl Service {
    /// Asks all other members. `client` has all rights.
    async fn ask_others<T, F: Future<Output = (Result<T, Error>, Observer)>>(
        &self,
        client: &Client,
        ask: impl Fn(Observer) -> F,
    ) -> Result<Vec<(Member, Option<T>)>, Error> {
        let (consensus, observers) = (&self.replica()?.consensus, &self.census.observers);
        let mut others = consensus.members();
        others.retain(|member| member.id != consensus.node_id());
        let known = |address: &String| others.iter().any(|it| it.client_address == *address);
        observers.lock().retain(|address, _| known(address));
        let asked = others.into_iter().map(|member| {
            let address = member.client_address.clone();
            let kept = observers.lock().remove(&address);
            let asking = ask(kept.unwrap_or_else(|| Observer::new(client, address.clone())));
            async move {
                let (reply, observer) = asking.await;
                observers.lock().insert(address, observer);
                (member, reply.ok())
            }
        });
        Ok(join_all(asked.collect::<Vec<_>>()).await)
    }

    /// Returns topics with the number of their subscribers in the cluster. A member that is down has none.
    pub(crate) async fn count_subscribers(
        &self,
        client: &Client,
        list: &ListTopics,
    ) -> Result<BTreeMap<Bytes, u64>, Error> {
        let ask = |mut it: Observer| async move { (it.topics(list, TIMEOUT).await, it) };
        let theirs = self.ask_others(client, ask).await?.into_iter();
        let theirs = theirs.filter_map(|(_, topics)| topics).flatten();
        let mut counts = BTreeMap::new();
        for (name, count) in theirs.chain(self.hub()?.channels().topics(list)) {
            *counts.entry(name).or_default() += count;
        }
        Ok(counts)
    }

    /// Returns the progress of the other members. Callers that wait at the same time share their requests.
    pub(crate) async fn progress_of_others(&self, client: &Client) -> Result<Progress, Error> {
        let called = Instant::now();
        let mut last = self.census.progress.lock().await;
        if let Some((_, progress)) = last.as_ref().filter(|(asked, _)| *asked > called) {
            return Ok(Arc::clone(progress));
        }
        let ask =
            |mut it: Observer| async move { (it.status(TIMEOUT).await.map(|it| it.applied), it) };
        let (asked, progress) = (Instant::now(), self.ask_others(client, ask).await?.into());
        Ok(Arc::clone(&last.insert((asked, progress)).1))
    }
}
