//! `raftctl tui` opens the dashboard.

use std::{
    env,
    io::{self, IsTerminal},
    time::Duration,
};

use bytes::Bytes;
use clap::builder::PossibleValuesParser;

use super::Invocation;
use crate::{
    args::{INTERVALS, bytes, duration},
    output::{Failure, command, hint},
    tui::{self, Colors, Settings},
};

const DETAILS: &str = "\
Shows members, load, elections, the log, namespaces and keys as they change. Every change to the \
cluster shows its effect and asks for confirmation. Press `?` for all keys, `:` for commands and \
`q` to quit.

`:` also finds every view and namespace, such as `:locks` or `:default`.

It also opens without a cluster, and connects when a member replies. The terminal should have 120 \
columns and 35 lines; a smaller one shows less.";

#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    /// Namespace to open
    #[arg(value_name = "NS")]
    namespace: Option<String>,
    /// Show only keys with this prefix
    #[arg(value_parser = bytes())]
    prefix: Option<Bytes>,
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
    /// First screen or view [default: overview, or browser with NS]
    #[arg(
        long,
        value_name = "NAME",
        value_parser = PossibleValuesParser::new(tui::places().map(|place| place.command))
    )]
    screen: Option<String>,
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    if !(io::stdin().is_terminal() && io::stdout().is_terminal()) {
        return Err(Failure::usage(
            "the dashboard needs a terminal",
            hint![command("status --watch"), " works without one"],
        ));
    }
    let style = invocation.output.style();
    let settings = Settings {
        cluster: invocation.cluster.clone(),
        endpoints: invocation.endpoints.clone(),
        read_only: args.read_only,
        interval: args.interval,
        colors: Colors::new(style.color, env::var_os("COLORTERM")),
    };
    let prefix = args.prefix.as_deref().unwrap_or_default();
    let keys = args.namespace.as_deref().map(|name| (name, prefix));
    tui::run(settings, args.screen.as_deref(), keys, invocation.config()).await
}
