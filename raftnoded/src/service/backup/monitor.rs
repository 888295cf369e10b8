//! Runs the checks of each active schedule. Each check has its own task, so a storage that hangs delays no other.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use raftnoded_state::state_machine;
use tokio_util::task::AbortOnDropHandle;

use super::{losses::LossCheck, reach::ReachCheck, storages::Unreachable};
use crate::service::context::replica::Replica;

/// How often a member looks for new schedules.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Starts and stops the checks as schedules come and go.
pub(crate) struct Monitor {
    replica: Arc<Replica>,
    unreachable: Arc<Unreachable>,
    loss_check: Arc<LossCheck>,
    reach_check: Arc<ReachCheck>,
}

impl Monitor {
    pub(crate) fn new(
        replica: &Arc<Replica>,
        unreachable: &Arc<Unreachable>,
        loss_check: &Arc<LossCheck>,
        reach_check: &Arc<ReachCheck>,
    ) -> Arc<Self> {
        Arc::new(Self {
            replica: Arc::clone(replica),
            unreachable: Arc::clone(unreachable),
            loss_check: Arc::clone(loss_check),
            reach_check: Arc::clone(reach_check),
        })
    }

    /// Keeps the checks running. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        // The tasks of each schedule, by its name and its URL.
        let mut running = BTreeMap::<(String, String), [AbortOnDropHandle<()>; 2]>::new();

        loop {
            tokio::time::sleep(LOOK_EVERY).await;

            // If the state cannot be read, the member stops elsewhere.
            let schedules = state_machine::schedules(&*self.replica.engine).unwrap_or_default();
            let active = schedules.into_iter().filter(|schedule| !schedule.paused);
            let active =
                Vec::from_iter(active.map(|schedule| (schedule.name, schedule.settings.url)));

            // Stop the checks of former schedules. A task that has panicked starts again.
            running.retain(|key, tasks| {
                active.contains(key) && !tasks.iter().any(|task| task.is_finished())
            });
            let is_running = |name: &str| running.keys().any(|(running, _)| running == name);
            self.unreachable.retain(is_running);

            for key in active {
                running.entry(key).or_insert_with_key(|(name, _)| {
                    let storage = common::task::spawn(
                        Arc::clone(&self.loss_check).watch_storage(name.clone()),
                    );
                    let reach = common::task::spawn(
                        Arc::clone(&self.reach_check).watch_reach(name.clone()),
                    );
                    [storage, reach].map(AbortOnDropHandle::new)
                });
            }
        }
    }
}
