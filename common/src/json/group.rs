//! Consumer groups in an export.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::{collection::decode, text_or_base64};
use crate::{
    protocol::{Consumer, Group, GroupRow, Pending},
    types::StreamId,
};

/// A group, one of its consumers, or one of its pending items. Each sets only its own fields.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupLine<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    group_b64: Option<String>,
    /// The last item that the group has delivered. It marks the line of a group.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lag: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    consumer: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    consumer_b64: Option<String>,
    /// It marks the line of a pending item.
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    idle_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    inactive_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deliveries: Option<u64>,
}

impl<'a> From<&'a GroupRow> for GroupLine<'a> {
    fn from(row: &'a GroupRow) -> Self {
        let [(group, group_b64), (consumer, consumer_b64)] = row.names().map(text_or_base64);
        let of_group = Self {
            group: group.map(Cow::Borrowed),
            group_b64,
            ..Self::default()
        };
        let of_consumer = |idle| Self {
            consumer: consumer.map(Cow::Borrowed),
            consumer_b64,
            idle_ms: Some(idle),
            group: of_group.group.clone(),
            group_b64: of_group.group_b64.clone(),
            ..Self::default()
        };
        match row {
            GroupRow::Consumer(it) => Self {
                inactive_ms: it.inactive,
                ..of_consumer(it.idle)
            },
            GroupRow::Pending(it) => Self {
                id: Some(it.id.to_string()),
                deliveries: Some(it.deliveries),
                ..of_consumer(it.idle)
            },
            GroupRow::Group(it) => Self {
                last_id: Some(it.last_delivered.to_string()),
                lag: it.lag,
                ..of_group
            },
        }
    }
}

impl GroupLine<'_> {
    /// Converts this to a row.
    ///
    /// # Errors
    /// If a field is missing or invalid. The message repeats no value.
    pub fn parse(self) -> Result<GroupRow, String> {
        let group = decode("group", self.group.as_deref(), self.group_b64.as_deref())?;
        let id = |name: &str, text: &str| {
            StreamId::parse(text).ok_or_else(|| format!("`{name}` is not MILLISECONDS-SEQUENCE"))
        };
        if let Some(last) = &self.last_id {
            return Ok(GroupRow::Group(Group {
                name: group,
                last_delivered: id("last_id", last)?,
                lag: self.lag,
                ..Group::default()
            }));
        }
        let (text, base64) = (self.consumer.as_deref(), self.consumer_b64.as_deref());
        let (consumer, idle) = (decode("consumer", text, base64)?, self.idle_ms.unwrap_or(0));
        Ok(match &self.id {
            Some(text) => GroupRow::Pending(Pending {
                group,
                id: id("id", text)?,
                consumer,
                idle,
                deliveries: self.deliveries.unwrap_or(1),
            }),
            None => GroupRow::Consumer(Consumer {
                group,
                name: consumer,
                pending: 0,
                idle,
                inactive: self.inactive_ms,
            }),
        })
    }
}
