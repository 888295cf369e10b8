//! `raftctl ns`: manages namespaces.

pub(super) mod change;
pub(super) mod compare;
mod delete;
mod history;

use std::{collections::HashMap, time::Duration};

use bytesize::ByteSize;
use common::{
    json::time::parse_ttl,
    protocol::{CacheInfo, Description, EvictionPolicy, Recipient},
    types::{Change, ListNamespaces, NamespaceInfo},
};

use super::{
    Invocation,
    idempotent::{IfExists, IfNotExists},
};
use crate::{
    args::ReadArgs,
    cluster::quota,
    output::{Failure, Record, Tone, Value},
};
use history::HistoryArgs;

/// A namespace that uses more of a limit, in percent, is nearly full.
const NEARLY_FULL: u64 = 80;

const CREATE: &str = "\
A new namespace keeps a history of 24 hours and at most 64 MiB, unless it has a default TTL or \
is a cache.

With --evict, the namespace is a cache, which drops the least recently used keys first.

Programs for etcd use the namespace `etcd`, or the one that their token names. It must be created \
with --etcd. It then has only plain values, and a history of 1 GiB that cannot be turned off.";

const SET: &str = "\
All named settings change together, and the others stay as they are. Existing keys stay, even \
beyond a new limit, unless the namespace is a cache. A new default TTL applies to later writes. \
--history and --history-bytes turn the history on. Lower limits erase its oldest changes, and \
--history off erases all. A change that evicts keys or erases history needs confirmation.

Large hashes are fast to change at any size, but watches and the history lack their fields.

With --dry-run, the plain output ends in EVICTS_KEYS, EVICTS_BYTES, ERASES_HISTORY_BYTES.";

/// The subcommands of `raftctl ns`.
#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Create a namespace
    #[command(after_help = CREATE)]
    Create {
        /// Name: 1 to 64 of A-Z a-z 0-9 . _ - and space, starting with a letter or digit
        name: String,
        #[command(flatten)]
        settings: SettingsArgs,
        /// Serve etcd's API from this namespace; this cannot be changed later
        #[arg(long, conflicts_with_all = ["default_ttl", "large_hashes", "evict", "evict_policy"])]
        etcd: bool,
        #[command(flatten)]
        existing: IfNotExists,
    },
    /// List namespaces
    ///
    /// The column USED appears if a namespace has a limit. It shows the share of the key or byte
    /// limit in use, whichever is greater. HISTORY shows how far back the history reaches. EVICTED
    /// counts the keys that a cache has dropped, and HITS and MISSES its reads.
    ///
    /// Plain output of all commands for namespaces: NAME, ID, KEYS, BYTES, CREATE_REVISION, MAX_KEYS,
    /// MAX_BYTES, MAX_VALUE_BYTES, DEFAULT_TTL_MS, HISTORY_SINCE, HISTORY_OLDEST (a revision),
    /// HISTORY_BYTES, HISTORY_MAX_AGE_MS, HISTORY_MAX_BYTES.
    #[command(visible_alias = "list")]
    Ls {
        #[command(flatten)]
        read: ReadArgs,
    },
    /// Show the size and settings of a namespace
    Describe {
        /// Namespace
        #[arg(value_name = "NS")]
        name: String,
        #[command(flatten)]
        read: ReadArgs,
    },
    /// Change the settings of a namespace
    #[command(
        after_help = SET,
        group = clap::ArgGroup::new("change")
            .required(true)
            .multiple(true)
            .args(["max_keys", "max_bytes", "max_value", "default_ttl", "history", "history_bytes", "large_hashes", "evict", "evict_policy"])
    )]
    Set {
        /// Namespace
        #[arg(value_name = "NS")]
        name: String,
        #[command(flatten)]
        settings: SettingsArgs,
        /// Change nothing; show what would be evicted or erased
        #[arg(long)]
        dry_run: bool,
    },
    /// Delete a namespace and all its keys
    ///
    /// This cannot be undone: the history is deleted, too. If the namespace has keys, you must type its
    /// name to confirm. The command says whether a scheduled backup has the namespace, and prints the way back on
    /// stderr. Plain output: KEYS, REVISION.
    #[command(visible_aliases = ["del", "rm"])]
    Delete {
        /// Namespace
        #[arg(value_name = "NS")]
        name: String,
        #[command(flatten)]
        missing: IfExists,
    },
}

