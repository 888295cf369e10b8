//! Free disk space and memory, which decide whether a leader accepts writes that add data.
//!
//! [`monitor`] measures regularly, asks the [`policy`], and publishes the decision in [`free`], where each write checks
//! it. The numbers are in [`thresholds`](crate::process::thresholds), and the words in [`problems`]. [`voters`] and
//! [`reclaim`] win space back.

pub(crate) mod capacity;
pub(super) mod free;
pub(super) mod memory;
pub(super) mod policy;
pub(super) mod problems;
