//! The protocol between members: [`handshake`], [`messages`] and [`calls`].
//!
//! The side that connects sends a [`Hello`], and the other side replies. Members send each other
//! their [`MemberId`]s first: one with a foreign, copied or emptied data directory is rejected
//! before it can take part in anything. Each [`Channel`] has its own connection, so that bulk
//! data never delays a heartbeat.
//!
//! In a closed cluster, all of this is in TLS, and both sides check each other's key: the caller before
//! it sends the hello ([`Expected`]), and the other side before it replies.
//!
//! [`MemberId`]: crate::types::MemberId

mod calls;
mod comparison;
pub(crate) mod handshake;
mod messages;
mod previous;
mod redirect;

pub(crate) use calls::{
    Expected, Found, ask, call, connect, describe, identify, no_peer_port, open,
};
pub(crate) use comparison::{Answer, Question};
pub(crate) use handshake::{
    AddressUpdate, Channel, Hello, LevelRequest, Reply, Request, Side, Standing,
};
pub use handshake::{JoinGrant, JoinRequest, NodeInfo, NodeState, PEER_PROTOCOL};
pub(crate) use messages::{
    AppendConnection, ControlConnection, ControlReply, ControlRequest, SnapshotFrame, SnapshotReply,
};
pub use redirect::{is_from_node, redirect};
