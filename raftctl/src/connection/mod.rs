//! The connection to a cluster: addresses and credentials, and watches and leases that outlive a failover.

pub(crate) mod browse;
pub(crate) mod contexts;
pub(crate) mod creation;
pub(crate) mod credentials;
pub(crate) mod endpoint;
pub(crate) mod folder;
pub(crate) mod follow;
pub(crate) mod handshake;
pub(crate) mod hold;
pub(crate) mod large;
pub(crate) mod local;
pub(crate) mod patience;
pub(crate) mod prefix;
pub(crate) mod redis;
pub(crate) mod saved;
pub(crate) mod tenure;
pub(crate) mod typo;
pub(crate) mod wait;
