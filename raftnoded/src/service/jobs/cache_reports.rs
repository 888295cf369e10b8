//! Sends the [`CacheReads`] of this member through the log.

use std::{sync::Arc, time::Duration};

use common::protocol::Command;
use futures::future::join_all;

use crate::service::{
    context::{call::Call, sender::Identity},
    requests::{cache_reads::CacheReads, write::Writes},
};

/// The pause between two rounds of reports.
const PAUSE: Duration = Duration::from_millis(5);

const TIMEOUT: Duration = Duration::from_secs(1);

/// Reports the reads of caches.
pub(crate) struct CacheReporter {
    cache_reads: Arc<CacheReads>,
    writes: Arc<Writes>,
}

impl CacheReporter {
    pub(crate) fn new(cache_reads: &Arc<CacheReads>, writes: &Arc<Writes>) -> Arc<Self> {
        Arc::new(Self {
            cache_reads: Arc::clone(cache_reads),
            writes: Arc::clone(writes),
        })
    }

    /// Sends each report that is due. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            let Some(reports) = self.cache_reads.take() else {
                self.cache_reads.added().await;
                continue;
            };

            // Ignore the results, because a lost report costs only hit rate.
            let call = Call::new(Identity::Cluster, TIMEOUT);
            let commands = reports.into_iter().map(Box::new).map(Command::NoteReads);
            let commands = Vec::from_iter(commands);
            let writes = commands
                .iter()
                .map(|command| self.writes.write(&call, command));
            join_all(Vec::from_iter(writes)).await;

            tokio::time::sleep(PAUSE).await;
        }
    }
}
