//! The highest versions of everything that is written to disk or sent to others.

use common::{snapshot, transport, types::Formats};

use super::identity;
use crate::{raft, state_machine};

pub(crate) fn formats() -> Formats {
    Formats {
        data_directory: identity::FORMAT,
        protocol: transport::LATEST_PROTOCOL,
        peer_protocol: raft::PEER_PROTOCOL,
        command: u32::from(state_machine::COMMAND_VERSION),
        snapshot: snapshot::SNAPSHOT_VERSION,
    }
}
