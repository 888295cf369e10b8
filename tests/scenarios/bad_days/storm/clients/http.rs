//! Programs that use HTTP as the manual says. They try the next member after an error.

use std::time::Duration;

use hyper::{Method, StatusCode};
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use super::{Leave, PACE, Seat, lease::Lease, native::SHORT_TTL};
use crate::harness::{cluster::Http, grpc::NAMESPACE};

/// Sends a request. Returns its reply, or `None` for a lease that is gone.
async fn send(http: &mut Http, method: Method, path: &str) -> Result<Option<Value>, Leave> {
    let response = http.send(method, path, &[], "").await?;
    match response.status() {
        StatusCode::NOT_FOUND => Ok(None),
        status if status.is_success() => {
            Ok(Some(serde_json::from_slice(response.body()).expect("JSON")))
        }
        _ => Err(Leave(format!("{:?}", response.body()))),
    }
}

/// Waits for a lock, and returns its lease.
async fn lock(http: &mut Http, name: &str, ttl: Duration) -> Result<i64, Leave> {
    let path = format!("/v1/locks/default/{name}?ttl={}s&wait=30s", ttl.as_secs());
    let reply = send(http, Method::POST, &path)
        .await?
        .ok_or("the place is lost")?;
    Ok(reply["lease"]
        .as_str()
        .expect("lease")
        .parse()
        .expect("number"))
}

pub(super) async fn watch(seat: &Seat) {
    let path = format!("/v1/watch/{NAMESPACE}?key={}&resync", seat.name);
    let mut last_id = None;
    seat.roam_with_pings(async |address| {
        let response = Http::new(address).events(&path, last_id.as_deref()).await?;
        let mut events = match response.status() {
            StatusCode::OK => response.into_body(),
            status => return Err(status.as_str().into()),
        };
        while let Some(event) = events.next().await? {
            last_id = event.id.or(last_id.take());
            match &*event.name {
                "put" | "entry" => seat.see(event.data["version"].as_u64().expect("version")),
                "resync" => seat.version.set(None),
                _ => {}
            }
        }
        Ok(())
    })
    .await;
}

pub(super) async fn hold_lease(seat: &Seat) {
    let (lease, mut number) = (Lease::default(), 0);
    seat.roam_with_pings(async |address| {
        number += 1;
        let name = format!("{}-{number}", seat.name);
        let http = &mut Http::new(address);
        let grant = async {
            timeout(
                seat.timeout(),
                lock(&mut Http::new(address), &name, seat.ttl()),
            )
            .await?
        };
        lease
            .hold(seat, grant, async |id| {
                loop {
                    let (sent, path) = (Instant::now(), format!("/v1/leases/{id}"));
                    if timeout(seat.timeout(), send(http, Method::POST, &path))
                        .await??
                        .is_none()
                    {
                        return Ok(());
                    }
                    lease.renewed(id, sent);
                    sleep(seat.ttl() / 3).await;
                }
            })
            .await
    })
    .await;
}

pub(super) async fn take_lock(seat: &Seat) {
    seat.roam_with_pings(async |address| {
        let http = &mut Http::new(address);
        loop {
            let path = format!(
                "/v1/leases/{}",
                lock(http, &seat.name, seat.weather.stretch(SHORT_TTL)).await?
            );
            seat.make_progress();
            sleep(PACE).await;
            timeout(seat.timeout(), send(http, Method::DELETE, &path)).await??;
        }
    })
    .await;
}
