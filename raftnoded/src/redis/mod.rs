//! The Redis language: what its commands and scripts mean. It knows no connection and no cluster.
//!
//! - [`request`] and [`reply`]: the bytes of the protocol.
//! - [`float`]: the text of scores.
//! - [`commands`]: turns a command into steps, and their results into a reply.
//! - [`script`]: runs Lua scripts, whose calls are the same commands.
//!
//! The server sends the steps of a client to the leader. The leader takes the steps of a script while it runs.
//!
//! # Caveats
//!
//! - A database is a namespace: the user and the cluster name the first ones.
//! - A hash is a JSON object of strings, which HTTP and `raftctl` read and write, unless it is large.

pub(crate) mod commands;
pub(crate) mod databases;
pub(crate) mod expiry;
mod float;
pub(crate) mod reply;
pub(crate) mod request;
pub(crate) mod script;
