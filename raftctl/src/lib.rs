//! `raftctl`, the command line of raftnode.
//!
//! [`main`] parses the command line, runs one command, and turns its result into an exit code. For `raftctl put`,
//! [`cli`] parses the arguments and builds an [`Invocation`](invocation::Invocation). [`commands::put`] gets a client
//! from that, sends the write, and gives the reply to [`output`].
//!
//! One thread is enough: even `bench` spends its time waiting for the cluster. Blocking work, such
//! as a prompt or a pipe on stdin, runs on a separate thread, so that Ctrl-C always works.
//!
//! Each module is a layer, and imports only the layers below it. `tests/structure` checks the source against this
//! table.
//!
//! | layer | job |
//! | --- | --- |
//! | [`cli`] | Parses the command line, chooses the command, and has the help. |
//! | [`commands`] | Defines the arguments of each command, runs it, and prints its result. |
//! | [`invocation`] | Gives a command its client, its output and its prompts. |
//! | [`args`] | Defines the arguments that several commands share. |
//! | [`tui`] | Runs the dashboard. |
//! | [`operations`] | Does work of several requests, such as a transfer or an undo. |
//! | [`cluster`] | Asks all members for their status, and judges their health. |
//! | [`formats`] | Reads and writes the formats of imports and exports. |
//! | [`coordination`] | Holds a lock, the lead in an election, or a registered key while a command runs. |
//! | [`waiting`] | Waits for changes of keys, for the end of an outage, and for work on many keys. |
//! | [`mistakes`] | Recognizes common mistakes in arguments, such as a misspelled namespace. |
//! | [`redis_server`] | Connects to a Redis, for an import or an export. |
//! | [`connection`] | Chooses the addresses and the credentials of the cluster. |
//! | [`system`] | Uses the local machine: files, child processes, prompts and signals. |
//! | [`output`] | Prints records, notes and errors. |

mod args;
mod cli;
mod cluster;
mod commands;
mod connection;
mod coordination;
mod formats;
mod invocation;
mod mistakes;
mod operations;
mod output;
mod redis_server;
mod system;
mod tui;
mod waiting;

use std::{env, ffi::OsString, process::ExitCode};

use cli::Cli;
use output::{Exit, Failure};
use rustix::process::Signal;

/// Returns the outages and problems that `raftctl health` reports. A simulated cluster cannot run the program.
///
/// # Errors
/// No member responds.
#[cfg(feature = "simulation")]
#[doc(hidden)]
pub async fn problems(
    client: &common::Client,
    endpoints: &[String],
) -> Result<Vec<String>, common::Error> {
    Ok(cluster::ask(client, endpoints, std::time::Duration::MAX)
        .await?
        .reasons())
}

/// Returns whether `raftctl health --wait` would succeed now.
///
/// # Errors
/// No member responds.
#[cfg(feature = "simulation")]
#[doc(hidden)]
pub async fn is_settled(
    client: &common::Client,
    endpoints: &[String],
) -> Result<bool, common::Error> {
    let survey = cluster::ask(client, endpoints, std::time::Duration::MAX).await?;
    Ok(survey.reasons().is_empty() && survey.joining().next().is_none())
}

/// Returns how many failures the cluster tolerates, as `raftctl health` reports it.
///
/// # Errors
/// No member responds.
#[cfg(feature = "simulation")]
#[doc(hidden)]
pub async fn tolerates(
    client: &common::Client,
    endpoints: &[String],
) -> Result<usize, common::Error> {
    let survey = cluster::ask(client, endpoints, std::time::Duration::MAX).await?;
    Ok(survey.counts().tolerates)
}

/// Runs the program. This library has no stable interface.
pub fn main() -> ExitCode {
    let arguments: Vec<OsString> = env::args_os().collect();

    // Two callers are not users: raftctl starts itself as the guard of a child process, and a shell asks for
    // completions.
    if let Some(exit) = system::child::guard::run(&arguments) {
        return exit;
    }
    let topics = cli::help::TOPICS.map(|(name, ..)| name);
    if let Some(exit) = commands::completion::answer::<Cli>(&arguments, &topics) {
        return exit;
    }

    let cli = match connection::local::parse_with_directory(&arguments, Cli::from_arguments) {
        Ok(cli) => cli,
        Err(error) => return not_parsed(&error, &arguments),
    };

    match run(&cli) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            cli.output().failure(&failure);
            failure.exit().into()
        }
    }
}

/// Runs the command until it ends, or until the user presses Ctrl-C.
fn run(cli: &Cli) -> Result<(), Failure> {
    let invocation = cli.invocation()?;

    let ran = system::block_on(async {
        tokio::select! {
            result = cli.run(&invocation) => result,
            () = system::signals::interrupted() => {
                system::prompt::restore_terminal();
                Err(Signal::INT.into())
            }
        }
    });
    let result = ran.map_err(|error| Failure::io("cannot start", &error))?;

    // Print what is still buffered. If that fails, report it only if the command has no error to report.
    let flushed = invocation.output.flush();
    match result {
        Ok(()) | Err(Failure::Silent(_)) => flushed.and(result),
        failed => failed,
    }
}

/// Prints the help, the version or a usage error.
fn not_parsed(error: &clap::Error, arguments: &[OsString]) -> ExitCode {
    if !error.use_stderr() {
        // Ignore a closed pipe, as in `raftctl --help | head`.
        let _ = error.print();
        return ExitCode::SUCCESS;
    }

    if cli::wants_json(arguments) {
        output::print_json_failure(&cli::usage_failure(error));
    } else {
        output::print_usage_error(error);
    }
    Exit::USAGE.into()
}
