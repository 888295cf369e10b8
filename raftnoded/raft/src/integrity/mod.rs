//! Keeps wrong data out of the files of this member.
//!
//! Raft assumes that a disk returns what was written. [`comparison`] finds members for which that is not true,
//! [`repair`] replaces damaged files, and [`salvage`] reads what is left when no member can help. [`receive`] checks a
//! snapshot before it replaces the state. [`erase`] removes values that must no longer exist in any file.

pub(crate) mod comparison;
pub(crate) mod erase;
pub(crate) mod receive;
pub mod repair;
pub mod salvage;
