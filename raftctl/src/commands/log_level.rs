//! `raftctl log-level`: changes what the members log, without a restart.

use std::time::Duration;

use common::{Client, types::SetLogLevelRequest};

use super::Invocation;
use crate::{
    args::parse_duration,
    output::{Failure, Record},
};

/// The arguments of `raftctl log-level`.
#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    /// error, warn, info, debug, or directives such as raftnoded::raft=debug [default: the level of
    /// the settings]
    #[arg(value_name = "LEVEL")]
    level: Option<String>,
    /// Return to the level of the settings after this time [default: when the member restarts]
    #[arg(long = "for", value_name = "DURATION", requires = "level", value_parser = parse_duration)]
    duration: Option<Duration>,
    /// Change only this member: a name, an id as id:2, or HOST:PORT. Can be repeated
    #[arg(long = "member", value_name = "MEMBER")]
    members: Vec<String>,
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let request = SetLogLevelRequest {
        level: args.level.clone(),
        duration: args.duration,
    };
    let set = async |client: &Client, route| {
        let reply = client.set_log_level_of(route, request.clone(), invocation.timeout);
        reply.await
    };
    let replies = invocation.ask(&args.members, set).await?;
    let level = args.level.as_deref().unwrap_or("as in the settings");
    let fields = |reply: Result<(), _>| Record::new().field("level", reply.ok().map(|()| level));
    invocation.print_replies(replies, fields)
}
