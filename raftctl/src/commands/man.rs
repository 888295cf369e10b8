//! `raftctl man`: manual pages from the help texts.

use std::path::PathBuf;

use crate::output::Failure;

/// The arguments of `raftctl man`.
#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    /// The directory, which must exist
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

pub(crate) fn run(args: &Args, cli: clap::Command) -> Result<(), Failure> {
    let directory = &args.directory;
    clap_mangen::generate_to(cli, directory)
        .map_err(|error| Failure::io(format!("cannot write to {}", directory.display()), &error))
}
