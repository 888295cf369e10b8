//! The request to remove erased values from the files of all members.

use common::protocol::Scrub;

use super::{Audit, CommandPayload, CommandRules, Cost, Footprint, Label, Shape};
use crate::service::limits::check_name;

impl CommandPayload for Scrub {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |scrub, _| check_name(&scrub.namespace).map(|()| 0),
        rights: |scrub, user| user.manage(&scrub.namespace),
        // Each member paces its own work.
        cost: |_, _| Cost::NO_GROWTH,
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |scrub| Some(Audit::before("scrub files", &scrub.namespace)),
        activity: |scrub| Label::write("scrub files", Footprint::Namespace(&scrub.namespace)),
    };
}