/// The settings of a namespace.
#[derive(clap::Args, Clone, Copy, Debug)]
#[group(skip)]
pub(crate) struct SettingsArgs {
    /// Maximum number of keys, or none
    #[arg(long, value_name = "N", value_parser = parse_number)]
    max_keys: Option<Change<u64>>,
    /// Maximum size of all keys and values, such as 64MiB, or none
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    max_bytes: Option<Change<u64>>,
    /// Maximum size of a value, such as 4KiB, or none for the members' limit
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    max_value: Option<Change<u64>>,
    /// TTL of keys that are written without one, such as 10m, or none
    #[arg(long, alias = "ttl", value_name = "DURATION", value_parser = parse_default_ttl)]
    default_ttl: Option<Change<Duration>>,
    #[command(flatten)]
    history: HistoryArgs,
    /// Store hashes with more than 128 fields as collections: on or off
    #[arg(long, value_name = "on|off", num_args = 0..=1, default_missing_value = "on", value_parser = parse_switch)]
    large_hashes: Option<bool>,
    /// Drop keys instead of refusing writes, when a limit or the memory is reached: on or off
    #[arg(long, value_name = "on|off", num_args = 0..=1, default_missing_value = "on", value_parser = parse_switch)]
    evict: Option<bool>,
    /// Turn --evict on, for any key (allkeys-lru) or only for keys with a TTL (volatile-lru)
    #[arg(long, value_name = "POLICY", value_parser = parse_policy)]
    evict_policy: Option<EvictionPolicy>,
}

fn parse_policy(text: &str) -> Result<EvictionPolicy, &'static str> {
    let found = EvictionPolicy::ALL
        .into_iter()
        .find(|it| it.as_str() == text);
    found.ok_or("use allkeys-lru or volatile-lru")
}

fn parse_switch(text: &str) -> Result<bool, &'static str> {
    match text {
        "on" => Ok(true),
        "off" => Ok(false),
        _ => Err("use on or off"),
    }
}

fn parse_number(text: &str) -> Result<Change<u64>, String> {
    parse(text, |text| {
        text.parse().map_err(|_| "not a whole number".to_owned())
    })
}

fn parse_size(text: &str) -> Result<Change<u64>, String> {
    parse(text, |text| match text.parse::<ByteSize>() {
        Ok(size) => Ok(size.as_u64()),
        Err(_) => Err("not a size, such as 64MiB or 65536".to_owned()),
    })
}

fn parse_default_ttl(text: &str) -> Result<Change<Duration>, String> {
    parse(text, parse_ttl)
}

fn parse<T>(text: &str, limit: impl Fn(&str) -> Result<T, String>) -> Result<Change<T>, String> {
    match text {
        "none" => Ok(Change::Clear),
        text => match limit(text) {
            Ok(limit) => Ok(Change::Set(limit)),
            Err(error) => Err(format!("{error}; `none` removes the limit")),
        },
    }
}

pub(crate) async fn run(command: &Command, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    match command {
        Command::Create {
            name,
            settings,
            etcd,
            existing,
        } => {
            let result = change::create(name, settings, *etcd, invocation).await;

            // With `--if-not-exists`, fail if the existing namespace has other settings.
            let compare = async || {
                let client = invocation.connect().await?;
                let space = client.describe_settings(name, Default::default()).await?;
                let wanted = settings.configure(name, Recipient::Existing);
                compare::require(&space, &wanted, invocation)
            };
            existing.apply(result, output, compare).await
        }

        Command::Ls { read } => list(read, invocation).await,

        Command::Describe { name, read } => {
            let client = invocation.connect().await?;
            let space = client.describe_with_reach(name, read.consistency()?);
            output.print(&in_full(&space.await?))
        }

        Command::Set {
            name,
            settings,
            dry_run,
        } => change::set(name, settings, *dry_run, invocation).await,

        Command::Delete { name, missing } => {
            missing.apply(delete::run(name, invocation).await, output)
        }
    }
}

