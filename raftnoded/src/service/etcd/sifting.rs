//! Scans a history once for all watches that need it, on any stream. Each gets a [`Sieve`].
//!
//! The watches that arrive during a scan share the next one.

use std::{collections::BTreeMap, sync::Arc};

use common::types::Revision;
use parking_lot::Mutex;
use raftnoded_state::state_machine::{self, KeyRange, Sieve};
use tokio::sync::{Notify, oneshot};

use super::WatchOptions;
use crate::service::Service;

struct Request {
    options: Arc<WatchOptions>,
    from: Revision,
    reply: oneshot::Sender<Sieve>,
}

/// The watches that wait for a scan, by namespace.
#[derive(Default)]
pub(super) struct Sifting {
    waiting: Mutex<BTreeMap<Arc<str>, Vec<Request>>>,
    added: Notify,
}

impl Sifting {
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

impl Service {
    /// Runs the scans. Never returns.
    pub async fn sift_histories(self: Arc<Self>) {
        let sifting = &self.etcd.sifting;
        while let Some(replica) = self.lifecycle.joined() {
            sifting.added.notified().await;
            let waiting = std::mem::take(&mut *sifting.waiting.lock());
            for (namespace, mut requests) in waiting {
                requests.retain(|it| !it.reply.is_closed());
                let Some(from) = requests.iter().map(|it| it.from).min() else {
                    continue;
                };
                let scanning = self.budget.scans.run(|| {
                    let view = replica.engine.snapshot();
                    move || {
                        let ranges = Vec::from_iter(
                            requests.iter().map(|it| KeyRange::from(&it.options.keys)),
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
}
