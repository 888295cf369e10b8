//! All calls of etcd's API. A call that is missing here fails the test.

use bytes::Bytes;
use rand::{RngExt, rngs::StdRng};

use super::{
    conditions::Condition,
    operations::{key, value},
    promises::assert_unchanged,
    world::World,
};
use crate::harness::grpc::{Call, Failed, assert_all_calls, framed, messages::*};

/// A lease that lasts for the day.
const LEASE: i64 = 1;

/// A lease with keys that a call revokes.
const REVOKED: i64 = 2;

const TTL: i64 = 100 * 86_400 + 43_200;

/// Stores the data of a new day.
pub(super) async fn fill(world: &World) {
    let client = world.grpc();
    for id in [LEASE, REVOKED] {
        client.call(Grant { id, ttl: TTL }).await.expect("lease");
    }
    let keys = ["a:s0", "a:s1", "b:s0", "b:s1"].map(|key| Put::new(key, "text"));
    let leased = [("a:election/1", LEASE), ("a:leased", REVOKED)];
    let leased = leased.map(|(key, lease)| Put::new(key, "text").with_lease(lease));
    let stored = client.call(Txn::of(keys.into_iter().chain(leased))).await;
    stored.expect("keys");
}

/// Returns each call with random arguments, and whether it may add data. The winner of an election has this revision.
#[rustfmt::skip]
fn calls(rng: &mut StdRng, revision: i64) -> Vec<((&'static str, Bytes), bool)> {
    let [one, other] = [(); 2].map(|()| key(rng, "s"));
    let [first, second] = [(); 2].map(|()| Put::new(key(rng, "n"), value(rng)));
    let name = |rng: &mut StdRng| Bytes::from(format!("{}{}", key(rng, "l"), rng.random::<u32>()));
    let winner = || Winner { name: "a:election".into(), key: "a:election/1".into(), revision, lease: LEASE };
    let mixed = [Delete::key(one.clone()).into(), first.into(), Operation::from(Txn::of([second]))];
    let mut calls = vec![
        (Range::prefix(&one[..2]).encoded(), false),
        (Range { revision, ..Range::prefix("a:") }.encoded(), false),
        (Put::new(one, value(rng)).encoded(), true),
        (Txn::of(mixed).encoded(), true),
        (WatchRequest::from(Watch::key(other.clone())).encoded(), false),
        (Grant { id: 0, ttl: TTL }.encoded(), false),
        (KeepAlive { id: LEASE }.encoded(), false),
        (TimeToLive { id: LEASE, keys: true }.encoded(), false),
        (Lock { name: name(rng), lease: LEASE }.encoded(), true),
        (Campaign { name: name(rng), lease: LEASE, value: value(rng).into() }.encoded(), true),
        (Proclaim { winner: winner(), value: value(rng).into() }.encoded(), true),
        (Leader { name: winner().name }.encoded(), false),
        (Observe { name: winner().name }.encoded(), false),
        (Authenticate { user: "app".to_owned(), password: "wrong".to_owned() }.encoded(), false),
        (Resign { winner: winner() }.encoded(), false),
        (Unlock { key: other.clone().into() }.encoded(), false),
        (Txn::of([Delete::key(other), Delete::prefix("a:n")]).encoded(), false),
        (Revoke { id: REVOKED }.encoded(), false),
        (Delete::prefix("a:s").encoded(), false),
        (Compact { revision }.encoded(), false),
    ];
    calls.extend(WITHOUT_ARGUMENTS.map(|path| ((path, framed(&[])), false)));
    calls
}

/// A refused call changes nothing, and a full cluster refuses nothing that frees space.
pub(super) async fn a_refused_call_changes_nothing(world: &mut World, condition: Condition) {
    let client = world.grpc();
    let elected = client.call(Range::key("a:election/1")).await;
    let revision = elected.ok().and_then(|it| Some(it.pairs.first()?.created));
    let calls = calls(&mut world.rng, revision.unwrap_or(1));
    assert_all_calls(calls.iter().map(|((path, _), _)| *path));
    for ((path, body), may_add) in calls {
        condition.renew(world).await;
        let before = world.digest().await;
        let Err(failed) = client.send(path, body).await else {
            continue;
        };
        let context = format!("{path}\ngot: {failed:?}");
        // Each of these codes promises that nothing has changed.
        assert!(
            matches!(failed, Failed::Status(2 | 3 | 5 | 7..=9 | 11, _)),
            "{context}"
        );
        assert_unchanged(&before, &world.digest().await, &context);
        let is_full = failed.text().contains("space exceeded");
        assert!(may_add || !is_full, "it adds nothing: {context}");
    }
}
