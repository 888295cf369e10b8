//! Scans a history once for all watches that need it, on any stream. Each gets a [`Sieve`].
//!
//! The watches that arrive during a scan share the next one.

use std::{collections::BTreeMap, sync::Arc};

use common::types::Revision;
use parking_lot::Mutex;
use raftnoded_state::state_machine::{self, KeyRange, Sieve};
use tokio::sync::{Notify, oneshot};

use super::watches::WatchOptions;
use crate::service::{budget::Budget, context::replica::Replica};

struct Request {
    options: Arc<WatchOptions>,
    from: Revision,
    reply: oneshot::Sender<Sieve>,
}

/// Runs the shared scans.
pub(crate) struct Sifting {
    replica: Arc<Replica>,
    budget: Arc<Budget>,
    /// The watches that wait for a scan, by namespace.
    waiting: Mutex<BTreeMap<Arc<str>, Vec<Request>>>,
    added: Notify,
}

impl Sifting {
    pub(crate) fn new(replica: &Arc<Replica>, budget: &Arc<Budget>) -> Arc<Self> {
        Arc::new(Self {
            replica: Arc::clone(replica),
            budget: Arc::clone(budget),
            waiting: Mutex::default(),
            added: Notify::new(),
        })
    }

    /// Runs the scans. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            self.added.notified().await;
            let waiting = std::mem::take(&mut *self.waiting.lock());
            for (namespace, mut requests) in waiting {
                requests.retain(|request| !request.reply.is_closed());
                let Some(from) = requests.iter().map(|request| request.from).min() else {
                    continue;
                };
                let scanning = self.budget.scans.run(|| {
                    let view = self.replica.engine.snapshot();
                    move || {
                        let ranges = Vec::from_iter(
                            requests
                                .iter()
                                .map(|request| KeyRange::from(&request.options.keys)),
                        );
                        let sieves = state_machine::sift(&*view, &namespace, &ranges, from)
                            .unwrap_or_default();
                        for (request, sieve) in requests.into_iter().zip(sieves) {
                            let _ = request.reply.send(sieve);
                        }
                    }
                });
                // Each watch meets the error again when it reads its events.
                let _ = scanning.await;
            }
        }
    }

    /// Asks for the sieve of a watch. If the scan fails, there is no reply.
    pub(super) fn request(
        &self,
        namespace: &Arc<str>,
        options: &Arc<WatchOptions>,
        from: Revision,
    ) -> oneshot::Receiver<Sieve> {
        let ((reply, sieve), options) = (oneshot::channel(), Arc::clone(options));
        let mut waiting = self.waiting.lock();
        waiting
            .entry(Arc::clone(namespace))
            .or_default()
            .push(Request {
                options,
                from,
                reply,
            });
        self.added.notify_one();
        sieve
    }
}
