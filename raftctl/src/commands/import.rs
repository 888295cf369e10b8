//! `raftctl import`: writes keys from a file.
//!
//! A thread reads lines and combines them into batches. Each batch is one transaction, and is written
//! before the next one. So all lines before an error are stored, and none after it.

#[cfg(test)]
mod fuzz;
mod reader;

use std::{
    io::{self, BufReader, IsTerminal},
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use clap::ValueEnum;
use common::{
    Client, Error, ErrorCode, Rejection,
    types::{
        Comparison, Condition, Get, LoadFilter, Operation, Put, Revision, Target, Txn, TxnResult,
    },
};
use tokio::{
    sync::mpsc::{self, Receiver},
    task,
    time::timeout,
};

use super::{
    Session,
    input::{self, Input},
    typo,
};
use crate::{
    output::{
        Exit, Failure, Record, Value,
        text::{counted, grouped, quote},
    },
    signals::Signals,
};
use reader::{FilterPart, Item, Reader};

/// How long to retry while the cluster does not respond, unless the user sets a timeout.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// After this long without a reply, the user learns why nothing happens.
const SILENCE: Duration = Duration::from_secs(5);

const DETAILS: &str = "\
Reads the output of `raftctl export`, or lines of {\"key\":..,\"value\":..} from another source. \
Bytes that are not UTF-8 are base64, in key_b64 and value_b64; ttl_ms sets the TTL. Without it, \
keys of an export never expire, and other keys get the default TTL of the namespace.

Keys are written in order, in batches. If a line cannot be imported, the error names it and the \
last line that is stored. Nothing after an invalid line is imported.

If the cluster stops answering, raftctl retries for 5 minutes, or for --timeout. No batch is \
applied twice.

Plain output: IMPORTED, SKIPPED, REVISION.

Examples:
  raftctl import default default.jsonl
  gunzip -c users.jsonl.gz | raftctl import default
  raftctl import default default.jsonl --on-conflict skip";

/// The arguments of `raftctl import`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    /// Namespace; created if it does not exist
    #[arg(value_name = "NS")]
    namespace: String,
    /// File to read; by default, read stdin
    file: Option<PathBuf>,
    /// What to do if a key exists: skip, overwrite or fail
    #[arg(
        long,
        value_enum,
        value_name = "WHAT",
        default_value = "fail",
        hide_possible_values = true
    )]
    on_conflict: OnConflict,
    /// Maximum number of keys per transaction
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    batch: u32,
}

/// What to do if a key exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum OnConflict {
    Skip,
    Overwrite,
    Fail,
}

pub(crate) async fn run(args: &Args, session: &Session) -> Result<(), Failure> {
    let output = &session.output;
    let is_stdin = args.file.as_ref().is_none_or(|path| path == Path::new("-"));
    let Input { name, size, reader } = input::open(args.file.as_deref())?;
    if is_stdin && io::stdin().is_terminal() {
        return Err(Failure::usage(
            "there is nothing to import: stdin is a terminal",
            "name a file, or use a pipe: raftctl import NS FILE",
        ));
    }
    let client = session
        .connect_with(|config| {
            if !session.chosen {
                config.timeout = RETRY_TIMEOUT;
            }
        })
        .await?;
    let mut signals = Signals::listen()?;
    let bar = output.progress(
        size,
        match size {
            Some(_) => "importing {wide_bar} {bytes}/{total_bytes}",
            None => "{spinner} importing {bytes}  {elapsed}",
        },
    );
    let input = BufReader::with_capacity(256 * 1024, input::utf8(bar.wrap_read(reader)));
    let (sender, batches) = mpsc::channel(2);
    let mut reader = Reader::new(input, args.batch as usize);
    task::spawn_blocking(move || {
        loop {
            let batch = reader.batch();
            let is_last = batch.as_ref().map_or(true, Vec::is_empty);
            if sender.blocking_send(batch).is_err() || is_last {
                return;
            }
        }
    });
    let mut import = Import {
        client: &client,
        namespace: &args.namespace,
        on_conflict: args.on_conflict,
        imported: 0,
        skipped: 0,
        revision: None,
        line: 0,
        in_doubt: None,
        created_namespace: false,
        skipped_filter: None,
    };
    let ended = tokio::select! {
        ended = import.run(batches, || {
            bar.suspend(|| output.note("the cluster does not respond; the import retries until Ctrl-C"));
        }) => ended.map(|()| None),
        caught = signals.next() => Ok(Some(caught)),
    };
    bar.finish_and_clear();
    if import.created_namespace {
        typo::note_created(&args.namespace, &client, output).await;
    }
    let resume = match args.on_conflict {
        OnConflict::Overwrite => "run the same command again to import the rest",
        OnConflict::Skip | OnConflict::Fail => "import the rest with --on-conflict skip",
    };
    match ended {
        Ok(None) => {}
        Ok(Some(caught)) => {
            output.note(&format!("interrupted: {}; {resume}", import.stored()));
            return Err(caught.into());
        }
        Err(failure) => {
            let (exit, code) = match import.in_doubt {
                Some(_) => (Exit::TIMEOUT, ErrorCode::OutcomeUnknown.as_str()),
                None => (failure.exit(), failure.code()),
            };
            let message = format!("{name}, {failure}; {}", import.stored());
            return Err(
                Failure::new(exit, code, message).with_hint(match failure.hint() {
                    Some(hint) if import.in_doubt.is_none() => hint,
                    _ => resume.to_owned(),
                }),
            );
        }
    }
    let record = Record::new()
        .json("namespace", &args.namespace)
        .field("imported", Value::Count(import.imported))
        .field("skipped", Value::Count(import.skipped))
        .field("revision", import.revision.map(Value::Id));
    output.done(&record)
}

