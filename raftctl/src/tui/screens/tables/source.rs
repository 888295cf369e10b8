//! The requests with which views load their rows.

use common::{Client, Error, client::Route, types::ReadQuery};
use futures::future::join_all;

use crate::{
    cluster::Finding,
    tui::{Shared, requests::read_query, rights::Rights, text::distinct, trouble},
};

/// The cluster, as a loader reaches it.
#[derive(Clone)]
pub(crate) struct Source {
    pub(super) client: Client,
    pub(super) rights: Rights,
    /// The name of the cluster.
    pub(super) cluster: String,
    /// The row of the parent view, or empty.
    pub(super) argument: String,
    /// In milliseconds since 1970.
    pub(super) now: u64,
    pub(super) findings: Vec<Finding>,
    pub(super) dead_tokens: Vec<String>,
    /// The name and route of each member, healthy followers first.
    members: Vec<(String, Route)>,
}

impl Source {
    pub(super) fn new(shared: &Shared, argument: String) -> Self {
        Self {
            client: shared.requests.client.clone(),
            rights: shared.rights.clone(),
            cluster: shared.settings.cluster.clone(),
            argument,
            now: shared.monitor.clock(),
            findings: trouble::findings(shared),
            dead_tokens: shared
                .monitor
                .survey
                .iter()
                .flat_map(|it| it.dead_tokens())
                .collect(),
            members: shared.monitor.member_routes(),
        }
    }

    /// Reads from the leader, or from any member if there is none.
    pub(super) async fn read<Q: ReadQuery + Clone>(&self, query: Q) -> Result<Q::Reply, Error> {
        read_query(&self.client, query).await
    }

    /// Asks all members in parallel. Returns each reply with the name of its member, and a note about the
    /// members that did not reply.
    ///
    /// # Errors
    /// If none replies.
    pub(super) async fn ask_all<T, F>(
        &self,
        request: impl Fn(Client, Route) -> F,
    ) -> Result<(Vec<(String, T)>, Option<String>), Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut requests = Vec::new();
        for (_, route) in &self.members {
            requests.push(request(self.client.clone(), route.clone()));
        }
        let results = join_all(requests).await;
        let (mut replies, mut silent, mut error) = (Vec::new(), Vec::new(), no_member());
        let names: Vec<&str> = self.members.iter().map(|(name, _)| &**name).collect();
        for ((name, _), result) in self.members.iter().zip(results) {
            match result {
                Ok(reply) => replies.push((name.clone(), reply)),
                Err(last) => {
                    silent.push(distinct(name, &names, 12));
                    error = last;
                }
            }
        }
        if replies.is_empty() {
            return Err(error);
        }
        let note = (!silent.is_empty()).then(|| format!("no reply from {}", silent.join(", ")));
        Ok((replies, note))
    }

    /// Asks one member after the other, until one replies.
    pub(super) async fn ask_any<T, F>(
        &self,
        request: impl Fn(Client, Route) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut error = no_member();
        for (_, route) in &self.members {
            match request(self.client.clone(), route.clone()).await {
                Err(last @ (Error::Unreachable { .. } | Error::ShuttingDown)) => error = last,
                result => return result,
            }
        }
        Err(error)
    }
}

fn no_member() -> Error {
    let reason = "no member has replied yet".to_owned();
    Error::Unreachable { reason }
}
