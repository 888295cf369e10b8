//! The end of an upgrade.

use common::{
    Error,
    types::{FeatureLevel, Grant},
};
use raftnoded_state::state_machine::SUPPORTED_LEVEL;

use super::{Audit, CommandPayload, CommandRules, Cost, Footprint, Label, Shape};
use crate::service::limits::invalid;

/// The payload of [`RaiseLevel`](common::protocol::Command::RaiseLevel).
impl CommandPayload for FeatureLevel {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |level, _| match *level {
            0 => Err(invalid("the feature level must be at least 1")),
            _ if *level > SUPPORTED_LEVEL => Err(Error::UpgradeRequired {
                reason: format!("this member does not support feature level {level}"),
            }),
            _ => Ok(0),
        },
        rights: |_, user| user.has(&Grant::Operate),
        cost: |_, _| Cost::NO_GROWTH,
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |level| Some(Audit::before("finish upgrade", format!("level {level}"))),
        activity: |_| Label::write("upgrade finish", Footprint::Cluster),
    };
}
