//! Runs the checks of each active schedule. Each check has its own task, so a storage that hangs delays no other.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use raftnoded_state::state_machine;
use tokio_util::task::AbortOnDropHandle;

use crate::service::Service;

/// How often a member looks for new schedules.
const LOOK_EVERY: Duration = Duration::from_secs(1);

impl Service {
    /// Keeps the checks running. Never returns.
    pub(in crate::service) async fn monitor_backups(self: Arc<Self>) {
        // The tasks of each schedule, by its name and its URL.
        let mut running = BTreeMap::<(String, String), [AbortOnDropHandle<()>; 2]>::new();

        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let Some(replica) = self.lifecycle.joined() else {
                continue;
            };

            // If the state cannot be read, the member stops elsewhere.
            let schedules = state_machine::schedules(&*replica.engine).unwrap_or_default();
            let active = schedules.into_iter().filter(|schedule| !schedule.paused);
            let active = Vec::from_iter(active.map(|it| (it.name, it.settings.url)));

            // Stop the checks of former schedules. A task that has panicked starts again.
            running.retain(|key, tasks| {
                active.contains(key) && !tasks.iter().any(|it| it.is_finished())
            });
            let is_running = |name: &str| running.keys().any(|(running, _)| running == name);
            self.unreachable_storage.retain(is_running);

            for key in active {
                running.entry(key).or_insert_with_key(|(name, _)| {
                    let storage = tokio::spawn(Arc::clone(&self).watch_storage(name.clone()));
                    let reach = tokio::spawn(Arc::clone(&self).watch_reach(name.clone()));
                    [storage, reach].map(AbortOnDropHandle::new)
                });
            }
        }
    }
}
