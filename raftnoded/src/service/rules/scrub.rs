//! The request to remove erased values from the files of all members.

use common::{Error, protocol::Scrub};

use super::{Audit, Bounds, Checked, CommandRules, Cost, Label, Place, Rights, Uses};
use crate::service::limits::check_name;

impl CommandRules for Scrub {
    fn limits(&self, _: &Bounds) -> Result<usize, Error> {
        check_name(&self.namespace).map(|()| 0)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.manage(&self.namespace)
    }

    fn cost(&self, _: Uses<'_, '_>) -> Cost {
        // Each member paces its own work.
        Cost::NO_GROWTH
    }

    fn audit(&self) -> Option<Audit> {
        Some(Audit::before("scrub files", &self.namespace))
    }

    fn activity(&self) -> Label<'_> {
        Label::write("scrub files", Place::Namespace(&self.namespace))
    }
}
