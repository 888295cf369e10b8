//! Commands that delete keys.

use common::{
    Error,
    types::{Delete, DeletePrefix, MAX_DELETE_BYTES, OperationKind},
};

use super::{Audit, Bounds, Checked, CommandRules, Cost, Label, Place, Rights, Uses};
use crate::{
    service::limits::{check_key_bytes, check_name, check_prefix},
    state_machine::cost::estimate::DataUse,
};

impl CommandRules for Delete {
    fn limits(&self, _: &Bounds) -> Result<usize, Error> {
        check_name(&self.namespace)?;
        let (mut size, limit) = (0, MAX_DELETE_BYTES);
        for key in &self.keys {
            check_key_bytes(key)?;
            size += key.len();
        }
        if size > limit {
            return Err(Error::too_large("list of keys", size, limit, "fixed"));
        }
        Ok(size)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        let mut keys = self.keys.iter();
        keys.try_for_each(|key| user.write(&self.namespace, key))
    }

    fn cost<'a>(&'a self, uses: Uses<'_, 'a>) -> Cost {
        if self.previous {
            for key in &self.keys {
                uses(DataUse::Returns(&self.namespace, key));
            }
        }
        Cost::REMOVES.with_parts(self.keys.len())
    }

    fn audit(&self) -> Option<Audit> {
        None
    }

    fn activity(&self) -> Label<'_> {
        let place = Place::Keys(&self.namespace, &self.keys);
        Label::new("del", OperationKind::Delete, place)
    }
}

impl CommandRules for DeletePrefix {
    fn limits(&self, _: &Bounds) -> Result<usize, Error> {
        check_prefix(&self.namespace, &self.prefix)?;
        Ok(self.prefix.len())
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.write(&self.namespace, self)
    }

    fn cost<'a>(&'a self, uses: Uses<'_, 'a>) -> Cost {
        uses(DataUse::DeletesPrefix(self));
        Cost::REMOVES
    }

    fn audit(&self) -> Option<Audit> {
        None
    }

    fn activity(&self) -> Label<'_> {
        let place = Place::key(&self.namespace, &self.prefix);
        Label::new("delete prefix", OperationKind::Delete, place)
    }
}
