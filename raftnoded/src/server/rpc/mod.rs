//! The client API over TCP: a handshake, then tarpc.

mod conversation;
mod frames;
pub(super) mod relay;
mod running;

use std::{convert::identity, sync::Arc, time::Duration};

use common::{
    Error,
    protocol::{DataRequest, DataResponse, EmbeddedMember},
    transport::{
        Connection, FORWARDING, Hello, HelloReply, LATEST_PROTOCOL, MAX_HANDSHAKE_BYTES,
        PROTOCOL_VERSION, Service as Wanted, Socket, Welcome, framed, reframe,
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
    service::{Caller, Identity, Protocol, RpcConnection, Service, budget::Reserved},
};
use conversation::{Limits, serve_requests};

/// How long a client may take to send its greeting.
pub(super) const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a rejected client may take to read the reason.
const LINGER: Duration = Duration::from_secs(1);

/// The maximum number of concurrent requests on a connection to the control service. Its replies can be large.
const MAX_CONTROL_REQUESTS: usize = 16;

async fn reject(mut connection: Connection<Hello, HelloReply>, reply: HelloReply) {
    // Closing a socket with unread bytes would discard the reply, so read them first.
    let _ = tokio::time::timeout(LINGER, async {
        connection.send(reply).await?;
        connection.close().await?;
        while connection.next().await.transpose()?.is_some() {}
        Ok::<_, std::io::Error>(())
    })
    .await;
}

fn busy(message: impl Into<String>) -> HelloReply {
    HelloReply::Busy {
        message: message.into(),
        retry_after: RETRY_AFTER,
    }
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
            "{} speaks protocol {}, this member (raftnode {}) speaks {PROTOCOL_VERSION} to \
             {LATEST_PROTOCOL}; upgrade the client",
            hello.program,
            hello.protocol,
            env!("CARGO_PKG_VERSION")
        );
        return Err(HelloReply::Refused { message });
    }
    let sender = service
        .authenticate(caller, hello.token.clone().map(Ok))
        .await;
    let sender = sender.map_err(|error| match error {
        Error::Unauthenticated { message } => HelloReply::Unauthenticated { message },
        error => {
            let reason = error.to_string().replace("; nothing was changed", "");
            busy(format!("the token cannot be checked now: {reason}"))
        }
    })?;
    // Operators and the other members must reach a member that has too many connections.
    let is_member = sender == Identity::Cluster && hello.program.ends_with(FORWARDING);
    if capacity == Capacity::Exceeded && hello.service != Wanted::Control && !is_member {
        let limit = service.bounds().max_connections;
        return Err(busy(format!(
            "this member serves {limit} connections already (--max-connections, ulimit -n); close \
             some, or share them"
        )));
    }
    Ok(sender)
}

/// Serves a connection until it closes, or until `stopping` is cancelled and all running requests have
/// their replies.
pub(super) async fn serve(
    mut socket: Socket,
    newcomer: Newcomer<'_>,
    service: Arc<Service>,
    relays: &Semaphore,
    stopping: CancellationToken,
) -> std::io::Result<()> {
    let caller = Caller::new(&socket, Protocol::Rpc);
    // A closed member tells nothing without TLS.
    let may_redirect = caller.is_encrypted() || service.keys().is_none();
    if may_redirect && raftnoded_raft::is_from_node(&mut socket).await? {
        let node = service.node();
        let redirect = raftnoded_raft::redirect(socket, &node.name, &node.peer_address);
        return tokio::time::timeout(HELLO_TIMEOUT, redirect).await?;
    }
    let mut connection: Connection<Hello, HelloReply> = framed(socket, MAX_HANDSHAKE_BYTES);
    let greeting = tokio::select! {
        () = stopping.cancelled() => return Ok(()),
        greeting = tokio::time::timeout(HELLO_TIMEOUT, connection.next()) => greeting,
    };
    let hello = match greeting {
        Ok(Some(hello)) => hello?,
        Ok(None) => return Ok(()),
        Err(_) => return Err(std::io::ErrorKind::TimedOut.into()),
    };
    let sender = match check(&hello, caller, newcomer.capacity, &service).await {
        Ok(sender) => sender,
        Err(reply) => {
            reject(connection, reply).await;
            return Ok(());
        }
    };
    drop(newcomer.pending_login);
    let (visit, account) = (newcomer.visit, newcomer.account);
    visit.set_sender(Some(sender));
    visit.set_names(&hello.program, "");
    // A token is checked with each request, but the key of a member only once.
    let _removal = match hello.token {
        None => service.close_on_removal(caller, stopping.clone()),
        Some(_) => None,
    };
    if let Some(id) = hello.member {
        let welcome = service.welcome();
        if id != welcome.node_id {
            let Ok(_permit) = relays.try_acquire() else {
                let reply = busy("this member has reached its limit of relayed connections");
                reject(connection, reply).await;
                return Ok(());
            };
            let credentials = service.keys().map(Keys::credentials);
            let members = &welcome.members;
            // The other member knows this one by its key, and the client by its token. Only this member
            // knows the local token.
            let hello = Hello {
                member: None,
                token: hello.token.filter(|_| sender != Identity::Cluster),
                ..hello
            };
            return relay::relay(
                connection,
                credentials,
                hello,
                id,
                members,
                service.allowance(),
                stopping,
            )
            .await;
        }
    }
    let protocol = hello.protocol.min(LATEST_PROTOCOL);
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
    match hello.service {
        Wanted::Data => {
            let answer = |context, request| {
                visit.count(1);
                rpc.answer(context, request)
            };
            serve_requests(reframe(connection, frame), limits, stopping, answer, Ok).await
        }
        Wanted::Control => {
            let answer = |context, request| {
                visit.count(1);
                let reply = rpc.clone().answer_control(context, request);
                reply.map(move |it| (it.map(|it| it.downgrade(protocol)), Reserved::default()))
            };
            limits.requests = limits.requests.min(MAX_CONTROL_REQUESTS);
            serve_requests(
                reframe(connection, frame),
                limits,
                stopping,
                answer,
                identity,
            )
            .await
        }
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
