//! The requests of the native protocol. Most requests of the other protocols are translated to these.
//!
//! [`data`] answers writes, reads and watches. [`control`] answers the requests to a member itself, such as a change of
//! the members.

mod control;
mod data;

use std::{sync::Arc, time::Instant};

use common::{
    protocol::{ControlRequest, ControlResponse, DataRequest, DataResponse},
    token::TokenId,
    transport::Welcome,
};
use tarpc::{ServerError, context::Context};

use super::{
    budget::{Account, Reserved},
    context::{call::Call, sender::Identity},
    member::service::Service,
};

/// A connection of the Rust client. Other protocols have one inside the process.
#[derive(Clone)]
pub(crate) struct RpcConnection {
    pub(crate) service: Arc<Service>,
    /// The account of the connection, unless the client is in this process.
    pub(crate) account: Option<Account>,
    /// The client.
    pub(crate) sender: Identity,
    /// Whether the client follows the leader, and needs no forwarding.
    pub(crate) follow_leader: bool,
    /// The protocol version of the connection.
    pub(crate) protocol: u32,
}

impl RpcConnection {
    /// Runs a data request. Returns the response, and the memory to keep until it is sent.
    pub(crate) fn answer(
        &self,
        context: Context,
        request: DataRequest,
    ) -> impl Future<Output = (DataResponse, Reserved)> + Send {
        data::answer(self, context, request)
    }

    /// Runs a control request.
    pub(crate) async fn answer_control(
        self,
        context: Context,
        request: ControlRequest,
    ) -> Result<ControlResponse, ServerError> {
        control::answer(self, context, request).await
    }

    /// Returns the greeting for the client.
    pub(crate) fn welcome(&self) -> Welcome {
        Welcome {
            protocol: self.protocol,
            ..self.service.welcome()
        }
    }

    /// Returns the call of a request that a member may have sent for its client.
    fn call(&self, client: Option<TokenId>, context: &Context) -> Call {
        Call {
            sender: self.sender.on_behalf_of(client),
            began: Instant::now(),
            deadline: context.deadline,
            follow_leader: self.follow_leader,
            may_read_here: !self.follow_leader || self.account.is_none(),
            tag: None,
        }
    }
}
