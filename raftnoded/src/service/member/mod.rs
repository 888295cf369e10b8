//! Creates and connects all parts, and is the door to them for the [`server`](crate::server).
//!
//! | layer | job |
//! | --- | --- |
//! | [`service`] | Passes each call of the server to its part, or refuses it while the member has not joined. |
//! | [`joined`] | Connects the parts that need a cluster, and spawns their jobs. |
//! | [`local`] | Connects the parts that exist from the start. |
//!
//! Each part gets those that it uses as arguments. So [`LocalParts::assemble`](local::LocalParts::assemble) and
//! [`Joined::assemble`](joined::Joined::assemble) show all dependencies, and none can form a cycle. A member that stops
//! therefore drops its engine, and closes its files.

pub(super) mod joined;
pub(super) mod local;
pub(super) mod service;
#[cfg(test)]
mod tests;
