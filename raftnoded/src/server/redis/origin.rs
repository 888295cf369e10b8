//! Where a connection comes from.

use std::{net::SocketAddr, time::Instant};

use common::transport::Socket;

use crate::service::Stay;

/// The properties of a connection that never change.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    pub(super) id: i64,
    pub(super) client: Option<SocketAddr>,
    pub(super) member: Option<SocketAddr>,
    pub(super) opened: Instant,
}

impl Origin {
    pub(super) fn new(id: i64, socket: &Socket) -> Self {
        Self {
            id,
            client: socket.tcp().peer_addr().ok(),
            member: socket.tcp().local_addr().ok(),
            opened: Instant::now(),
        }
    }

    pub(super) fn stay(&self) -> Stay {
        let (since, deadline) = (self.opened, None);
        Stay { since, deadline }
    }
}
