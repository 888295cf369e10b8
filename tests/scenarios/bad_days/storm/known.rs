//! The faults that the simulation finds, and that are not fixed yet. Remove an entry with its fix.
//!
//! A run that shows only these passes. `make simulate KNOWN=fail` lets it fail.

use super::{Promise, Violation, faults::Fault::*, plan::Plan};

/// Returns the name of the known failure that explains a violation.
pub(super) fn name(violation: &Violation, plan: &Plan) -> Option<&'static str> {
    let has = |faults: &[_]| violation.faults.iter().any(|it| faults.contains(it));
    Some(match (violation.promise, violation.client) {
        (Promise::LoopsEnd, None) if has(&[LittleMemory]) => {
            "a refused snapshot is sent again and again"
        }
        (Promise::LoopsEnd, None)
            if violation.what.ends_with("is still no voter") && plan.compacts_often =>
        {
            "a new member never catches up under steady writes"
        }
        _ => return None,
    })
}
