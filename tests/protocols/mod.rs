//! HTTP, Redis, the protocol of the original raftnode, and malformed input.

mod classic;
mod clients;
mod examples;
mod hostile;
mod http;
mod redis;