async fn list(read: &ReadArgs, invocation: &Invocation) -> Result<(), Failure> {
    let (client, consistency) = (invocation.connect().await?, read.consistency()?);
    let namespaces = client.read(ListNamespaces, consistency).await?;
    let histories = client.describe_histories(None, consistency).await?;
    let by_name = histories
        .iter()
        .map(|history| (&history.namespace, history));
    let by_name: HashMap<_, _> = by_name.collect();
    let caches = client.describe_caches(consistency).await?;
    invocation.output.table(namespaces.iter().map(|info| {
        let history = history::record(by_name.get(&info.name).copied());
        namespace(info, history, caches.get(&info.name).copied())
    }))
}

/// Returns a setting if it is on. Plain output keeps its columns.
fn switch(name: &'static str, is_on: bool) -> Record {
    Record::new()
        .table(name, is_on.then_some("on"))
        .json(name, is_on.then_some(serde_json::Value::Bool(true)))
}

fn policy(cache: Option<CacheInfo>) -> Option<&'static str> {
    cache?.policy.map(EvictionPolicy::as_str)
}

/// Returns the record of a namespace with all its settings.
fn in_full(space: &Description) -> Record {
    let history = history::record(space.history.as_ref())
        .extend(history::collections(space.history.as_ref()));
    namespace(&space.info, history, space.cache)
        .table("evict_policy", policy(space.cache))
        .extend(switch("large_hashes", space.large_hashes))
        .extend(switch("etcd", space.is_etcd))
}

fn namespace(info: &NamespaceInfo, history: Record, cache: Option<CacheInfo>) -> Record {
    let evicted = cache.map(|it| it.evicted);
    let settings = &info.settings;

    // `used` is the share of a limit in percent. Only a cache has `evicted`. A full cache is normal, so it gets no
    // warning color.
    let used = quota(info).map(|(used, _)| used);
    let tone = match used.filter(|_| evicted.is_none()) {
        Some(100..) => Tone::Bad,
        Some(used) if used > NEARLY_FULL => Tone::Warning,
        _ => Tone::Normal,
    };

    Record::new()
        .field("name", &info.name)
        .tone(Tone::Accent)
        .field("id", Value::Id(info.id.into()))
        .rank(1)
        .field("keys", Value::Count(info.keys))
        .field("bytes", Value::Size(info.bytes))
        .title("size")
        .table("used", used.map(|used| format!("{used} %")))
        .tone(tone)
        .field("create_revision", Value::Id(info.create_revision))
        .rank(1)
        .detail("max_keys", settings.max_keys.map(Value::Count))
        .detail("max_bytes", settings.max_bytes.map(Value::Size))
        .detail("max_value_bytes", settings.max_value_bytes.map(Value::Size))
        .detail("default_ttl_ms", settings.default_ttl.map(Value::Millis))
        .extend(history)
        .table("evicted", evicted.map(Value::Count))
        .json("evict", evicted.map(|_| serde_json::Value::Bool(true)))
        .json("evicted_keys", evicted.map(Value::Count))
        .json("evict_policy", policy(cache))
        .table("hits", cache.map(|it| Value::Count(it.hits)))
        .rank(1)
        .json("hits", cache.map(|it| Value::Count(it.hits)))
        .table("misses", cache.map(|it| Value::Count(it.misses)))
        .rank(1)
        .json("misses", cache.map(|it| Value::Count(it.misses)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_a_number_a_size_a_duration_or_none() {
        assert_eq!(parse_number("100"), Ok(Change::Set(100)));
        assert_eq!(parse_size("1.5 KiB"), Ok(Change::Set(1536)));
        assert_eq!(parse_size("65536"), Ok(Change::Set(65536)));
        assert_eq!(parse_size("none"), Ok(Change::Clear));
        let ten_minutes = Duration::from_secs(600);
        assert_eq!(parse_default_ttl("10m"), Ok(Change::Set(ten_minutes)));
        assert!(parse_size("64 apples").unwrap_err().contains("64MiB"));
        assert!(parse_default_ttl("0s").unwrap_err().contains("none"));
    }
}
