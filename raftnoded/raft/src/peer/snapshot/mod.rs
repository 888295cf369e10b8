//! The transfer of a snapshot, on a separate connection.
//!
//! ```text
//! leader   Begin   Chunk   Chunk   ...   End
//! member           (verifies and stores each)   (installs)   Installed
//! ```
//!
//! The first frame is an offer, with the approximate size. The receiver may refuse at any time, and says why in its
//! reply. It declines an offer at once while its disk has no room. So the leader repeats only the offer, which costs
//! nearly nothing, and the data follows as soon as there is room. [`catch_up`](super::catch_up) has the pauses after
//! all other failures.

pub(crate) mod chunks;
pub(crate) mod intake;
mod send;
