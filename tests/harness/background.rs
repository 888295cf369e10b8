//! A well-behaved client that runs beside the test.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use common::{
    Client,
    types::{Consistency, Get, Put},
};
use tokio::task::JoinHandle;

use crate::harness::cluster::wait_for;

/// Writes and reads a key in a loop. Panics if a request fails.
pub(crate) struct BackgroundClient {
    stop: Arc<AtomicBool>,
    rounds: Arc<AtomicU64>,
    task: JoinHandle<()>,
}

impl BackgroundClient {
    pub(crate) fn start(client: Client) -> Self {
        Self::start_in("default", client)
    }

    /// Uses another namespace, if the test changes keys in `default`.
    pub(crate) fn start_in(namespace: &'static str, client: Client) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let rounds = Arc::new(AtomicU64::new(0));
        let (stopped, counted) = (Arc::clone(&stop), Arc::clone(&rounds));
        let task = tokio::spawn(async move {
            while !stopped.load(Ordering::Relaxed) {
                let value = counted.fetch_add(1, Ordering::Relaxed).to_string();
                let put = Put::new(namespace, "background", value.clone());
                client.write(put).await.expect("background put");
                let get = Get::new(namespace, "background");
                let found = client
                    .read(get, Consistency::Linearizable)
                    .await
                    .expect("background get");
                assert_eq!(found.entry.expect("key").value, value);
            }
        });
        Self { stop, rounds, task }
    }

    /// Waits for 20 further rounds.
    pub(crate) async fn makes_progress(&self) {
        let goal = self.rounds.load(Ordering::Relaxed) + 20;
        wait_for("the background client makes progress", async || {
            assert!(!self.task.is_finished(), "the background client failed");
            (self.rounds.load(Ordering::Relaxed) >= goal).then_some(())
        })
        .await;
    }

    pub(crate) async fn finish(self) {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.expect("background client");
    }
}
