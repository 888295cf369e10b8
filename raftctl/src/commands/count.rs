//! `raftctl count`.

use common::types::WatchTarget;

use super::{Invocation, get::staleness};
use crate::{
    args::{PastArgs, PrefixArgs, ReadArgs},
    mistakes::pattern,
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
    let consistency = args.read.consistency()?;
    let prefix = args.prefix.get();
    let mut client = invocation.connect().await?;
    // A stale read must work without a leader.
    if prefix.is_some() && !consistency.is_stale() {
        client = invocation.for_many_keys(&client).await?;
    }
    let space = client.namespace(&args.namespace);
    let mut count = space
        .count(prefix.cloned().unwrap_or_default())
        .consistency(consistency);
    if let Some(moment) = args.past.moment() {
        count = count.at(moment);
    }
    let reply = count.reply().await?;
    if let (0, Some(prefix)) = (reply.count, prefix) {
        let (prefix, state) = (
            WatchTarget::Prefix(prefix.clone()),
            (args.past.moment(), consistency),
        );
        pattern::check(&args.namespace, prefix, state, &client).await?;
    }
    let record = Record::new()
        .json("namespace", &args.namespace)
        .field("count", reply.count)
        .json("revision", Value::Id(reply.revision))
        .extend(staleness(reply.staleness));
    // A bare number, for `$(raftctl count ...)`.
    let output = &invocation.output;
    output.print_as(&record, || format!("{}\n", reply.count))
}
