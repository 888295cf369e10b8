//! Replaces damaged files.
//!
//! - A member with a damaged state gets a snapshot from any other member ([`fetch`]), before it takes part again. That
//!   needs no leader, so a sound member can repair all others.
//! - A member with a [damaged log](crate::log::damaged) gets the lost [`entries`] in the same way, or else a state
//!   that covers them.
//! - A running member reads few of its files from the disk. It [checks](files) them regularly, and writes them again
//!   from what it has in memory or still open.
//!
//! # Invariants
//!
//! - A fetched state includes all entries that were purged from the log. So the member loses nothing that it has
//!   acknowledged.
//! - The term of its vote is then at least that of the sender. It has voted for nobody else by that.

pub(crate) mod donor;
mod entries;
mod fetch;
pub(crate) mod files;
mod record;
mod search;

pub use entries::OwnLog;
pub use fetch::{Fetch, Fetched};
pub use record::{DAY, Repaired, Repairs};
pub use search::{Unfetched, search};
