//! Clients that behave like etcd's library for Go: they ask for a leader, and stay on a stream until it ends.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::{Kind, Leave, PACE, Seat, lease::Lease};
use crate::harness::grpc::{
    Failed, Grpc,
    messages::{Grant, KeepAlive, Lock, Revoke, Unlock, Watch},
};

/// Streams and locks have no deadline.
fn connect(seat: &Seat, address: &str) -> Grpc {
    let new = || Grpc::new(address).with_timeout(Duration::from_secs(3600));
    seat.grpc.borrow_mut().get_or_insert_with(new).clone()
}

pub(super) async fn watch(seat: &Seat) {
    let mut start = 0;
    seat.roam_with_pings(async |address| {
        let watch = Watch {
            start,
            ..Watch::key(seat.name.clone())
        };
        let mut stream = connect(seat, address).watch(watch).await?;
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
        let (client, ttl) = (connect(seat, address), seat.ttl().as_secs().cast_signed());
        let grant = async {
            // The place of a lease that the client has given up would block its next one.
            let id = (1 << 60) + seat.first as i64 + 100 * seat.kind as i64;
            let _ = timeout(seat.timeout(), client.call(Revoke { id })).await?;
            Ok(timeout(seat.timeout(), client.call(Grant { id, ttl }))
                .await??
                .id)
        };
        lease.hold(seat, grant, async |id| {
            tokio::select! {
                gone = keep_alive(seat, &client, &lease, id) => gone,
                gone = take_lock(seat, &client, id), if seat.kind == Kind::EtcdLockWaiter => gone,
            }
        }).await
    })
    .await;
}

/// Returns when the lease is gone.
async fn keep_alive(seat: &Seat, client: &Grpc, lease: &Lease, id: i64) -> Result<(), Leave> {
    let mut stream = client.open(KeepAlive { id }).await?;
    while stream.next().await?.ttl > 0 {
        // The library counts from the reply.
        lease.renewed(id, Instant::now());
        sleep(seat.ttl() / 3).await;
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
        timeout(seat.timeout(), client.call(Unlock { key })).await??;
    }
}
