//! Loads values into the cache of the processor.
//!
//! Cloning or dropping a value changes its reference count, and the processor does nothing else until that has arrived
//! from memory. Plain reads of many values wait together.

use std::{hint::black_box, sync::Arc};

use super::Slice;

/// Loads the reference counts of values.
pub fn counts<'a>(values: impl IntoIterator<Item = &'a Slice>) {
    black_box(values.into_iter().map(Arc::strong_count).sum::<usize>());
}

/// Also loads their first bytes. The processor itself prefetches the rest of a long value.
pub(super) fn values(values: &[&Slice]) {
    counts(values.iter().copied());
    let lines = values.iter().flat_map(|it| it.iter().step_by(64).take(8));
    black_box(lines.fold(0, |sum, it| sum ^ it));
}
