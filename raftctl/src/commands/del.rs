//! `raftctl del`.

use bytes::Bytes;
use common::{
    Client,
    protocol::{Outcome, ReportedWrite, WriteReport},
    types::{Delete, DeletePrefix, DeletePreview, DeleteReply, Irreversible, WatchTarget},
};

use super::{Invocation, get::previous, undo::offer::Written};
use crate::{
    args::{ConditionArgs, bytes},
    mistakes::{
        grant::Need,
        pattern::{self, CURRENT},
    },
    output::{
        Failure, Record, Value, hint,
        text::{counted, quote},
    },
    waiting::large,
};

const DETAILS: &str = "\
Deletes all named keys or none. Missing keys are not an error, and there are no wildcards. With a \
condition, every key must meet it.

If the namespace keeps a history, the values stay there until `raftctl history purge` erases them. \
A delete of several keys prints the command that reverts it, or says that there is none.

Plain output: DELETED, REVISION. With --prev, the deleted entries follow as in `raftctl ls`.";

/// The arguments of `raftctl del`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    /// Namespace
    #[arg(value_name = "NS")]
    pub(crate) namespace: String,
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

impl Args {
    /// Returns the keys or the prefix that grants must cover.
    pub(crate) fn needs(&self) -> Vec<Need<'_>> {
        let keys = self.keys.iter().chain(&self.prefix);
        keys.map(|key| Need::write(&self.namespace, key)).collect()
    }
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let (namespace, output) = (&args.namespace, &invocation.output);
    let client = invocation.connect().await?;

    let keys = args.keys.iter().cloned().map(WatchTarget::Key);
    for target in keys.chain(args.prefix.clone().map(WatchTarget::Prefix)) {
        // A prefix would select more than a pattern that goes on after its star.
        let mut inner = target.prefix().iter().rev().skip(1);
        let is_prefix = inner.all(|byte| *byte != b'*');
        let checked = pattern::check(namespace, target, CURRENT, &client).await;
        checked.map_err(|failure| match failure.hint().filter(|_| is_prefix) {
            Some(list) => failure.with_hint(hint![list, ", and --prefix deletes them"]),
            None => failure,
        })?;
    }

    let report = match &args.prefix {
        Some(prefix) => delete_prefix(namespace, prefix, &client, invocation).await?,
        None => {
            let delete = Delete {
                condition: args.condition.condition(),
                previous: args.prev,
                ..Delete::new(namespace, args.keys.clone())
            };
            client.write_reported(ReportedWrite::Delete(delete)).await?
        }
    };
    let reply = report.deleted()?;

    let record = Record::new()
        .json("namespace", namespace)
        .field("deleted", Value::Count(reply.deleted))
        .field("revision", Value::Id(reply.revision))
        .extend(previous(namespace, &reply.previous, args.prev));
    output.done(&record)?;
    output.flush()?;

    let named = [&args.keys[..], args.prefix.as_slice()].concat();
    let written = Written::of_keys(namespace, &named, reply.revision);
    let is_obvious = args.prefix.is_none() && reply.deleted == 1;
    match report.ways_back.first() {
        Some(way_back) => written.print_way_back(way_back, is_obvious, invocation),
        // A large delete has no way back in its reply if it has outlasted its request.
        None if reply.deleted > 1 => written.offer(None, invocation.program()).print(output),
        None => {}
    }
    Ok(())
}

async fn delete_prefix(
    namespace: &str,
    prefix: &Bytes,
    client: &Client,
    invocation: &Invocation,
) -> Result<WriteReport, Failure> {
    let mut client = client.clone();

    // Only a question needs the number of keys.
    let mut keys = None;
    if !invocation.prompt.assumes_yes() {
        let count = async |client: Client| {
            let space = client.namespace(namespace);
            space.preview_delete_prefix(prefix.clone()).await
        };
        let preview = invocation.scan(&client, "counting the keys", count).await?;

        // Without keys, send no delete. Those that appear from now on were not part of a question.
        if preview.keys == 0 {
            let nothing = DeleteReply {
                revision: preview.revision,
                ..DeleteReply::default()
            };
            return Ok(Outcome::Deleted(nothing).try_into()?);
        }
        invocation
            .prompt
            .confirm(effect(namespace, prefix, &preview))
            .await?;
        keys = Some(preview.keys);
        client = invocation.patient(&client);
    }

    let change = large::Change {
        space: client.namespace(namespace),
        prefix,
        is_undo: false,
        keys,
    };
    let delete = client.write_reported(ReportedWrite::DeletePrefix(DeletePrefix {
        namespace: namespace.to_owned(),
        prefix: prefix.clone(),
    }));
    Ok(change.run(delete, &invocation.output).await?)
}

/// Returns the clause for the question.
fn effect(namespace: &str, prefix: &Bytes, preview: &DeletePreview) -> String {
    let which = match prefix.is_empty() {
        true => "all keys".to_owned(),
        false => format!("every key that begins with {}", quote(prefix)),
    };
    let remark = match preview.irreversible {
        Some(Irreversible::NoHistory) => " (it keeps no history, so there is no undo)",
        Some(_) => " (memory or disk space is too low to keep the values, so there is no undo)",
        None if preview.not_kept > 0 => {
            " (the history cannot keep its collections or Bloom filters now, so there is no undo for those)"
        }
        None => "",
    };
    let keys = counted(preview.keys, "key");
    format!("this deletes {keys} ({which}) in namespace {namespace:?}{remark}")
}
