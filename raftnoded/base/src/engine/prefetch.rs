//! Loads values into the cache of the processor.
//!
//! Cloning or dropping a value changes its reference count, and the processor does nothing else until that has arrived
//! from memory. Plain reads of many values wait together.

use std::{hint::black_box, sync::Arc};

use super::{Prefetched, Slice};

/// Loads the reference counts of values.
pub fn counts<'a>(values: impl IntoIterator<Item = &'a Slice>) {
    black_box(values.into_iter().map(Arc::strong_count).sum::<usize>());
}

/// Also loads their first bytes, which a reply or the history copies next. The processor itself prefetches the rest of a
/// long value. Then it passes on the values with their numbers.
pub(super) fn values(values: &[(usize, &Slice)], found: &mut Prefetched<'_>) {
    counts(values.iter().map(|(_, value)| *value));
    let lines = values
        .iter()
        .flat_map(|(_, value)| value.iter().step_by(64).take(8));
    black_box(lines.fold(0, |sum, it| sum ^ it));

    for (number, value) in values {
        found(*number, value);
    }
}
