//! `raftctl count`.

use bytes::Bytes;

use super::{Invocation, get::staleness};
use crate::{
    args::{PastArgs, ReadArgs, bytes},
    mistakes::typo,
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
    /// Count only keys with this prefix
    #[arg(value_parser = bytes())]
    prefix: Option<Bytes>,
    /// The same as PREFIX
    #[arg(long = "prefix", value_name = "PREFIX", hide = true, conflicts_with = "prefix", allow_hyphen_values = true, value_parser = bytes())]
    prefix_option: Option<Bytes>,
    #[command(flatten)]
    past: PastArgs,
    #[command(flatten)]
    read: ReadArgs,
}

impl Args {
    /// Returns the namespace and the prefix.
    pub(crate) fn keys(&self) -> Option<(&str, &[u8])> {
        let prefix = self.prefix.as_ref().or(self.prefix_option.as_ref());
        Some((&self.namespace, prefix?))
    }
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let consistency = args.read.consistency()?;
    let prefix = args.prefix.as_ref().or(args.prefix_option.as_ref());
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
        typo::note_pattern(&args.namespace, prefix, &invocation.output);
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
