//! The highest versions of everything that is written to disk or sent to others.

use common::{snapshot, transport, types::Formats};
use raftnoded_state::state_machine;

use super::identity;

pub(crate) fn formats() -> Formats {
    Formats {
        data_directory: identity::FORMAT,
        protocol: transport::LATEST_PROTOCOL,
        peer_protocol: raftnoded_raft::PEER_PROTOCOL,
        command: u32::from(state_machine::COMMAND_VERSION),
        snapshot: snapshot::SNAPSHOT_VERSION,
    }
}
