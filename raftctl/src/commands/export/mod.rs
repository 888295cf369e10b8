//! `raftctl export`: writes a namespace at one revision as JSON lines, or as configuration.

mod config;
pub(crate) mod lines;
pub(super) mod select;

use std::path::{Path, PathBuf};

use bytes::Bytes;
use common::types::{Revision, WatchTarget};

use super::Invocation;
use crate::{
    cli::args::{PastArgs, bytes},
    output::{self, Failure, Output, Record, Value, text::counted},
    system::file::Destination,
};
use config::ConfigArgs;
use select::SelectArgs;

const DETAILS: &str = "\
Exports all keys in order, as they were at one revision. FILE appears when it is complete. If the \
leader changes, an export to a file restarts, and one to stdout fails. Plain output with FILE: \
KEYS, REVISION.

--revision and --at export a past state from the history. Keys whose TTL has passed since then are \
omitted, with a warning.

Without --format, the first line describes the export, and the last one is {\"end\":true,\"keys\":\"N\"}. Each line \
between them is a key: {\"key\":..,\"value\":..,\"ttl_ms\":..}. Bytes that are not UTF-8 are \
base64, in key_b64 and value_b64. Keys that do not expire have no ttl_ms. A Bloom filter has \
bloom_b64, and its blocks follow. A collection has its type and length, and its elements follow.

--format writes only names and values, and removes a prefix such as app/ from the names. env has \
lines of NAME='text' for a shell, with the variables of `raftctl exec`. json and yaml are flat \
maps of strings. dir is a folder with one file for each key; it must have no other files. A key \
that the format cannot hold is skipped with a warning.

--watch replaces FILE in one step after each set of changes, and then runs --exec. FILE stays as \
it is while the cluster is down.";

/// The arguments of `raftctl export`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    /// Namespace
    #[arg(value_name = "NS")]
    namespace: String,
    /// File to write, or folder for --format dir; by default, write to stdout
    file: Option<PathBuf>,
    /// The same as FILE
    #[arg(
        long = "file",
        value_name = "FILE",
        hide = true,
        conflicts_with = "file"
    )]
    file_option: Option<PathBuf>,
    /// Export only keys with this prefix
    #[arg(long, value_name = "P", allow_hyphen_values = true, value_parser = bytes())]
    prefix: Option<Bytes>,
    #[command(flatten)]
    past: PastArgs,
    #[command(flatten)]
    config: ConfigArgs,
}

impl Args {
    fn path(&self) -> Option<&Path> {
        self.file.as_deref().or(self.file_option.as_deref())
    }
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    if let Some(format) = args.config.format {
        return config::run(args, format, invocation).await;
    }
    if args.config.select != SelectArgs::default() {
        return Err(Failure::usage(
            "--keep-prefix, --allow and --strict need --format",
            "add --format env, json, yaml or dir",
        ));
    }
    let output = &invocation.output;
    let client = invocation.connect().await?;
    let mut file = Destination::open(args.path())?;
    let is_file = file.is_file();
    let bar = output.progress(None, "{spinner} exporting {human_pos} keys  {elapsed}");
    let export = lines::Export {
        client: &client,
        namespace: &args.namespace,
        targets: &[WatchTarget::Prefix(args.prefix.clone().unwrap_or_default())],
        moment: args.past.moment(),
        output,
        progress: &|keys| bar.set_position(keys),
    };
    let lines::Exported {
        keys,
        revision,
        expired,
    } = export.write(&mut file).await?;
    bar.finish_and_clear();
    if expired > 0 {
        let keys = counted(expired, "key");
        output::warning(&format!("the export omits {keys} whose TTL has passed"));
    }
    file.finish().await?;
    confirm(args, keys, revision, is_file, output)
}

/// Confirms an export. If its data went to stdout, nothing else may.
fn confirm(
    args: &Args,
    keys: u64,
    revision: Revision,
    is_file: bool,
    output: &Output,
) -> Result<(), Failure> {
    let text = format!("exported {}  revision {revision}", counted(keys, "key"));
    if !is_file {
        output.verbose(&text);
        return Ok(());
    }
    let record = Record::new()
        .json("namespace", &args.namespace)
        .field("keys", Value::Count(keys))
        .field("revision", Value::Id(revision));
    output.done_as(&record, text)
}
