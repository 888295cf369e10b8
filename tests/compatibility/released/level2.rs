//! What the recorded clusters have from feature level 2 on: caches, etcd namespaces, dates, types of values, a large
//! change, consumer groups and notifications.
//!
//! Only open clusters are read through gRPC and Redis, because those clients lack the recorded credentials.

use std::time::{Duration, SystemTime};

use common::{
    Client,
    protocol::{
        Dated, ExpiringWrite, ReadSteps, Run, Step, TypedPut,
        etcd::{self, Action, Operation},
    },
    types::*,
};
use serde_json::json;

use super::{
    content::{self, DATED, PARTS, TTL},
    setup::{Setup, client, token},
};
use crate::harness::{
    cluster::Member,
    grpc::{
        self, Grpc,
        messages::{Range, TimeToLive},
    },
    resp,
};

const CACHE: &str = "cache";

/// The namespace of the large change.
const LARGE: &str = "large";

/// A delete of this many keys runs in pieces.
const LARGE_KEYS: u64 = 1100;

/// The keys with a type. Each has the same bytes.
const TYPED: [ValueType; 3] = [ValueType::Text, ValueType::Json, ValueType::Hash];

/// The ids of the etcd leases, one for each part.
const LEASES: [i64; 2] = [7, -7];

async fn write_etcd(client: &Client, action: Action) -> etcd::Reply {
    let namespace = grpc::NAMESPACE.to_owned();
    let write = common::protocol::Command::Etcd(etcd::Write { namespace, action });
    match client.apply(&write).await {
        Ok(common::protocol::Outcome::Etcd(reply)) => reply,
        other => panic!("{write:?}: {other:?}"),
    }
}

async fn create_namespaces(client: &Client) {
    let settings = NamespaceSettings {
        max_keys: Some(4),
        ..NamespaceSettings::default()
    };
    let cache = client.create_namespace(CACHE).settings(settings);
    cache.await.expect("namespace");
    client.set_eviction(CACHE, true).await.expect("cache");

    let create = CreateNamespace {
        name: grpc::NAMESPACE.to_owned(),
        ..CreateNamespace::default()
    };
    let created = client.create_etcd_namespace(create).await;
    created.expect("etcd namespace");

    client.create_namespace(LARGE).await.expect("namespace");
    let space = client.namespace(LARGE);
    let limits = space.set_history(Change::Set(MAX_TTL), Change::Keep);
    limits.await.expect("history");
    let put = |number| Step::Put(Put::new(LARGE, format!("k{number}"), ""));
    let run = Run {
        steps: (0..LARGE_KEYS).map(put).collect(),
        ..Run::default()
    };
    client.write(run).await.expect("keys");
    space.delete_prefix("k").await.expect("delete");
}

/// Writes each kind of data. The tail also changes that of the snapshot.
pub(super) async fn fill(member: &Member, setup: Setup<'_>, part: &'static str) {
    let client = client(member);
    let is_first = part == PARTS[0];
    if is_first {
        create_namespaces(&client).await;
    }

    let cache = client.namespace(CACHE);
    for name in ["z", "y"] {
        cache.put(format!("{name}-{part}"), "").await.expect("put");
    }
    let expiring = cache.put(format!("x-{part}"), "").ttl(TTL);
    expiring.await.expect("put");

    let typed = |key: &'static str, value_type| TypedPut {
        put: Put::new(part, key, r#"{"a":"b"}"#),
        value_type,
    };
    let mut steps = Vec::from_iter(TYPED.map(|it| Step::PutTyped(typed(it.as_str(), Some(it)))));
    // Nearly the latest date that a key can have. So this check ends ten years after the recording.
    let today = SystemTime::UNIX_EPOCH.elapsed().expect("date");
    steps.push(Step::Dated(Box::new(Dated {
        date: (today + MAX_TTL - Duration::from_secs(3600)).as_secs() * 1000,
        write: ExpiringWrite::Put(typed(DATED, None)),
    })));
    let run = Run {
        steps,
        all_or_none: true,
        ..Run::default()
    };
    client.write(run).await.expect("values");

    let id = LEASES[usize::from(!is_first)];
    write_etcd(&client, Action::Grant { id, ttl: TTL }).await;
    let mut revision = 0;
    for (key, lease) in [("shared", 0), (part, id), ("shared", id)] {
        let put = Operation::Put(etcd::Put {
            key: key.into(),
            value: Some(part.into()),
            lease: Some(lease),
            previous: false,
        });
        revision = write_etcd(&client, Action::Txn(put.into())).await.revision;
    }
    write_etcd(&client, Action::Compact(revision.cast_signed())).await;

    if setup.closed {
        let create = etcd::CreateToken {
            token: CreateToken {
                hash: token(&format!("etcd{part}")).hash(),
                user: Some(part.to_owned()),
                label: String::new(),
                ttl: None,
            },
            namespace: grpc::NAMESPACE.to_owned(),
        };
        client.write(create).await.expect("token");
    } else {
        let replies = resp::Client::connect(member.client()).run(&format!(
            "SELECT {part}; XADD orders 1-1 a 1; XADD orders 2-1 b 2; XADD orders 3-1 c 3; XADD orders 4-1 d 4; \
             XGROUP CREATE orders mailers 0; XGROUP CREATE orders idle $; XGROUP CREATECONSUMER orders idle cy; \
             XREADGROUP GROUP mailers ada COUNT 3 STREAMS orders >; XACK orders mailers 1-1; \
             XCLAIM orders mailers bob 0 2-1; CONFIG SET notify-keyspace-events Egx; \
             SELECT {first}; XCLAIM orders mailers {part} 0 2-1",
            first = PARTS[0],
        ));
        assert!(!replies.contains("; -"), "{replies}");
    }
}

