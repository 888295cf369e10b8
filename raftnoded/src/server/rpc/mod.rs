//! The client API over TCP: a handshake, then tarpc.
//!
//! The client sends a [`Hello`], and [`serve`] checks it. The greeting selects one of two services for the connection:
//!
//! | service | examples | each request goes to |
//! | --- | --- | --- |
//! | data | a put, a get, a watch | [`RpcConnection::answer`] |
//! | control | a change of members, the download of a backup | [`RpcConnection::answer_control`] |
//!
//! Each request has one reply. A watch is a series of requests that each wait for the next changes, and a download is
//! a series of requests for the next part. So the same [`conversation`] serves them all. It reads [`frames`], and keeps
//! the requests without a reply in [`running`].
//!
//! A greeting may also name another member. The connection is then a [`relay`] to that member.

mod conversation;
mod frames;
pub(super) mod relay;
mod running;

use std::{convert::identity, io, sync::Arc, time::Duration};

use common::{
    Error,
    protocol::{DataRequest, DataResponse, EmbeddedMember},
    transport::{
        Connection, Hello, HelloReply, LATEST_PROTOCOL, MAX_HANDSHAKE_BYTES, PROTOCOL_VERSION,
        Service as Wanted, Socket, Welcome, framed, reframe,
    },
};
use futures::{FutureExt, SinkExt, StreamExt, future::BoxFuture};
use raftnoded_base::{process::connections::Capacity, tls::Keys};
use tarpc::{client::RpcError, context::Context};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::RETRY_AFTER;
use crate::{
    server::peer::Newcomer,
    service::{Caller, Identity, RpcConnection, Service, budget::Reserved},
};
use conversation::{Limits, serve_requests};

/// How long a client may take to send its greeting.
pub(super) const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a rejected client may take to read the reason.
const LINGER: Duration = Duration::from_secs(1);

/// The maximum number of concurrent requests on a connection to the control service. Its replies can be large.
const MAX_CONTROL_REQUESTS: usize = 16;

/// Serves a connection until it closes, or until `stopping` is cancelled and all running requests have
/// their replies.
pub(super) async fn serve(
    mut socket: Socket,
    newcomer: Newcomer<'_>,
    service: Arc<Service>,
    relays: &Semaphore,
    stopping: CancellationToken,
) -> io::Result<()> {
    let caller = newcomer.caller;

    // A member may have mistaken this port for the peer port, so send it there. A closed member tells that address
    // only over TLS.
    let may_redirect = caller.is_encrypted() || service.keys().is_none();
    if may_redirect && raftnoded_raft::is_from_node(&mut socket).await? {
        let node = service.node();
        let redirect = raftnoded_raft::redirect(socket, &node.name, &node.peer_address);
        return tokio::time::timeout(HELLO_TIMEOUT, redirect).await?;
    }

    let mut connection: Connection<Hello, HelloReply> = framed(socket, MAX_HANDSHAKE_BYTES);
    let Some(hello) = receive_greeting(&mut connection, &stopping).await? else {
        return Ok(());
    };

    let sender = match check(&hello, caller, newcomer.capacity, &service).await {
        Ok(sender) => sender,
        Err(reply) => {
            reject(connection, reply).await;
            return Ok(());
        }
    };

    // The client has identified itself, so newer connections can no longer push it out.
    drop(newcomer.pending_login);
    let (visit, account) = (newcomer.visit, newcomer.account);
    visit.set_sender(Some(sender));
    visit.set_names(&hello.program, "");

    // A token is checked with each request, but the key of a member only once. So close the connection of a member
    // when that member is removed.
    let _removal = match hello.token {
        None => service.close_on_removal(caller, stopping.clone()),
        Some(_) => None,
    };

    // Relay the connection if the client wants another member.
    if let Some(id) = hello.member {
        let welcome = service.welcome();
        if id != welcome.node_id {
            let Ok(_permit) = relays.try_acquire() else {
                let reply = busy("this member has reached its limit of relayed connections");
                reject(connection, reply).await;
                return Ok(());
            };

            // The other member knows this one by its key, and the client by its token. Leave out the local token, which
            // only this member knows.
            let hello = Hello {
                member: None,
                token: hello.token.filter(|_| sender != Identity::Cluster),
                ..hello
            };
            let credentials = service.keys().map(Keys::credentials);
            let members = &welcome.members;
            let allowance = service.allowance();
            return relay::relay(
                connection,
                credentials,
                hello,
                id,
                members,
                allowance,
                stopping,
            )
            .await;
        }
    }

    // Welcome the client. Both sides then use the newest protocol that they share.
    let protocol = hello.protocol.min(LATEST_PROTOCOL);
    let outgrown = service.settings().outgrown();
    let frame = service.bounds().max_run_bytes();
    let mut limits = Limits {
        requests: service.bounds().max_in_flight,
        frame,
        account,
    };
    let rpc = RpcConnection {
        service: Arc::clone(&service),
        account: Some(account.clone()),
        sender,
        follow_leader: hello.follow_leader,
        protocol,
    };
    connection.send(HelloReply::Welcome(rpc.welcome())).await?;

    // The handshake is over, so frames may now be as large as a request.
    match hello.service {
        Wanted::Data => {
            let answer = |context, request| {
                visit.count(1);
                rpc.answer(context, request)
            };

            let connection = reframe(connection, frame);
            // A data response has its errors inside, so its message is always `Ok`.
            let serving = serve_requests(connection, limits, stopping, answer, Ok);

            // A client learns the limit only from the welcome. So make it connect again when the limit grows.
            let served = outgrown.run_until_cancelled(serving).await;
            served.unwrap_or(Ok(()))
        }
        Wanted::Control => {
            // Control replies reserve no memory, so limit their number instead.
            limits.requests = limits.requests.min(MAX_CONTROL_REQUESTS);
            let answer = |context, request| {
                visit.count(1);
                rpc.clone()
                    .answer_control(context, request)
                    .map(|result| (result, Reserved::default()))
            };

            let connection = reframe(connection, frame);
            serve_requests(connection, limits, stopping, answer, identity).await
        }
    }
}

