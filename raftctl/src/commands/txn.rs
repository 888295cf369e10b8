//! `raftctl txn`: runs a transaction, written as a JSON document.

use std::{
    io::{self, IsTerminal, Read},
    path::PathBuf,
    slice,
};

use bytes::Bytes;
use common::{
    Client, Error,
    json::{self, Transaction},
    protocol::{ReportedWrite, WayBack},
    types::{LeaseId, Lifetime, Operation, Txn, TxnReply, TxnResult, WatchTarget},
};

use super::{Invocation, notes, undo::offer::Written};
use crate::{
    mistakes::{
        grant::{self, Need},
        pattern::{self, CURRENT},
        typo,
    },
    output::{Exit, Failure, Record, Tone, Value, text::counted},
    system::input,
};

const DETAILS: &str = r#"A transaction is a JSON object. All of its changes are applied, or none:
  compare    conditions that must all hold; optional
  then       operations to run if they hold
  else       operations to run if they do not; optional
  namespace  default namespace of all conditions and operations

A condition names a key and one or more of:
  exists           true or false
  value            the stored value
  version          the number of writes since the key was created; 0 if missing
  revision         the revision that last wrote the key; 0 if missing
  create_revision  the revision that created the key; 0 if missing

Each is a value, or an object with eq, ne, lt, le, gt or ge: {"version": {"ge": 3}}. Values are compared as bytes, so "10" is less than "9".

An operation is one of:
  {"put": {"key": K, "value": V}}
      also "ttl": "30s", "lease": ID, "keep_ttl": true or "no_ttl": true,
      and "prev": true to return the previous value
  {"get": {"key": K}}
  {"delete": {"key": K}}
      also "prev": true
  {"delete_prefix": {"prefix": P}}

A put keeps the type of its key, unless the transaction deletes that key first.

Bytes that are not UTF-8 are base64, in key_b64, value_b64 and prefix_b64.

If the conditions do not hold and there is no "else", the exit code is 4.

Plain output: RAN (then, else or none), REVISION, then a line for each operation: OPERATION, NAMESPACE, KEY, RESULT, VALUE (read or previous), REVISION, VERSION."#;

/// The arguments of `raftctl txn`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    /// File with the transaction; by default, read stdin
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    if args.file.is_none() && (io::stdin().is_terminal() || !input::is_offered()) {
        return Err(Failure::usage(
            "the transaction is missing",
            "give it with --file or through a pipe; `raftctl txn --help` describes it",
        ));
    }
    let input = input::open(args.file.as_deref())?;
    let source = input.name.clone();
    let document = input.read("transaction").await?;
    let mut text = Vec::new();
    let decoded = common::text::decode(&document[..]).read_to_end(&mut text);
    decoded.map_err(|error| Failure::io(format!("cannot read {source}"), &error))?;
    let transaction = Transaction::parse(&text).map_err(|error| {
        let place = error
            .place
            .map(|(line, column)| format!(":{line}:{column}"));
        let message = format!("{source}{}: {error}", place.unwrap_or_default());
        Failure::usage(message, "`raftctl txn --help` describes the document")
    })?;
    let client = invocation.connect().await?;
    let txn = &transaction.txn;
    check_names(txn, &client).await?;

    let report = match client.write_reported(ReportedWrite::Txn(txn.clone())).await {
        Ok(report) => report,
        Err(error) => return Err(explain(error, txn, &client).await),
    };
    let reply = &report.reply;

    let ran = match (reply.succeeded, transaction.has_else) {
        (true, _) => "then",
        (false, true) => "else",
        (false, false) => "none",
    };
    let results = txn.ran(reply).map(result).collect::<Vec<_>>();
    let record = Record::new()
        .field("ran", ran)
        .field("revision", Value::Id(reply.revision))
        .field("results", results)
        .with_json(&json::TxnReply::new(txn, reply));
    if ran == "none" {
        let no = Tone::Warning.paint("NO", output.style().color);
        output.print_as(&record, || {
            format!("{no}  the conditions do not hold; nothing was changed\n")
        })?;
        return Exit::PRECONDITION.result();
    }

    for ran in txn.ran(reply) {
        if let (Operation::Put(put), TxnResult::Put(stored)) = ran
            && stored.namespace_created
        {
            typo::note_created(&put.namespace, output);
        }
    }
    output.done_as(&record, format!("{ran}  revision {}", reply.revision))?;
    output.flush()?;

    notes::print_losses(&report, invocation);
    for way_back in &report.ways_back {
        print_way_back(txn, reply, way_back, invocation);
    }
    Ok(())
}

