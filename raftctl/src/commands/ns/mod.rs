//! `raftctl ns`: manages namespaces.

mod compare;
mod history;

use std::time::Duration;

use bytesize::ByteSize;
use common::{
    Client, Error, ErrorCode,
    json::time::parse_ttl,
    protocol::Cache,
    types::{
        Change, Consistency, CreateNamespace, DEFAULT_MAX_VALUE_BYTES, DeleteNamespace,
        DescribeNamespace, ListNamespaces, NamespaceInfo, NamespaceSettings, SetNamespace,
    },
};

use super::{
    Invocation,
    idempotent::{IfExists, IfNotExists},
};
use crate::{
    cli::args::ReadArgs,
    cluster::{evicted, quota},
    output::{
        Exit, Failure, Record, Tone, Value,
        shell::word,
        text::{counted, escape, exact, grouped, size},
    },
};
use history::{Histories, HistoryArgs};

/// A namespace that uses more of a limit, in percent, is nearly full.
const NEARLY_FULL: u64 = 80;

const CREATE: &str = "\
A new namespace keeps a history of 24 hours and at most 64 MiB, unless it has a default TTL or \
is a cache.

With --evict, the namespace is a cache: it drops keys when its limits or the memory are reached. \
Those nearest to expiry go first, then those written longest ago.

Programs for etcd use the namespace `etcd`, or the one that their token names. It must be created \
with --etcd. It then has only plain values, and a history of 1 GiB that cannot be turned off.";

const SET: &str = "\
Settings that are not named stay as they are. Existing keys stay, even beyond a new limit. A new \
default TTL applies to later writes. --history and --history-bytes turn the history on. Lower \
limits erase its oldest changes, and --history off erases all.

With --evict, the namespace becomes a cache. It then drops the keys beyond its limits, at once.

With --large-hashes, a hash of a Redis client becomes a collection beyond 128 fields. Its changes \
are then fast at any size, but watches and the history lack its fields.";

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
        #[arg(long, conflicts_with_all = ["default_ttl", "large_hashes", "evict"])]
        etcd: bool,
        #[command(flatten)]
        existing: IfNotExists,
    },
    /// List namespaces
    ///
    /// The column USED appears if a namespace has a limit. It shows the share of the key or byte
    /// limit in use, whichever is greater. HISTORY shows how far back the history reaches. EVICTED
    /// counts the keys that a cache has dropped.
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
            .args(["max_keys", "max_bytes", "max_value", "default_ttl", "history", "history_bytes", "large_hashes", "evict"])
    )]
    Set {
        /// Namespace
        #[arg(value_name = "NS")]
        name: String,
        #[command(flatten)]
        settings: SettingsArgs,
    },
    /// Delete a namespace and all its keys
    ///
    /// This cannot be undone: the history is deleted, too. If the namespace has keys, you must type its
    /// name to confirm. Plain output: KEYS, REVISION.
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
    #[arg(long, value_name = "DURATION", value_parser = parse_default_ttl)]
    default_ttl: Option<Change<Duration>>,
    #[command(flatten)]
    history: HistoryArgs,
    /// Store hashes with more than 128 fields as collections: on or off
    #[arg(long, value_name = "on|off", num_args = 0..=1, default_missing_value = "on", value_parser = parse_switch)]
    large_hashes: Option<bool>,
    /// Drop keys instead of refusing writes, when a limit or the memory is reached: on or off
    #[arg(long, value_name = "on|off", num_args = 0..=1, default_missing_value = "on", value_parser = parse_switch)]
    evict: Option<bool>,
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
    let result = execute(command, invocation).await;
    match command {
        Command::Create {
            name,
            settings,
            existing,
            ..
        } => {
            let compare = async || compare::warn(name, settings, invocation).await;
            existing.apply(result, &invocation.output, compare).await
        }
        Command::Delete { missing, .. } => missing.apply(result, &invocation.output),
        _ => result,
    }
}

