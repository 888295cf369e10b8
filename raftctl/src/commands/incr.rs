//! `raftctl incr`.

use common::types::Lifetime;

use super::Invocation;
use crate::{
    args::{KeyArgs, LifetimeArgs},
    mistakes::typo,
    output::{Failure, Value},
};

const DETAILS: &str = "\
The value is a decimal number of 64 bits, and a missing key counts as 0. An existing counter keeps \
its TTL, so --ttl limits how often something happens in a window of time.

The default output is a sentence, even in a pipe or with --quiet. A script takes the first field of -o plain.

Plain output: VALUE, REVISION, VERSION.";

/// The arguments of `raftctl incr`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = DETAILS,
    mut_arg("ttl", |ttl| ttl.help("Expire a new counter after this duration, such as 30s or 7d"))
)]
pub(crate) struct Args {
    #[command(flatten)]
    pub(crate) at: KeyArgs,
    /// Number to add; may be negative
    #[arg(default_value_t = 1, allow_negative_numbers = true)]
    by: i64,
    #[command(flatten)]
    pub(crate) lifetime: LifetimeArgs,
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let KeyArgs { namespace, key } = &args.at;
    let client = invocation.connect().await?;
    let lifetime = match args.lifetime.lifetime() {
        None => Lifetime::Keep,
        Some(Lifetime::Ttl(ttl)) => Lifetime::Initial(ttl),
        Some(lifetime) => lifetime,
    };
    let increment = client.namespace(namespace).increment(key.clone(), args.by);
    let reply = increment.lifetime(lifetime).await?;

    let output = &invocation.output;
    if reply.namespace_created {
        typo::note_created(namespace, output);
    }

    let record = args.at.record();
    let record = record
        .field("value", reply.value.to_string())
        .field("revision", Value::Id(reply.revision))
        .field("version", reply.version);
    // The value is data: --quiet does not hide it.
    output.print_as(&record, || format!("OK  {}\n", record.summary()))
}
