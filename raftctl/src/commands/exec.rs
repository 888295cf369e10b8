//! `raftctl exec`: runs a program with keys as environment variables.
//!
//! The program replaces this process, unless there is something to supervise: changes with `--watch`, or the orphans
//! and signals of a container. Then the program is a child, and no failure of the cluster ends it.

use std::{
    ffi::{OsStr, OsString},
    io,
    os::unix::{ffi::OsStrExt, process::CommandExt},
    path::Path,
    pin::pin,
    process::Command,
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use rustix::process::{Signal, getpid};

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

/// The names of programs that work only as process 1.
const INITS: [&str; 2] = ["init", "systemd"];

const DETAILS: &str = "\
Each key with PREFIX becomes a variable: with the prefix app/, the key app/db/host sets DB_HOST. \
Keys replace inherited variables. CMD receives the signals for raftctl, and its exit code is that \
of raftctl.

A key is skipped with a warning if it is a sketch, if a variable cannot hold it, or if it would \
set PATH, LD_PRELOAD or another variable that changes how programs run. Two keys with the same \
variable are an error.

--watch restarts CMD once for each set of changes. A set ends after half a second without a \
change, and after 5 s at most. CMD keeps running while the cluster is down. --signal does not \
change the variables of CMD; it is for programs that read their keys again.

With --watch, and as process 1 of a container, CMD is a child of raftctl. raftctl then reaps \
orphans, and stops all processes of CMD when CMD restarts or exits. Otherwise, CMD replaces raftctl.";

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
    /// Let CMD replace raftctl even as process 1, as init and systemd do
    #[arg(long, conflicts_with = "watch")]
    no_init: bool,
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

    fn is_supervised(&self) -> bool {
        let name = Path::new(&self.command[0]).file_name().unwrap_or_default();
        let is_init = self.no_init || INITS.iter().any(|init| name == *init);
        // Process 1 ignores each signal without a handler, and most programs reap no orphans.
        self.watch || getpid().is_init() && !is_init
    }

    fn start(&self, variables: &[Variable]) -> Result<Child, Failure> {
        Child::supervise(self.command(variables)).map_err(|error| self.cannot_run(&error))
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
    let read = async {
        let source = Prefix {
            client: invocation.connect().await?,
            namespace: args.namespace.clone(),
            prefix: prefix.cloned().unwrap_or_default(),
        };
        let state = source.read(None, output).await?;
        Ok::<_, Failure>((source, state))
    };
    let signals = args.is_supervised().then(Signals::listen_to_all);
    let mut signals = signals.transpose()?;
    let (source, state) = match &mut signals {
        None => read.await?,
        Some(signals) => tokio::select! {
            biased;
            caught = signals.next() => return Err(caught.into()),
            read = read => read?,
        },
    };
    if state.entries.is_empty() && !args.select.require_keys {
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
    let Some(signals) = signals else {
        return Err(args.cannot_run(&args.command(&variables).exec()));
    };
    if !args.watch {
        // The connection is of no further use.
        drop(states);
        drop(source);
        return supervise(args, variables, stream::empty(), signals, output).await;
    }
    let updates = states.filter_map(|state| {
        let update = state.and_then(|state| convert(&mut selection, state));
        std::future::ready(selection.tolerate(update))
    });
    supervise(args, variables, updates, signals, output).await
}

/// Runs the command until it exits on its own or because of a signal. Nothing that it has started runs afterwards.
async fn supervise(
    args: &Args,
    mut variables: Vec<Variable>,
    updates: impl Stream<Item = Vec<Variable>>,
    mut signals: Signals,
    output: &Output,
) -> Result<(), Failure> {
    let mut updates = pin!(updates.fuse());
    if let Some(caught) = signals.pending() {
        return Err(caught.into());
    }
    let mut child = args.start(&variables)?;
    let mut is_ending = false;
    loop {
        let new = tokio::select! {
            biased;
            status = child.wait() => {
                child.stop(args.grace).await;
                return exit_code(status).result();
            }
            caught = signals.next_any() => {
                is_ending |= ends(caught.signal);
                child.forward(caught);
                continue;
            }
            Some(new) = updates.next(), if !is_ending => new,
        };
        if new == variables {
            continue;
        }
        if let Some(signal) = args.signal {
            output.note("the keys have changed: CMD gets the signal");
            child.send(signal);
            variables = new;
            continue;
        }
        output.note("the keys have changed: CMD restarts");
        stop_for_restart(&child, args.grace, &mut signals).await?;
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

/// Whether a signal ends the restarts. A JVM survives SIGQUIT, so that one does not.
fn ends(signal: Signal) -> bool {
    [Signal::INT, Signal::TERM].contains(&signal)
}

/// Stops the command, which receives signals until it has exited.
///
/// # Errors
/// If a request to end has arrived during the stop.
async fn stop_for_restart(
    child: &Child,
    grace: Duration,
    signals: &mut Signals,
) -> Result<(), Failure> {
    let (mut stop, mut result) = (pin!(child.stop(grace)), Ok(()));
    loop {
        let caught = tokio::select! {
            biased;
            caught = signals.next_any() => caught,
            () = &mut stop => return result,
        };
        if ends(caught.signal) {
            result = Err(caught.signal.into());
        }
        // The command has SIGTERM already, and many programs abort their shutdown at a second one.
        if caught.signal != Signal::TERM {
            child.forward(caught);
        }
    }
}
