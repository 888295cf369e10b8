//! Clients that behave like etcd's library for Go: they ask for a leader, and stay on a stream until it ends.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::{
    Kind, Leave, PACE, Seat, TIMEOUT,
    lease::{Lease, TTL},
};
use crate::harness::grpc::{
    Failed, Grpc,
    messages::{Grant, KeepAlive, Lock, Revoke, Unlock, Watch},
};

/// Streams and locks have no deadline.
fn connect(address: &str) -> Grpc {
    Grpc::new(address).with_timeout(Duration::from_secs(3600))
}

pub(super) async fn watch(seat: &Seat) {
    let mut start = 0;
    seat.roam_with_pings(async |address| {
        let watch = Watch {
            start,
            ..Watch::key(seat.name.clone())
        };
        let mut stream = connect(address).watch(watch).await?;
        loop {
            let notice = stream.next().await?;
            if notice.canceled {
                // The program starts over.
                start = 0;
                seat.version.set(None);
                return Err(Leave(format!("{notice:?}")));
            }
            for event in notice.events {
                start = event.pair.revision + 1;
                seat.see(event.pair.version.cast_unsigned());
            }
        }
    })
    .await;
}

/// Keeps a lease alive. A waiter also takes a lock with it again and again.
pub(super) async fn hold_lease(seat: &Seat) {
    let lease = Lease::default();
    seat.roam_with_pings(async |address| {
        let (client, ttl) = (connect(address), TTL.as_secs().cast_signed());
        let grant = async {
            // The place of a lease that the client has given up would block its next one.
            let id = (1 << 60) + seat.first as i64 + 100 * seat.kind as i64;
            let _ = timeout(TIMEOUT, client.call(Revoke { id })).await?;
            Ok(timeout(TIMEOUT, client.call(Grant { id, ttl })).await??.id)
        };
        lease.hold(seat, grant, async |id| {
            tokio::select! {
                gone = keep_alive(&client, &lease, id) => gone,
                gone = take_lock(seat, &client, id), if seat.kind == Kind::EtcdLockWaiter => gone,
            }
        }).await
    })
    .await;
}

/// Returns when the lease is gone.
async fn keep_alive(client: &Grpc, lease: &Lease, id: i64) -> Result<(), Leave> {
    let mut stream = client.open(KeepAlive { id }).await?;
    while stream.next().await?.ttl > 0 {
        // The library counts from the reply.
        lease.renewed(id, Instant::now());
        sleep(TTL / 3).await;
        stream.send(KeepAlive { id });
    }
    Ok(())
}

/// Returns when the lease is gone.
async fn take_lock(seat: &Seat, client: &Grpc, lease: i64) -> Result<(), Leave> {
    loop {
        let name = seat.name.clone().into();
        let key = match client.call(Lock { name, lease }).await {
            Err(Failed::Status(_, text)) if text.contains("session is expired") => return Ok(()),
            locked => locked?.key,
        };
        seat.make_progress();
        sleep(PACE).await;
        timeout(TIMEOUT, client.call(Unlock { key })).await??;
    }
}
