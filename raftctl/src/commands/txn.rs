//! `raftctl txn`: runs a transaction, written as a JSON document.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, IsTerminal, Read},
    path::PathBuf,
};

use bytes::Bytes;
use common::{
    Client,
    json::{self, Transaction},
    protocol::TypedPut,
    types::{LeaseId, Lifetime, Operation, Txn, TxnReply, TxnResult},
};

use super::{
    Invocation,
    advisers::{Advisers, Outcome},
    undo::loss::{self, Deleted},
};
use crate::{
    mistakes::grant::{self, Need},
    operations::types::lookout::Change,
    output::{Exit, Failure, Record, Tone, Value, text::counted},
    system::input,
};

/// The number of namespaces in which changes of types and shapes get a note.
const CHECKED_NAMESPACES: usize = 4;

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

Each is a value, or an object with eq, ne, lt, le, gt or ge: {"version": {"ge": 3}}.

An operation is one of:
  {"put": {"key": K, "value": V}}
      also "ttl": "30s", "lease": ID, "keep_ttl": true or "no_ttl": true,
      and "prev": true to return the previous value
  {"get": {"key": K}}
  {"delete": {"key": K}}
      also "prev": true
  {"delete_prefix": {"prefix": P}}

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

    let mut advisers = Advisers::new(&client, invocation);
    for (namespace, keys) in written(txn).into_iter().take(CHECKED_NAMESPACES) {
        advisers.look_out(namespace, &keys).await;
    }
    warn_of_losses(txn, &client, invocation).await?;
    let reply = match client.write(txn.clone()).await {
        Ok(reply) => reply,
        Err(error) => {
            let advice = grant::explain(&error, &needs(txn), &client).await;
            let advice = advice.or_else(|| grant::explain_foreign_lease(&error, &leases(txn)));
            return Err(advice.unwrap_or_else(|| error.into()));
        }
    };

    let ran = match (reply.succeeded, transaction.has_else) {
        (true, _) => "then",
        (false, true) => "else",
        (false, false) => "none",
    };
    let results = txn.ran(&reply).map(result).collect::<Vec<_>>();
    let record = Record::new()
        .field("ran", ran)
        .field("revision", Value::Id(reply.revision))
        .field("results", results)
        .with_json(&json::TxnReply::new(txn, &reply));
    if ran != "none" {
        let confirm = || output.done_as(&record, format!("{ran}  revision {}", reply.revision));
        let outcomes = outcomes(txn, &reply);
        return advisers.conclude(reply.revision, &outcomes, confirm).await;
    }
    let no = Tone::Warning.paint("NO", output.style().color);
    output.print_as(&record, || {
        format!("{no}  the conditions do not hold; nothing was changed\n")
    })?;
    Exit::PRECONDITION.result()
}

/// Returns the keys that grants must cover. The cluster checks both branches, whichever runs.
fn needs(txn: &Txn) -> Vec<Need<'_>> {
    let mut needs = Vec::new();
    for comparison in &txn.compare {
        needs.push(Need::read(&comparison.namespace, &comparison.key));
    }

    for operation in txn.operations() {
        match operation {
            Operation::Get(get) => needs.push(Need::read(&get.namespace, &get.key)),
            Operation::Put(put) => needs.push(Need::write(&put.namespace, &put.key)),
            Operation::Delete(delete) => {
                let keys = delete.keys.iter();
                needs.extend(keys.map(|key| Need::write(&delete.namespace, key)));
            }
            Operation::DeletePrefix(delete) => {
                needs.push(Need::write(&delete.namespace, &delete.prefix));
            }
        }
    }
    needs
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

/// Returns the keys that either branch writes in each namespace.
fn written(txn: &Txn) -> BTreeMap<&str, Vec<Bytes>> {
    let mut written = BTreeMap::<&str, Vec<Bytes>>::new();
    for operation in txn.operations() {
        let (namespace, keys) = match operation {
            Operation::Get(_) => continue,
            Operation::Put(put) => (&put.namespace, vec![put.key.clone()]),
            Operation::Delete(delete) => (&delete.namespace, delete.keys.clone()),
            Operation::DeletePrefix(delete) => (
                &delete.namespace,
                Vec::from_iter(Change::folder(&delete.prefix)),
            ),
        };
        written.entry(namespace).or_default().extend(keys);
    }
    written
}

