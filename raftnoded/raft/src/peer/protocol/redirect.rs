//! Sends a node that calls the port for clients to the port for members.
//!
//! In a closed cluster, this is the only way from one port to the other: a node that waits can check no token.

use std::io;

use common::transport::{Connection, MAX_HANDSHAKE_BYTES, Socket, framed};
use futures::{SinkExt, StreamExt};

use super::{Hello, Reply, handshake::MAGIC};

/// The size of the length that starts a frame.
const LENGTH_BYTES: usize = 4;

/// The size of [`MAGIC`] in a frame.
const MAGIC_BYTES: usize = 5;

/// Returns whether the first frame is a [`Hello`]. The bytes stay in the socket.
pub async fn is_from_node(socket: &mut Socket) -> io::Result<bool> {
    let mut start = [0; LENGTH_BYTES + MAGIC_BYTES];
    socket.peek(&mut start).await?;
    Ok(postcard::from_bytes(&start[LENGTH_BYTES..]) == Ok(MAGIC))
}

/// Replies to any [`Hello`] with the name and the peer address of this node.
pub async fn redirect(socket: Socket, name: &str, peer_address: &str) -> io::Result<()> {
    let mut connection: Connection<Hello, Reply> = framed(socket, MAX_HANDSHAKE_BYTES);
    // Closing a socket with unread bytes would discard the reply.
    connection.next().await.transpose()?;
    let reply = Reply::ClientPort {
        name: name.to_owned(),
        peer_address: peer_address.to_owned(),
    };
    connection.send(reply).await?;
    connection.close().await
}