/// Returns what [`content::dump`] does not show, as lines of JSON.
pub(super) async fn dump(member: &Member, setup: Setup<'_>) -> String {
    let client = client(member);
    let caches = client
        .read(common::protocol::ListCaches, Consistency::STALE)
        .await;
    let caches = caches.expect("caches");
    let tenants = client.etcd_tenants(Consistency::STALE).await;
    let mut lines = vec![json!({ "caches": caches, "etcd": tenants.expect("tenants") })];
    for part in PARTS {
        let types = TYPED.map(|it| Step::GetType(Get::new(part, it.as_str())));
        let date = Step::GetDate(Get::new(part, DATED));
        let steps = ReadSteps(types.into_iter().chain([date]).collect());
        let reply = client.read(steps, Consistency::STALE).await;
        lines.push(json!(reply.expect("types and date").results));
    }
    if setup.closed {
        return content::text(lines);
    }

    let grpc = Grpc::new(member.client());
    for pair in grpc.call(Range::prefix("")).await.expect("range").pairs {
        let past = Range {
            revision: pair.created,
            ..Range::key(pair.key.clone())
        };
        let past = grpc.call(past).await.map(|page| page.pairs);
        lines.push(json!(format!("{pair:?} was {past:?}")));
    }
    for id in LEASES {
        let lease = grpc.call(TimeToLive { id, keys: false }).await;
        let days = lease.expect("lease").ttl / (24 * 3600);
        lines.push(json!({ "lease": id, "days": days }));
    }

    let mut redis = resp::Client::connect(member.client());
    for part in PARTS {
        let reads = format!(
            "SELECT {part}; XINFO GROUPS orders; XPENDING orders mailers; CONFIG GET notify-keyspace-events"
        );
        lines.push(json!(redis.run(&reads)));
        // The third word is the idle time.
        let pending = redis.run("XPENDING orders mailers - + 1");
        let mut words = Vec::from_iter(pending.split(' '));
        words.remove(2);
        lines.push(json!(words.join(" ")));
    }
    content::text(lines)
}

/// Checks the indexes that no read shows: the order of eviction, and the keys of a lease.
pub(super) async fn check_writes(member: &Member) {
    let client = client(member);
    let cache = client.namespace(CACHE);
    let is_lru = async || {
        let caches = client.describe_caches(Consistency::Linearizable).await;
        caches.expect("caches")[CACHE].policy.is_some()
    };
    // The old index evicts the key with a TTL first. A restored cluster may replace that index during this write.
    let was_lru = is_lru().await;
    cache.put("first", "").await.expect("put");
    let keeps_expiring = cache.get("x-tail").await.expect("get").is_some();
    assert!([was_lru, is_lru().await].contains(&keeps_expiring));
    let by_age = ["y-snapshot", "z-tail", "y-tail"];
    for evicted in &by_age[usize::from(keeps_expiring)..] {
        let new = format!("after-{evicted}");
        cache.put(new, "").await.expect("put");
        assert_eq!(cache.get(*evicted).await, Ok(None));
    }
    assert_eq!(cache.get(by_age[0]).await, Ok(None));

    write_etcd(&client, Action::Revoke(LEASES[0])).await;
    let space = client.namespace(grpc::NAMESPACE);
    for (key, stays) in [(PARTS[0], false), (PARTS[1], true), ("shared", true)] {
        assert_eq!(space.get(key).await.expect("get").is_some(), stays, "{key}");
    }
}

/// Checks that the history has all of the large change. Backups omit it.
pub(super) async fn undo_large_change(member: &Member) {
    let undone = client(member).namespace(LARGE).undo_prefix("k").await;
    assert_eq!(undone.expect("undo").restored, LARGE_KEYS);
}
