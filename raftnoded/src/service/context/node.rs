//! The properties of a member that do not change while it runs.

use std::sync::Arc;

use common::types::Problem;
use raftnoded_base::{
    process::disk::Disk,
    tls::{GivenCertificate, Keys},
};
use raftnoded_raft::RequiredLevel;

use crate::{
    config::{Config, Store},
    service::limits::Bounds,
};

/// The fixed properties of a member.
#[derive(Clone, Debug)]
pub struct LocalNode {
    pub config: Config,
    /// A notice for each security setting that has no effect.
    pub ignored_settings: Vec<Problem>,
    /// The name in the data directory.
    pub name: String,
    /// The address of its client API.
    pub client_address: String,
    /// The address of its port for Redis clients only.
    pub redis_address: Option<String>,
    /// The address on which members talk to each other.
    pub peer_address: String,
    /// Its keys, if the cluster is closed.
    pub keys: Option<Arc<Keys>>,
    /// The certificate of `--tls-cert`.
    pub certificate: Option<Arc<GivenCertificate>>,
    /// The store in the data directory.
    pub store: Store,
    /// The file system of its data directory.
    pub disk: Arc<Disk>,
    /// The feature level that its data directory requires.
    pub required: Arc<dyn RequiredLevel>,
    /// The limits of requests at the start. The settings of the cluster may change the size of a value.
    pub bounds: Bounds,
}
