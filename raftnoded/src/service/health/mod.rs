//! The health of this member: its problems, and its fitness to keep clients.

pub(super) mod fitness;
mod problems;
