//! The surroundings of a command: its batch, its log index, the time, its author, and the work that it has done.
//!
//! A member may consult nothing but the log, so all of these come from the log entry or from the state. A [`Context`]
//! has them, and the layers above pass it on. Reads through it count their work, and fail at the keys of a large
//! change.
//!
//! | layer | job |
//! | --- | --- |
//! | [`date`] | Takes over the clock and the date of a log entry. |
//! | [`lookup`] | Finds entries, and counts that as work. |
//! | [`bits`] | Reads a value or a bitmap in the same way. |
//! | [`elements`] | Reads the records of a collection. |
//! | [`ties`] | Puts the long members of a sorted set in order. |
//! | [`removals`] | Notes what clients have removed from a collection that was deleted. |
//! | [`current`] | Defines the context. |
//! | [`meter`] | Counts and limits the work and the memory of a command or a step. |
//! | [`locks`] | Keeps commands and reads away from the keys of large changes. |

pub(super) mod bits;
mod current;
pub(super) mod date;
pub(super) mod elements;
pub(super) mod locks;
pub(super) mod lookup;
pub(super) mod meter;
pub(super) mod removals;
mod ties;

pub(crate) use current::{Context, Origin};
