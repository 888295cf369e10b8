//! Tells systemd the state of the member (sd_notify(3)), if `$NOTIFY_SOCKET` is set.
//!
//! The start is complete (`READY=1`) when the member knows a leader. The first of three members
//! must wait for the second, so it extends systemd's timeout until then.
//!
//! The crate `sd-notify` does not fit, because it cannot send to an abstract address, and blocks while the
//! receiver's queue is full.

use std::{
    ffi::OsStr,
    io,
    os::{
        linux::net::SocketAddrExt,
        unix::{
            ffi::OsStrExt,
            net::{SocketAddr, UnixDatagram},
        },
    },
    time::Duration,
};

use raftnoded_raft::Consensus;
use tokio::{sync::watch, time::timeout};

/// How often the start timeout is extended, and by how much.
const EXTEND_EVERY: Duration = Duration::from_secs(10);
const EXTENSION: Duration = Duration::from_secs(60);

/// Extends the start timeout until the member is ready.
pub(crate) async fn start(mut ready: watch::Receiver<bool>) {
    loop {
        send(&format!("EXTEND_TIMEOUT_USEC={}", EXTENSION.as_micros()));
        match timeout(EXTEND_EVERY, ready.wait_for(|ready| *ready)).await {
            Ok(Ok(_)) => return send("READY=1"),
            Ok(Err(_)) => return,
            Err(_) => {}
        }
    }
}

pub(crate) fn stopping() {
    send("STOPPING=1\nSTATUS=stopping");
}

pub(crate) fn status(words: &str) {
    send(&format!("STATUS={}", words.replace('\n', " ")));
}

/// Describes role, term and problems of a member.
pub(crate) fn describe(consensus: &Consensus) -> String {
    let view = consensus.view();
    let mut words = format!(
        "{}, term {}",
        view.role.as_str(),
        common::protocol::term_number(view.term)
    );
    match view.leader {
        Some(id) if id == consensus.node_id() => {}
        Some(id) => words.push_str(&format!(", leader {id}")),
        None => words.push_str(", no leader"),
    }
    if let Some(problem) = consensus.free_space().read_only() {
        let reason = problem.message;
        words.push_str(&format!("; rejects writes: {reason}"));
    }
    words
}

fn send(state: &str) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else {
        return;
    };
    if let Err(error) = send_to(&socket, state) {
        tracing::warn!(%error, "cannot tell the service manager");
    }
}

fn send_to(socket: &OsStr, state: &str) -> io::Result<()> {
    let address = match socket.as_bytes() {
        // An abstract name, not a file.
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    let sender = UnixDatagram::unbound()?;
    sender.set_nonblocking(true)?;
    sender.send_to_addr(state.as_bytes(), &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manager_that_does_not_read_blocks_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("notify");
        let _manager = UnixDatagram::bind(&path).unwrap();
        let error = (0..100_000).find_map(|_| send_to(path.as_os_str(), "READY=1").err());
        assert_eq!(error.map(|it| it.kind()), Some(io::ErrorKind::WouldBlock));
    }
}
