//! The only place in which an entry changes.
//!
//! Five things depend on each entry, and a command that forgot one would leave a wrong count or a gap in a history. So
//! commands never write the record of an entry themselves. They call [`write`](mod@write), which does this for each
//! change:
//!
//! ```text
//! cache order -> counts for quotas -> expiry -> parts and the record -> history -> notifications -> events
//! ```
//!
//! A test in `tests/structure` looks for other writes of entries.
//!
//! A [`Store`] has the state of these parts. So it can also undo a refused transaction in all of them at once.
//!
//! | layer | job |
//! | --- | --- |
//! | [`net`] | Judges several steps by their net effect. |
//! | [`write`](mod@write) | Writes, touches and removes entries. |
//! | [`state`] | Joins the derived parts, and rolls them back together. |

pub(super) mod net;
mod state;
pub(super) mod write;

pub(crate) use state::Store;
