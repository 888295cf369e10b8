//! Connections relayed to another member, for clients that cannot reach it themselves: through an SSH
//! tunnel, a published port or NAT they may reach only one member.
//!
//! The greeting is passed on without [`Hello::member`], so that no second member relays it. After that
//! bytes are copied both ways until either side closes.
//!
//! In a closed cluster, the greeting has the token of the client. Without one, the connection has the rights
//! of a member: all.

use std::{io, time::Duration};

use common::{
    transport::{
        self, Connection, Credentials, Hello, HelloReply, MAX_HANDSHAKE_BYTES, Socket,
        describe_io_error, framed,
    },
    types::{Member, NodeId},
};
use futures::SinkExt;
use tokio::io::{AsyncWriteExt, copy_bidirectional};
use tokio_util::sync::CancellationToken;

/// How long a connection to the other member may take in a fast cluster. Clients wait longer for a reply.
const CONNECT: Duration = Duration::from_millis(700);

/// Relayed connections at a time: each needs a second open file.
pub(in crate::server) const MAX_RELAYED: usize = 32;

/// Relays a client's connection to the member with this id, and starts it with `hello`.
pub(super) async fn relay(
    mut client: Connection<Hello, HelloReply>,
    credentials: Option<&Credentials>,
    hello: Hello,
    id: NodeId,
    members: &[Member],
    allowance: Duration,
    stopping: CancellationToken,
) -> io::Result<()> {
    let opened =
        tokio::time::timeout(CONNECT + allowance, open(id, members, credentials, hello)).await;
    let mut member = match opened.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
        Ok(member) => member,
        Err(error) => {
            let reason = describe_io_error(&error);
            client.send(HelloReply::Unreachable { reason }).await?;
            return client.close().await;
        }
    };

    // Pass on what the client has already sent after its greeting.
    let mut client = client.into_parts();
    member.write_all(&client.read_buf).await?;
    member.flush().await?;

    tokio::select! {
        () = stopping.cancelled() => Ok(()),
        copied = copy_bidirectional(&mut client.io, &mut member) => copied.map(|_| ()),
    }
}

/// Connects to a member, and sends it the greeting. Its reply is left for the client.
async fn open(
    id: NodeId,
    members: &[Member],
    credentials: Option<&Credentials>,
    hello: Hello,
) -> io::Result<Socket> {
    let member = members.iter().find(|member| member.id == id);
    let member =
        member.ok_or_else(|| io::Error::other(format!("there is no member with id {id}")))?;

    let socket = transport::connect(&member.client_address, credentials).await?;
    let mut connection: Connection<HelloReply, Hello> = framed(socket, MAX_HANDSHAKE_BYTES);
    connection.send(hello).await?;
    Ok(connection.into_inner())
}
