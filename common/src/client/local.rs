//! A member in the same process, which its clients call without a connection.

use std::sync::Arc;

use futures::future::BoxFuture;
use tarpc::{
    client::{Channel, RpcError, stub::Stub},
    context::Context,
};

use crate::{
    api::{DataRequest, DataResponse},
    transport::Welcome,
};

/// A member in the same process as its [`Client`](crate::Client).
pub trait LocalMember: Send + Sync {
    /// Returns the address by which other members know this one.
    fn address(&self) -> &str;

    /// Returns the reply to a [`Hello`](crate::transport::Hello).
    fn welcome(&self) -> Welcome;

    /// Runs a request. With `follow_leader`, returns `NotLeader` instead of forwarding it.
    fn call(
        &self,
        follow_leader: bool,
        context: Context,
        request: DataRequest,
    ) -> BoxFuture<'_, Result<DataResponse, RpcError>>;
}

/// Carries requests to a member.
#[derive(Clone)]
pub(super) enum Line {
    Connection(Channel<DataRequest, DataResponse>),
    Local {
        member: Arc<dyn LocalMember>,
        follow_leader: bool,
    },
}

impl Line {
    pub(super) fn local(member: &Arc<dyn LocalMember>, follow_leader: bool) -> Self {
        Self::Local {
            member: Arc::clone(member),
            follow_leader,
        }
    }
}

impl Stub for Line {
    type Req = DataRequest;
    type Resp = DataResponse;

    async fn call(&self, context: Context, request: DataRequest) -> Result<DataResponse, RpcError> {
        match self {
            Self::Connection(channel) => channel.call(context, request).await,
            Self::Local {
                member,
                follow_leader,
            } => {
                let reply = member.call(*follow_leader, context, request);
                tokio::time::timeout_at(context.deadline.into(), reply)
                    .await
                    .unwrap_or(Err(RpcError::DeadlineExceeded))
            }
        }
    }
}
