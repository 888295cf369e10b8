//! Replaces damaged files.
//!
//! - A member with a damaged state gets a snapshot from any other member ([`fetch`]), before it takes part again. That
//!   needs no leader, so a sound member can repair all others.
//! - A running member does not read its snapshot file or most of its log. It [checks](files) them regularly, and
//!   writes them again from what it has in memory.
//!
//! # Invariants
//!
//! - A fetched state includes all entries that were purged from the log. So the member loses nothing that it has
//!   acknowledged.
//! - The term of its vote is then at least that of the sender. It has voted for nobody else by that.

pub(crate) mod donor;
mod fetch;
pub(crate) mod files;
mod search;

pub use fetch::{Fetch, Fetched};
pub use search::{Unfetched, search};
