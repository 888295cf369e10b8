//! All settings of a namespace: one command changes them, and one query reads them.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{
    CacheInfo, Command, EvictionPolicy, SetEviction, SetEvictionPolicy, SetHistory, SetLargeHashes,
    etcd,
};
use crate::types::{
    Change, CreateNamespace, HistoryInfo, NamespaceInfo, NamespaceSettings, SetNamespace,
};

/// Creates a namespace or changes its settings, atomically. Settings that it does not name stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configure {
    pub recipient: Recipient,
    /// The name of the namespace, its quotas and its default TTL.
    pub limits: SetNamespace,
    /// See [`SetHistory::max_age`].
    pub history_age: Change<Duration>,
    /// See [`SetHistory::max_bytes`].
    pub history_bytes: Change<u64>,
    pub large_hashes: Option<bool>,
    pub evict: Option<bool>,
    /// It turns eviction on.
    pub evict_policy: Option<EvictionPolicy>,
}

/// The namespace that gets the settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Recipient {
    #[default]
    Existing,
    New,
    NewForEtcd,
}

impl Configure {
    pub fn name(&self) -> &str {
        &self.limits.name
    }

    pub fn creates(&self) -> bool {
        self.recipient != Recipient::Existing
    }

    /// Returns whether it turns eviction on.
    pub fn evicts(&self) -> bool {
        self.evict == Some(true) || self.evict_policy.is_some()
    }

    /// Returns whether it names a setting of the history.
    pub fn names_history(&self) -> bool {
        (self.history_age, self.history_bytes) != (Change::Keep, Change::Keep)
    }

    /// Returns whether it turns the history off. A new cache has none by default: it would keep evicted values.
    pub fn ends_history(&self) -> bool {
        let is_new_cache = self.creates() && self.evicts();
        self.history_age == Change::Clear || (is_new_cache && !self.names_history())
    }

    /// Returns the commands of which it consists. `apply` runs them, so a change needs a new feature level.
    ///
    /// Their order matters. Eviction is off while the limits change, unless the namespace is and stays a cache. A
    /// history is on before a key is evicted, and is erased only if nothing else was refused.
    pub fn parts(&self) -> Vec<Command> {
        let name = || self.name().to_owned();
        let history = |max_age| {
            Command::SetHistory(SetHistory {
                namespace: name(),
                max_age,
                max_bytes: self.history_bytes,
            })
        };
        let hashes = |is_on| {
            let namespace = name();
            Command::SetLargeHashes(SetLargeHashes { namespace, is_on })
        };
        let eviction = |is_on| {
            let namespace = name();
            Command::SetEviction(SetEviction { namespace, is_on })
        };
        let policy = self.evict_policy.map(|policy| {
            let namespace = name();
            Command::SetEvictionPolicy(SetEvictionPolicy { namespace, policy })
        });

        // List the parts in their safe order. A part that the change does not need is `None`.
        let (exists, ends_history) = (!self.creates(), self.ends_history());
        let parts = [
            self.creation(),
            (exists && self.evict == Some(false)).then(|| eviction(false)),
            (self.names_history() && !ends_history).then(|| history(self.history_age)),
            // A new namespace starts without large hashes, so it needs this part only to turn them on.
            self.large_hashes
                .filter(|is_on| exists || *is_on)
                .map(hashes),
            // A new namespace gets its limits with its creation.
            exists.then(|| Command::SetNamespace(self.limits.clone())),
            // A policy also turns eviction on, so one of the two commands is enough.
            policy.or_else(|| self.evicts().then(|| eviction(true))),
            ends_history.then(|| history(Change::Clear)),
        ];
        parts.into_iter().flatten().collect()
    }

    fn creation(&self) -> Option<Command> {
        let (limits, mut settings) = (&self.limits, NamespaceSettings::default());
        limits.max_keys.apply(&mut settings.max_keys);
        limits.max_bytes.apply(&mut settings.max_bytes);
        limits.max_value_bytes.apply(&mut settings.max_value_bytes);
        limits.default_ttl.apply(&mut settings.default_ttl);
        let name = limits.name.clone();
        let create = CreateNamespace { name, settings };
        match self.recipient {
            Recipient::Existing => None,
            Recipient::New => Some(Command::CreateNamespace(create)),
            Recipient::NewForEtcd => {
                Some(Command::CreateEtcdNamespace(etcd::CreateNamespace(create)))
            }
        }
    }
}

/// Returns the [`Description`] of a namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DescribeSettings {
    pub namespace: String,
}

/// The size and all settings of a namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    pub info: NamespaceInfo,
    pub history: Option<HistoryInfo>,
    pub large_hashes: bool,
    pub cache: Option<CacheInfo>,
    pub is_etcd: bool,
}

/// The dry run of a [`Configure`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviewSettings(pub Box<Configure>);

/// The reply to [`PreviewSettings`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsPreview {
    /// The namespace after the change.
    pub after: Description,
    pub losses: Losses,
}

/// The data that a change of settings removes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Losses {
    pub evicts_keys: u64,
    pub evicts_bytes: u64,
    pub erases_history_bytes: u64,
    /// Whether there was too much to count, so that the numbers are extrapolated.
    pub is_estimate: bool,
}
