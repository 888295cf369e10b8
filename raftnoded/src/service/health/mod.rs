//! What is wrong with this member, and whether it can keep its clients.

pub(super) mod fitness;
mod problems;
