//! A member in the same process, which its clients call without a connection.

use std::sync::Arc;

use futures::{
    FutureExt,
    future::{BoxFuture, Either},
};
use serde::{Serialize, de::DeserializeOwned};
use tarpc::{
    client::{RpcError, stub::Stub},
    context::Context,
};

use super::dispatch::Dispatch;
use crate::{
    api,
    protocol::{DataRequest, DataResponse, EmbeddedMember},
    transport::{PROTOCOL_VERSION, Welcome},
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
        request: api::DataRequest,
    ) -> BoxFuture<'_, Result<api::DataResponse, RpcError>>;
}

/// Lets a client call a [`LocalMember`].
pub(super) struct Adapter(pub(super) Arc<dyn LocalMember>);

impl EmbeddedMember for Adapter {
    fn address(&self) -> &str {
        self.0.address()
    }

    fn welcome(&self) -> Welcome {
        Welcome {
            protocol: PROTOCOL_VERSION,
            ..self.0.welcome()
        }
    }

    fn call(
        &self,
        follow_leader: bool,
        context: Context,
        request: DataRequest,
    ) -> BoxFuture<'_, Result<DataResponse, RpcError>> {
        Box::pin(async move {
            let request = transcode(&request)?;
            transcode(&self.0.call(follow_leader, context, request).await?)
        })
    }
}

/// Converts a message to another type with the same bytes.
fn transcode<T: DeserializeOwned>(message: &impl Serialize) -> Result<T, RpcError> {
    let converted = postcard::to_stdvec(message).and_then(|bytes| postcard::from_bytes(&bytes));
    converted.map_err(|error| RpcError::Send(error.into()))
}

/// Carries requests to a member.
#[derive(Clone)]
pub(super) enum Line {
    Connection(Arc<Dispatch>),
    Local {
        member: Arc<dyn EmbeddedMember>,
        follow_leader: bool,
    },
}

impl Line {
    pub(super) fn local(member: &Arc<dyn EmbeddedMember>, follow_leader: bool) -> Self {
        Self::Local {
            member: Arc::clone(member),
            follow_leader,
        }
    }
}

impl Stub for Line {
    type Req = DataRequest;
    type Resp = DataResponse;

    // An async function would store the request twice, and each caller would copy that.
    fn call(
        &self,
        context: Context,
        request: DataRequest,
    ) -> impl Future<Output = Result<DataResponse, RpcError>> {
        match self {
            Self::Connection(dispatch) => Either::Left(dispatch.call(context.deadline, request)),
            Self::Local {
                member,
                follow_leader,
            } => {
                let reply = member.call(*follow_leader, context, request);
                let reply = tokio::time::timeout_at(context.deadline.into(), reply);
                Either::Right(reply.map(|it| it.unwrap_or(Err(RpcError::DeadlineExceeded))))
            }
        }
    }
}
