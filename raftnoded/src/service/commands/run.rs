//! Runs. Their rules follow from those of their steps.

use common::{
    Error,
    protocol::{Requeue, Run, Step},
    types::MAX_DELETE_BYTES,
};

use super::{
    Audit, Bounds, Checked, CommandRules, Cost, Label, Place, Rights, Uses, of_step,
    put::expires_now,
    txn::{check_comparisons, may_compare},
};
use crate::{
    redis::commands::Limits,
    service::limits::{OPERATION_BYTES, check_key, check_size},
};

impl CommandRules for Run {
    fn limits(&self, bounds: &Bounds) -> Result<usize, Error> {
        let mut bytes = check_comparisons(&self.compare)?;
        for step in &self.steps {
            bytes += OPERATION_BYTES + bounds.check_step(step)?;
        }
        // The largest value can follow smaller ones in a pipeline of the Redis protocol.
        let limit = bounds.max_value_bytes.max(MAX_DELETE_BYTES);
        check_size("run", bytes, 2 * limit)?;
        Ok(0)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        may_compare(&self.compare, user)?;
        let mut steps = self.steps.iter();
        steps.try_for_each(|step| of_step(step).rights(user))
    }

    fn cost<'a>(&'a self, uses: Uses<'_, 'a>) -> Cost {
        let costs = self.steps.iter().map(|step| of_step(step).cost(uses));
        Cost::of_all(costs).with_parts(self.compare.len())
    }

    fn audit(&self) -> Option<Audit> {
        self.steps.iter().find_map(|step| of_step(step).audit())
    }

    fn activity(&self) -> Label<'_> {
        Label::write("run", Place::Steps(&self.steps))
    }
}

impl CommandRules for Requeue {
    fn limits(&self, _: &Bounds) -> Result<usize, Error> {
        Ok(0)
    }

    fn rights(&self, _: &Rights<'_>) -> Checked {
        // Whoever may write can also take an element.
        Ok(())
    }

    fn cost(&self, _: Uses<'_, '_>) -> Cost {
        Cost::REMOVES
    }

    fn audit(&self) -> Option<Audit> {
        None
    }

    fn activity(&self) -> Label<'_> {
        Label::write("requeue", Place::Cluster)
    }
}

impl Limits for Bounds {
    fn max_request(&self) -> usize {
        self.max_frame_bytes()
    }

    fn check_step(&self, step: &Step) -> Result<usize, Error> {
        if let Step::Touch(touch) = step
            && expires_now(touch)
        {
            return check_key(&touch.namespace, &touch.key).map(|()| touch.key.len());
        }
        of_step(step).limits(self)
    }
}
