//! The content of the recorded clusters.

use std::time::Duration;

use common::{BloomFilter, HyperLogLog, types::*};
use serde_json::{Value, json};

use super::setup::token;
use crate::harness::cluster::Direct;

/// The cluster is filled twice: before its snapshot and after it. Each part has a namespace and a user.
pub(super) const PARTS: [&str; 2] = ["snapshot", "tail"];

const DAY: u64 = 24 * 3600;

/// The tests do not let the age of a fixture count, so this never expires. It is half a day from a whole number of
/// days, so [`dump`] always rounds the remaining time to the same number.
pub(super) const TTL: Duration = Duration::from_secs(30 * DAY + DAY / 2);

/// The key that expires at a date. Its remaining time falls while the members are down, so [`dump`] omits it.
pub(super) const DATED: &str = "dated";

async fn write<C: WriteCommand>(direct: &Direct, command: C) -> C::Reply {
    direct.write(None, command).await.expect("write")
}

/// Returns the write that [`fill`] sends with tags.
pub(super) fn increment(part: &str) -> Increment {
    Increment {
        namespace: part.to_owned(),
        key: "counter".into(),
        by: 21,
        lifetime: Lifetime::Forever,
    }
}

/// Writes every kind of data, and returns the tags and replies of writes that can be retried.
pub(super) async fn fill(direct: &Direct, part: &str) -> Vec<(Tag, IncrementReply)> {
    let name = || part.to_owned();
    let settings = NamespaceSettings {
        max_keys: Some(100),
        max_bytes: Some(1 << 20),
        max_value_bytes: Some(1 << 16),
        default_ttl: Some(TTL),
    };
    write(
        direct,
        CreateNamespace {
            name: name(),
            settings,
        },
    )
    .await;
    let lease = write(direct, GrantLease { ttl: TTL }).await.id;
    for (key, lifetime) in [
        ("expiring", Lifetime::Default),
        ("forever", Lifetime::Forever),
        ("leased", Lifetime::Lease(lease)),
    ] {
        write(
            direct,
            Put {
                lifetime,
                ..Put::new(part, key, "value")
            },
        )
        .await;
    }
    write(direct, Put::new(part, vec![0, 0xff], vec![0xfe, 0])).await;
    // The tail changes and deletes keys of the snapshot.
    write(direct, Put::new("default", "overwritten", name())).await;
    write(direct, Delete::new("default", vec![PARTS[0].into()])).await;
    write(direct, Put::new("default", name(), "")).await;

    let fields = ValueChange::SetFields {
        fields: vec![("field".into(), "1".into())],
        only_new: false,
    };
    let sketch = ValueChange::Merge(HyperLogLog::from_iter(["a", "b"]).to_bytes().into());
    for (key, change) in [("hash", fields), ("visitors", sketch)] {
        write(
            direct,
            Edit {
                namespace: name(),
                key: key.into(),
                change,
            },
        )
        .await;
    }
    let add = AddItems {
        namespace: name(),
        key: "filter".into(),
        items: vec!["added".into()],
        filter: Box::new(BloomFilter::small()),
        condition: None,
    };
    write(direct, add).await;
    schedule(direct, part).await;

    let session = write(
        direct,
        OpenSession {
            ttl: MAX_SESSION_TTL,
        },
    )
    .await;
    let mut retries = Vec::new();
    for tag in [
        Tag::Session {
            session,
            seq: 1,
            first_unacked: 1,
        },
        Tag::Once(session.into()),
    ] {
        retries.push((
            tag,
            direct
                .write(Some(tag), increment(part))
                .await
                .expect("write"),
        ));
    }
    retries
}

/// Adds a schedule. It is paused, or it would be due when a test opens it later.
async fn schedule(direct: &Direct, name: &str) {
    let settings = ScheduleSettings {
        url: "file:///backups".to_owned(),
        timing: match name == PARTS[0] {
            true => Timing::Every(TTL),
            false => Timing::Cron("0 3 29 2 *".to_owned()),
        },
        keep: Retention {
            last: 1,
            daily: 2,
            weekly: 3,
            monthly: 4,
        },
    };
    for change in [ScheduleChange::Set(settings), ScheduleChange::Pause] {
        write(
            direct,
            ChangeSchedule {
                name: name.to_owned(),
                change,
            },
        )
        .await;
    }
}

/// Adds a user with a role and a token.
pub(super) async fn add_user(direct: &Direct, name: &str, grant: Grant) {
    let role = format!("{name}-role");
    for (to, grants) in [
        (Grantee::Role(role.clone()), vec![grant]),
        (
            Grantee::User(name.to_owned()),
            vec![Grant::Role(role), Grant::Monitor],
        ),
    ] {
        write(
            direct,
            ChangeAccess::from(SetGrants {
                to,
                grants,
                mode: GrantMode::Create,
            }),
        )
        .await;
    }
    let create = CreateToken {
        hash: token(name).hash(),
        user: Some(name.to_owned()),
        label: "laptop".to_owned(),
        ttl: Some(TTL),
    };
    write(direct, ChangeAccess::from(create)).await;
}

async fn read<Q: ReadQuery>(direct: &Direct, query: Q) -> Q::Reply {
    direct.read(query, Consistency::STALE).await.expect("read")
}

/// Returns everything in the replica of one member, as lines of JSON.
pub(super) async fn dump(direct: &Direct, closed: bool) -> String {
    let whole_days = |time: Duration| Duration::from_secs(time.as_secs() / DAY * DAY);
    let mut lines: Vec<Value> = Vec::new();
    for namespace in read(direct, ListNamespaces).await {
        lines.push(json!({ "namespace": namespace }));
        let list = List {
            namespace: namespace.name.clone(),
            ..List::default()
        };
        for mut entry in read(direct, list).await.entries {
            if entry.bloom.is_some() {
                let get = Get {
                    items: vec!["added".into(), "other".into()],
                    ..Get::new(&namespace.name, entry.key)
                };
                let mut found = read(direct, GetMany { keys: vec![get] }).await;
                entry = found.entries.remove(0).expect("filter");
            }
            entry.ttl = entry.ttl.filter(|_| entry.key != DATED).map(whole_days);
            lines.push(json!({ entry.key.escape_ascii().to_string(): entry }));
        }
    }
    for LeaseInfo { id, .. } in read(direct, ListLeases::default()).await.leases {
        let mut found = read(direct, DescribeLease { id }).await;
        found.lease.remaining = whole_days(found.lease.remaining);
        lines.push(json!(found));
    }
    for info in read(direct, ListSchedules).await {
        lines.push(json!({ "schedule": info.schedule }));
    }
    if closed {
        let access = read(direct, ListAccess).await;
        lines.extend(access.grantees.iter().map(|grantee| json!(grantee)));
        for mut token in access.tokens {
            token.remaining = token.remaining.map(whole_days);
            lines.push(json!({ "token": token }));
        }
    }
    text(lines)
}

/// Returns values as lines of JSON.
pub(super) fn text(mut lines: Vec<Value>) -> String {
    // The order of fields would depend on a feature of serde_json.
    lines.iter_mut().for_each(Value::sort_all_objects);
    lines.iter().map(|line| line.to_string() + "\n").collect()
}
