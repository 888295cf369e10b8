//! Sessions, in which a retry applies once.

use common::{
    Error,
    types::{MAX_SESSION_TTL, MIN_SESSION_TTL, OpenSession},
};

use super::{Audit, Bounds, Checked, CommandRules, Cost, Label, Place, Rights, Uses};
use crate::service::limits::check_ttl;

impl CommandRules for OpenSession {
    fn limits(&self, _: &Bounds) -> Result<usize, Error> {
        check_ttl(self.ttl, MIN_SESSION_TTL, MAX_SESSION_TTL)?;
        Ok(0)
    }

    fn rights(&self, _: &Rights<'_>) -> Checked {
        Ok(())
    }

    fn cost(&self, _: Uses<'_, '_>) -> Cost {
        // Clients of a full cluster need sessions to delete.
        Cost::NO_GROWTH
    }

    fn audit(&self) -> Option<Audit> {
        None
    }

    fn activity(&self) -> Label<'_> {
        Label::write("session", Place::Cluster)
    }
}
