//! The stored form of the state. Released bytes never change; see `docs/internals/compatibility.md`.
//!
//! The engine has only sorted keys with values. The first byte of a key names the kind of its record, so each kind is
//! one range, and an index is a range whose keys sort in a useful order. [`keys`] lists all of them. This layer encodes
//! and finds records, and decides nothing about when they change.
//!
//! | layer | job |
//! | --- | --- |
//! | [`proposal`] | Log entries. |
//! | [`large_change`] | Running large changes, and the plans of undos. |
//! | [`deadlines`] | The indexes of everything that expires. |
//! | [`entry`] | Entries, as they are stored and as users see them. |
//! | [`lease`] | Leases, and the index of their entries. |
//! | [`user`] | The authors of commands. |
//! | [`globals`] | The records that exist once, such as the clock and the feature level. |
//! | [`namespace`] | Namespaces, by name and by id. |
//! | [`time`] | Clock and date. |
//! | [`collection`] | The elements of collections. |
//! | [`pieces`] | Large replies. |
//! | [`record`] | The values of the engine. |
//! | [`keys`] | The keys of the engine. |
//! | [`feature`] | The behaviours that depend on the feature level. |

pub(super) mod collection;
pub(super) mod deadlines;
pub(super) mod entry;
pub(super) mod feature;
pub(super) mod globals;
pub mod keys;
pub(super) mod large_change;
pub(super) mod lease;
pub(super) mod namespace;
pub(super) mod pieces;
pub(super) mod proposal;
pub mod record;
pub(super) mod time;
pub(super) mod user;
