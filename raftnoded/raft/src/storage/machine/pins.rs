//! Views of the state at given indexes. Members split the log into different batches, so a batch must end there.

use parking_lot::Mutex;
use raftnoded_base::engine::{Engine, View};
use tokio::sync::oneshot;

/// The indexes at which somebody wants a view.
#[derive(Default)]
pub(crate) struct Pins(Mutex<Vec<(u64, oneshot::Sender<View>)>>);

impl Pins {
    /// Asks for a view at an index. If a batch that passes the index has already begun, the view is a later one.
    pub(crate) fn add(&self, index: u64) -> oneshot::Receiver<View> {
        let (sender, receiver) = oneshot::channel();
        let mut all = self.0.lock();
        all.retain(|(_, sender)| !sender.is_closed());
        all.push((index, sender));
        receiver
    }

    /// Returns the last index that a batch may have.
    pub(super) fn limit(&self) -> u64 {
        let all = self.0.lock();
        all.iter()
            .map(|(index, _)| *index)
            .min()
            .unwrap_or(u64::MAX)
    }

    /// Sends the views that are due, now that the engine has applied an index.
    pub(crate) fn serve(&self, engine: &dyn Engine, applied: u64) {
        let mut all = self.0.lock();
        for (_, sender) in all.extract_if(.., |(index, _)| *index <= applied) {
            let _ = sender.send(engine.bulk_snapshot());
        }
    }
}
