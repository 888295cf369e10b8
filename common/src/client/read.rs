//! Sends reads.
//!
//! A read changes nothing, so it needs no tag, and [`Client::call`] can repeat it freely. A linearizable read goes to
//! the leader, and a stale one may go to any member. A client inside a member asks that member first.

use std::time::Instant;

use tarpc::{client::RpcError, context};

use super::{Client, call::require, local::Line, retry::Kind};
use crate::{
    error::Error,
    protocol::{
        DataClient, HistoryQuery, HistoryReply, Payload, Query, QueryReply, ReadIndex, Since,
        Witness,
    },
    transport::context_until,
    types::{self, Consistency, Moment, ReadQuery},
};

impl Client {
    /// Runs a query and returns its reply.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn read<Q: ReadQuery>(
        &self,
        query: Q,
        consistency: Consistency,
    ) -> Result<Q::Reply, Error> {
        Q::reply(self.run(&query.into_request(), consistency).await?)
    }

    /// Runs any query. See [`Client::read`].
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn run(&self, query: &Query, consistency: Consistency) -> Result<QueryReply, Error> {
        self.send_read(query.since(), consistency, |data, context| {
            let query = query.clone();
            async move {
                data.read(context, self.on_behalf_of, consistency, query)
                    .await
            }
        })
        .await
    }

    /// Returns whether the user has a right, as the cluster confirms. Only `raftnoded` and `raftctl` may use it.
    #[doc(hidden)]
    pub async fn is_allowed(&self, right: impl FnOnce(&types::Sender) -> bool) -> bool {
        let sender = self.read(types::WhoAmI, Consistency::Linearizable).await;
        sender.is_ok_and(|sender| right(&sender))
    }

    /// Like [`Client::read`], but reads a past state if there is a moment.
    pub(super) async fn ask_at<P: Payload<Query>>(
        &self,
        payload: P,
        moment: Option<Moment>,
        consistency: Consistency,
    ) -> Result<P::Reply, Error> {
        match moment {
            None => self.read(payload, consistency).await,
            Some(moment) => {
                let past = (moment, payload.into_request());
                P::reply(self.ask_history(past, consistency).await?)
            }
        }
    }

    /// Like [`Client::read`], for the payload of any query of a history.
    pub(super) async fn ask_history<P: Payload<HistoryQuery>>(
        &self,
        payload: P,
        consistency: Consistency,
    ) -> Result<P::Reply, Error> {
        let query = payload.into_request();
        P::reply(self.run_history(&query, consistency).await?)
    }

    /// Runs any query of a history. Only `raftnoded` may use it.
    #[doc(hidden)]
    pub async fn run_history(
        &self,
        query: &HistoryQuery,
        consistency: Consistency,
    ) -> Result<HistoryReply, Error> {
        self.send_read(query.since(), consistency, |data, context| {
            let query = query.clone();
            async move {
                data.history(context, self.on_behalf_of, consistency, query)
                    .await
            }
        })
        .await
        .map(HistoryReply::join_details)
    }

    /// Asks the leader for the read index. Only `raftnoded` may use it.
    #[doc(hidden)]
    pub async fn read_index(&self, witness: Witness) -> Result<ReadIndex, Error> {
        let ask = |data: DataClient<Line>, context| async move {
            data.read_index(context, witness).await
        };
        self.send_read(Since::BASE, Consistency::Linearizable, ask)
            .await
    }

    /// Returns whether the leader itself replies on the connection for writes. Only `raftnoded` may use it.
    #[doc(hidden)]
    pub async fn reaches_leader(&self) -> bool {
        let deadline = Instant::now() + self.timeout;
        let greeted = self.call(deadline, Kind::Idempotent, |link, context| async move {
            // Writes take a detour through another member.
            if !link.leads() {
                return Ok(Ok(false));
            }

            let welcome = link.data.greet(context, None).await?;
            Ok(welcome.and_then(|welcome| match welcome.leader {
                Some(leader) if leader.id == welcome.node_id => Ok(true),
                leader => Err(Error::NotLeader { leader }),
            }))
        });
        greeted.await.unwrap_or(false)
    }

    /// Sends a read until it has a reply. `since` says which protocol the member must speak.
    async fn send_read<T, F, Fut>(
        &self,
        since: Since,
        consistency: Consistency,
        read: F,
    ) -> Result<T, Error>
    where
        F: Fn(DataClient<Line>, context::Context) -> Fut,
        Fut: Future<Output = Result<Result<T, Error>, RpcError>>,
    {
        let deadline = Instant::now() + self.timeout;

        // A client inside a member tries that member first, which needs no connection.
        if let Some(member) = &self.router.local {
            let follow_leader = !consistency.is_stale();
            let line = Line::local(member, follow_leader);
            match read(line.into(), context_until(deadline)).await {
                // The member cannot serve the read now, so ask the leader below.
                Ok(Err(error)) if !consistency.is_stale() && error.is_retryable() => {}
                Ok(reply) => return reply,
                Err(_) => return Err(self.not_sent(None)),
            }
        }

        let read = &read;
        self.call(
            deadline,
            Kind::Read(consistency),
            |link, context| async move {
                match require(&link, since) {
                    Ok(()) => read(link.data, context).await,
                    Err(error) => Ok(Err(error)),
                }
            },
        )
        .await
    }
}
