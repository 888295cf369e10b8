//! `raftctl del`.

use bytes::Bytes;
use common::{
    Client,
    protocol::{Outcome, ReportedWrite, WriteReport},
    types::{Delete, DeletePrefix, DeletePreview, DeleteReply, Irreversible},
};

use super::{Invocation, get::previous, undo::offer::Written};
use crate::{
    args::{ConditionArgs, bytes},
    mistakes::{folder, grant::Need},
    output::{
        Failure, Record, Value, command, hint,
        shell::{option, subcommand},
        text::{counted, quote},
    },
    waiting::large,
};

const DETAILS: &str = "\
Deletes all named keys or none. Missing keys are not an error. With a condition, every key must \
meet it. Only a missing key meets --if-revision 0, so that deletes nothing.

There are no wildcards. A delete that finds nothing fails if it has a *, or names a folder with keys.

If the namespace keeps a history, the values stay there for a while. A delete of several keys or \
by prefix then prints the command that reverts it on stderr. `raftctl history purge` erases them.

A delete that cannot be undone says so, unless --quiet hides the note.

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

    if reply.deleted == 0 {
        check_no_match(args, &client).await?;
    }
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

/// Fails if a delete has found nothing because it names a pattern or a folder. The keys that it means are still there.
async fn check_no_match(args: &Args, client: &Client) -> Result<(), Failure> {
    let namespace = &args.namespace;
    for typed in args.keys.iter().chain(&args.prefix) {
        let Some(star) = typed.iter().position(|byte| *byte == b'*') else {
            continue;
        };

        // A prefix selects more than a pattern that goes on after its star.
        let (verb, effect) = match star + 1 == typed.len() {
            true => ("del", " deletes keys by their prefix"),
            false => ("ls", " lists keys by their prefix"),
        };
        let prefix = option("prefix", &typed[..star]);
        let meant = command(subcommand(verb, &[namespace.as_bytes()], &prefix));
        let message = "* is not a wildcard; nothing was deleted";
        return Err(Failure::usage(message, hint![meant, effect]));
    }

    for key in args.keys.iter().filter(|key| folder::is_named_like(key)) {
        if let Some(hint) = folder::hint(namespace, key, folder::Takes::Prefix, client).await {
            return Err(Failure::usage(
                "a folder is no key; nothing was deleted",
                hint,
            ));
        }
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
