//! `raftctl import`: writes keys from a file, a folder or Redis.

mod check;
mod place;
mod preview;
mod source;
mod write;

use std::{path::PathBuf, time::Duration};

use clap::ValueEnum;
use common::{
    Client, Error, ErrorCode,
    types::{Consistency, DescribeNamespace, Revision},
};

use self::{source::Source, write::Import};
use super::Invocation;
use crate::{
    cluster,
    connection::typo,
    formats::read::Format,
    output::{Exit, Failure, Record, Value},
    system::signals::Signals,
};

/// How long to retry while the cluster does not respond, unless the user sets a timeout.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5 * 60);

const DETAILS: &str = "\
Reads the output of `raftctl export`, .env, Java properties, INI, JSON, YAML, TOML, CSV, TSV, the \
exports of etcd and Consul, a folder of files, or a running Redis. The format is detected. If two \
formats would read the text differently, --format must choose. Nested names are joined \
with /, and values stay as typed. For etcd, pipe in `etcdctl get --prefix / -w json`.

JSON lines, JSON arrays and tables have the fields key and value, and optionally ttl (30s) or \
ttl_ms. In JSON, key_b64 and value_b64 hold any bytes. Without a TTL, keys of an export or of \
Redis never expire, and other keys get the default TTL of the namespace. An etcd namespace gets \
no keys that have a TTL or a lease.

A file or a folder is checked before the first write, so a refused one stores nothing. JSON and \
tables from a pipe are written as they arrive. Then an error names the last line that is stored.

If the cluster stops answering, raftctl retries for 5 minutes, or for --timeout. No batch is \
applied twice.

The command that reverts the import is printed on stderr, also after an error.

Plain output: IMPORTED, SKIPPED, REVISION. With --dry-run: ACTION, KEY, VALUE, TTL_MS.";

/// The arguments of `raftctl import`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    /// Namespace; created if it does not exist
    #[arg(value_name = "NS")]
    namespace: String,
    /// File, folder or redis:// URL; by default, read stdin
    source: Option<PathBuf>,
    /// Format of the source: jsonl, json, env, docker, systemd, properties, ini, ini-python, ini-php, ini-mysql, yaml, toml, csv, tsv, etcd, consul or dir
    #[arg(long, value_enum, ignore_case = true, hide_possible_values = true)]
    format: Option<Format>,
    /// Documents of a YAML or properties file, from 1 and in order; a later one overrides an earlier one
    #[arg(long, value_name = "N,...", value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..))]
    document: Vec<u32>,
    /// Show what would be added, changed or refused, and write nothing
    #[arg(long)]
    dry_run: bool,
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

/// Returns the revision that created a namespace, if it is for etcd clients.
async fn etcd_since(namespace: &str, client: &Client) -> Result<Option<Revision>, Error> {
    let mut consistency = Consistency::Linearizable;
    let tenants = match client.etcd_tenants(consistency).await {
        // The import itself waits for a leader.
        Err(error) if error.is_retryable() => {
            consistency = Consistency::Stale { max_age: None };
            client.etcd_tenants(consistency).await?
        }
        tenants => tenants?,
    };
    let Some(name) = tenants.namespaces.into_iter().find(|it| it == namespace) else {
        return Ok(None);
    };
    let info = client.read(DescribeNamespace { name }, consistency).await?;
    Ok(Some(info.create_revision))
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let source = Source::open(args)?;
    let name = source.name();
    let client = invocation
        .connect_with(|config| {
            if !invocation.chosen && !args.dry_run {
                config.timeout = RETRY_TIMEOUT;
            }
        })
        .await?;
    let etcd = etcd_since(&args.namespace, &client.with_timeout(invocation.timeout)).await?;
    let mut reader = source.start(args, etcd, output);
    if args.dry_run {
        let shown = preview::run(&mut reader, &client, args, output).await;
        reader.bar.finish_and_clear();
        return shown.map_err(|failure| match failure {
            Failure::Other { .. } => {
                let message = format!("{name}, {failure}");
                failure.with_message(message)
            }
            other => other,
        });
    }
    let evictions = client
        .with_timeout(invocation.timeout)
        .count_evictions(&args.namespace)
        .await;
    let mut signals = Signals::listen()?;
    let mut import = Import::new(&client, args, reader.unit);
    let ended = tokio::select! {
        ended = import.run(&mut reader, args, output) => ended.map(|()| None),
        caught = signals.next() => Ok(Some(caught)),
    };
    reader.bar.finish_and_clear();
    if import.created_namespace {
        typo::note_created(&args.namespace, &client, output).await;
    }
    let resume = match args.on_conflict {
        OnConflict::Overwrite => "run the same command again to import the rest",
        OnConflict::Skip | OnConflict::Fail => "import the rest with --on-conflict skip",
    };
    // The cluster may be down, and the user must not wait for it again.
    let impatient = client.with_timeout(invocation.timeout);
    // After an error, even a quiet import says how to revert its part.
    let is_wanted = !output.is_quiet() || ended.is_err();
    let offer = async {
        let written = import.written().filter(|_| is_wanted)?;
        tokio::select! {
            offer = written.offer(&impatient, invocation) => offer,
            _ = signals.next() => None,
        }
    };
    match ended {
        Ok(None) => {}
        Ok(Some(caught)) => {
            output.note(&format!("interrupted: {}; {resume}", import.stored()));
            if let Some(offer) = offer.await {
                offer.print(output);
            }
            return Err(caught.into());
        }
        Err(failure) => {
            let (exit, code) = match import.in_doubt {
                Some(_) => (Exit::TIMEOUT, ErrorCode::OutcomeUnknown.as_str()),
                None => (failure.exit(), failure.code()),
            };
            let cause = match import.has_written() {
                true => failure.cause(),
                false => failure.to_string(),
            };
            let message = format!("{name}, {cause}; {}", import.stored());
            let mut hint = match failure.hint() {
                Some(hint) if code == "invalid_input" && import.imported > 0 => {
                    format!("{hint}, then {resume}")
                }
                Some(hint) if import.in_doubt.is_none() => hint,
                _ if !import.has_written() => String::new(),
                _ => resume.to_owned(),
            };
            if let Some(offer) = offer.await {
                hint = format!("{hint}\n{}", offer.text());
            }
            return Err(Failure::new(exit, code, message).with_hint(hint.trim_start()));
        }
    }
    let record = Record::new()
        .json("namespace", &args.namespace)
        .field("imported", Value::Count(import.imported))
        .field("skipped", Value::Count(import.skipped))
        .field("revision", import.revision.map(Value::Id));
    output.done(&record)?;
    output.flush()?;
    if let Some(count) = evictions.count().await {
        output.shortfall(&cluster::evictions(&args.namespace, count));
    }
    if let Some(offer) = offer.await {
        offer.print(output);
    }
    Ok(())
}
