//! `raftctl tui` opens the dashboard.

use std::{
    env,
    io::{self, IsTerminal},
    time::Duration,
};

use super::Invocation;
use crate::{
    cli::args::{INTERVALS, duration},
    output::Failure,
    tui::{self, Screen, Settings, Theme},
};

const DETAILS: &str = "\
Shows members, load, elections, the log, namespaces and keys as they change. Every change to the \
cluster shows its effect and asks for confirmation. Press `?` for all keys, `:` for commands and \
`q` to quit.

`:leases`, `:locks`, `:users`, `:tokens`, `:backups`, `:slow`, `:clients` and `:contexts` open more \
views.

It also opens without a cluster, and connects when a member replies. The terminal should have 120 \
columns and 35 lines; a smaller one shows less.

Examples:
  raftctl tui
  raftctl tui --read-only --screen browser
  raftctl -e n1:7420,n2:7420 tui --interval 1s";

#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    /// Disable everything that changes the cluster
    #[arg(long)]
    read_only: bool,
    /// Refresh interval, 100ms to 1m
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "250ms",
        value_parser = duration(INTERVALS)
    )]
    interval: Duration,
    /// First screen
    #[arg(long, value_enum, value_name = "NAME", default_value = "overview")]
    screen: Screen,
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    if !(io::stdin().is_terminal() && io::stdout().is_terminal()) {
        return Err(Failure::usage(
            "the dashboard needs a terminal",
            "`raftctl status --watch` works without one",
        ));
    }
    let style = invocation.output.style();
    let settings = Settings {
        cluster: invocation.cluster.clone(),
        endpoints: invocation.endpoints.clone(),
        read_only: args.read_only,
        interval: args.interval,
        theme: Theme::new(style.color, style.unicode, env::var_os("COLORTERM")),
    };
    tui::run(settings, args.screen, invocation.config()).await
}
