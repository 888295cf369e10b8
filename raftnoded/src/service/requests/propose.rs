//! Hands a log entry to Raft, and turns a failure into an error for the client.

use common::Error;
use raftnoded_raft::{LateAnswer, ProposeError};
use raftnoded_state::state_machine::{Interpreter, Reply};

use crate::service::{
    access::permit::Permit,
    budget::overloaded,
    context::{call::Call, replica::Replica},
};

/// Proposes an encoded log entry, and waits until it is applied. `late` gets the answer if the wait ends earlier.
///
/// The permit is unused. It only proves that the caller has checked the rights.
pub(super) async fn propose(
    replica: &Replica,
    _: &Permit,
    call: &Call,
    entry: Vec<u8>,
    interpreter: Option<Box<dyn Interpreter>>,
    late: impl FnOnce(LateAnswer),
) -> Result<Reply, Error> {
    let until = call.reply_deadline();
    let proposals = replica.raft.proposals();

    proposals
        .propose_with(entry, interpreter, until, late)
        .await
        .map_err(for_client)
}

/// Returns the error that tells a client whether, and where, it can try again.
fn for_client(error: ProposeError) -> Error {
    match error {
        ProposeError::NotLeader => Error::NotLeader { leader: None },
        ProposeError::Overloaded => overloaded("too many writes are waiting for the disks"),
        ProposeError::NoQuorum => Error::NoLeader {
            reason: error.to_string(),
        },
        ProposeError::Rejected(error) => error,
        ProposeError::Stopped => Error::ShuttingDown,
        ProposeError::Unknown { reason } => Error::OutcomeUnknown { reason },
    }
}
