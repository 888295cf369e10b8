//! Learns the [`Settings`] of the cluster after a start, and stores the flags of a new or upgraded cluster.

use std::{sync::Arc, time::Duration};

use common::{
    Error,
    protocol::{Command, Since},
    types::SetClusterSettings,
};
use raftnoded_state::state_machine;

use crate::service::{
    context::{call::Call, replica::Replica, sender::Identity, settings::Settings},
    fitness::Fitness,
    requests::write::Writes,
};

/// The pause after a failed attempt.
const PAUSE: Duration = Duration::from_millis(50);

const TIMEOUT: Duration = Duration::from_secs(2);

/// Exchanges settings with the cluster, once for each start.
pub(crate) struct SettingsExchange {
    replica: Arc<Replica>,
    settings: Arc<Settings>,
    fitness: Arc<Fitness>,
    writes: Arc<Writes>,
}

impl SettingsExchange {
    pub(crate) fn new(
        replica: &Arc<Replica>,
        settings: &Arc<Settings>,
        fitness: &Arc<Fitness>,
        writes: &Arc<Writes>,
    ) -> Arc<Self> {
        Arc::new(Self {
            replica: Arc::clone(replica),
            settings: Arc::clone(settings),
            fitness: Arc::clone(fitness),
            writes: Arc::clone(writes),
        })
    }

    /// Returns when the cluster has a value for each flag. That may take until the end of an upgrade.
    pub(crate) async fn run(self: Arc<Self>) {
        self.fitness.caught_up().await;
        self.settings.set_known();

        while self.store_flags().await.is_err() {
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn store_flags(&self) -> Result<(), Error> {
        let flags = self.settings.flags();
        let stored = state_machine::cluster_settings(&*self.replica.engine)?;
        if stored.clone().or(flags.clone()) == stored {
            return Ok(());
        }

        self.replica.check_level(Since::RELEASE_7.level)?;
        let command = Command::from(SetClusterSettings {
            settings: flags,
            only_missing: true,
        });
        let call = Call::new(Identity::Cluster, TIMEOUT);
        self.writes.write(&call, &command).await.map(drop)
    }
}
