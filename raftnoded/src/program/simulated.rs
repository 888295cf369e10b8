//! Runs a member inside a test. This module has no stable interface, and no release contains it.

use std::{ffi::OsString, path::Path};

use clap::Parser;
use common::transport::Credentials;
use raftnoded_base::{
    process::failure::{Failure, SETTINGS},
    tls::{Keys, Origin},
};
use raftnoded_state::state_machine;
use tokio::{runtime::Builder, sync::watch};

use super::{
    Arguments,
    offline::{self, Bump, Draft, Recovery, Source, Workplace},
    source::SourceArguments,
};
use crate::{
    config::{Config, Store},
    node::Node,
};

pub use raftnoded_base::process::{
    failpoint::{OBSERVER, Point, Switch, arm},
    simulated::{DESCRIBE, Machine},
};

/// Writes a new certificate authority to a file, at the simulated date.
///
/// # Errors
/// The message of `raftnoded ca new`.
pub fn create_authority(file: &Path) -> Result<(), String> {
    super::maintenance::write_authority(file).map_err(|failure| failure.to_string())
}

/// Returns the credentials with which a node calls the members of a closed cluster. It creates the keys that its data
/// directory lacks.
///
/// # Errors
/// If a key is damaged.
pub fn credentials(data_dir: &Path) -> Result<Credentials, String> {
    let origin = match Keys::has_authority(data_dir) {
        true => Origin::Stored,
        false => Origin::New,
    };

    let keys = Keys::open(data_dir, origin, None, "", Vec::new());
    let keys = keys.map_err(|failure| failure.to_string())?;
    Ok(keys.credentials().clone())
}

/// Creates a cluster of one with the memory store.
///
/// # Errors
/// The message of `raftnoded init`.
pub fn init(data_dir: &Path, name: &str) -> Result<(), String> {
    let created = offline::init(data_dir, name, None);
    created.map(drop).map_err(|failure| failure.to_string())
}

/// Restores a backup into the memory store, at the simulated date.
///
/// # Errors
/// The message of `raftnoded restore`.
pub fn restore(backup: &Path, data_dir: &Path, name: &str) -> Result<(), String> {
    let (source, bump) = (Source::from(backup), Bump::now(None));
    let restored = Draft::begin(data_dir, Some(backup)).and_then(|draft| {
        offline::restore(&source, &draft, name, Store::Memory, u64::MAX, bump, false)?;
        draft.commit()
    });
    restored.map_err(|failure| failure.to_string())
}

/// Turns the data directory of a survivor into a new cluster, as if no other member could be asked.
///
/// # Errors
/// The message of `raftnoded recover`.
pub async fn recover(data_dir: &Path) -> Result<(), String> {
    let examined = Recovery::examine(data_dir, None, None).await;
    let created = examined.and_then(|recovery| recovery.create_cluster(Bump::now(None)));
    created.map(drop).map_err(|failure| failure.to_string())
}

/// A summary of a state, with its histories.
#[derive(Debug, PartialEq, Eq)]
pub struct State {
    /// The index of its last entry.
    pub revision: u64,
    /// The hash of all its data.
    pub hash: u64,
    /// Whether a large delete or undo is running.
    pub has_large_change: bool,
}

/// Returns the state that `raftnoded restore` finds: in a file, or in a folder with `--latest` or `--before`. Blocks.
///
/// # Errors
/// The message of `raftnoded restore`.
pub fn find(arguments: &[&str]) -> Result<State, String> {
    #[derive(Parser)]
    #[command(no_binary_name = true)]
    struct Line {
        #[command(flatten)]
        source: SourceArguments,
    }

    let find = || -> Result<State, Failure> {
        let line = Line::try_parse_from(arguments);
        let line = line.map_err(|error| Failure::new(SETTINGS, error))?;
        let workplace = Workplace(vec![std::env::temp_dir()]);
        let state = line
            .source
            .find(None, false, &workplace)?
            .found()?
            .source
            .whole_state()?;
        Ok(State {
            revision: state_machine::revision(&*state)?,
            hash: state_machine::hash(&*state)?,
            has_large_change: !state_machine::large_changes(&*state)?.is_empty(),
        })
    };
    find().map_err(|failure| failure.to_string())
}

/// Runs the member of a command line until `shutdown` is true, and returns its exit code.
pub fn run(arguments: Vec<OsString>, mut shutdown: watch::Receiver<bool>) -> u8 {
    let running = async move {
        let arguments = Arguments::try_parse_from(arguments);
        let arguments = arguments.map_err(|error| Failure::new(SETTINGS, error))?;
        let node = tokio::select! {
            node = Node::bind(Config::new(&arguments.options)?) => node?,
            Ok(_) = shutdown.wait_for(|stop| *stop) => return Ok(()),
        };
        // A member that would restart itself exits instead.
        node.run(shutdown).await.map(drop)
    };
    let runtime = Builder::new_current_thread().enable_all().build();
    let result = runtime
        .map_err(|error| Failure::new(1, error))
        .and_then(|runtime| {
            let result = runtime.block_on(Box::pin(running));
            runtime.shutdown_timeout(super::EXIT_TIMEOUT);
            result
        });
    let Err(failure) = result else { return 0 };
    tracing::error!(error = %failure, "failed");
    failure.exit_code
}
