//! Reads the consumer groups of a stream from Redis.

use std::collections::HashMap;

use bytes::Bytes;
use common::{
    protocol::{Consumer, Group, GroupRow, Pending},
    types::StreamId,
};
use redis::{Connection, FromRedisValue, RedisResult, Value, cmd, from_redis_value};

use super::collection::{PAGE, unexpected};

/// An item of a reply to `XINFO` or `FUNCTION LIST`. Older servers lack some fields.
pub(super) type Fields = HashMap<String, Value>;

pub(super) fn field<T: FromRedisValue>(fields: &mut Fields, name: &str) -> Option<T> {
    from_redis_value(fields.remove(name)?).ok()
}

fn name(fields: &mut Fields) -> Bytes {
    field::<Vec<u8>>(fields, "name").unwrap_or_default().into()
}

fn id(text: &str) -> RedisResult<StreamId> {
    StreamId::parse(text).ok_or_else(|| unexpected("a group has an invalid id"))
}

/// Returns each group, followed by its consumers and its pending items.
///
/// Consumers may be at work. A position is read before the pending items, so an item is rather delivered again than lost.
pub(super) fn read(redis: &mut Connection, key: &[u8]) -> RedisResult<Vec<GroupRow>> {
    let mut rows = Vec::new();
    for mut fields in cmd("XINFO")
        .arg("GROUPS")
        .arg(key)
        .query::<Vec<Fields>>(redis)?
    {
        let group = name(&mut fields);
        rows.push(GroupRow::Group(Group {
            name: group.clone(),
            last_delivered: id(
                &field::<String>(&mut fields, "last-delivered-id").unwrap_or_default()
            )?,
            lag: field(&mut fields, "lag"),
            ..Group::default()
        }));

        for mut fields in cmd("XINFO")
            .arg("CONSUMERS")
            .arg(key)
            .arg(&group[..])
            .query::<Vec<Fields>>(redis)?
        {
            rows.push(GroupRow::Consumer(Consumer {
                group: group.clone(),
                name: name(&mut fields),
                pending: 0,
                idle: field(&mut fields, "idle").unwrap_or(0),
                inactive: field::<i64>(&mut fields, "inactive").and_then(|it| it.try_into().ok()),
            }));
        }

        // Read the pending items in pages. An empty page leaves `next` unset, which ends the loop.
        let mut next = Some(StreamId::MIN);
        while let Some(first) = next.take() {
            let mut pending = cmd("XPENDING");
            pending
                .arg(key)
                .arg(&group[..])
                .arg(first.to_string())
                .arg("+")
                .arg(PAGE);
            for reply in pending.query::<Vec<Value>>(redis)? {
                let (text, consumer, idle, deliveries): (String, Vec<u8>, _, _) =
                    from_redis_value(reply)?;
                let (group, id, consumer) = (group.clone(), id(&text)?, consumer.into());
                rows.push(GroupRow::Pending(Pending {
                    group,
                    id,
                    consumer,
                    idle,
                    deliveries,
                }));
                next = id.next();
            }
        }
    }

    Ok(rows)
}
