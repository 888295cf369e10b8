//! The settings of a namespace in an export.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{millis, time::exact};
use crate::{
    protocol::{Configure, Description, EvictionPolicy, Notified, Recipient},
    types::{Change, DEFAULT_HISTORY_AGE, SetNamespace},
};

/// All settings of a namespace. One that is missing is off, and one that is unknown is an error.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Settings {
    /// Whether the namespace is for etcd clients.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub etcd: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    default_ttl_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_keys: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_value_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    history: Option<History>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    large_hashes: bool,
    /// The policy of a cache.
    #[serde(skip_serializing_if = "Option::is_none")]
    evict_policy: Option<EvictionPolicy>,
    /// The keyspace notifications.
    #[serde(with = "letters", skip_serializing_if = "Option::is_none")]
    pub notify_keyspace_events: Option<Notified>,
}

/// The limits of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct History {
    max_age_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_bytes: Option<u64>,
}

/// The history of a namespace that a write creates.
const DEFAULT_HISTORY: History = History {
    max_age_ms: DEFAULT_HISTORY_AGE.as_millis() as u64,
    max_bytes: None,
};

impl From<&Description> for Settings {
    fn from(space: &Description) -> Self {
        let limits = space.info.settings;
        Self {
            etcd: space.is_etcd,
            default_ttl_ms: limits.default_ttl.map(millis),
            max_keys: limits.max_keys,
            max_bytes: limits.max_bytes,
            max_value_bytes: limits.max_value_bytes,
            history: space.history.as_ref().map(|history| History {
                max_age_ms: millis(history.max_age),
                max_bytes: history.max_bytes,
            }),
            large_hashes: space.large_hashes,
            evict_policy: space.cache.map(|cache| cache.policy.unwrap_or_default()),
            notify_keyspace_events: None,
        }
    }
}

impl Settings {
    /// Adds the history that a new namespace would get. It is for a state from before there were histories.
    pub fn assume_history(&mut self) {
        self.history = self.default_ttl_ms.is_none().then_some(DEFAULT_HISTORY);
    }

    /// Returns the command that creates a namespace with all settings, except for the notifications.
    pub fn creation(&self, name: &str) -> Configure {
        fn exactly<T>(value: Option<T>) -> Change<T> {
            value.map_or(Change::Clear, Change::Set)
        }
        Configure {
            recipient: match self.etcd {
                true => Recipient::NewForEtcd,
                false => Recipient::New,
            },
            limits: SetNamespace {
                name: name.to_owned(),
                max_keys: exactly(self.max_keys),
                max_bytes: exactly(self.max_bytes),
                max_value_bytes: exactly(self.max_value_bytes),
                default_ttl: exactly(self.default_ttl_ms.map(Duration::from_millis)),
            },
            history_age: exactly(self.history.map(|it| Duration::from_millis(it.max_age_ms))),
            history_bytes: self
                .history
                .map_or(Change::Keep, |it| exactly(it.max_bytes)),
            large_hashes: Some(self.large_hashes),
            evict: Some(self.evict_policy.is_some()),
            evict_policy: self.evict_policy,
        }
    }

    /// Names the settings in which it differs from a namespace that a write creates, such as `max-keys 1000`.
    pub fn unusual(&self) -> Vec<String> {
        let duration = |millis| exact(Duration::from_millis(millis));
        let number = |number: u64| number.to_string();
        let on = |is_on: bool| is_on.then(|| "on".to_owned());
        let age = match self.history {
            None => Some("off".to_owned()),
            Some(History { max_age_ms, .. }) => {
                (max_age_ms != DEFAULT_HISTORY.max_age_ms).then(|| duration(max_age_ms))
            }
        };
        let history_bytes = self.history.and_then(|it| it.max_bytes);
        let policy = self.evict_policy.map(|it| it.as_str().to_owned());
        let events = self.notify_keyspace_events.map(|it| it.to_string());
        let all = [
            ("etcd", on(self.etcd)),
            ("default-ttl", self.default_ttl_ms.map(duration)),
            ("max-keys", self.max_keys.map(number)),
            ("max-bytes", self.max_bytes.map(number)),
            ("max-value", self.max_value_bytes.map(number)),
            ("history", age),
            ("history-bytes", history_bytes.map(number)),
            ("large-hashes", on(self.large_hashes)),
            ("evict-policy", policy),
            ("notify-keyspace-events", events),
        ];
        all.into_iter()
            .filter_map(|(name, value)| Some(format!("{name} {}", value?)))
            .collect()
    }
}

/// Notifications as the letters that Redis has for them.
mod letters {
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

    use super::Notified;

    pub(super) fn serialize<S: Serializer>(
        notified: &Option<Notified>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        notified.map(|it| it.to_string()).serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Notified>, D::Error> {
        let letters = String::deserialize(deserializer)?;
        let notified = Notified::parse(letters.as_bytes());
        notified
            .map(Some)
            .ok_or_else(|| Error::custom("`notify_keyspace_events` has an unknown letter"))
    }
}
