//! The cost of a command, as far as it is known before the command enters the log.

use common::protocol::{Command, Step};
use raftnoded_base::limits::MAX_CHANGED;
use raftnoded_state::state_machine::{
    Class,
    cost::estimate::{DataUse, UseCounts},
};

use super::{of_command, of_step};

/// The size of the records of a command, without its keys and values.
const RECORDS: u64 = 256;

/// Receives the uses of stored data. A list would cost each command an allocation.
pub(crate) type Uses<'f, 'a> = &'f mut dyn FnMut(DataUse<'a>);

/// The cost that a command shows without the stored data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cost {
    /// The number of operations, keys, fields and items in its lists. Each takes memory.
    pub(crate) parts: usize,
    /// About how many bytes it can add to the state.
    pub(crate) growth: Option<u64>,
    /// Decides how far it may exceed a limit.
    pub(crate) class: Class,
    /// Whether it may remove data. Only its net effect then shows whether it grows.
    pub(crate) removes: bool,
    /// Whether it may scan a history, and take all free memory. Such commands run one at a time.
    pub(crate) is_exclusive: bool,
}

impl Cost {
    /// The cost of a command that adds nothing, or that an operator needs in a full cluster.
    pub(crate) const NO_GROWTH: Self = Self {
        parts: 0,
        growth: None,
        class: Class::Control,
        removes: false,
        is_exclusive: false,
    };

    /// The cost of a step or an operation that may free space.
    pub(super) const REMOVES: Self = Self {
        removes: true,
        ..Self::NO_GROWTH
    };

    /// Returns the cost of a command that adds a few records, with this many bytes of keys and values.
    pub(super) fn adds(bytes: usize) -> Self {
        Self {
            growth: Some(RECORDS.saturating_add(bytes as u64).min(MAX_CHANGED)),
            class: Class::Data,
            ..Self::NO_GROWTH
        }
    }

    /// See [`class`](Self::class).
    pub(super) fn with_class(self, class: Class) -> Self {
        Self { class, ..self }
    }

    /// See [`is_exclusive`](Self::is_exclusive).
    pub(super) fn exclusive(self) -> Self {
        Self {
            is_exclusive: true,
            ..self
        }
    }

    /// Adds a number of parts.
    pub(super) fn with_parts(self, parts: usize) -> Self {
        Self {
            parts: self.parts + parts,
            ..self
        }
    }

    /// Returns the cost of the steps or operations of a command. Each is a part.
    pub(crate) fn of_all(costs: impl Iterator<Item = Self>) -> Self {
        costs.fold(Self::NO_GROWTH, |total, one| Self {
            parts: total.parts + 1 + one.parts,
            growth: match (total.growth, one.growth) {
                (Some(total), Some(one)) => Some((total + one).min(MAX_CHANGED)),
                (total, one) => total.or(one),
            },
            class: total.class.min(one.class),
            removes: total.removes || one.removes,
            is_exclusive: total.is_exclusive || one.is_exclusive,
        })
    }
}

/// Returns the cost of a command, and counts its uses of stored data.
pub(crate) fn cost_of(command: &Command) -> (Cost, UseCounts) {
    let mut counts = UseCounts::default();
    let cost = of_command(command).cost(&mut |used| counts.add(used));
    (cost, counts)
}

/// Returns the uses of stored data in a command.
pub(crate) fn uses_of(command: &Command) -> Vec<DataUse<'_>> {
    let mut uses = Vec::new();
    of_command(command).cost(&mut |used| uses.push(used));
    uses
}

/// Returns the number of values that the result of a step can have.
pub(crate) fn returned_values(step: &Step) -> usize {
    let mut counts = UseCounts::default();
    of_step(step).cost(&mut |used| counts.add(used));
    counts.returned
}

/// Returns whether a command may add data.
pub(crate) fn adds_data(command: &Command) -> bool {
    of_command(command).cost(&mut |_| {}).growth.is_some()
}
