//! Reads of keys and namespaces.
//!
//! They take any `Reader`: a view of the engine for a client, or the batch for a command. They never write, so they
//! hide the entries that have expired but are still stored.
//!
//! | layer | job |
//! | --- | --- |
//! | [`estimate`] | Estimates the memory that a command will need. |
//! | [`preview`] | Tells what a delete would remove, and whether it could be undone. |
//! | [`reach`] | Tells how far back an undo reaches. |
//! | [`past`] | Reads past states, changes and differences from a history. |
//! | [`browse`] | Folds keys into folders. |
//! | [`whole`] | Lists keys with the elements of their short collections. |
//! | [`kv`] | Gets, lists and counts keys. |
//! | [`usage`] | Describes namespaces. |
//! | [`filter`] | Looks up items in Bloom filters. |

pub(super) mod browse;
pub mod estimate;
pub(super) mod filter;
pub(super) mod kv;
pub(super) mod past;
pub(super) mod preview;
pub(super) mod reach;
pub(super) mod usage;
pub(super) mod whole;