async fn execute(command: &Command, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    if let Command::Create { settings, .. } | Command::Set { settings, .. } = command {
        settings.history.check()?;
        let default = DEFAULT_MAX_VALUE_BYTES as u64;
        if matches!(settings.max_value, Some(Change::Set(bytes)) if bytes > default) {
            output.remark(&format!(
                "a value above {} also needs a larger --max-value-bytes on each member",
                size(default)
            ));
        }
    }
    let client = invocation.connect().await?;
    let histories = async |name: Option<&str>, consistency| {
        Histories::read(name, consistency, &client, output).await
    };
    // After a write, a failed read must not report an error.
    let caches = async || client.caches(Default::default()).await.unwrap_or_default();
    match command {
        Command::Create {
            name,
            settings: args,
            etcd,
            ..
        } => {
            let mut settings = NamespaceSettings::default();
            args.max_keys
                .unwrap_or_default()
                .apply(&mut settings.max_keys);
            args.max_bytes
                .unwrap_or_default()
                .apply(&mut settings.max_bytes);
            args.max_value
                .unwrap_or_default()
                .apply(&mut settings.max_value_bytes);
            args.default_ttl
                .unwrap_or_default()
                .apply(&mut settings.default_ttl);
            let name = name.clone();
            let info = match (CreateNamespace { name, settings }, etcd) {
                (create, true) => create_for_etcd(create, args.history, &client).await?,
                (create, false) => client.write(create).await?,
            };
            let partly = |missing: &str, error: Error| {
                let done = format!("namespace {:?} was created without {missing}", info.name);
                Failure::from(error).after(&done, "add that with `raftctl ns set`")
            };
            let evicts = args.evict == Some(true);
            // A history would keep the evicted values in memory.
            let history = if evicts {
                args.history.or_off()
            } else {
                args.history
            };
            let history = history.apply(&info.name, &client).await;
            history.map_err(|error| {
                partly("the settings of its history, hashes and eviction", error)
            })?;
            if evicts {
                let set = client.set_eviction(&info.name, true).await;
                set.map_err(|error| partly("the settings of its eviction and hashes", error))?;
            }
            let is_large = args.large_hashes == Some(true);
            if is_large {
                let set = client.set_large_hashes(&info.name, true).await;
                set.map_err(|error| partly("large hashes", error))?;
            }
            let histories = histories(Some(&info.name), Default::default()).await;
            let (name, id, revision) = (escape(&info.name), info.id, info.create_revision);
            output.done_as(
                &namespace(&info, &histories, &caches().await)
                    .extend(switch("large_hashes", is_large))
                    .extend(switch("etcd", *etcd)),
                format!("created {name}  id {id}  revision {revision}"),
            )?;
            output.flush()?;
            if histories.is_off(&info.name) && !evicts {
                output.remark(&without_history(&info, args.history, &invocation.program));
            }
            Ok(())
        }
        Command::Ls { read } => {
            let namespaces = client.read(ListNamespaces, read.consistency()?).await?;
            let histories = histories(None, read.consistency()?).await;
            let caches = client.caches(read.consistency()?).await?;
            output.table(
                namespaces
                    .iter()
                    .map(|info| namespace(info, &histories, &caches)),
            )
        }
        Command::Describe { name, read } => {
            let name = name.clone();
            let info = client
                .read(DescribeNamespace { name }, read.consistency()?)
                .await?;
            let histories = histories(Some(&info.name), read.consistency()?).await;
            // This read needs a leader, and a stale read must work without one.
            let is_large = read.consistency()? == Consistency::Linearizable
                && client.has_large_hashes(&info.name).await?;
            let tenants = client.etcd_tenants(read.consistency()?).await?;
            let caches = client.caches(read.consistency()?).await?;
            let record =
                namespace(&info, &histories, &caches).extend(switch("large_hashes", is_large));
            output.print(&record.extend(switch("etcd", tenants.namespaces.contains(&info.name))))
        }
        Command::Set {
            name,
            settings: args,
        } => {
            let set = SetNamespace {
                name: name.clone(),
                max_keys: args.max_keys.unwrap_or_default(),
                max_bytes: args.max_bytes.unwrap_or_default(),
                max_value_bytes: args.max_value.unwrap_or_default(),
                default_ttl: args.default_ttl.unwrap_or_default(),
            };
            args.history
                .confirm(name, &client, invocation.prompt)
                .await?;
            if args.evict == Some(true) && !invocation.prompt.assumes_yes() {
                confirm_eviction(name, &client, invocation).await?;
            }
            // This is the write that an unfinished upgrade rejects, so it comes first.
            args.history.apply(name, &client).await?;
            let mut done = Vec::from_iter(args.history.is_given().then_some("history"));
            let partly = |done: &[&str], error: Error| match done.join(" and ") {
                parts if parts.is_empty() => error.into(),
                parts => Failure::from(error).after(
                    &format!("namespace {name:?} has the new settings of its {parts}"),
                    "run the command again",
                ),
            };
            if let Some(is_on) = args.large_hashes {
                let set = client.set_large_hashes(name, is_on).await;
                set.map_err(|error| partly(&done, error))?;
                done.push("hashes");
            }
            // A cache must not evict by its old limits, or a former one by its new limits.
            if args.evict == Some(false) {
                let set = client.set_eviction(name, false).await;
                set.map_err(|error| partly(&done, error))?;
                done.push("eviction");
            }
            let info = client
                .write(set)
                .await
                .map_err(|error| partly(&done, error))?;
            if args.evict == Some(true) {
                done.push("limits");
                let set = client.set_eviction(name, true).await;
                set.map_err(|error| partly(&done, error))?;
            }
            let caches = caches().await;
            let is_cache = evicted(&caches, name).is_some();
            let eviction = match (is_cache, args.evict) {
                (true, _) => "  evict on",
                (false, Some(_)) => "  evict off",
                (false, None) => "",
            };
            let is_large = match args.large_hashes {
                Some(is_on) => is_on,
                // The write has succeeded, so a failed read must not report an error.
                None => client.has_large_hashes(name).await.unwrap_or_default(),
            };
            let hashes = match (is_large, args.large_hashes) {
                (true, _) => "  large-hashes on",
                (false, Some(_)) => "  large-hashes off",
                (false, None) => "",
            };
            let histories = histories(Some(name), Default::default()).await;
            if !is_cache && quota(&info).is_some_and(|(used, _)| used > 100) {
                output.note(&format!(
                    "{name} exceeds its limits: only deletes are accepted"
                ));
            }
            output.done_as(
                &namespace(&info, &histories, &caches).extend(switch("large_hashes", is_large)),
                format!(
                    "{}  {}{}{hashes}{eviction}",
                    escape(name),
                    limits(&info.settings),
                    histories.limits(name)
                ),
            )
        }
        Command::Delete { name, .. } => {
            let mut only_if_empty = false;
            if !invocation.prompt.assumes_yes() {
                let describe = DescribeNamespace { name: name.clone() };
                let keys = client.read(describe, Default::default()).await?.keys;
                // Without keys, there is nothing to confirm, unless somebody writes one now.
                only_if_empty = keys == 0;
                if keys > 0 {
                    let keys = counted(keys, "key");
                    let effect = format!(
                        "this deletes namespace {name:?} and the {keys} in it (there is no undo)"
                    );
                    invocation.prompt.confirm_by_name(effect, name).await?;
                }
            } else if !output.is_quiet() {
                let describe = DescribeNamespace { name: name.clone() };
                match client.read(describe, Default::default()).await {
                    Ok(info) if info.keys > 0 => output.caution(&format!(
                        "deleting namespace {name:?} and the {} in it cannot be undone",
                        counted(info.keys, "key")
                    )),
                    Err(error @ (Error::NoLeader { .. } | Error::Unreachable { .. })) => {
                        return Err(error.into());
                    }
                    _ => {}
                }
            }
            let delete = DeleteNamespace {
                name: name.clone(),
                only_if_empty,
            };
            let reply = client.write(delete).await?;
            let record = Record::new()
                .json("name", name)
                .field("keys", Value::Count(reply.deleted))
                .field("revision", Value::Id(reply.revision));
            let (keys, revision) = (counted(reply.deleted, "key"), reply.revision);
            let text = format!("deleted {} with {keys}  revision {revision}", escape(name));
            output.done_as(&record, text)
        }
    }
}

