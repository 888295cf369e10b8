//! Free disk space and memory, which decide whether a leader accepts writes that add data.
//!
//! The [monitor](super::housekeeping::monitor) measures regularly, asks the [`policy`], and publishes the decision in
//! [`free`], where each write checks it. The numbers are in [`thresholds`](raftnoded_base::process::thresholds), and the words in
//! [`problems`].

pub(crate) mod capacity;
pub(super) mod free;
pub(super) mod memory;
pub(super) mod policy;
pub(super) mod problems;
