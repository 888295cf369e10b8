//! Lends the pools of the [`Budget`] memory that the data does not use, and takes it back when the data grows.

use std::{sync::Arc, time::Duration};

use crate::service::{
    budget::Budget,
    context::{replica::Replica, settings::Settings},
};

/// How often the pools follow the size of the data.
const RESIZE_EVERY: Duration = Duration::from_millis(100);

/// Keeps the sizes of the pools up to date.
pub(crate) struct PoolResizer {
    settings: Arc<Settings>,
    replica: Arc<Replica>,
    budget: Arc<Budget>,
}

impl PoolResizer {
    pub(crate) fn new(
        settings: &Arc<Settings>,
        replica: &Arc<Replica>,
        budget: &Arc<Budget>,
    ) -> Arc<Self> {
        Arc::new(Self {
            settings: Arc::clone(settings),
            replica: Arc::clone(replica),
            budget: Arc::clone(budget),
        })
    }

    /// Resizes the pools regularly. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            let pools = self.replica.consensus.free_space().memory().current_pools();
            let messages = pools.for_messages(self.settings.bounds().max_value_bytes);

            self.replica.hub.channels().resize(messages);
            self.budget.resize(pools).await;
            tokio::time::sleep(RESIZE_EVERY).await;
        }
    }
}
