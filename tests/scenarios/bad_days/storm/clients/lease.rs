//! A lease as its holder knows it.

use std::{cell::Cell, time::Duration};

use tokio::time::{Instant, sleep_until};

use super::{Leave, Seat};

/// The default TTL of etcdctl's locks, and of ours.
pub(super) const TTL: Duration = Duration::from_secs(10);

/// The id, and when the last renewal that succeeded was sent.
#[derive(Default)]
pub(super) struct Lease(Cell<Option<(i64, Instant)>>);

impl Lease {
    pub(super) fn renewed(&self, id: i64, sent: Instant) {
        self.0.set(Some((id, sent)));
    }

    /// Runs `keep` with the lease, which `grant` creates if there is none. `keep` succeeds if the lease is gone.
    /// Like a library, this gives the lease up when it was not renewed for its TTL.
    pub(super) async fn hold(
        &self,
        seat: &Seat,
        grant: impl Future<Output = Result<i64, Leave>>,
        keep: impl AsyncFnOnce(i64) -> Result<(), Leave>,
    ) -> Result<(), Leave> {
        if self.0.get().is_none() {
            let sent = Instant::now();
            self.renewed(grant.await?, sent);
        }
        let current = || self.0.get().expect("a lease");
        let expired = async {
            while current().1.elapsed() < seat.ttl() {
                sleep_until(current().1 + seat.ttl()).await;
            }
        };
        tokio::select! {
            gone = keep(current().0) => gone?,
            () = expired => {}
        }
        seat.lose(current().1, seat.ttl());
        self.0.set(None);
        Ok(())
    }
}