/// An import, and what it has done.
struct Import<'a> {
    client: &'a Client,
    namespace: &'a str,
    on_conflict: OnConflict,
    imported: u64,
    skipped: u64,
    revision: Option<Revision>,
    /// All lines up to this one are stored or skipped.
    line: u64,
    /// The first and last line of a batch that may be stored.
    in_doubt: Option<(u64, u64)>,
    created_namespace: bool,
    /// A Bloom filter whose blocks are skipped, too.
    skipped_filter: Option<Bytes>,
}

impl Import<'_> {
    /// Writes all batches. Calls `silent` if the cluster does not respond.
    async fn run(
        &mut self,
        mut batches: Receiver<Result<Vec<Item>, Failure>>,
        silent: impl Fn(),
    ) -> Result<(), Failure> {
        while let Some(batch) = batches.recv().await {
            let batch = batch?;
            if batch.is_empty() {
                return Ok(());
            }
            let write = self.write(batch);
            tokio::pin!(write);
            if let Ok(written) = timeout(SILENCE, &mut write).await {
                written?;
            } else {
                silent();
                write.await?;
            }
        }
        Ok(())
    }

    /// Writes a batch, in halves if it is too large.
    async fn write(&mut self, batch: Vec<Item>) -> Result<(), Failure> {
        let mut parts = vec![batch];
        while let Some(mut part) = parts.pop() {
            let (Some(first), Some(last)) = (part.first(), part.last()) else {
                continue;
            };
            let lines = (first.line, last.line);
            self.in_doubt = Some(lines);
            let written = self.write_part(&mut part).await;
            if !matches!(written, Err(Error::OutcomeUnknown { .. })) {
                self.in_doubt = None;
            }
            match written {
                Ok(None) => self.line = lines.1,
                Ok(Some(existing)) => {
                    let (line, key) = (existing.line, quote(&existing.key));
                    let message = format!("line {line}: key {key} exists");
                    return Err(Failure::new(Exit::PRECONDITION, "exists", message).with_hint(
                        "--on-conflict skip keeps existing keys, --on-conflict overwrite replaces them",
                    ));
                }
                Err(error) if error.code() == ErrorCode::TooLarge && part.len() > 1 => {
                    let second = part.split_off(part.len() / 2);
                    parts.extend([second, part]);
                }
                Err(error) => {
                    let failure = Failure::from(error);
                    let message = format!("{}: {failure}", named(lines));
                    let failure = Failure::new(failure.exit(), failure.code(), message)
                        .with_hint(failure.hint().unwrap_or_default());
                    return Err(failure);
                }
            }
        }
        Ok(())
    }

    /// Writes keys in one transaction. Returns a key that exists and must not, or removes those that
    /// are skipped.
    async fn write_part(&mut self, items: &mut Vec<Item>) -> Result<Option<Item>, Error> {
        let overwrite = self.on_conflict == OnConflict::Overwrite;
        let put = |item: &Item| Put {
            lifetime: item.lifetime,
            ..Put::new(self.namespace, item.key.clone(), item.value.clone())
        };
        if let [item] = &items[..]
            && let Some(part) = &item.filter
        {
            return self.write_filter(item, part).await;
        }
        while !items.is_empty() {
            let exists: Vec<bool> = if let [item] = &items[..] {
                // The largest value fits into a put, but not into a transaction.
                let condition = (!overwrite).then_some(Condition::Absent);
                let put = Put {
                    condition,
                    ..put(item)
                };
                match self.client.write(put).await {
                    Ok(reply) => {
                        self.created_namespace |= reply.namespace_created;
                        self.revision = Some(reply.revision);
                        self.imported += 1;
                        return Ok(None);
                    }
                    Err(Error::Rejected(Rejection::ConditionFailed { .. })) => vec![true],
                    Err(error) => return Err(error),
                }
            } else {
                let absent = |item: &Item| Comparison {
                    namespace: self.namespace.to_owned(),
                    key: item.key.clone(),
                    target: Target::Exists(false),
                };
                let get = |item: &Item| Operation::Get(Get::new(self.namespace, item.key.clone()));
                let compared = items.iter().filter(|_| !overwrite);
                let txn = Txn {
                    compare: compared.map(absent).collect(),
                    then: items.iter().map(|item| Operation::Put(put(item))).collect(),
                    // Tells which keys exist.
                    otherwise: items.iter().filter(|_| !overwrite).map(get).collect(),
                };
                let reply = self.client.write(txn).await?;
                if reply.succeeded {
                    let created = |result: &TxnResult| matches!(result, TxnResult::Put(reply) if reply.namespace_created);
                    self.created_namespace |= reply.results.iter().any(created);
                    self.revision = Some(reply.revision);
                    self.imported += items.len() as u64;
                    return Ok(None);
                }
                let found = |result: &TxnResult| matches!(result, TxnResult::Get(Some(_)));
                reply.results.iter().map(found).collect()
            };
            if self.on_conflict == OnConflict::Fail
                && let Some(first) = exists.iter().position(|exists| *exists)
            {
                return Ok(Some(items.swap_remove(first)));
            }
            self.skipped += exists.iter().filter(|exists| **exists).count() as u64;
            let mut exists = exists.into_iter();
            items.retain(|_| exists.next() != Some(true));
        }
        Ok(None)
    }

    /// Writes a part of a Bloom filter. A filter from the same export gets the bits that it lacks, so an
    /// import can continue. Returns the item if another key is in the way.
    async fn write_filter(
        &mut self,
        item: &Item,
        part: &FilterPart,
    ) -> Result<Option<Item>, Error> {
        let is_first = part.blocks.is_empty();
        if is_first {
            self.skipped_filter = None;
        } else if self.skipped_filter.as_ref() == Some(&item.key) {
            return Ok(None);
        }
        if is_first && self.on_conflict == OnConflict::Overwrite {
            let delete = self
                .client
                .namespace(self.namespace)
                .delete(item.key.clone());
            match delete.await {
                Ok(_) | Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => {}
                Err(error) => return Err(error),
            }
        }
        let fails = is_first && self.on_conflict == OnConflict::Fail;
        let load = LoadFilter {
            namespace: self.namespace.to_owned(),
            key: item.key.clone(),
            filter: Box::new(part.filter.clone()),
            blocks: part.blocks.clone(),
            lifetime: item.lifetime,
            condition: fails.then_some(Condition::Absent),
        };
        match self.client.write(load).await {
            Ok(reply) => {
                self.created_namespace |= reply.namespace_created;
                self.revision = Some(reply.revision);
                self.imported += u64::from(is_first);
                Ok(None)
            }
            Err(Error::Rejected(Rejection::ConditionFailed { .. })) => {
                if self.on_conflict != OnConflict::Skip {
                    return Ok(Some(item.clone()));
                }
                self.skipped += 1;
                self.skipped_filter = Some(item.key.clone());
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Describes what is stored: "12 keys are stored (up to line 12)".
    fn stored(&self) -> String {
        let mut text = format!("imported {}", counted(self.imported, "key"));
        if self.skipped > 0 {
            text.push_str(&format!(", skipped {}", grouped(self.skipped)));
        }
        if self.line > 0 {
            text.push_str(&format!(" (up to line {})", self.line));
        }
        if let Some(lines) = self.in_doubt {
            text.push_str(&format!("; {} may be stored", named(lines)));
        }
        text
    }
}

fn named((first, last): (u64, u64)) -> String {
    match first == last {
        true => format!("line {first}"),
        false => format!("lines {first} to {last}"),
    }
}
