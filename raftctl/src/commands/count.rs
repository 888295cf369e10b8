//! `raftctl count`.

use common::types::{Count, WatchTarget};

use super::{Invocation, get::staleness};
use crate::{
    args::{PastArgs, PrefixArgs, ReadArgs},
    mistakes::pattern,
    operations::state,
    output::{Failure, Record, Value},
};

const DETAILS: &str = "Prints only the number, so a script can capture it.";

/// The arguments of `raftctl count`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    /// Namespace
    #[arg(value_name = "NS")]
    pub(crate) namespace: String,
    #[command(flatten)]
    prefix: PrefixArgs,
    #[command(flatten)]
    past: PastArgs,
    #[command(flatten)]
    read: ReadArgs,
}

impl Args {
    /// Returns the namespace and the prefix.
    pub(crate) fn keys(&self) -> Option<(&str, &[u8])> {
        Some((&self.namespace, self.prefix.get()?))
    }
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let (moment, consistency) = (args.past.moment(), args.read.consistency()?);
    let prefix = args.prefix.get().cloned().unwrap_or_default();
    let mut client = invocation.connect().await?;
    // A stale read must work without a leader.
    if !prefix.is_empty() && !consistency.is_stale() {
        client = invocation.for_many_keys(&client).await?;
    }

    let target = WatchTarget::Prefix(prefix.clone());
    pattern::check(&args.namespace, target, (moment, consistency), &client).await?;
    let namespace = args.namespace.clone();
    let reply = state::read(&client, Count { namespace, prefix }, moment, consistency).await?;

    let record = Record::new()
        .json("namespace", &args.namespace)
        .field("count", reply.count)
        .json("revision", Value::Id(reply.revision))
        .extend(staleness(reply.staleness));
    // A bare number, for `$(raftctl count ...)`.
    let output = &invocation.output;
    output.print_as(&record, || format!("{}\n", reply.count))
}
