//! Clients with the Rust library, and the partners that use it.

use std::time::Duration;

use common::{Error, client::WatchItem, types::Lifetime};
use futures::StreamExt;
use tokio::time::{Instant, sleep};

use super::{BACKOFF, PACE, RENEWED, Seat};
use crate::harness::grpc::NAMESPACE;

/// The TTL of a lock that changes hands. A contender that has left blocks the others for this long.
pub(super) const SHORT_TTL: Duration = Duration::from_secs(2);

/// The TTL of a renewed key.
const KEY_TTL: Duration = Duration::from_secs(1);

impl Seat {
    async fn back_off(&self, error: Error) {
        self.last_error.replace(error.to_string());
        sleep(BACKOFF).await;
    }
}

pub(super) async fn change_key(seat: &Seat) {
    let space = seat.native().namespace(NAMESPACE);
    loop {
        match space.put(seat.name.clone(), "").await {
            Ok(_) => sleep(PACE).await,
            Err(error) => seat.back_off(error).await,
        }
    }
}

pub(super) async fn watch(seat: &Seat) {
    let mut watch = seat
        .native()
        .namespace(NAMESPACE)
        .watch_key(seat.name.clone())
        .initial();
    while let Some(item) = watch.next().await {
        match item {
            Ok(WatchItem::Event(event)) => seat.see(event.version),
            Ok(WatchItem::Entry(entry)) => seat.see(entry.version),
            Ok(WatchItem::Resync) => seat.version.set(None),
            Ok(WatchItem::Ready) => {}
            Err(error) => seat.back_off(error).await,
        }
    }
}

pub(super) async fn hold_lease(seat: &Seat) {
    let space = seat.native().namespace("default");
    for number in 0_u64.. {
        match space
            .lock(format!("{}/{number}", seat.name))
            .ttl(seat.ttl())
            .await
        {
            Ok(lock) => {
                lock.lost().await;
                // The library does not say when it last renewed the lease. It was no earlier than this.
                seat.lose(Instant::now() - seat.ttl(), seat.ttl());
            }
            Err(error) => seat.back_off(error).await,
        }
    }
}

/// Takes a lock again and again, and calls `has_it` each time.
pub(super) async fn take_lock(seat: &Seat, has_it: impl Fn()) {
    let space = seat.native().namespace("default");
    loop {
        match space
            .lock(seat.name.clone())
            .ttl(seat.weather.stretch(SHORT_TTL))
            .await
        {
            Ok(lock) => {
                has_it();
                sleep(PACE).await;
                let _ = lock.release().await;
            }
            Err(error) => seat.back_off(error).await,
        }
    }
}

/// Enters the queue of an etcd lock again and again. Any key with its prefix does that.
pub(super) async fn block_etcd_lock(seat: &Seat) {
    let (space, key) = (
        seat.native().namespace(NAMESPACE),
        format!("{}/partner", seat.name),
    );
    loop {
        let _ = space.put(key.clone(), "").await;
        sleep(PACE).await;
        while let Err(error) = space.delete(key.clone()).await {
            seat.back_off(error).await;
        }
    }
}

pub(super) async fn renew_key(seat: &Seat) {
    let (space, key) = (seat.native().namespace(RENEWED), || seat.name.clone());
    let ttl = seat.weather.stretch(KEY_TTL);
    loop {
        let mut renewed = Instant::now();
        if let Err(error) = space.put(key(), "").ttl(ttl).await {
            seat.back_off(error).await;
            continue;
        }
        loop {
            sleep(ttl / 5).await;
            let sent = Instant::now();
            match space.touch(key(), Lifetime::Ttl(ttl)).await {
                Ok(touched) if touched.found => {
                    renewed = sent;
                    seat.renewed.set(Some(sent));
                }
                Ok(_) | Err(Error::Rejected(_)) => break seat.lose(renewed, ttl),
                Err(error) => seat.back_off(error).await,
            }
        }
    }
}
