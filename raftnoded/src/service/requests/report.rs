//! Adds the ways back to the report of a write.
//!
//! The state machine cannot do that. A history takes the changes only after the command has its reply, and a large
//! change ends many log entries later. So the leader looks at the histories when the write is complete. A retry looks
//! again, with the grants that its user has then.

use std::collections::BTreeSet;

use common::{
    Error,
    protocol::{Command, Loss, Outcome, ReportedWrite, Retention, WayBack, WriteReport},
    types::{Delete, DeletePrefix, Operation, TxnResult},
};
use raftnoded_state::state_machine;

use crate::service::{access::permit::Permit, context::replica::Replica};

/// Completes the outcome of a write that wants a report. Any other outcome stays as it is.
pub(super) fn complete(
    replica: &Replica,
    permit: &Permit,
    command: &Command,
    outcome: Outcome,
) -> Result<Outcome, Error> {
    let Command::Reported(write) = command else {
        return Ok(outcome);
    };
    let mut report = WriteReport::try_from(outcome)?;

    let mut ways_back = Vec::new();
    for namespace in namespaces_with_losses(write, &report) {
        let retention =
            state_machine::retention_of(&*replica.engine, namespace, report.reply.revision);
        let is_short = || replica.consensus.free_space().shortage().bytes > 0;
        let retention = match retention {
            Ok(Retention::Kept) if is_short() => Retention::AtRisk,
            Ok(retention) => retention,
            // The write has succeeded, so it must not fail now, as if its namespace has just been deleted.
            Err(_) => continue,
        };
        ways_back.push(WayBack::new(namespace, retention, &permit.sender()));
    }

    report.ways_back = ways_back;
    Ok(Outcome::Reported(Box::new(report)))
}

/// Returns the namespaces in which a write has deleted a key, or has replaced a collection.
fn namespaces_with_losses<'a>(
    write: &'a ReportedWrite,
    report: &'a WriteReport,
) -> BTreeSet<&'a str> {
    let has_deleted =
        |result: &TxnResult| matches!(result, TxnResult::Deleted(reply) if reply.deleted > 0);
    let mut namespaces = BTreeSet::new();

    match write {
        ReportedWrite::Put { .. } => {}
        ReportedWrite::Delete(Delete { namespace, .. })
        | ReportedWrite::DeletePrefix(DeletePrefix { namespace, .. }) => {
            if report.reply.results.iter().any(has_deleted) {
                namespaces.insert(namespace.as_str());
            }
        }
        ReportedWrite::Txn(txn) => {
            for (operation, result) in txn.ran(&report.reply) {
                if let Operation::Delete(Delete { namespace, .. })
                | Operation::DeletePrefix(DeletePrefix { namespace, .. }) = operation
                    && has_deleted(result)
                {
                    namespaces.insert(namespace.as_str());
                }
            }
        }
    }

    for (name, loss) in &report.losses {
        if matches!(loss, Loss::Collection(_)) {
            namespaces.insert(name.namespace.as_str());
        }
    }
    namespaces
}
