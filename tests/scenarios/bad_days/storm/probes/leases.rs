//! Nothing expires early, and what has expired stays gone.

use std::{rc::Rc, time::Duration};

use common::{
    Client, Error, ErrorCode, Rejection,
    types::{Consistency, Get, GrantLease, KeepAliveLease, Lifetime, Put},
};
use tokio::time::{Instant, sleep};

use super::{
    Known, NAMESPACE, PACE,
    round::{Checked, Round, put_many, refused, require},
};

const ABANDONED: &str = "probe/abandoned";

const TTL: Duration = Duration::from_secs(4);

/// The TTL of a lease whose end a round waits for.
const BRIEF: Duration = Duration::from_secs(1);

/// The pause between two reads around that end.
const GLANCE: Duration = Duration::from_millis(10);

/// Renews leases, often at the last moment. No lease may expire early.
pub(super) async fn renew(known: Rc<Known>, client: Client) {
    let now = || Instant::now() - known.outages.get();
    loop {
        let mut renewed = now();
        let Ok(lease) = client.write(GrantLease { ttl: TTL }).await else {
            sleep(PACE).await;
            continue;
        };
        loop {
            sleep(rand::random_range(PACE..TTL)).await;
            let sent = now();
            match client.write(KeepAliveLease { id: lease.id }).await {
                Ok(_) => renewed = sent,
                Err(Error::Rejected(Rejection::LeaseNotFound { .. })) => break,
                Err(_) => {}
            }
        }
        let age = now() - renewed;
        if age < TTL {
            known.complain(format!(
                "a lease with a TTL of {TTL:?} has ended after {age:?}"
            ));
        }
    }
}

/// Stores a key with a lease that it never renews, and waits until the key is gone.
pub(super) async fn abandon(known: Rc<Known>, client: Client) {
    let store = async || {
        let mut put = Put::new(NAMESPACE, ABANDONED, "");
        put.lifetime = Lifetime::Lease(client.write(GrantLease { ttl: TTL }).await?.id);
        client.write(put).await
    };
    while store().await.is_err() {
        sleep(PACE).await;
    }
    sleep(TTL).await;
    while client.namespace(NAMESPACE).count(ABANDONED).await != Ok(0) {
        sleep(PACE).await;
    }
    known.has_expired.set(true);
}

/// Attaches keys to a lease, and ends it. All keys must go, and the lease must not return.
pub(super) async fn end_a_lease(round: &Round) -> Checked {
    let (client, is_revoked) = (&round.client, rand::random());

    let sent = Instant::now();
    let lease = client.grant_lease(if is_revoked { 100 * TTL } else { BRIEF });
    let lease = lease.await?.id;

    // The members remove many keys in several steps.
    let count = if rand::random_ratio(1, 8) { 1200 } else { 3 };
    let keys = (0..count).map(|number| round.key(&format!("leased/{number}")));
    match put_many(client, NAMESPACE, keys, Lifetime::Lease(lease)).await {
        Err(error) if error.code() == ErrorCode::LeaseNotFound && sent.elapsed() >= BRIEF => {}
        stored => stored?,
    }

    if is_revoked {
        let listed = client.leases(None).await?.leases;
        let is_listed = listed.iter().any(|it| (it.id, it.keys) == (lease, count));
        require(is_listed, format_args!("lease {lease} is not listed"))?;
        client.revoke_lease(lease).await?;
    } else {
        await_expiry(round, &round.key("leased/0"), sent).await?;
    }

    let space = client.namespace(NAMESPACE);
    let (renewed, attached, listed, left) = tokio::join!(
        client.keep_alive_lease(lease),
        space.put(round.key("leased/late"), "").lease(lease),
        client.leases(None),
        space.list(round.key("leased/")),
    );
    refused(renewed, ErrorCode::LeaseNotFound, "a late renewal")?;
    refused(attached, ErrorCode::LeaseNotFound, "a late key")?;
    let is_listed = listed?.leases.iter().any(|it| it.id == lease);
    require(!is_listed, format_args!("lease {lease} is still listed"))?;
    require(left?.entries.is_empty(), "keys outlive their lease")
}

/// Reads a key at one member after the other until it is gone. It must not come back at any of them.
async fn await_expiry(round: &Round, key: &str, sent: Instant) -> Checked {
    let mut members = Vec::new();
    for address in round.members.iter() {
        members.extend(round.connect(address, &round.client).await.ok());
    }
    sleep(BRIEF.saturating_sub(sent.elapsed() + 10 * GLANCE)).await;

    let mut misses = 0;
    for (turn, member) in members.iter().cycle().enumerate() {
        let get = Get::new(NAMESPACE, key.to_owned());
        match member.read(get, Consistency::Linearizable).await?.entry {
            Some(_) => require(misses == 0, "an expired key comes back")?,
            None => {
                let age = sent.elapsed();
                require(age >= BRIEF, format_args!("a key expires after {age:?}"))?;
                misses += 1;
            }
        }

        if misses > members.len() {
            return Ok(());
        }
        sleep(if turn < 50 { GLANCE } else { PACE }).await;
    }
    Err(Error::ShuttingDown.into())
}