/// Asks before keys that were safe so far can be evicted.
async fn confirm_eviction(
    name: &str,
    client: &Client,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let describe = DescribeNamespace {
        name: name.to_owned(),
    };
    let keys = client.read(describe, Default::default()).await?.keys;
    if keys == 0 || evicted(&client.caches(Default::default()).await?, name).is_some() {
        return Ok(());
    }
    let keys = counted(keys, "key");
    let effect =
        format!("namespace {name:?} becomes a cache, which may drop its {keys} at any time");
    invocation.prompt.confirm(effect).await
}

/// Creates an etcd namespace. Another kind of namespace with its name is an error, even with `--if-not-exists`.
async fn create_for_etcd(
    create: CreateNamespace,
    history: HistoryArgs,
    client: &Client,
) -> Result<NamespaceInfo, Failure> {
    if history.turns_off() {
        return Err(Failure::usage(
            "etcd clients need a history",
            "omit --history off",
        ));
    }
    let name = create.name.clone();
    let created = client.create_etcd_namespace(create).await;
    if created
        .as_ref()
        .is_err_and(|it| it.code() == ErrorCode::NamespaceExists)
        && !client
            .etcd_tenants(Default::default())
            .await?
            .namespaces
            .contains(&name)
    {
        let message = format!("namespace {name:?} exists, and was created without --etcd");
        let failure = Failure::new(
            Exit::PRECONDITION,
            ErrorCode::NamespaceExists.as_str(),
            message,
        );
        return Err(
            failure.with_hint("export its keys, delete it, and import them into the new one")
        );
    }
    Ok(created?)
}

