//! Sessions, in which a retry applies once.

use common::types::{MAX_SESSION_TTL, MIN_SESSION_TTL, OpenSession};

use super::{CommandPayload, CommandRules, Cost, Footprint, Label, Shape};
use crate::service::limits::check_ttl;

impl CommandPayload for OpenSession {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |open, _| {
            check_ttl(open.ttl, MIN_SESSION_TTL, MAX_SESSION_TTL)?;
            Ok(0)
        },
        rights: |_, _| Ok(()),
        // Clients of a full cluster need sessions to delete.
        cost: |_, _| Cost::NO_GROWTH,
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |_| Label::write("session", Footprint::Cluster),
    };
}
