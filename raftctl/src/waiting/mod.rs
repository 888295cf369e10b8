//! Waits for the cluster: for changes of keys, for the end of an outage, and for work on many keys.

pub(crate) mod follow;
pub(crate) mod large;
pub(crate) mod patience;
pub(crate) mod prefix;
pub(crate) mod wait;
