//! The data of `raftnoded`: what each command does, and who hears of it.
//!
//! | layer | job |
//! | --- | --- |
//! | [`hub`] | Keeps recent changes, and wakes watchers and subscribers. |
//! | [`state_machine`] | Applies commands, with the same result on every member. |
//!
//! This crate has no stable interface. `raftnoded/src/lib.rs` lists the layers of the daemon.

// An item is public only so that the layers above can use it.
#![allow(missing_docs)]

#[macro_use(bug)]
extern crate raftnoded_base;

pub mod hub;
pub mod state_machine;
