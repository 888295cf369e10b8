//! The settings of a namespace, as options of a request.

use std::{fmt::Display, time::Duration};

use bytesize::ByteSize;
use common::{
    json::time::{parse_duration, parse_ttl},
    protocol::{Configure, EvictionPolicy, Recipient},
    types::{Change, SetNamespace},
};
use serde::{Deserialize, Deserializer, de::Error as _};
use utoipa::{IntoParams, ToSchema};

/// Parses a setting, or the `word` that clears it.
fn or_word<'de, D: Deserializer<'de>, T, E: Display>(
    deserializer: D,
    word: &str,
    parse: impl FnOnce(&str) -> Result<T, E>,
) -> Result<Option<T>, D::Error> {
    match &*String::deserialize(deserializer)? {
        text if text == word => Ok(None),
        text => parse(text).map(Some).map_err(D::Error::custom),
    }
}

/// A limit, or `none` for no limit.
#[derive(Clone, Copy, Debug, ToSchema)]
#[schema(value_type = String, pattern = "^(none|[0-9]{1,18})$")]
pub(in crate::server::http) struct Limit(Option<u64>);

impl<'de> Deserialize<'de> for Limit {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let parse = |text: &str| text.parse().map_err(|_| "not a 64-bit integer or none");
        or_word(deserializer, "none", parse).map(Self)
    }
}

/// A default TTL, or `none` if keys do not expire.
#[derive(Clone, Copy, Debug, ToSchema)]
#[schema(value_type = String, pattern = "^(none|[1-9][0-9]{0,3}(ms|s|m|h))$")]
pub(in crate::server::http) struct DefaultTtl(Option<Duration>);

impl<'de> Deserialize<'de> for DefaultTtl {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        or_word(deserializer, "none", parse_ttl).map(Self)
    }
}

/// How long changes are kept, or `off`.
#[derive(Clone, Copy, Debug, ToSchema)]
#[schema(value_type = String, pattern = "^(off|[1-9][0-9]{0,8}(s|m|h|d))$", example = "24h")]
pub(in crate::server::http) struct HistoryAge(Option<Duration>);

impl<'de> Deserialize<'de> for HistoryAge {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let parse =
            |text: &str| parse_duration(text).map_err(|_| "not a duration, such as 24h, or off");
        or_word(deserializer, "off", parse).map(Self)
    }
}

/// The maximum size of a history, or `default`.
#[derive(Clone, Copy, Debug, ToSchema)]
#[schema(value_type = String, pattern = "^(default|[1-9][0-9]{0,9}([KMG]iB)?)$", example = "64MiB")]
pub(in crate::server::http) struct HistoryBytes(Option<u64>);

impl<'de> Deserialize<'de> for HistoryBytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let parse = |text: &str| match text.parse::<ByteSize>() {
            Ok(size) => Ok(size.as_u64()),
            Err(_) => Err("not a size, such as 64MiB, or default"),
        };
        or_word(deserializer, "default", parse).map(Self)
    }
}

/// Settings of a namespace.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(in crate::server::http) struct Settings {
    /// The maximum number of keys.
    #[param(value_type = Option<Limit>)]
    max_keys: Option<Limit>,
    /// The maximum size of all keys and values, in bytes.
    #[param(value_type = Option<Limit>)]
    max_bytes: Option<Limit>,
    /// The maximum size of a value, in bytes.
    #[param(value_type = Option<Limit>)]
    max_value_bytes: Option<Limit>,
    /// The TTL of keys that are written without one.
    #[param(value_type = Option<DefaultTtl>)]
    default_ttl: Option<DefaultTtl>,
    /// How long changes are kept. `off` erases the history.
    #[param(value_type = Option<HistoryAge>)]
    history: Option<HistoryAge>,
    /// The maximum size of the history, from 64 KiB to 1 GiB. It turns the history on.
    #[param(value_type = Option<HistoryBytes>)]
    history_bytes: Option<HistoryBytes>,
    /// Whether hashes with more than 128 fields become collections.
    large_hashes: Option<bool>,
    /// Whether the namespace is a cache, which evicts keys when it is full. A new cache has no history by default.
    evict: Option<bool>,
    /// The keys that the cache may evict: any with `allkeys-lru`, or those with a TTL with `volatile-lru`. It turns
    /// eviction on.
    #[param(value_type = Option<String>)]
    evict_policy: Option<EvictionPolicy>,
    /// Change nothing, and return what would be evicted or erased.
    #[serde(default)]
    pub(super) dry_run: bool,
}

impl Settings {
    /// Returns the command that gives a namespace these settings.
    pub(super) fn command(&self, name: String, recipient: Recipient) -> Configure {
        let limit = |limit: Option<Limit>| change(limit.map(|limit| limit.0));
        Configure {
            recipient,
            limits: SetNamespace {
                name,
                max_keys: limit(self.max_keys),
                max_bytes: limit(self.max_bytes),
                max_value_bytes: limit(self.max_value_bytes),
                default_ttl: change(self.default_ttl.map(|ttl| ttl.0)),
            },
            history_age: change(self.history.map(|age| age.0)),
            history_bytes: change(self.history_bytes.map(|bytes| bytes.0)),
            large_hashes: self.large_hashes,
            evict: self.evict,
            evict_policy: self.evict_policy,
        }
    }
}

fn change<T>(given: Option<Option<T>>) -> Change<T> {
    match given {
        None => Change::Keep,
        Some(None) => Change::Clear,
        Some(Some(value)) => Change::Set(value),
    }
}
