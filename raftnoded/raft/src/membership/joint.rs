//! Changes the voters in two [`Step`]s: first to the old and the new voters together, then to the new ones.

use std::collections::BTreeSet;

use openraft::{
    ChangeMembers, Precondition,
    errors::{ClientWriteError, RaftError},
};

use crate::{
    storage::machine::RaftHandle,
    types::{
        LogId, TypeConfig,
        step::{Change, Step, is_joint},
    },
};

/// Changes the membership of the entry `version`, and waits until all of the change is committed. Voters that lose their
/// vote stay as learners if `retain`.
pub(crate) async fn change(
    raft: &RaftHandle,
    version: Option<LogId>,
    change: Change,
    retain: bool,
) -> Result<(), RaftError<TypeConfig, ClientWriteError<TypeConfig>>> {
    let step = |last_membership_log_id, change| {
        let precondition = Precondition::LastMembershipLogId {
            last_membership_log_id,
        };
        raft.change_membership_if(Step(change), retain, [precondition])
    };
    let first = step(version, change).await?;
    if first.membership.as_ref().is_some_and(is_joint) {
        step(
            Some(first.log_id),
            ChangeMembers::AddVoterIds(BTreeSet::new()),
        )
        .await?;
    }
    Ok(())
}
