//! `raftctl ls`.

use bytes::Bytes;
use common::types::List;

use super::{
    Session,
    args::{ReadArgs, bytes},
    get::{entry, staleness},
};
use crate::output::{
    Failure, Format, Record, Table, Tone, Value,
    text::{base64, from_base64},
};

const DETAILS: &str = "\
Lists keys in order. Keys written while a long list is printed may be missing. On a terminal, long \
lines are cut.

If --limit leaves more keys, the token for --page is printed on stderr.

Plain output: KEY, VALUE, REVISION, VERSION, CREATE_REVISION, TTL_MS, LEASE. With --keys-only: KEY.

Examples:
  raftctl ls default
  raftctl ls default user/ --keys-only
  raftctl ls default --start 2026-01 --end 2026-02 -o json
  raftctl ls default --reverse --limit 1";

/// The arguments of `raftctl ls`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    /// Namespace
    #[arg(value_name = "NS")]
    namespace: String,
    /// List only keys with this prefix
    #[arg(value_parser = bytes())]
    prefix: Option<Bytes>,
    /// Start at this key
    #[arg(long, value_name = "KEY", allow_hyphen_values = true, value_parser = bytes())]
    start: Option<Bytes>,
    /// Stop before this key
    #[arg(long, value_name = "KEY", allow_hyphen_values = true, value_parser = bytes())]
    end: Option<Bytes>,
    /// Print at most this many keys
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Continue a list that ended at --limit
    #[arg(long, value_name = "TOKEN", value_parser = parse_page)]
    page: Option<Bytes>,
    /// Print only the keys
    #[arg(long)]
    keys_only: bool,
    /// List in descending order
    #[arg(long)]
    reverse: bool,
    #[command(flatten)]
    read: ReadArgs,
}

fn parse_page(text: &str) -> Result<Bytes, String> {
    let page = from_base64(text).map(Bytes::from);
    page.ok_or_else(|| "use the token that a list printed".to_owned())
}

pub(crate) async fn run(args: &Args, session: &Session) -> Result<(), Failure> {
    let output = &session.output;
    let consistency = args.read.consistency()?;
    let client = session.connect().await?;
    let mut list = List {
        namespace: args.namespace.clone(),
        prefix: args.prefix.clone().unwrap_or_default(),
        start: args.start.clone(),
        end: args.end.clone(),
        page: args.page.clone(),
        reverse: args.reverse,
        keys_only: args.keys_only,
        ..List::default()
    };
    let mut table = Table::default();
    let mut printed = 0;
    loop {
        let left = args.limit.map_or(0, |limit| limit - printed);
        list.limit = u32::try_from(left).unwrap_or(u32::MAX);
        let reply = client.read(list.clone(), consistency).await?;
        let records = reply.entries.iter().map(|listed| match args.keys_only {
            true => Record::new()
                .json("namespace", &args.namespace)
                .field("key", &listed.key)
                .tone(Tone::Accent)
                .json("revision", Value::Id(listed.revision))
                .json("version", listed.version)
                .json("create_revision", Value::Id(listed.create_revision))
                .json("ttl_ms", listed.ttl.map(Value::Millis))
                .json("lease", listed.lease.map(Value::Id)),
            false => entry(&args.namespace, listed),
        });
        output.list(&mut table, &records.collect::<Vec<_>>())?;
        output.flush()?;
        printed += reply.entries.len() as u64;
        let is_last = reply.next.is_none() || args.limit == Some(printed);
        if is_last {
            if let Some(next) = reply.next {
                output.next_page(&base64(&next));
            }
            if printed == 0 && output.format() == Format::Table {
                output.note("no keys");
            }
            if reply.staleness.is_some() {
                output.note(&format!(
                    "stale read: {}",
                    staleness(reply.staleness).summary()
                ));
            }
            return Ok(());
        }
        list.page = reply.next;
    }
}
