//! Commands that store a value or change its expiry.

use std::time::Duration;

use common::{
    protocol::{Dated, ExpiringWrite, TypedPut},
    types::{Increment, Lifetime, OperationKind, Put, Touch},
};
use raftnoded_state::state_machine::cost::estimate::DataUse;

use super::{AnyCommand, Class, CommandPayload, CommandRules, Cost, Footprint, Label, Shape};
use crate::service::limits::{check_key, check_lifetime, check_size};

impl CommandPayload for Put {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |put, bounds| {
            check_key(&put.namespace, &put.key)?;
            check_size("value", put.value.len(), bounds.max_value_bytes)?;
            check_lifetime(put.lifetime)?;
            Ok(put.key.len() + put.value.len())
        },
        rights: |put, user| user.write(&put.namespace, &put.key),
        cost: |put, uses| {
            if put.previous {
                uses(DataUse::Returns(&put.namespace, &put.key));
            }
            Cost::adds(put.key.len() + put.value.len()).with_class(Class::of(put))
        },
        shape: |_| Shape::Whole,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |put| {
            let footprint = Footprint::key(&put.namespace, &put.key);
            Label::new("put", OperationKind::Put, footprint)
        },
    };
}

impl CommandPayload for TypedPut {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |typed, bounds| typed.put.limits(bounds),
        rights: |typed, user| typed.put.rights(user),
        cost: |typed, uses| typed.put.cost(uses),
        shape: |typed| typed.put.shape(),
        prerequisite: |_| None,
        audit: |typed| typed.put.audit(),
        activity: |typed| typed.put.activity(),
    };
}

impl CommandPayload for Touch {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |touch, _| {
            check_key(&touch.namespace, &touch.key)?;
            check_lifetime(touch.lifetime)?;
            Ok(touch.key.len())
        },
        rights: |touch, user| user.write(&touch.namespace, &touch.key),
        cost: |touch, _| {
            if expires_now(touch) {
                return Cost::REMOVES;
            }
            // An expiry frees space later, and the holder of a lock renews it.
            Cost::adds(0).with_class(Class::Work)
        },
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |touch| Label::write("touch", Footprint::key(&touch.namespace, &touch.key)),
    };
}

/// Returns whether the key expires at once: an expiry in the past, in the Redis protocol. Only a step may do that.
pub(super) fn expires_now(touch: &Touch) -> bool {
    touch.lifetime == Lifetime::Ttl(Duration::ZERO)
}

fn of_write(write: &ExpiringWrite) -> &dyn AnyCommand {
    match write {
        ExpiringWrite::Put(put) => put,
        ExpiringWrite::Touch(touch) | ExpiringWrite::TouchValue(touch) => touch,
    }
}

impl CommandPayload for Box<Dated> {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |dated, bounds| of_write(&dated.write).limits(bounds),
        rights: |dated, user| of_write(&dated.write).rights(user),
        cost: |dated, uses| of_write(&dated.write).cost(uses),
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |dated| of_write(&dated.write).activity(),
    };
}

impl CommandPayload for Increment {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |increment, _| {
            check_key(&increment.namespace, &increment.key)?;
            check_lifetime(increment.lifetime)?;
            Ok(increment.key.len())
        },
        rights: |increment, user| user.write(&increment.namespace, &increment.key),
        cost: |_, _| Cost::adds(0),
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |increment| {
            Label::write("incr", Footprint::key(&increment.namespace, &increment.key))
        },
    };
}
