//! The settings that all members of a cluster share.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::DEFAULT_MAX_VALUE_BYTES;

/// Settings of a cluster. A field without a value was never set, or stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSettings {
    /// The namespaces of the Redis databases 0, 1, 2 and so on.
    pub redis_databases: Option<Vec<String>>,
    /// The maximum size of a value, up to 32 MiB.
    pub max_value_bytes: Option<u64>,
    /// Whether the first write to a namespace creates it.
    pub auto_create_namespaces: Option<bool>,
    /// How long a voter may stay away before a spare takes its vote.
    pub spare_after: Option<Duration>,
}

impl ClusterSettings {
    /// Takes the missing values from `other`.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self {
            redis_databases: self.redis_databases.or(other.redis_databases),
            max_value_bytes: self.max_value_bytes.or(other.max_value_bytes),
            auto_create_namespaces: self.auto_create_namespaces.or(other.auto_create_namespaces),
            spare_after: self.spare_after.or(other.spare_after),
        }
    }

    /// Gives the missing values their defaults.
    #[must_use]
    pub fn or_defaults(self) -> Self {
        Self {
            redis_databases: Some(self.redis_databases()),
            max_value_bytes: Some(self.max_value_bytes()),
            auto_create_namespaces: Some(self.auto_create_namespaces()),
            spare_after: Some(self.spare_after()),
        }
    }

    /// Returns the namespaces of the first Redis databases, or the default.
    pub fn redis_databases(&self) -> Vec<String> {
        let default = || vec!["default".to_owned()];
        self.redis_databases.clone().unwrap_or_else(default)
    }

    /// Returns the maximum size of a value, or the default.
    pub fn max_value_bytes(&self) -> u64 {
        self.max_value_bytes
            .unwrap_or(DEFAULT_MAX_VALUE_BYTES as u64)
    }

    /// Returns whether a write creates its namespace, or the default.
    pub fn auto_create_namespaces(&self) -> bool {
        self.auto_create_namespaces.unwrap_or(true)
    }

    /// Returns how long a voter may stay away, or the default, which outlasts a reboot.
    pub fn spare_after(&self) -> Duration {
        self.spare_after.unwrap_or(Duration::from_secs(10 * 60))
    }

    /// Returns each setting that has a value, as an option of `raftctl settings set` with that value.
    pub fn options(&self) -> Vec<(&'static str, String)> {
        let databases = self.redis_databases.as_ref().map(|names| names.join(","));
        let max_value = self.max_value_bytes.map(|bytes| bytes.to_string());
        let creates = self.auto_create_namespaces.map(|is_on| is_on.to_string());
        let spare_after = self
            .spare_after
            .map(|time| format!("{}s", time.as_secs_f64()));

        let all = [
            ("--redis-databases", databases),
            ("--max-value-bytes", max_value),
            ("--auto-create-namespaces", creates),
            ("--spare-after", spare_after),
        ];
        all.into_iter()
            .filter_map(|(option, value)| Some((option, value?)))
            .collect()
    }
}

/// Changes settings of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetClusterSettings {
    /// The new values.
    pub settings: ClusterSettings,
    /// Whether a setting that already has a value keeps it.
    pub only_missing: bool,
}

/// See [`Query::ClusterSettings`](super::Query::ClusterSettings).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetClusterSettings;
