//! Runs. Their rules follow from those of their steps.

use common::{
    Error,
    protocol::{Bookmark, Requeue, Run, Step},
    types::{Grant, MAX_KEY_BYTES},
};

use super::{
    Audit, Bounds, Checked, CommandRules, Cost, Label, Place, Rights, Uses, of_step,
    put::expires_now,
    txn::{check_comparisons, may_compare},
};
use crate::{
    limits::Scale,
    redis::commands::Limits,
    service::limits::{OPERATION_BYTES, check_key, check_size},
};

impl CommandRules for Run {
    fn limits(&self, bounds: &Bounds) -> Result<usize, Error> {
        let mut bytes = check_comparisons(&self.compare)?;
        for step in &self.steps {
            bytes += OPERATION_BYTES + bounds.check_step(step)?;
        }
        check_size("run", bytes, bounds.max_run_bytes())?;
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

impl CommandRules for Bookmark {
    fn limits(&self, _: &Bounds) -> Result<usize, Error> {
        let size = self.namespace.len() + self.page.len();
        check_size("position", size, 2 * MAX_KEY_BYTES).map(|()| size)
    }

    fn rights(&self, user: &Rights<'_>) -> Checked {
        // It could mislead the scans of other users, so only members send it.
        user.has(&Grant::Admin)
    }

    fn cost(&self, _: Uses<'_, '_>) -> Cost {
        Cost::NO_GROWTH
    }

    fn audit(&self) -> Option<Audit> {
        None
    }

    fn activity(&self) -> Label<'_> {
        Label::write("bookmark", Place::Cluster)
    }
}

impl Limits for Bounds {
    fn scale(&self) -> Scale {
        self.scale
    }

    fn max_request(&self) -> usize {
        self.max_run_bytes()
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
