//! Messages. A channel has the rights of a key with its name.

use common::{Error, protocol::Message};

use super::{Audit, Bounds, Checked, CommandRules, Cost, Label, Place, Rights, Uses};
use crate::service::limits::{check_prefix, check_size};

impl CommandRules for Message {
    fn limits(&self, bounds: &Bounds) -> Result<usize, Error> {
        check_prefix(&self.namespace, &self.channel)?;
        check_size("message", self.content.len(), bounds.max_value_bytes)?;
        Ok(self.channel.len() + self.content.len())
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.write(&self.namespace, &self.channel)
    }

    fn cost(&self, _: Uses<'_, '_>) -> Cost {
        Cost::NO_GROWTH
    }

    fn audit(&self) -> Option<Audit> {
        None
    }

    fn activity(&self) -> Label<'_> {
        Label::write("publish", Place::key(&self.namespace, &self.channel))
    }
}
