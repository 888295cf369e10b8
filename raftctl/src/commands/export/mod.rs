//! `raftctl export`: writes a namespace at one revision as JSON lines, or as configuration.

mod config;
pub(super) mod select;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use common::{
    Client, Error,
    types::{
        CloseView, Entry, List, Moment, OpenView, ReadBlocks, ReadElements, ReadQuery, Revision,
    },
};

use super::{Invocation, get};
use crate::{
    cli::args::{PastArgs, bytes},
    connection::large,
    formats::jsonl::Writer,
    output::{self, Exit, Failure, Output, Record, Value, text::counted},
    system::file::Destination,
};
use config::ConfigArgs;
use select::SelectArgs;

/// How often an export to a file is restarted.
const ATTEMPTS: u32 = 10;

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
it is while the cluster is down.

Examples:
  raftctl export default default.jsonl
  raftctl export default --prefix user/ | gzip > users.jsonl.gz
  raftctl export default before.jsonl --at 1h
  raftctl export default | raftctl -e other:7420 import default
  raftctl export config app.env --prefix app/ --format env
  raftctl export config conf.d --prefix nginx/ --format dir --watch \\
    --exec 'nginx -s reload'";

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
    let mut attempt = 1;
    let (keys, revision) = loop {
        let mut has_begun = false;
        match export(args, &client, &mut file, &mut has_begun, output).await {
            // A large change may have started just before the view was opened.
            Err(Failure::Api(Error::ViewNotFound)) if !has_begun && attempt < ATTEMPTS => {
                attempt += 1
            }
            Err(Failure::Api(Error::ViewNotFound)) if is_file && attempt < ATTEMPTS => {
                output.note("the leader has changed: the export restarts");
                attempt += 1;
                file.restart().await?;
            }
            Err(Failure::Api(error @ Error::ViewNotFound)) if !is_file => {
                let message =
                    "the export is incomplete: the leader changed, or the reader was too slow";
                let hint = "an export to a file restarts on its own: raftctl export NS FILE";
                return Err(
                    Failure::new(Exit::ERROR, error.code().as_str(), message).with_hint(hint)
                );
            }
            exported => break exported?,
        }
    };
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

/// Writes all lines. Returns the number of keys and their revision.
async fn export(
    args: &Args,
    client: &Client,
    file: &mut Destination,
    has_begun: &mut bool,
    output: &Output,
) -> Result<(u64, Revision), Failure> {
    let moment = args.past.moment();
    let prefix = args.prefix.clone().unwrap_or_default();
    large::unlocked(&client.namespace(&args.namespace), &prefix, output).await?;
    // A past state does not change, so it needs no view.
    let opened = match moment {
        Some(_) => None,
        None => Some(client.read(OpenView, Default::default()).await?),
    };
    let view = opened.as_ref().map(|opened| opened.view);
    let mut list = List {
        namespace: args.namespace.clone(),
        prefix: prefix.clone(),
        view,
        ..List::default()
    };
    let bar = output.progress(None, "{spinner} exporting {human_pos} keys  {elapsed}");
    let mut page = read(client, list.clone(), moment, output).await?;
    *has_begun = true;
    let revision = opened.map_or(page.revision, |opened| opened.revision);
    let moment = moment.and(Some(Moment::Revision(revision)));
    let mut writer = Writer::new(&args.namespace, &prefix, revision)?;
    let mut expired = 0;
    loop {
        for entry in &page.entries {
            // An import would replace the current value with one that expires at once.
            if moment.is_some() && entry.ttl == Some(Duration::ZERO) {
                expired += 1;
                continue;
            }
            if entry.collection().is_some() {
                let mut elements = ReadElements::new(&args.namespace, entry.key.clone());
                elements.view = view;
                let written =
                    write_collection(client, entry, elements, moment, file, &mut writer, output);
                expired += u64::from(!written.await?);
                continue;
            }
            writer.entry(entry)?;
            if entry.bloom.is_some() {
                let blocks = ReadBlocks {
                    namespace: args.namespace.clone(),
                    key: entry.key.clone(),
                    after: None,
                    view,
                };
                write_blocks(client, blocks, moment, file, &mut writer, output).await?;
            }
        }
        let Some(next) = page.next else { break };
        list.page = Some(next);
        // The next page is read while this one is written.
        let next = read(client, list.clone(), moment, output);
        let (written, next) = tokio::join!(file.write(writer.take()), next);
        written?;
        page = next?;
        bar.set_position(writer.keys());
    }
    let keys = writer.keys();
    file.write(writer.finish()?).await?;
    bar.finish_and_clear();
    if expired > 0 {
        let keys = counted(expired, "key");
        output::warning(&format!("the export omits {keys} whose TTL has passed"));
    }
    if let Some(view) = view {
        // The leader also closes a view that nobody uses.
        let _ = client.read(CloseView { view }, Default::default()).await;
    }
    Ok((keys, revision))
}

/// Reads a page. A past state has no view, so a large change may lock it at any time.
async fn read<Q: ReadQuery + Clone>(
    client: &Client,
    query: Q,
    moment: Option<Moment>,
    output: &Output,
) -> Result<Q::Reply, Error> {
    large::outlast(output, async || {
        get::read(client, query.clone(), moment, Default::default()).await
    })
    .await
}

/// Writes a collection with its elements, and the lines before it. Returns false if it has expired.
async fn write_collection(
    client: &Client,
    entry: &Entry,
    mut read: ReadElements,
    moment: Option<Moment>,
    file: &mut Destination,
    writer: &mut Writer,
    output: &Output,
) -> Result<bool, Failure> {
    loop {
        let request = async || {
            client
                .elements(read.clone(), moment, Default::default())
                .await
        };
        let page = large::outlast(output, request).await?;
        if page.entry.is_none() {
            return Ok(false);
        }
        if read.page.is_none() {
            writer.collection(entry, page.last_id)?;
        }
        for element in &page.elements {
            writer.element(element)?;
        }
        file.write(writer.take()).await?;
        read.page = page.next;
        if read.page.is_none() {
            return Ok(true);
        }
    }
}

/// Writes the blocks of a Bloom filter, and the lines before them.
async fn write_blocks(
    client: &Client,
    mut blocks: ReadBlocks,
    moment: Option<Moment>,
    file: &mut Destination,
    writer: &mut Writer,
    output: &Output,
) -> Result<(), Failure> {
    loop {
        let page = read(client, blocks.clone(), moment, output).await?;
        let Some(last) = page.last() else {
            return Ok(());
        };
        blocks.after = Some((last.layer, last.block));
        for block in &page {
            writer.block(block)?;
        }
        file.write(writer.take()).await?;
    }
}
