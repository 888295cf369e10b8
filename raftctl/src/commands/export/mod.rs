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
    json::export::Settings,
    types::{Revision, WatchTarget},
};

use super::Invocation;
use crate::{
    args::{PastArgs, bytes},
    operations::{export, transfer::OnConflict},
    output::{
        self, Failure, Output, Record, Value,
        shell::option,
        text::{counted, quote},
    },
    redis_server::Server,
    system::{
        file::{self, Destination},
        prompt::Prompt,
    },
};
use config::ConfigArgs;
use select::SelectArgs;

const DETAILS: &str = "\
Exports all keys in order, as they were at one revision. FILE appears when it is complete. If the \
leader changes, an export to a file restarts, and one to stdout continues from the history or \
fails. Plain output with FILE: KEYS, REVISION. Without FILE, --verbose prints the revision.

--revision and --at export a past state from the history. Keys whose TTL has passed since then are \
omitted, with a warning.

Without --format, the first line describes the export, and the last one is {\"end\":true,\"keys\":\"N\"}. Each line \
between them is a key: {\"key\":..,\"value\":..,\"ttl_ms\":..}. Bytes that are not UTF-8 are \
base64, in key_b64 and value_b64. Keys that do not expire have no ttl_ms. A Bloom filter has \
bloom_b64, and its blocks follow. A collection has its type and length, and its elements follow.

A URL such as redis://HOST:6379/0 copies the keys into that database, with their TTLs, collections \
and consumer groups. If one of the keys exists there, nothing is written, unless you pass \
--on-conflict. Warnings name what Redis cannot take. REDISCLI_AUTH holds the password. \
Plain output: KEYS, REVISION, SKIPPED.

--format writes only names and values, and removes a prefix such as app/ from the names:
  env      the variables of `raftctl exec`, for a shell
  docker   the same for docker --env-file and kubectl --from-env-file
  systemd  the same for EnvironmentFile=
  dotenv   the same for dotenv libraries, node --env-file and Compose
  json     a flat map of strings; with --nested, the document that was imported
  yaml     the same in YAML
  csv      a table of keys and values, in which no cell is a formula
  dir      a folder with one file for each key; it must have no other files

--nested needs no --format if FILE ends in .json, .yaml or .yml.

A key that the format cannot hold is an error. env, json, yaml and dir skip it with a warning \
instead. An existing FILE keeps its permissions, owner, ACL and links.

--watch replaces FILE after each set of changes, and then runs --exec. FILE stays as it is while \
the cluster is down. A command that fails or exceeds --exec-timeout is retried, and a removed FILE \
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
    #[arg(long, conflicts_with = "configuration")]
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
        if self.settings || self.config.is_chosen() || self.config.select != SelectArgs::default() {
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
    if let Some(format) = args.config.format(args.path())? {
        return config::run(args, format, invocation).await;
    }
    if args.config.select != SelectArgs::default() {
        return Err(Failure::usage(
            "--keep-prefix, --keep-case, --allow, --strict and --require-keys need --format",
            "add --format env, or another format that `raftctl export --help` lists",
        ));
    }

    let output = &invocation.output;
    let client = args.config.startup.connect(invocation).await?;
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
    let exported = export.write(&mut file).await?;
    bar.finish_and_clear();
    if exported.expired > 0 {
        let keys = counted(exported.expired, "key");
        output::warning(&format!("the export omits {keys} whose TTL has passed"));
    }

    // The old file is replaced only by `finish`. Say so first if an export without keys would empty it.
    let path = args.path().filter(|_| is_file);
    if let Some(path) = path.filter(|path| exported.keys == 0 && has_keys(path)) {
        // Ask only in an interactive run, because a scheduled export must not fail when its namespace becomes empty.
        let prompt = Some(invocation.prompt).filter(|prompt| prompt.is_interactive());
        announce_emptying(path, prompt).await?;
    }
    file.finish().await?;

    if let Some(advice) = path.and_then(advice) {
        output.caution(format!("the export has written JSON lines; {advice}"));
    }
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

/// Says that an export without keys is about to replace a target with content. With a prompt, the user must agree.
async fn announce_emptying(path: &Path, prompt: Option<Prompt>) -> Result<(), Failure> {
    let effect = format!("this empties {}", quote(path.as_os_str().as_bytes()));
    match prompt.filter(|prompt| !prompt.assumes_yes()) {
        Some(prompt) => prompt.confirm(effect).await?,
        None => output::warning(&effect),
    }
    Ok(())
}

/// Returns what to do if the name of a file promises another format than JSON lines.
fn advice(path: &Path) -> Option<&'static str> {
    let name = path.file_name()?.to_string_lossy().to_lowercase();
    let variables = "for variables, add --format env (a shell), docker, systemd or dotenv";
    Some(match name.rsplit_once('.')?.1 {
        "jsonl" | "ndjson" => return None,
        "json" => "for one JSON object, add --format json",
        "yaml" | "yml" => "for YAML, add --format yaml",
        "csv" | "tsv" => "for a table with commas, add --format csv",
        "env" | "envrc" | "sh" => variables,
        _ if name.starts_with(".env.") => variables,
        "toml" | "ini" | "properties" | "conf" | "cfg" | "xml" => {
            "for configuration, add a --format that `raftctl export --help` lists"
        }
        _ => return None,
    })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_file_suggests_its_format() {
        let table = [
            ("app.env", "--format env"),
            ("a/.env", "--format env"),
            (".env.local", "--format env"),
            ("APP.YML", "--format yaml"),
            (".env.json", "--format json"),
            ("a.csv", "--format csv"),
            ("a.toml", "--format"),
        ];
        for (name, option) in table {
            assert!(advice(name.as_ref()).unwrap().contains(option), "{name}");
        }
        for name in ["a.jsonl", ".env.jsonl", "env", "a.env/b", "a.bak"] {
            assert_eq!(advice(name.as_ref()), None);
        }
    }
}
