//! Everything that follows from the change of an entry.
//!
//! The store tells each part of a change, with the entry before and after it. No part knows which command made the
//! change, and none changes an entry. A part keeps its records in the batch, and its other state in a struct with
//! private fields.
//!
//! | layer | job |
//! | --- | --- |
//! | [`history`] | Logs each change with the entry that it replaced. |
//! | [`erasure`] | Marks past values that must not be shown again. |
//! | [`notifications`] | Makes the keyspace notifications of Redis. |
//! | [`events`] | Collects the events for watchers, and all else that a batch reports. |
//! | [`quota`] | Counts keys and bytes, and refuses what exceeds a quota. |
//! | [`class`] | Says how far a write may exceed a limit. |
//! | [`cache`] | Keeps the keys of a cache in the order of their eviction. |
//! | [`expiry`] | Keeps each key in the index of its deadline or lease. |
//! | [`queues`] | Keeps the place of each contender for a lock until its lease ends. |
//! | [`parts`] | Drops the elements and blocks of a key that is gone. |

pub(super) mod cache;
pub(super) mod class;
pub(super) mod erasure;
pub(super) mod events;
pub(super) mod expiry;
pub(super) mod history;
pub mod notifications;
pub(super) mod parts;
pub(super) mod queues;
pub(super) mod quota;
