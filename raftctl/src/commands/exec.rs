//! `raftctl exec`: runs a program with keys as environment variables.
//!
//! Without `--watch`, the program replaces this process. With it, the program is a child, and no failure of the
//! cluster ends it.

use std::{
    ffi::{OsStr, OsString},
    io,
    os::unix::{ffi::OsStrExt, process::CommandExt},
    pin::pin,
    process::Command,
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use rustix::process::Signal;

use super::{
    Invocation,
    export::select::{SelectArgs, Selection},
};
use crate::{
    cli::args::{bytes, duration},
    connection::prefix::{Prefix, State},
    formats::write::env::{self, Variable},
    output::{self, Exit, Failure, Output, error::reason, text::quote},
    system::{
        child::{Child, exit_code},
        signals::{self, Signals},
    },
};

const LONGEST_GRACE: Duration = Duration::from_secs(3600);

const DETAILS: &str = "\
Each key with PREFIX becomes a variable: with the prefix app/, the key app/db/host sets DB_HOST. \
Keys replace inherited variables. CMD receives the signals for raftctl, and its exit code is that \
of raftctl.

A key is skipped with a warning if it is a sketch, if a variable cannot hold it, or if it would \
set PATH, LD_PRELOAD or another variable that changes how programs run. Two keys with the same \
variable are an error.

--watch restarts CMD once for each set of changes. A set ends after half a second without a \
change, and after 5 s at most. CMD keeps running while the cluster is down. --signal does not \
change the variables of CMD; it is for programs that read their keys again.";

/// The arguments of `raftctl exec`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    /// Namespace
    #[arg(value_name = "NS")]
    namespace: String,
    /// Use only keys with this prefix
    #[arg(value_parser = bytes())]
    prefix: Option<Bytes>,
    /// The same as PREFIX
    #[arg(long = "prefix", value_name = "PREFIX", hide = true, conflicts_with = "prefix", allow_hyphen_values = true, value_parser = bytes())]
    prefix_option: Option<Bytes>,
    /// Restart CMD when its variables change
    #[arg(long)]
    watch: bool,
    /// Send this signal instead of restarting, such as HUP
    #[arg(long, value_name = "NAME", requires = "watch", value_parser = signals::parse)]
    signal: Option<Signal>,
    /// Time between SIGTERM and SIGKILL in a restart
    #[arg(long, value_name = "DURATION", default_value = "10s", requires = "watch", value_parser = duration(Duration::ZERO..=LONGEST_GRACE))]
    grace: Duration,
    #[command(flatten)]
    select: SelectArgs,
    /// Command to run, after --
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<OsString>,
}

impl Args {
    fn command(&self, variables: &[Variable]) -> Command {
        let mut command = Command::new(&self.command[0]);
        command.args(&self.command[1..]);
        for (name, value) in variables {
            command.env(name, OsStr::from_bytes(value));
        }
        command
    }

    fn start(&self, variables: &[Variable]) -> Result<Child, Failure> {
        let started = Child::start(self.command(variables));
        let mut child = started.map_err(|error| self.cannot_run(&error))?;
        if let Err(error) = child.start_guard() {
            let reason = reason(&error);
            output::warning(&format!("if raftctl is killed, CMD continues: {reason}"));
        }
        Ok(child)
    }

    fn cannot_run(&self, error: &io::Error) -> Failure {
        let program = quote(self.command[0].as_bytes());
        let message = format!("cannot run {program}: {}", reason(error));
        // The exit codes are those of shells.
        let failure = |code| Failure::new(Exit(code), "exec_failed", message);
        match error.kind() {
            io::ErrorKind::NotFound => failure(127),
            io::ErrorKind::ArgumentListTooLong => failure(126)
                .with_hint("the keys do not fit into an environment; choose a longer prefix"),
            _ => failure(126),
        }
    }
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let prefix = args.prefix.as_ref().or(args.prefix_option.as_ref());
    let source = Prefix {
        client: invocation.connect().await?,
        namespace: args.namespace.clone(),
        prefix: prefix.cloned().unwrap_or_default(),
    };
    let state = source.read(None, output).await?;
    if state.entries.is_empty() {
        output::warning("there are no keys for CMD; check the namespace and the prefix");
    }
    let states = source.states(state.revision, output);
    let mut selection = Selection::new(&args.select, &source.prefix);
    let convert = |selection: &mut Selection<'_>, state: State| {
        let naming = args.select.naming();
        let converted = selection.convert(&state.entries, |pairs| env::variables(pairs, naming));
        converted.map(|(variables, _)| variables)
    };
    let variables = convert(&mut selection, state)?;
    if !args.watch {
        return Err(args.cannot_run(&args.command(&variables).exec()));
    }
    let updates = states.filter_map(|state| {
        let update = state.and_then(|state| convert(&mut selection, state));
        std::future::ready(selection.tolerate(update))
    });
    supervise(args, variables, updates, output).await
}

/// Runs the command until it exits on its own or because of a signal. Nothing that it has started runs afterwards.
async fn supervise(
    args: &Args,
    mut variables: Vec<Variable>,
    updates: impl Stream<Item = Vec<Variable>>,
    output: &Output,
) -> Result<(), Failure> {
    let failed = |error| Failure::io("cannot wait for CMD", &error);
    // A JVM survives SIGQUIT, so that one does not end the watch.
    let ends = |signal| [Signal::INT, Signal::TERM].contains(&signal);
    let mut updates = pin!(updates);
    let mut signals = Signals::listen_to_all()?;
    let mut child = args.start(&variables)?;
    let mut is_ending = false;
    loop {
        let new = tokio::select! {
            biased;
            status = child.wait() => {
                let exit = exit_code(status.map_err(failed)?);
                child.stop(args.grace).await.map_err(failed)?;
                return exit.result();
            }
            caught = signals.next() => {
                is_ending |= ends(caught);
                if !signals::is_from_terminal(caught) {
                    child.send_to_command(caught);
                }
                continue;
            }
            Some(new) = updates.next(), if !is_ending => new,
        };
        if new == variables {
            continue;
        }
        if let Some(signal) = args.signal {
            output.note("the keys have changed: CMD gets the signal");
            child.send_to_command(signal);
            variables = new;
            continue;
        }
        output.note("the keys have changed: CMD restarts");
        child.stop(args.grace).await.map_err(failed)?;
        // A request to end may have arrived during the stop.
        while let Some(caught) = signals.pending().await {
            if ends(caught) {
                return Err(caught.into());
            }
        }
        child = match args.start(&new) {
            Ok(child) => {
                variables = new;
                child
            }
            Err(failure) => {
                let failure = failure.in_full();
                output::warning(&format!("the last configuration stays in use: {failure}"));
                args.start(&variables)?
            }
        };
    }
}
