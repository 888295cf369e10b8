//! Tests of the checker.
//!
//! ```text
//! histories   helpers for writing histories
//! brute       comparison with a search of all orders, for small histories
//! simulated   long histories of atomic objects
//! mutations   the same histories with one error
//! hard        known difficult cases
//! effort      number of configurations for long histories
//! models      the models
//! reports     reports of violations
//! ```

mod brute;
mod effort;
mod hard;
mod histories;
mod models;
mod mutations;
mod reports;
mod simulated;
