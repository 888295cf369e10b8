//! Messages. A channel has the rights of a key with its name.

use common::protocol::Message;

use super::{CommandPayload, CommandRules, Cost, Footprint, Label, Shape};
use crate::service::limits::{check_prefix, check_size};

impl CommandPayload for Message {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |message, bounds| {
            check_prefix(&message.namespace, &message.channel)?;
            check_size("message", message.content.len(), bounds.max_value_bytes)?;
            Ok(message.channel.len() + message.content.len())
        },
        rights: |message, user| user.write(&message.namespace, &message.channel),
        cost: |_, _| Cost::NO_GROWTH,
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |message| {
            Label::write(
                "publish",
                Footprint::key(&message.namespace, &message.channel),
            )
        },
    };
}
