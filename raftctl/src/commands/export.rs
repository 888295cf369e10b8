//! `raftctl export`: writes a namespace at one revision as JSON lines.
//!
//! ```text
//! {"raftnode_export":1,"namespace":"default","prefix":"user/","revision":"1204"}
//! {"key":"user/1042","value":"{\"uid\":1042}"}
//! {"key_b64":"dXNlci//","value_b64":"gA==","ttl_ms":59000}
//! {"key":"seen","bloom_b64":"..."}
//! {"layer":0,"block":7,"bits_b64":"..."}
//! {"end":true,"keys":"3"}
//! ```
//!
//! The line of a Bloom filter has its shape. Its blocks follow.
//!
//! The first line describes the export, and the last one shows that it is complete.

use std::{path::PathBuf, time::Duration};

use bytes::Bytes;
use common::{
    Client, Error,
    types::{BloomBlock, CloseView, Entry, List, OpenView, ReadBlocks, Revision},
};
use serde_json::json;

use super::{Session, args::bytes, file::Destination};
use crate::output::{
    Exit, Failure, Output, Record, Value,
    text::{base64, counted},
};

/// The version of the format. It changes if an older program would misread a newer file.
pub(super) const VERSION: u64 = 1;

/// How often an export to a file is restarted.
const ATTEMPTS: u32 = 10;

const DETAILS: &str = "\
Exports all keys in order, as they were at one revision. FILE appears when it is complete. If the \
leader changes, an export to a file restarts, and one to stdout fails. Plain output with FILE: \
KEYS, REVISION.

The first line describes the export, and the last one is {\"end\":true,\"keys\":\"N\"}. Each line \
between them is a key: {\"key\":..,\"value\":..,\"ttl_ms\":..}. Bytes that are not UTF-8 are \
base64, in key_b64 and value_b64. Keys that do not expire have no ttl_ms. A Bloom filter has \
bloom_b64, and its blocks follow.

Examples:
  raftctl export default default.jsonl
  raftctl export default --prefix user/ | gzip > users.jsonl.gz
  raftctl export default | raftctl -e other:7420 import default";

/// The arguments of `raftctl export`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    /// Namespace
    #[arg(value_name = "NS")]
    namespace: String,
    /// File to write; by default, write to stdout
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
}

pub(crate) async fn run(args: &Args, session: &Session) -> Result<(), Failure> {
    let output = &session.output;
    let client = session.connect().await?;
    let path = args.file.as_deref().or(args.file_option.as_deref());
    let mut file = Destination::open(path)?;
    let is_file = file.is_file();
    let mut attempt = 1;
    let (keys, revision) = loop {
        match export(args, &client, &mut file, output).await {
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
    output: &Output,
) -> Result<(u64, Revision), Failure> {
    let view = client.read(OpenView, Default::default()).await?;
    let prefix = args.prefix.clone().unwrap_or_default();
    let mut list = List {
        namespace: args.namespace.clone(),
        prefix: prefix.clone(),
        view: Some(view.view),
        ..List::default()
    };
    let bar = output.progress(None, "{spinner} exporting {human_pos} keys  {elapsed}");
    let mut page = client.read(list.clone(), Default::default()).await?;
    let mut lines = Vec::new();
    write_header(&mut lines, &args.namespace, &prefix, view.revision)?;
    let mut keys = 0;
    loop {
        keys += page.entries.len() as u64;
        for entry in &page.entries {
            write_entry(&mut lines, entry)?;
            if entry.bloom.is_some() {
                let blocks = ReadBlocks {
                    namespace: args.namespace.clone(),
                    key: entry.key.clone(),
                    after: None,
                    view: Some(view.view),
                };
                write_blocks(client, blocks, file, &mut lines).await?;
            }
        }
        let Some(next) = page.next else { break };
        list.page = Some(next);
        // The next page is read while this one is written.
        let read = client.read(list.clone(), Default::default());
        let (written, read) = tokio::join!(file.write(std::mem::take(&mut lines)), read);
        written?;
        page = read?;
        bar.set_position(keys);
    }
    write_end(&mut lines, keys)?;
    file.write(lines).await?;
    bar.finish_and_clear();
    // The leader also closes a view that nobody uses.
    let _ = client
        .read(CloseView { view: view.view }, Default::default())
        .await;
    Ok((keys, view.revision))
}

/// Writes the blocks of a Bloom filter, and the lines before them.
async fn write_blocks(
    client: &Client,
    mut blocks: ReadBlocks,
    file: &mut Destination,
    lines: &mut Vec<u8>,
) -> Result<(), Failure> {
    loop {
        let page = client.read(blocks.clone(), Default::default()).await?;
        let Some(last) = page.last() else {
            return Ok(());
        };
        blocks.after = Some((last.layer, last.block));
        for BloomBlock { layer, block, bits } in &page {
            let line = Record::new()
                .json("layer", u64::from(*layer))
                .json("block", u64::from(*block))
                .json("bits_b64", base64(bits));
            write_line(lines, &line)?;
        }
        file.write(std::mem::take(lines)).await?;
    }
}

/// Appends the first line.
pub(super) fn write_header(
    lines: &mut Vec<u8>,
    namespace: &str,
    prefix: &Bytes,
    revision: Revision,
) -> Result<(), Failure> {
    let header = Record::new()
        .json("raftnode_export", VERSION)
        .json("namespace", namespace)
        .json("prefix", prefix)
        .json("revision", Value::Id(revision));
    write_line(lines, &header)
}

/// Appends the line of a key.
pub(super) fn write_entry(lines: &mut Vec<u8>, entry: &Entry) -> Result<(), Failure> {
    // A TTL of zero would be invalid.
    let ttl = entry
        .ttl
        .map(|ttl| Value::Millis(ttl.max(Duration::from_millis(1))));
    let line = Record::new().json("key", &entry.key);
    let line = match &entry.bloom {
        Some(filter) => line.json("bloom_b64", base64(&filter.to_bytes())),
        None => line.json("value", &entry.value),
    };
    write_line(lines, &line.json("ttl_ms", ttl))
}

/// Appends the last line.
pub(super) fn write_end(lines: &mut Vec<u8>, keys: u64) -> Result<(), Failure> {
    let end = Record::new()
        .json("end", json!(true))
        .json("keys", Value::Id(keys));
    write_line(lines, &end)
}

fn write_line(lines: &mut Vec<u8>, line: &Record) -> Result<(), Failure> {
    serde_json::to_writer(&mut *lines, line).map_err(|error| Failure::Output(error.into()))?;
    lines.push(b'\n');
    Ok(())
}
