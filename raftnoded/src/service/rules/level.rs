//! The end of an upgrade.

use common::{
    Error,
    types::{FeatureLevel, Grant},
};

use super::{Audit, Bounds, Checked, CommandRules, Cost, Label, Place, Rights, Uses};
use crate::{service::limits::invalid, state_machine::SUPPORTED_LEVEL};

/// The payload of [`RaiseLevel`](common::protocol::Command::RaiseLevel).
impl CommandRules for FeatureLevel {
    fn limits(&self, _: &Bounds) -> Result<usize, Error> {
        match *self {
            0 => Err(invalid("the feature level must be at least 1")),
            level if level > SUPPORTED_LEVEL => Err(Error::UpgradeRequired {
                reason: format!("this member does not support feature level {level}"),
            }),
            _ => Ok(0),
        }
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.has(&Grant::Operate)
    }

    fn cost(&self, _: Uses<'_, '_>) -> Cost {
        Cost::NO_GROWTH
    }

    fn audit(&self) -> Option<Audit> {
        Some(Audit::before("finish upgrade", format!("level {self}")))
    }

    fn activity(&self) -> Label<'_> {
        Label::write("upgrade finish", Place::Cluster)
    }
}
