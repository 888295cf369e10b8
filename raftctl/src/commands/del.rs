//! `raftctl del`.

use bytes::Bytes;
use common::{
    Client, Error,
    types::{Delete, DeleteReply},
};

use super::{Invocation, get::previous, undo::offer};
use crate::{
    cli::args::{ConditionArgs, bytes},
    output::{
        Failure, Record, Value,
        text::{counted, quote},
    },
};

const DETAILS: &str = "\
Deletes all named keys or none. Missing keys are not an error. With a condition, every key must \
exist and meet it.

If the namespace keeps a history, the values stay there for a while. A delete of several keys or \
by prefix then prints the command that reverts it on stderr. `raftctl history purge` erases them.

Plain output: DELETED, REVISION. With --prev, the deleted entries follow as in `raftctl ls`.

Examples:
  raftctl del default greeting
  raftctl del default a b c
  raftctl del default greeting --if-version 3 --prev
  raftctl del default --prefix sessions/";

/// The arguments of `raftctl del`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    /// Namespace
    #[arg(value_name = "NS")]
    namespace: String,
    /// Keys
    #[arg(value_name = "KEY", required_unless_present = "prefix", value_parser = bytes())]
    keys: Vec<Bytes>,
    /// Delete all keys with this prefix, after confirmation
    #[arg(long, conflicts_with_all = ["keys", "condition", "prev"], allow_hyphen_values = true, value_parser = bytes())]
    prefix: Option<Bytes>,
    #[command(flatten)]
    condition: ConditionArgs,
    /// Print the deleted entries
    #[arg(long)]
    prev: bool,
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let mut client = invocation.connect().await?;
    let namespace = &args.namespace;
    let reply = match &args.prefix {
        Some(prefix) => {
            client = invocation.for_many_keys(&client).await?;
            delete_prefix(args, prefix, &client, invocation).await?
        }
        None => {
            let delete = Delete {
                condition: args.condition.condition(),
                previous: args.prev,
                ..Delete::new(namespace, args.keys.clone())
            };
            client.write(delete).await?
        }
    };
    let record = Record::new()
        .json("namespace", namespace)
        .field("deleted", Value::Count(reply.deleted))
        .field("revision", Value::Id(reply.revision))
        .extend(previous(namespace, &reply.previous, args.prev));
    invocation.output.done(&record)?;
    let keys = match &args.prefix {
        Some(prefix) if reply.deleted > 0 => std::slice::from_ref(prefix),
        None if reply.deleted > 1 => &args.keys[..],
        _ => return Ok(()),
    };
    invocation.output.flush()?;
    offer::revert_keys(namespace, keys, reply.revision, &client, invocation).await;
    Ok(())
}

async fn delete_prefix(
    args: &Args,
    prefix: &Bytes,
    client: &Client,
    invocation: &Invocation,
) -> Result<DeleteReply, Failure> {
    let space = client.namespace(&args.namespace);
    if !invocation.prompt.assumes_yes() {
        let found = space.count(prefix.clone()).reply().await?;
        if found.count == 0 {
            // Keys that appear from now on were not part of a question.
            return Ok(DeleteReply {
                deleted: 0,
                revision: found.revision,
                previous: Vec::new(),
            });
        }
        let which = match prefix.is_empty() {
            true => "all keys".to_owned(),
            false => format!("every key that begins with {}", quote(prefix)),
        };
        let (keys, namespace) = (counted(found.count, "key"), &args.namespace);
        // Describing the history would need rights beyond the prefix.
        let latest = space
            .history(prefix.clone())
            .revision(found.revision)
            .limit(1);
        let remark = match latest.await {
            Err(Error::NoHistory { .. } | Error::UpgradeRequired { .. }) => {
                " (it keeps no history, so there is no undo)"
            }
            _ => "",
        };
        let effect = format!("this deletes {keys} ({which}) in namespace {namespace:?}{remark}");
        invocation.prompt.confirm(effect).await?;
    }
    Ok(space.delete_prefix(prefix.clone()).await?)
}
