//! Changes the voters in two [`Step`]s: first to the old and the new voters together, then to the new ones.
//!
//! ```text
//! {1, 2, 3}   -->   {1, 2, 3} and {1, 2, 4}   -->   {1, 2, 4}
//! ```
//!
//! The configuration in the middle is *joint*: each commit and each election needs a majority of both sets. So the old
//! and the new voters can never decide without each other. A change that keeps the voters has only one step.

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
    // Each step names the membership that it builds on, and fails if there is another one by then.
    let step = |last_membership_log_id, change| {
        let precondition = Precondition::LastMembershipLogId {
            last_membership_log_id,
        };
        raft.change_membership_if(Step(change), retain, [precondition])
    };

    let first = step(version, change).await?;

    // Every change ends a joint configuration, and keeps its new voters. So the second step changes nothing else.
    if first.membership.as_ref().is_some_and(is_joint) {
        let nothing = ChangeMembers::AddVoterIds(BTreeSet::new());
        step(Some(first.log_id), nothing).await?;
    }
    Ok(())
}
