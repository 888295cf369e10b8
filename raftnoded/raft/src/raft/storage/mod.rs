//! The [`log`] and the state [`machine`], as openraft needs them.
//!
//! A restart loads the last snapshot, and replays the log after it. So the indexes of a member must stay in this order:
//!
//! ```text
//! purged <= snapshot <= applied <= committed <= last log
//! ```

pub mod clock;
pub mod log;
pub mod machine;
#[cfg(test)]
mod tests;
