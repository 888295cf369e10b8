//! `raftctl del`.

use bytes::Bytes;
use common::{
    Client,
    types::{Delete, DeletePreview, DeleteReply},
};

use super::{
    Invocation,
    advisers::{Advisers, Outcome},
    get::previous,
    undo::loss::{self, Deleted},
};
use crate::{
    args::{ConditionArgs, bytes},
    mistakes::{
        folder::{self, Takes},
        grant::Need,
        typo,
    },
    operations::types::lookout::Change,
    output::{
        Failure, Format, Record, Value,
        text::{counted, quote},
    },
    waiting::large,
};

const DETAILS: &str = "\
Deletes all named keys or none. Missing keys are not an error. With a condition, every key must \
meet it. Only a missing key meets --if-revision 0, so that deletes nothing.

If the namespace keeps a history, the values stay there for a while. A delete of several keys or \
by prefix then prints the command that reverts it on stderr. `raftctl history purge` erases them.

A delete that cannot be undone says so before it runs, unless --quiet hides the warning.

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

    /// Returns the keys, or the prefix as a folder.
    fn named(&self) -> Vec<Bytes> {
        match &self.prefix {
            Some(prefix) => Vec::from_iter(Change::folder(prefix)),
            None => self.keys.clone(),
        }
    }

    /// Returns a key that may be a folder, if fewer keys were deleted than named.
    fn missed(&self, deleted: u64) -> Option<&Bytes> {
        let folder = self.keys.iter().find(|key| folder::is_named_like(key));
        let folder = folder.filter(|_| deleted < self.keys.len() as u64);
        folder.or(self.keys.first().filter(|_| deleted == 0))
    }
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let namespace = &args.namespace;
    let named = args.named();
    let mut advisers = Advisers::new(&client, invocation);
    advisers.look_out(namespace, &named).await;

    let (reply, preview) = match &args.prefix {
        Some(prefix) => delete_prefix(args, prefix, &client, invocation).await?,
        None => {
            let delete = Delete {
                condition: args.condition.condition(),
                previous: args.prev,
                ..Delete::new(namespace, args.keys.clone())
            };
            // A program expects a condition to fail, and then reads stderr as one error.
            let preview = match (delete.condition, invocation.output.format()) {
                (Some(_), Format::Json) => None,
                _ => loss::warn(namespace, Deleted::Keys(&args.keys), &client, invocation).await?,
            };
            (client.write(delete).await?, preview)
        }
    };

    // Explain a delete that has found less than the user may have meant.
    if let (0, Some(typed)) = (reply.deleted, args.prefix.as_ref().or(args.keys.first())) {
        typo::note_pattern(namespace, typed, &invocation.output);
    }
    if let Some(key) = args.missed(reply.deleted) {
        folder::note(namespace, key, Takes::Prefix, &client, &invocation.output).await;
    }
    let record = Record::new()
        .json("namespace", namespace)
        .field("deleted", Value::Count(reply.deleted))
        .field("revision", Value::Id(reply.revision))
        .extend(previous(namespace, &reply.previous, args.prev));

    // An undo is offered for a prefix or for several keys, unless a warning has said that none would work.
    let to_revert = match &args.prefix {
        _ if preview.as_ref().is_some_and(loss::is_total) => Vec::new(),
        Some(prefix) if reply.deleted > 0 => vec![prefix.clone()],
        None if reply.deleted > 1 => args.keys.clone(),
        _ => Vec::new(),
    };
    let outcome = Outcome {
        namespace,
        has_created_namespace: false,
        changes: Change::deletes(&named, reply.deleted),
        to_revert,
    };
    let confirm = || invocation.output.done(&record);
    advisers.conclude(reply.revision, &[outcome], confirm).await
}

async fn delete_prefix(
    args: &Args,
    prefix: &Bytes,
    client: &Client,
    invocation: &Invocation,
) -> Result<(DeleteReply, Option<DeletePreview>), Failure> {
    let (namespace, deleted) = (&args.namespace, Deleted::Prefix(prefix));
    let client = invocation.for_many_keys(client).await?;
    let preview = if invocation.prompt.assumes_yes() {
        loss::warn(namespace, deleted, &client, invocation).await?
    } else {
        let preview = loss::preview(namespace, deleted, &client, invocation).await?;
        if preview.keys == 0 {
            // Keys that appear from now on were not part of a question.
            let reply = DeleteReply {
                deleted: 0,
                revision: preview.revision,
                previous: Vec::new(),
            };
            return Ok((reply, None));
        }
        invocation
            .prompt
            .confirm(effect(namespace, prefix, &preview))
            .await?;
        Some(preview)
    };
    let change = large::Change {
        space: client.namespace(namespace),
        prefix,
        is_undo: false,
        keys: preview.as_ref().map(|it| it.keys),
    };
    let delete = change.space.delete_prefix(prefix.clone());
    Ok((change.run(delete, &invocation.output).await?, preview))
}

/// Returns the clause for the question.
fn effect(namespace: &str, prefix: &Bytes, preview: &DeletePreview) -> String {
    let which = match prefix.is_empty() {
        true => "all keys".to_owned(),
        false => format!("every key that begins with {}", quote(prefix)),
    };
    let remark = match loss::reason(preview) {
        Some(reason) if loss::is_total(preview) => format!(" ({reason}, so there is no undo)"),
        Some(reason) => format!(" ({reason}, so there is no undo for those)"),
        None => String::new(),
    };
    let keys = counted(preview.keys, "key");
    format!("this deletes {keys} ({which}) in namespace {namespace:?}{remark}")
}
