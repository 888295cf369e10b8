//! Estimates the size of the values that a command would return, so that their memory can be reserved first.

use common::{Error, protocol::Command};
use raftnoded_state::state_machine::cost::estimate;

use crate::service::{budget::Budget, context::replica::Replica, rules};

/// The maximum number of values whose size is looked up on the runtime.
const FEW_VALUES: usize = 16;

/// Returns the size of the `values` that a command would return now.
pub(crate) async fn reply_bytes(
    replica: &Replica,
    budget: &Budget,
    command: &Command,
    values: usize,
) -> Result<usize, Error> {
    if values <= FEW_VALUES {
        budget.take_turn().await;
        let bytes = estimate::reply_bytes(&*replica.engine, &rules::uses_of(command))?;
        budget.spend(bytes);
        return Ok(bytes);
    }

    let estimating = budget.lookups.run(|| {
        let (view, command) = (replica.engine.snapshot(), command.clone());
        move || estimate::reply_bytes(&*view, &rules::uses_of(&command))
    });
    Ok(estimating.await??)
}
