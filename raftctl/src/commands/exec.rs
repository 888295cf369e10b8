//! `raftctl exec`: runs a program with keys as environment variables.
//!
//! The program replaces this process, unless there is something to supervise: changes, a grace time, or the orphans
//! and signals of a container. Then the program is a child, and no failure of the cluster ends it.

use std::{
    ffi::OsStr, future::pending, os::unix::ffi::OsStrExt, path::Path, pin::pin, process::Command,
    time::Duration,
};

use bytes::Bytes;
use common::types::WatchTarget;
use futures::{Stream, StreamExt, stream};
use rustix::process::{Signal, getpid};

use super::{
    Invocation,
    export::select::{SelectArgs, Selection},
    program::ProgramArgs,
};
use crate::{
    args::{PrefixArgs, bytes},
    formats::write::env::{self, Variable},
    mistakes::pattern::{self, CURRENT},
    output::{self, Failure, Output},
    system::{
        child::supervisor::{self, Supervisor, Wake},
        signals,
    },
    waiting::prefix::{Prefix, State},
};

/// The default time between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(10);

/// The names of programs that work only as process 1.
const INITS: [&str; 2] = ["init", "systemd"];

const DETAILS: &str = "\
Each key with PREFIX becomes a variable: with the prefix app/, the key app/db/host sets DB_HOST. \
Keys replace inherited variables. CMD receives the signals for raftctl, and its exit code is that \
of raftctl.

CMD does not start without keys, or if a key cannot become a variable, such as a collection or PATH.

--watch restarts CMD once for each set of changes. A set ends after half a second without a \
change, and after 5 s at most. CMD gets one SIGTERM, and 10 s or --grace to stop. \
It keeps running while the cluster is down, or while it could not start with the new keys. --signal does not \
change the variables of CMD; it is for programs that read their keys again.

With --watch or --grace, and as process 1 of a container, CMD is a child of raftctl. raftctl then reaps \
orphans, and stops all processes of CMD when CMD restarts or exits. Otherwise, CMD replaces raftctl.";

/// The arguments of `raftctl exec`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    /// Namespace
    #[arg(value_name = "NS")]
    pub(crate) namespace: String,
    #[command(flatten)]
    prefix: PrefixArgs,
    /// Restart CMD when its variables change
    #[arg(long)]
    watch: bool,
    /// Send this signal instead of restarting, such as HUP
    #[arg(long, value_name = "NAME", requires = "watch", value_parser = signals::parse)]
    signal: Option<Signal>,
    #[command(flatten)]
    program: ProgramArgs,
    /// Let CMD replace raftctl even as process 1, as init and systemd do
    #[arg(long, conflicts_with_all = ["watch", "grace"])]
    no_init: bool,
    #[command(flatten)]
    select: SelectArgs,
    /// Command to run, after --
    #[arg(last = true, required = true, value_name = "CMD", value_parser = bytes())]
    command: Vec<Bytes>,
}

impl Args {
    /// Returns the namespace and the prefix.
    pub(crate) fn keys(&self) -> Option<(&str, &[u8])> {
        Some((&self.namespace, self.prefix.get()?))
    }

    fn command(&self, variables: &[Variable]) -> Command {
        let mut command = supervisor::command(&self.command);
        for (name, value) in variables {
            command.env(name, OsStr::from_bytes(value));
        }
        command
    }

    fn is_supervised(&self) -> bool {
        let name = Path::new(self.program()).file_name().unwrap_or_default();
        let is_init = self.no_init || INITS.iter().any(|init| name == *init);
        // Process 1 ignores each signal without a handler, and most programs reap no orphans.
        self.watch || self.program.grace.is_some() || getpid().is_init() && !is_init
    }

    fn program(&self) -> &OsStr {
        OsStr::from_bytes(&self.command[0])
    }
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let read = async {
        let source = Prefix {
            client: args.program.startup.connect(invocation).await?,
            namespace: args.namespace.clone(),
            prefix: args.prefix.get().cloned().unwrap_or_default(),
        };
        let prefix = WatchTarget::Prefix(source.prefix.clone());
        pattern::check(&args.namespace, prefix, CURRENT, &source.client).await?;
        let state = source.read(None, output).await?;
        Ok::<_, Failure>((source, state))
    };

    // Read the keys. With a supervisor, a signal cancels the read.
    let supervisor = args
        .is_supervised()
        .then(|| Supervisor::new(args.program.grace, GRACE, output));
    let mut supervisor = supervisor.transpose()?;
    let (source, state) = match &mut supervisor {
        None => read.await?,
        Some(supervisor) => supervisor.prepare(read).await?,
    };

    // `states` yields the later states of the prefix. Only `--watch` uses it.
    let states = source.states(state.revision, output);
    let mut selection = Selection::new(&args.select, &source.prefix);
    let convert = |selection: &mut Selection<'_>, state: State| {
        let naming = args.select.naming();
        let (variables, keys) =
            selection.convert(&state, false, |pairs, _| env::variables(pairs, naming))?;
        if keys == 0 {
            args.select.accept_empty(false)?;
        }
        Ok::<_, Failure>(variables)
    };
    let variables = convert(&mut selection, state)?;

    // Without a supervisor, the program replaces this process. `replace` returns only if that fails.
    let Some(supervisor) = supervisor else {
        return Err(supervisor::replace(args.command(&variables)));
    };

    if !args.watch {
        // Drop the connection, because nothing uses it while the program runs.
        drop(states);
        drop(source);
        return supervise(args, variables, stream::empty(), supervisor, output).await;
    }

    // Skip a state that cannot be read or converted, so that the program keeps its last configuration.
    let updates = states.filter_map(|state| {
        let update = state.and_then(|state| convert(&mut selection, state));
        std::future::ready(selection.tolerate(update))
    });
    supervise(args, variables, updates, supervisor, output).await
}

/// Runs the command until it exits on its own or because of a signal. Nothing that it has started runs afterwards.
async fn supervise(
    args: &Args,
    mut variables: Vec<Variable>,
    updates: impl Stream<Item = Vec<Variable>>,
    mut supervisor: Supervisor<'_>,
    output: &Output,
) -> Result<(), Failure> {
    // The end of the updates must not end the program, so make the stream endless.
    let mut updates = pin!(updates.chain(stream::pending()).fuse());
    let mut child = supervisor.start(args.command(&variables))?;

    loop {
        let new = match supervisor
            .wait(&mut child, updates.select_next_some())
            .await
        {
            Wake::End(request) => {
                return supervisor
                    .stop(&mut child, request, pending())
                    .await
                    .result();
            }
            Wake::Event(new) => new,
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

        // Restart the program. If it cannot start with the new variables, start it with the previous ones.
        output.note("the keys have changed: CMD restarts");
        supervisor.stop(&mut child, None, pending()).await;
        child = match supervisor.start(args.command(&new)) {
            // A signal has asked raftctl to end, so do not start the program again.
            Err(signal @ Failure::Silent(_)) => return Err(signal),
            Ok(child) => {
                variables = new;
                child
            }
            Err(failure) => {
                let failure = failure.in_full();
                output::warning(&format!("the last configuration stays in use: {failure}"));
                supervisor.start(args.command(&variables))?
            }
        };
    }
}
