//! `raftctl settings`: the settings that all members share.

use std::time::Duration;

use bytesize::ByteSize;
use common::types::{ClusterSettings, GetClusterSettings, SetClusterSettings};
use serde_json::json;

use super::Invocation;
use crate::{
    args::duration,
    output::{Failure, Record, Value, text::exact},
};

/// The subcommands of `raftctl settings`.
#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Show the settings of the cluster
    ///
    /// Plain output: REDIS_DATABASES, MAX_VALUE_BYTES, AUTO_CREATE_NAMESPACES, SPARE_AFTER_MS.
    Show,
    /// Change settings of the cluster
    ///
    /// The change reaches all members without a restart, and the other settings stay. The value `default` returns a
    /// setting to its default. Plain output: the new values.
    Set(SetArgs),
}

/// The settings to change.
#[derive(clap::Args, Debug)]
#[group(required = true, multiple = true)]
pub(crate) struct SetArgs {
    /// Namespaces of the Redis databases 0, 1, 2, ... [default: default]
    #[arg(long, value_name = "NS,...", value_delimiter = ',')]
    redis_databases: Option<Vec<String>>,
    /// Maximum size of a value, up to 32MiB [default: 1MiB]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    max_value_bytes: Option<u64>,
    /// Whether the first write to a namespace creates it [default: true]
    #[arg(long, value_name = "BOOL", value_parser = parse_creation)]
    auto_create_namespaces: Option<bool>,
    /// How long a voter may stay away before a spare takes its vote, at least 1s [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = parse_spare_after)]
    spare_after: Option<Duration>,
}

fn parse_spare_after(text: &str) -> Result<Duration, String> {
    match text {
        "default" => Ok(ClusterSettings::default().spare_after()),
        _ => duration(Duration::from_secs(1)..=Duration::MAX)(text),
    }
}

fn parse_size(text: &str) -> Result<u64, &'static str> {
    match text.parse::<ByteSize>() {
        Ok(size) => Ok(size.as_u64()),
        _ if text == "default" => Ok(ClusterSettings::default().max_value_bytes()),
        _ => Err("must be a size such as 4MiB, or `default`"),
    }
}

fn parse_creation(text: &str) -> Result<bool, &'static str> {
    match text {
        "default" => Ok(ClusterSettings::default().auto_create_namespaces()),
        _ => text.parse().map_err(|_| "must be true, false or `default`"),
    }
}

pub(crate) async fn run(command: &Command, invocation: &Invocation) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    match command {
        Command::Show => {
            let stored = client.read(GetClusterSettings, Default::default()).await?;
            invocation.output.print(&record(&stored.or_defaults()))
        }
        Command::Set(args) => {
            let settings = ClusterSettings {
                redis_databases: args.redis_databases.clone(),
                max_value_bytes: args.max_value_bytes,
                auto_create_namespaces: args.auto_create_namespaces,
                spare_after: args.spare_after,
            };
            let changed = record(&settings);
            let set = SetClusterSettings {
                settings,
                only_missing: false,
            };
            client.write(set).await?;
            invocation.output.done(&changed)
        }
    }
}

/// Returns a field for each setting that has a value.
fn record(settings: &ClusterSettings) -> Record {
    let mut record = Record::new();
    if let Some(names) = &settings.redis_databases {
        record = record
            .field("redis_databases", names.join(","))
            .not_json()
            .json("redis_databases", json!(names));
    }
    if let Some(bytes) = settings.max_value_bytes {
        record = record.field("max_value_bytes", Value::Size(bytes));
    }
    if let Some(is_on) = settings.auto_create_namespaces {
        record = record
            .field("auto_create_namespaces", is_on.to_string())
            .not_json()
            .json("auto_create_namespaces", json!(is_on));
    }
    if let Some(time) = settings.spare_after {
        record = record
            .field("spare_after_ms", Value::Millis(time))
            .shown(exact(time));
    }
    record
}