/// Waits for the greeting. Returns `None` if the client closes the connection first, or the member stops.
async fn receive_greeting(
    connection: &mut Connection<Hello, HelloReply>,
    stopping: &CancellationToken,
) -> io::Result<Option<Hello>> {
    let greeting = tokio::select! {
        () = stopping.cancelled() => return Ok(None),
        greeting = tokio::time::timeout(HELLO_TIMEOUT, connection.next()) => greeting,
    };

    greeting?.transpose()
}

/// Finds out who sent a greeting. Returns the reply if the client is rejected.
async fn check(
    hello: &Hello,
    caller: Caller,
    capacity: Capacity,
    service: &Service,
) -> Result<Identity, HelloReply> {
    if hello.magic != Hello::MAGIC {
        let message = "this is the client port of raftnode".to_owned();
        return Err(HelloReply::Refused { message });
    }
    if hello.protocol < PROTOCOL_VERSION {
        let message = format!(
            "{} speaks protocol {}, this member (raftnode {}) speaks {PROTOCOL_VERSION} or later; \
             upgrade the client to 0.6 or later",
            hello.program,
            hello.protocol,
            env!("CARGO_PKG_VERSION")
        );
        return Err(HelloReply::Refused { message });
    }

    // Only a wrong token is final. After any other error, the client should try again.
    let token = hello.token.clone().map(Ok);
    let sender = service.authenticate(caller, token).await;
    let sender = sender.map_err(|error| match error {
        Error::Unauthenticated { message } => HelloReply::Unauthenticated { message },
        error => {
            let reason = error.cause();
            busy(format!("the token cannot be checked now: {reason}"))
        }
    })?;

    // Operators and the other members must reach a member that has too many connections, so refuse only others.
    let is_member = sender == Identity::Cluster && hello.is_forwarding();
    if capacity == Capacity::Exceeded && hello.service != Wanted::Control && !is_member {
        let limit = service.bounds().max_connections;
        return Err(busy(format!(
            "this member serves {limit} connections already (--max-connections, ulimit -n); close \
             some, or share them"
        )));
    }

    Ok(sender)
}

/// Sends the reason for a rejection, and closes the connection.
async fn reject(mut connection: Connection<Hello, HelloReply>, reply: HelloReply) {
    // Closing a socket with unread bytes would discard the reply, so read them first.
    let _ = tokio::time::timeout(LINGER, async {
        connection.send(reply).await?;
        connection.close().await?;
        while connection.next().await.transpose()?.is_some() {}
        Ok::<_, io::Error>(())
    })
    .await;
}

fn busy(message: impl Into<String>) -> HelloReply {
    HelloReply::Busy {
        message: message.into(),
        retry_after: RETRY_AFTER,
    }
}

/// This member, for the protocols that are translated to requests of a client.
pub(super) struct Local(pub(super) Arc<Service>);

impl EmbeddedMember for Local {
    fn address(&self) -> &str {
        self.0.client_address()
    }

    fn welcome(&self) -> Welcome {
        self.0.welcome()
    }

    fn allowance(&self) -> Duration {
        self.0.allowance()
    }

    fn call(
        &self,
        follow_leader: bool,
        context: Context,
        request: DataRequest,
    ) -> BoxFuture<'_, Result<DataResponse, RpcError>> {
        let rpc = RpcConnection {
            service: Arc::clone(&self.0),
            account: None,
            sender: Identity::Cluster,
            follow_leader,
            protocol: LATEST_PROTOCOL,
        };
        Box::pin(async move { Ok(rpc.answer(context, request).await.0) })
    }
}
