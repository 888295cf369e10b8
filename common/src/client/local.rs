//! A member in the same process, which its clients call without a connection.

use std::sync::Arc;

use futures::{FutureExt, future::Either};
use tarpc::{
    client::{RpcError, stub::Stub},
    context::Context,
};

use super::dispatch::Dispatch;
use crate::protocol::{DataRequest, DataResponse, EmbeddedMember};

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
