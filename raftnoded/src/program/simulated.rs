//! Runs a member inside a test. This module has no stable interface, and no release contains it.

use std::{ffi::OsString, path::Path};

use clap::Parser;
use futures::future::BoxFuture;
use tokio::sync::watch;

use super::{
    Arguments,
    offline::{self, Bump, Source},
};
use crate::{
    config::{Config, Store},
    node::Node,
    process::failure::{Failure, SETTINGS},
};

pub use crate::{process::tasks::simulate_this_thread, wal::SimulatedDisk};

/// Restores a backup into the memory store, at the simulated date.
///
/// # Errors
/// The message of `raftnoded restore`.
pub fn restore(backup: &Path, data_dir: &Path, name: &str) -> Result<(), String> {
    let (source, bump) = (Source::from(backup), Bump::now(None));
    let restored = offline::restore(&source, data_dir, name, Store::Memory, bump);
    restored.map(drop).map_err(|failure| failure.to_string())
}

/// Runs the member of a command line until `shutdown` is true, and returns its exit code.
///
/// The log is on `disk`. The other files are in the data directory. The future is boxed so that this crate compiles
/// it, and not the test as well.
pub fn run(
    arguments: Vec<OsString>,
    disk: SimulatedDisk,
    shutdown: watch::Receiver<bool>,
) -> BoxFuture<'static, u8> {
    let running = async move {
        let arguments = Arguments::try_parse_from(arguments);
        let arguments = arguments.map_err(|error| Failure::new(SETTINGS, error))?;
        let config = Config::new(&arguments.options)?;
        Node::bind(config, Some(disk)).await?.run(shutdown).await
    };
    Box::pin(async move {
        let Err(failure) = running.await else {
            return 0;
        };
        tracing::error!(error = %failure, "failed");
        failure.exit_code
    })
}