/// Returns the note for a new namespace that has no history.
fn without_history(info: &NamespaceInfo, args: HistoryArgs, program: &str) -> String {
    let off = "keeps no history, so its changes cannot be undone";
    let name = word(&info.name);
    match info.settings.default_ttl.is_some() && !args.is_given() {
        true => format!(
            "a namespace with a default TTL {off}; to keep one: {program} ns set {name} --history 24h"
        ),
        false => format!("this namespace {off}"),
    }
}

/// Returns a setting if it is on. Plain output keeps its columns.
fn switch(name: &'static str, is_on: bool) -> Record {
    Record::new()
        .table(name, is_on.then_some("on"))
        .json(name, is_on.then_some(serde_json::Value::Bool(true)))
}

/// Returns the settings as they are typed.
fn limits(settings: &NamespaceSettings) -> String {
    let limits = [
        ("max-keys", settings.max_keys.map(grouped)),
        ("max-bytes", settings.max_bytes.map(size)),
        ("max-value", settings.max_value_bytes.map(size)),
        ("default-ttl", settings.default_ttl.map(exact)),
    ];
    let limits = limits.map(|(name, limit)| match limit {
        Some(limit) => format!("{name} {limit}"),
        None => format!("{name} none"),
    });
    limits.join("  ")
}

fn namespace(info: &NamespaceInfo, histories: &Histories, caches: &[Cache]) -> Record {
    let (settings, evicted) = (&info.settings, evicted(caches, &info.name));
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
        .extend(histories.record(&info.name))
        .table("evicted", evicted.map(Value::Count))
        .json("evict", evicted.map(|_| serde_json::Value::Bool(true)))
        .json("evicted_keys", evicted.map(Value::Count))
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
