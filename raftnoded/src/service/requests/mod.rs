//! Writes, reads and watches, for all protocols.
//!
//! | path | starts in | also uses |
//! | --- | --- | --- |
//! | a write | [`write`](mod@write) | [`reply_size`], [`admission`], [`script`], [`propose`], [`large_change`], [`report`] |
//! | a read | [`read`] | [`query`], [`history`], [`large_read`], [`erasure`], [`cache_reads`] |
//! | a watch | [`watch`] | [`bitmap_events`] |

pub(super) mod admission;
mod bitmap_events;
pub(super) mod cache_reads;
pub(super) mod erasure;
mod history;
pub(super) mod large_change;
pub(super) mod large_read;
mod propose;
pub(super) mod query;
pub(super) mod read;
pub(super) mod reply_size;
mod report;
pub(super) mod script;
pub(super) mod watch;
pub(super) mod write;
