//! The [`log`] and the state [`machine`], as openraft needs them.
//!
//! A restart loads the last snapshot, and replays the log after it. So the indexes of a member must stay in this order:
//!
//! ```text
//! purged <= snapshot <= applied <= committed <= last log
//! ```
//!
//! [`invariants`] asserts that, and the order of the votes.

pub mod clock;
pub(crate) mod invariants;
pub mod log;
pub mod machine;
#[cfg(test)]
mod tests;
