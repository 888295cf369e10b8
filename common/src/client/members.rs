//! Changes of the membership, and the comparison of the members.
//!
//! Changes use a separate connection to the control service of the leader. Other members reply with the
//! address of the leader.

use std::time::Instant;

use tarpc::{client::RpcError, context::Context};

use super::{Client, Route, backup::reply, link, retry::MIN_BACKOFF};
use crate::{
    error::Error,
    protocol::{Compare, Comparison, ControlClient, Since},
    transport::context_until,
    types::{
        AddMemberRequest, AssignRoleRequest, AssignedRole, Leader, Member, NodeId,
        RemoveMemberRequest, SetMemberRequest, TransferLeaderRequest,
    },
};

impl Client {
    /// Adds a node as a learner.
    ///
    /// # Errors
    /// [`Error`]
    pub async fn add_member(&self, request: AddMemberRequest) -> Result<Member, Error> {
        self.at_leader(Since::BASE, |control, context| {
            let request = request.clone();
            async move { control.add_member(context, request).await }
        })
        .await
    }

    /// Promotes or demotes a member, or changes its addresses.
    ///
    /// # Errors
    /// [`Error`]
    pub async fn set_member(&self, request: SetMemberRequest) -> Result<Member, Error> {
        self.at_leader(Since::BASE, |control, context| {
            let request = request.clone();
            async move { control.set_member(context, request).await }
        })
        .await
    }

    /// Makes a learner a spare, or a spare a plain learner.
    ///
    /// A spare takes the vote of a voter that has been away for
    /// [`spare_after`](crate::types::ClusterSettings::spare_after). That member then becomes a spare.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the member votes.
    pub async fn set_spare(&self, id: NodeId, is_spare: bool) -> Result<Member, Error> {
        self.assign_role(id, AssignedRole::of_learner(is_spare))
            .await
    }

    /// Lets the learner or spare `new` take the place of the voter `old`, and returns `new`.
    ///
    /// The call does not wait for the swap. When `new` has caught up, it gets the vote, and `old` is removed.
    ///
    /// # Errors
    /// [`Error::Invalid`] if `new` votes, if `old` does not, or if another member is to replace `old`.
    pub async fn replace_member(&self, old: NodeId, new: NodeId) -> Result<Member, Error> {
        let role = AssignedRole::Replacement { of: old };
        self.assign_role(new, role).await
    }

    async fn assign_role(&self, id: NodeId, role: AssignedRole) -> Result<Member, Error> {
        let request = AssignRoleRequest { id, role };
        self.at_leader(Since::RELEASE_7, |control, context| async move {
            control.assign_role(context, request).await
        })
        .await
    }

    /// Removes a member. A leader transfers its leadership first.
    ///
    /// # Errors
    /// [`Error`]
    pub async fn remove_member(&self, request: RemoveMemberRequest) -> Result<Member, Error> {
        self.at_leader(Since::BASE, |control, context| async move {
            control.remove_member(context, request).await
        })
        .await
    }

    /// Transfers leadership, and returns the new leader.
    ///
    /// # Errors
    /// [`Error`]
    pub async fn transfer_leader(&self, request: TransferLeaderRequest) -> Result<Leader, Error> {
        self.at_leader(Since::BASE, |control, context| async move {
            control.transfer_leader(context, request).await
        })
        .await
    }

    /// Asks a member for its comparison of all members. Only `raftctl` may use it.
    #[doc(hidden)]
    pub async fn compare_at(&self, route: Route, request: Compare) -> Result<Comparison, Error> {
        let context = context_until(Instant::now() + self.timeout);
        let control = link::control(&route, self.credentials(), self.timeout).await?;
        reply(control.client.compare(context, request).await, self.timeout)
    }

    /// Sends a change to the leader. It repeats the change only after an attempt that has certainly had no effect.
    // Not an `AsyncFn`, because its future could not be `Send`.
    async fn at_leader<T, F>(
        &self,
        since: Since,
        attempt: impl Fn(ControlClient, Context) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<Result<T, Error>, RpcError>>,
    {
        let deadline = Instant::now() + self.timeout;
        let has_time = || Instant::now() < deadline;
        let mut named_leader = None;

        loop {
            // Connect to the leader that the previous reply has named, or else search for one.
            let leader = match named_leader.take() {
                Some(route) => route,
                None => self.route_to_leader(deadline).await?,
            };
            let time_left = deadline.saturating_duration_since(Instant::now());
            let control = match link::control(&leader, self.credentials(), time_left).await {
                Ok(control) => control,
                // The leader may have failed, so look for its successor.
                Err(error) if error.is_retryable() && has_time() => {
                    tokio::time::sleep(MIN_BACKOFF).await;
                    continue;
                }
                Err(error) => return Err(error),
            };

            if control.protocol < since.protocol {
                let reason = "the leader runs an older release".to_owned();
                return Err(Error::UpgradeRequired { reason });
            }

            match attempt(control.client, context_until(deadline)).await {
                Ok(Err(Error::NotLeader { leader: next })) if has_time() => {
                    named_leader = next.map(|next| leader.redirected_to(&next));
                }
                Ok(Err(error)) if error.is_retryable() && has_time() => {}
                Ok(reply) => return reply,

                // Unlike a write, a change has no tag by which the leader recognizes a retry. So after a lost reply,
                // the caller must decide whether to repeat it.
                Err(RpcError::DeadlineExceeded) => {
                    return Err(Error::OutcomeUnknown {
                        reason: format!("no reply within {:?}", self.timeout),
                    });
                }
                Err(error) => {
                    return Err(Error::OutcomeUnknown {
                        reason: format!("the connection to the leader broke ({error})"),
                    });
                }
            }
            tokio::time::sleep(MIN_BACKOFF).await;
        }
    }

    /// Returns a route to the leader. If the client cannot reach the leader itself, a follower relays the connection.
    async fn route_to_leader(&self, deadline: Instant) -> Result<Route, Error> {
        loop {
            let error = match self.router.link(false, &[]).await {
                Ok(link) if link.leads() => return Ok(link.address().into()),
                Ok(link) => match self.router.leader() {
                    Some(leader) => return Ok(Route::through(link.address(), &leader)),
                    None => Error::NoLeader {
                        reason: "no member knows a leader".to_owned(),
                    },
                },
                Err(error) => error,
            };

            if Instant::now() >= deadline || !error.is_retryable() {
                return Err(error);
            }
            tokio::time::sleep(MIN_BACKOFF).await;
        }
    }
}
