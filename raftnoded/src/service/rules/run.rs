//! Runs. Their rules follow from those of their steps.

use common::{
    Error,
    protocol::{Actions, Bookmark, Requeue, Run, Step, WatchedRun},
    types::{Grant, MAX_KEY_BYTES},
};
use raftnoded_base::limits::Scale;

use super::{
    Bounds, CommandPayload, CommandRules, Cost, Footprint, Label, Prerequisite, Shape, may_run,
    of_step,
    put::expires_now,
    txn::{check_comparisons, may_compare},
};
use crate::{
    redis::commands::Limits,
    service::limits::{OPERATION_BYTES, check_key, check_size, invalid},
};

impl CommandPayload for Run {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |run, bounds| {
            let mut bytes = check_comparisons(&run.compare)?;
            for step in &run.steps {
                bytes += OPERATION_BYTES + bounds.check_step(step)?;
            }
            check_size("run", bytes, bounds.max_run_bytes())?;
            Ok(0)
        },
        rights: |run, user| {
            may_compare(&run.compare, user)?;
            may_run(&run.steps, user)
        },
        cost: |run, uses| {
            let costs = run.steps.iter().map(|step| of_step(step).cost(uses));
            Cost::of_all(costs).with_parts(run.compare.len())
        },
        shape: |run| Shape::Run {
            // The steps of another run may belong to several clients.
            is_whole: run.all_or_none || run.steps.len() == 1,
        },
        prerequisite: |run| run.has_scripts().then_some(Prerequisite::Scripts),
        audit: |run| run.steps.iter().find_map(|step| of_step(step).audit()),
        activity: |run| Label::write("run", Footprint::Steps(&run.steps)),
    };
}

/// The maximum number of actions in a command. Each takes a log entry.
const MAX_ACTIONS: usize = 1000;

impl CommandPayload for Actions {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |Actions { run, lengths }, bounds| {
            let steps: usize = lengths.iter().map(|length| *length as usize).sum();
            let is_divided = steps == run.steps.len() && !lengths.contains(&0);
            if !is_divided || lengths.len() > MAX_ACTIONS {
                return Err(invalid("the actions do not match their steps"));
            }
            if !run.compare.is_empty() || (run.all_or_none && run.has_scripts()) {
                return Err(invalid("send a conditional or scripted transaction alone"));
            }
            (Run::RULES.limits)(run, bounds)
        },
        rights: |actions, user| (Run::RULES.rights)(&actions.run, user),
        cost: |actions, uses| (Run::RULES.cost)(&actions.run, uses),
        shape: |_| Shape::Run { is_whole: false },
        prerequisite: |actions| (Run::RULES.prerequisite)(&actions.run),
        audit: |actions| (Run::RULES.audit)(&actions.run),
        activity: |actions| (Run::RULES.activity)(&actions.run),
    };
}

impl CommandPayload for WatchedRun {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |watched, bounds| (Run::RULES.limits)(&watched.run, bounds),
        rights: |watched, user| (Run::RULES.rights)(&watched.run, user),
        cost: |watched, uses| (Run::RULES.cost)(&watched.run, uses),
        shape: |watched| (Run::RULES.shape)(&watched.run),
        prerequisite: |watched| {
            (Run::RULES.prerequisite)(&watched.run).or(Some(Prerequisite::WatchedKeys))
        },
        audit: |watched| (Run::RULES.audit)(&watched.run),
        activity: |watched| (Run::RULES.activity)(&watched.run),
    };
}

impl CommandPayload for Requeue {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |_, _| Ok(0),
        // Whoever may write can also take an element.
        rights: |_, _| Ok(()),
        cost: |_, _| Cost::REMOVES,
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |_| Label::write("requeue", Footprint::Cluster),
    };
}

impl CommandPayload for Bookmark {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |bookmark, _| {
            let size = bookmark.namespace.len() + bookmark.page.len();
            check_size("position", size, 2 * MAX_KEY_BYTES).map(|()| size)
        },
        // It could mislead the scans of other users, so only members send it.
        rights: |_, user| user.has(&Grant::Admin),
        cost: |_, _| Cost::NO_GROWTH,
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |_| Label::write("bookmark", Footprint::Cluster),
    };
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
