//! HTTP, Redis, etcd, the protocol of the original raftnode, and malformed input.

mod classic;
mod clients;
mod etcd;
mod examples;
pub(crate) mod hostile;
mod http;
pub(crate) mod redis;
mod transcript;
