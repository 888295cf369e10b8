//! Finds members whose data differs, and stops them.
//!
//! Raft keeps members equal only while no disk forgets, and while `apply` has no bug. The greetings of members show the
//! [`forks`] that rolled-back disks cause. A [`scan`] compares all records. Neither writes to the log, so both work with
//! full disks.
//!
//! A member *differs* if a majority of all voters agrees against it. It exits, and its data directory remembers why.
//! Nothing overwrites its files, because they may have the only copy of acknowledged writes. The other members store
//! the verdict, and repeat it to each other until the member is removed.
//!
//! Without such a majority, the members are in *dispute*. That only raises an alarm: either side may be right, and
//! stopping one could end the majority that an operator needs to replace it.
//!
//! # Invariants
//!
//! - Only two answers that contradict each other are a difference. A missing or failed answer never is.
//! - A verdict leaves a majority of the voters running.

pub(crate) mod forks;
pub(crate) mod scan;
pub(crate) mod verdicts;