/// Returns what a transaction has done in a namespace.
fn changes(txn: &Txn, reply: &TxnReply, namespace: &str) -> Vec<Change> {
    let changes = txn.ran(reply).flat_map(|ran| match ran {
        (Operation::Put(put), TxnResult::Put(reply)) if put.namespace == namespace => {
            let (put, value_type) = (put.clone(), None);
            vec![Change::put(TypedPut { put, value_type }, reply.version)]
        }
        (Operation::Delete(it), TxnResult::Deleted(reply)) if it.namespace == namespace => {
            Change::deletes(&it.keys, reply.deleted)
        }
        (Operation::DeletePrefix(it), TxnResult::Deleted(reply)) if it.namespace == namespace => {
            Change::deletes(Change::folder(&it.prefix).as_slice(), reply.deleted)
        }
        _ => Vec::new(),
    });
    changes.collect()
}

/// Warns of the deletes in either branch that cannot be undone.
async fn warn_of_losses(
    txn: &Txn,
    client: &Client,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let (mut named, mut prefixes) = (BTreeMap::<&str, BTreeSet<Bytes>>::new(), BTreeSet::new());
    for operation in txn.operations() {
        match operation {
            Operation::Delete(delete) => named
                .entry(&delete.namespace)
                .or_default()
                .extend(delete.keys.clone()),
            Operation::DeletePrefix(delete) => {
                prefixes.insert((&delete.namespace, &delete.prefix));
            }
            Operation::Get(_) | Operation::Put(_) => {}
        }
    }
    for (namespace, keys) in named {
        let keys = Vec::from_iter(keys);
        loss::warn(namespace, Deleted::Keys(&keys), client, invocation).await?;
    }
    for (namespace, prefix) in prefixes {
        loss::warn(namespace, Deleted::Prefix(prefix), client, invocation).await?;
    }
    Ok(())
}

/// Returns what a transaction has done in each namespace. An undo is offered for those that lost several keys.
fn outcomes<'a>(txn: &'a Txn, reply: &'a TxnReply) -> Vec<Outcome<'a>> {
    let mut written: BTreeMap<&str, (u64, Outcome<'a>)> = BTreeMap::new();
    for (operation, result) in txn.ran(reply) {
        let (namespace, keys) = match operation {
            Operation::Get(_) => continue,
            Operation::Put(put) => (&put.namespace, vec![put.key.clone()]),
            Operation::Delete(delete) => (&delete.namespace, delete.keys.clone()),
            Operation::DeletePrefix(delete) => (&delete.namespace, vec![delete.prefix.clone()]),
        };

        let (deleted, outcome) = written.entry(namespace).or_default();
        outcome.to_revert.extend(keys);
        match result {
            TxnResult::Deleted(reply) => *deleted += reply.deleted,
            TxnResult::Put(reply) => outcome.has_created_namespace |= reply.namespace_created,
            TxnResult::Get(_) => {}
        }
    }

    let mut outcomes = Vec::new();
    for (namespace, (deleted, mut outcome)) in written {
        outcome.namespace = namespace;
        outcome.changes = changes(txn, reply, namespace);
        if deleted <= 1 {
            outcome.to_revert.clear();
        }
        outcomes.push(outcome);
    }
    outcomes
}

fn result((operation, result): (&Operation, &TxnResult)) -> Record {
    let none = Bytes::new();
    let (name, namespace, key) = match operation {
        Operation::Put(put) => ("put", &put.namespace, &put.key),
        Operation::Get(get) => ("get", &get.namespace, &get.key),
        Operation::Delete(delete) => (
            "delete",
            &delete.namespace,
            delete.keys.first().unwrap_or(&none),
        ),
        Operation::DeletePrefix(delete) => ("delete_prefix", &delete.namespace, &delete.prefix),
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
        .field("key", key)
        .tone(Tone::Accent)
        .field("result", text)
        .field("value", entry.map(|entry| &entry.value))
        .last()
        .detail("revision", entry.map(|entry| Value::Id(entry.revision)))
        .detail("version", entry.map(|entry| entry.version))
}
