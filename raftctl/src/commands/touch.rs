//! `raftctl touch`.

use super::Invocation;
use crate::{
    args::{KeyArgs, LifetimeArgs},
    mistakes::folder,
    output::{Failure, Value},
};

const DETAILS: &str = "\
Changes neither the value nor the version or revision of the key. If the key does not exist, the \
exit code is 3. Plain output: REVISION.";

/// The arguments of `raftctl touch`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = DETAILS,
    group = clap::ArgGroup::new("choice").required(true).args(["ttl", "lease", "no_ttl"])
)]
pub(crate) struct Args {
    #[command(flatten)]
    pub(crate) at: KeyArgs,
    #[command(flatten)]
    pub(crate) lifetime: LifetimeArgs,
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let KeyArgs { namespace, key } = &args.at;
    let client = invocation.connect().await?;
    let space = client.namespace(namespace);
    let lifetime = args.lifetime.lifetime().unwrap_or_default();
    let reply = space.touch(key.clone(), lifetime).await?;
    if !reply.found {
        return Err(folder::not_found(namespace, key, &client).await);
    }
    let record = args.at.record();
    let output = &invocation.output;
    output.done(&record.field("revision", Value::Id(reply.revision)))
}
