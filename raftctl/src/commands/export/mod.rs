//! `raftctl export`: writes a namespace at one revision as JSON lines, as configuration, or to Redis.

mod config;
mod redis;
mod reload;
pub(super) mod select;
mod watch;

use std::{
    fs::File,
    io::{BufRead, BufReader, Read},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use common::{
    Client,
    json::export::Settings,
    types::{Consistency, Revision, WatchTarget},
};

use super::Invocation;
use crate::{
    args::{PastArgs, bytes},
    mistakes::pattern,
    operations::{export, transfer::OnConflict},
    output::{self, Failure, Output, Record, Value, shell::option, text::counted},
    redis_server::Server,
    system::file::{self, Destination},
};
use config::{ConfigArgs, Format};

const DETAILS: &str = "\
Exports all keys in order, as they were at one revision. FILE appears when it is complete. If the \
leader changes, an export to a file restarts, and one to stdout or Redis continues from the history or \
fails. Plain output with FILE: KEYS, REVISION. Without FILE, --verbose prints the revision.

--revision and --at export a past state from the history. Redis gets no key whose TTL has passed since then. \
JSON lines cannot hold such a key, so they need --skip-unfit.

The default format is jsonl. Its first line describes the export, and the last one is {\"end\":true,\"keys\":\"N\"}. Each line \
between them is a key: {\"key\":..,\"value\":..,\"ttl_ms\":..}. Bytes that are not UTF-8 are \
base64, in key_b64 and value_b64. Keys that do not expire have no ttl_ms. A Bloom filter has \
bloom_b64, and its blocks follow. A collection has its type and length, and its elements follow.

A URL such as redis://HOST:6379/0 copies the keys into that database, with their TTLs, collections \
and consumer groups. If one of the keys exists there, nothing is written, unless you pass \
--on-conflict. The export fails if Redis evicts one of its keys. REDISCLI_AUTH holds the password. \
Plain output: KEYS, REVISION, SKIPPED.

The other formats have only names and values, and remove a prefix such as app/ from the names:
  env      the variables of `raftctl exec`, for a shell
  docker   the same for docker --env-file and kubectl --from-env-file
  systemd  the same for EnvironmentFile=
  dotenv   the same for dotenv libraries, node --env-file and Compose
  json     a flat map of strings; with --nested, the document that was imported
  yaml     the same in YAML
  csv      a table of keys and values, in which no cell is a formula
  dir      a folder with one file for each key; it must have no other files

--nested needs no --format if FILE ends in .json, .yaml or .yml.

A key that the format or Redis cannot hold is an error. So is an export without keys, unless it is \
to Redis, or has JSON lines and replaces no file with keys. An existing FILE keeps its permissions, owner, ACL and links.

--watch replaces FILE after each set of changes, and then runs --exec. FILE stays as it is while \
the cluster is down, or while an export of the new keys would fail. A command that fails or exceeds --exec-timeout is retried, and a removed FILE \
is written again. SIGHUP writes FILE and runs the command at once.";

/// The arguments of `raftctl export`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    /// Namespace
    #[arg(value_name = "NS")]
    pub(crate) namespace: String,
    /// File to write, folder for --format dir, or redis:// URL; by default, write to stdout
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
    /// Add the current settings of the namespace; `raftctl import` creates it with them
    #[arg(long)]
    settings: bool,
    /// What to do if a key exists in Redis: skip, overwrite or fail [default: fail]
    #[arg(long, value_enum, value_name = "WHAT", hide_possible_values = true, conflicts_with_all = ["configuration", "settings"])]
    on_conflict: Option<OnConflict>,
    #[command(flatten)]
    past: PastArgs,
    #[command(flatten)]
    config: ConfigArgs,
}

impl Args {
    /// Returns the namespace and the prefix, unless the export also reads the settings of the namespace.
    pub(crate) fn keys(&self) -> Option<(&str, &[u8])> {
        let prefix = self.prefix.as_ref().filter(|_| !self.settings);
        Some((&self.namespace, prefix?))
    }

    /// Connects, and refuses a pattern in the place of the prefix.
    async fn connect(&self, invocation: &Invocation) -> Result<Client, Failure> {
        let client = self.config.startup.connect(invocation).await?;
        let prefix = WatchTarget::Prefix(self.prefix.clone().unwrap_or_default());
        let state = (self.past.moment(), Consistency::Linearizable);
        pattern::check(&self.namespace, prefix, state, &client).await?;
        Ok(client)
    }

    fn path(&self) -> Option<&Path> {
        self.file.as_deref().or(self.file_option.as_deref())
    }

    /// Opens the file, or stdout. A folder in the place of the file gets a hint, because it may be meant as a prefix.
    fn open(&self) -> Result<Destination, Failure> {
        Destination::open(self.path()).map_err(|failure| {
            let Some(path) = self.path() else {
                return failure;
            };
            let name = path.as_os_str().as_bytes();
            if !name.ends_with(b"/") && !path.is_dir() {
                return failure;
            }

            let mut hint = "name a file, or write a folder with --format dir".to_owned();
            if self.prefix.is_none() && (path.is_relative() || !path.exists()) {
                let prefix = option("prefix", name);
                hint = format!("for the keys with this prefix, use{prefix}; otherwise {hint}");
            }
            failure.with_hint(hint)
        })
    }

    /// Returns the Redis that the keys go to, unless they go to a file.
    fn redis(&self) -> Result<Option<Server>, Failure> {
        let name = self.path().unwrap_or(Path::new("")).to_string_lossy();
        if let Some((host, port)) = name.rsplit_once(':')
            && port.parse::<u16>().is_ok()
            && !host.contains('/')
            && (!host.contains(':') || host.ends_with(']') || host.contains('@'))
        {
            return Err(Failure::usage(
                format!("{name} is an address"),
                format!("use redis://{name} for Redis, or ./{name} for a file"),
            ));
        }

        let is_url = |path: &&Path| {
            path.to_string_lossy().contains("://") && !path.parent().is_some_and(Path::exists)
        };
        let Some(url) = self.path().filter(is_url) else {
            let unused = Failure::usage(
                "--on-conflict needs a redis:// URL",
                "omit it to write a file",
            );
            return self.on_conflict.map_or(Ok(None), |_| Err(unused));
        };
        if self.settings || self.config.is_chosen() || self.config.select.needs_format() {
            return Err(Failure::usage(
                "Redis takes the keys as they are",
                "omit the options for files, such as --format and --settings",
            ));
        }
        Server::parse(&url.to_string_lossy()).map(Some)
    }
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    // Exports to Redis and as configuration have separate modules. The rest of this function writes JSON lines.
    if let Some(server) = args.redis()? {
        return redis::run(args, server, invocation).await;
    }
    match args.config.format(args.path())? {
        Format::Jsonl => {}
        _ if args.settings => {
            return Err(Failure::usage(
                "only JSON lines hold the settings of a namespace",
                "omit --settings, or use --format jsonl",
            ));
        }
        format => return config::run(args, format, invocation).await,
    }

    let output = &invocation.output;
    let client = args.connect(invocation).await?;
    let mut settings = None;
    if args.settings {
        let space = client.describe_settings(&args.namespace, Default::default());
        settings = Some(Settings::from(&space.await?));
    }

    let mut file = args.open()?;
    let is_file = file.is_file();
    let bar = output.progress(None, "{spinner} exporting {human_pos} keys  {elapsed}");
    let export = export::Export {
        client: &client,
        namespace: &args.namespace,
        targets: &[WatchTarget::Prefix(args.prefix.clone().unwrap_or_default())],
        moment: args.past.moment(),
        settings: settings.as_ref(),
        output,
        progress: &|keys| bar.set_position(keys),
    };
    let exported = export
        .write(&mut file, args.config.select.skip_unfit)
        .await?;
    bar.finish_and_clear();
    if exported.expired > 0 {
        let keys = counted(exported.expired, "key");
        output::warning(&format!("the export omits {keys} whose TTL has passed"));
    }

    // The old file is replaced only by `finish`, so it is still there after a refusal.
    if exported.keys == 0 && args.path().is_some_and(has_keys) {
        let is_confirmed = invocation.prompt.assumes_yes();
        args.config.select.accept_empty(is_confirmed)?;
    }
    file.finish().await?;

    confirm(args, exported.keys, exported.revision, is_file, output)
}

/// Whether a file has anything other than JSON lines without keys.
fn has_keys(path: &Path) -> bool {
    let second_line = || {
        let start = BufReader::new(File::open(path).ok()?.take(64 * 1024));
        start.lines().nth(1)?.ok()
    };
    file::existing(path).is_some_and(|old| old.len() > 0)
        && !second_line().is_some_and(|line| line.starts_with(r#"{"end":true"#))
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
