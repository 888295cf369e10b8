//! Writes with a report. Each has the rules of its plain form.
//!
//! A report needs no further rights. It describes only keys that the user may write, and so may read.

use common::protocol::ReportedWrite;

use super::{AnyCommand, CommandPayload, CommandRules};

fn plain(write: &ReportedWrite) -> &dyn AnyCommand {
    match write {
        ReportedWrite::Put { typed, .. } => typed,
        ReportedWrite::Delete(delete) => delete,
        ReportedWrite::DeletePrefix(delete) => delete,
        ReportedWrite::Txn(txn) => txn,
    }
}

impl CommandPayload for Box<ReportedWrite> {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |write, bounds| plain(write).limits(bounds),
        rights: |write, user| plain(write).rights(user),
        cost: |write, uses| plain(write).cost(uses),
        shape: |write| plain(write).shape(),
        prerequisite: |write| plain(write).prerequisite(),
        audit: |write| plain(write).audit(),
        activity: |write| plain(write).activity(),
    };
}
