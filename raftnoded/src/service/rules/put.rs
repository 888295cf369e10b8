//! Commands that store a value or change its expiry.

use std::time::Duration;

use common::{
    Error,
    protocol::{Dated, ExpiringWrite, TypedPut},
    types::{Increment, Lifetime, OperationKind, Put, Touch},
};

use super::{Audit, Bounds, Checked, Claim, CommandRules, Cost, Label, Place, Rights, Uses};
use crate::{
    service::limits::{check_key, check_lifetime, check_size},
    state_machine::{Share, cost::estimate::DataUse},
};

impl CommandRules for Put {
    fn limits(&self, bounds: &Bounds) -> Result<usize, Error> {
        check_key(&self.namespace, &self.key)?;
        check_size("value", self.value.len(), bounds.max_value_bytes)?;
        check_lifetime(self.lifetime)?;
        Ok(self.key.len() + self.value.len())
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.write(&self.namespace, &self.key)
    }

    fn cost<'a>(&'a self, uses: Uses<'_, 'a>) -> Cost {
        if self.previous {
            uses(DataUse::Returns(&self.namespace, &self.key));
        }
        let cost = Cost::adds(self.key.len() + self.value.len());
        cost.claiming(match Share::of(self) {
            Share::Nothing => Claim::Data,
            Share::Half => Claim::Lock,
            Share::Whole => Claim::Work,
        })
    }

    fn audit(&self) -> Option<Audit> {
        None
    }

    fn activity(&self) -> Label<'_> {
        let place = Place::key(&self.namespace, &self.key);
        Label::new("put", OperationKind::Put, place)
    }
}

impl CommandRules for TypedPut {
    fn limits(&self, bounds: &Bounds) -> Result<usize, Error> {
        self.put.limits(bounds)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        self.put.rights(user)
    }

    fn cost<'a>(&'a self, uses: Uses<'_, 'a>) -> Cost {
        self.put.cost(uses)
    }

    fn audit(&self) -> Option<Audit> {
        self.put.audit()
    }

    fn activity(&self) -> Label<'_> {
        self.put.activity()
    }
}

impl CommandRules for Touch {
    fn limits(&self, _: &Bounds) -> Result<usize, Error> {
        check_key(&self.namespace, &self.key)?;
        check_lifetime(self.lifetime)?;
        Ok(self.key.len())
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.write(&self.namespace, &self.key)
    }

    fn cost<'a>(&'a self, uses: Uses<'_, 'a>) -> Cost {
        uses(DataUse::Rewrites(&self.namespace, &self.key, 0));
        match expires_now(self) {
            true => Cost::REMOVES,
            // An expiry frees space later, and the holder of a lock renews it.
            false => Cost::adds(0).claiming(Claim::Work),
        }
    }

    fn audit(&self) -> Option<Audit> {
        None
    }

    fn activity(&self) -> Label<'_> {
        Label::write("touch", Place::key(&self.namespace, &self.key))
    }
}

/// Returns whether the key expires at once: an expiry in the past, in the Redis protocol. Only a step may do that.
pub(super) fn expires_now(touch: &Touch) -> bool {
    touch.lifetime == Lifetime::Ttl(Duration::ZERO)
}

fn of_write(write: &ExpiringWrite) -> &dyn CommandRules {
    match write {
        ExpiringWrite::Put(put) => put,
        ExpiringWrite::Touch(touch) | ExpiringWrite::TouchValue(touch) => touch,
    }
}

impl CommandRules for Box<Dated> {
    fn limits(&self, bounds: &Bounds) -> Result<usize, Error> {
        of_write(&self.write).limits(bounds)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        of_write(&self.write).rights(user)
    }

    fn cost<'a>(&'a self, uses: Uses<'_, 'a>) -> Cost {
        of_write(&self.write).cost(uses)
    }

    fn audit(&self) -> Option<Audit> {
        None
    }

    fn activity(&self) -> Label<'_> {
        of_write(&self.write).activity()
    }
}

impl CommandRules for Increment {
    fn limits(&self, _: &Bounds) -> Result<usize, Error> {
        check_key(&self.namespace, &self.key)?;
        check_lifetime(self.lifetime)?;
        Ok(self.key.len())
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        user.write(&self.namespace, &self.key)
    }

    fn cost(&self, _: Uses<'_, '_>) -> Cost {
        Cost::adds(0)
    }

    fn audit(&self) -> Option<Audit> {
        None
    }

    fn activity(&self) -> Label<'_> {
        Label::write("incr", Place::key(&self.namespace, &self.key))
    }
}