/// Returns the namespace of an operation, and its keys or its prefix.
fn names(operation: &Operation) -> (&String, &[Bytes]) {
    match operation {
        Operation::Get(get) => (&get.namespace, slice::from_ref(&get.key)),
        Operation::Put(put) => (&put.namespace, slice::from_ref(&put.key)),
        Operation::Delete(delete) => (&delete.namespace, &delete.keys),
        Operation::DeletePrefix(delete) => (&delete.namespace, slice::from_ref(&delete.prefix)),
    }
}

/// Returns each name in the conditions and in both branches, with its namespace and its operation.
fn all_names(txn: &Txn) -> Vec<(&String, &Bytes, Option<&Operation>)> {
    let mut all = Vec::new();
    for comparison in &txn.compare {
        all.push((&comparison.namespace, &comparison.key, None));
    }
    for operation in txn.operations() {
        let (namespace, names) = names(operation);
        all.extend(names.iter().map(|name| (namespace, name, Some(operation))));
    }
    all
}

/// Refuses patterns and folders. A key that the transaction puts is literal, even if it does not exist yet.
async fn check_names(txn: &Txn, client: &Client) -> Result<(), Failure> {
    for (namespace, name, operation) in all_names(txn) {
        let puts_it = |other: &Operation| matches!(other, Operation::Put(put) if put.key == name && put.namespace == *namespace);
        let target = match operation {
            Some(Operation::DeletePrefix(_)) => WatchTarget::Prefix(name.clone()),
            _ if txn.operations().any(puts_it) => continue,
            _ => WatchTarget::Key(name.clone()),
        };
        pattern::check(namespace, target, CURRENT, client).await?;
    }
    Ok(())
}

/// Adds the advice for a transaction to an error.
async fn explain(error: Error, txn: &Txn, client: &Client) -> Failure {
    if matches!(error, Error::TypeMismatch { .. }) {
        let hint = "correct the value, or delete the key before the put to replace its type";
        return Failure::Api(error).with_other_hint(hint);
    }

    let advice = grant::explain(&error, &needs(txn), client).await;
    let advice = advice.or_else(|| grant::explain_foreign_lease(&error, &leases(txn)));
    advice.unwrap_or_else(|| error.into())
}

/// Returns the keys that grants must cover. The cluster checks both branches, whichever runs.
fn needs(txn: &Txn) -> Vec<Need<'_>> {
    let needs = all_names(txn).into_iter();
    Vec::from_iter(needs.map(|(namespace, name, operation)| match operation {
        None | Some(Operation::Get(_)) => Need::read(namespace, name),
        Some(_) => Need::write(namespace, name),
    }))
}

/// Returns the leases that either branch names.
fn leases(txn: &Txn) -> Vec<LeaseId> {
    let mut leases = Vec::new();
    for operation in txn.operations() {
        if let Operation::Put(put) = operation
            && let Lifetime::Lease(id) = put.lifetime
        {
            leases.push(id);
        }
    }
    leases
}

/// Prints how to revert all that a transaction has written in a namespace that has lost keys.
fn print_way_back(txn: &Txn, reply: &TxnReply, way_back: &WayBack, invocation: &Invocation) {
    let (mut named, mut deleted) = (Vec::new(), 0);
    for (operation, result) in txn.ran(reply) {
        let (namespace, keys) = names(operation);
        if matches!(operation, Operation::Get(_)) || *namespace != way_back.namespace {
            continue;
        }

        named.extend_from_slice(keys);
        if let TxnResult::Deleted(reply) = result {
            deleted += reply.deleted;
        }
    }

    let written = Written::of_keys(&way_back.namespace, &named, reply.revision);
    let is_obvious = deleted == 1;
    written.print_way_back(way_back, is_obvious, invocation);
}

fn result((operation, result): (&Operation, &TxnResult)) -> Record {
    let (namespace, keys) = names(operation);
    let name = match operation {
        Operation::Put(_) => "put",
        Operation::Get(_) => "get",
        Operation::Delete(_) => "delete",
        Operation::DeletePrefix(_) => "delete_prefix",
    };

    // `entry` is the entry that a get has read, or the previous one that a put or delete has returned.
    let (text, entry) = match result {
        TxnResult::Put(reply) => (
            format!("version {}", reply.version),
            reply.previous.as_ref(),
        ),
        TxnResult::Get(Some(entry)) => ("found".to_owned(), Some(entry)),
        TxnResult::Get(None) => ("not found".to_owned(), None),
        TxnResult::Deleted(reply) => (
            format!("deleted {}", counted(reply.deleted, "key")),
            reply.previous.first(),
        ),
    };

    Record::new()
        .field("operation", name)
        .field("namespace", namespace)
        .field("key", keys.first())
        .tone(Tone::Accent)
        .field("result", text)
        .field("value", entry.map(|entry| &entry.value))
        .last()
        .detail("revision", entry.map(|entry| Value::Id(entry.revision)))
        .detail("version", entry.map(|entry| entry.version))
}
