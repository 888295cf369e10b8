//! Tells the user if an overwrite has removed a TTL, or makes a key expire earlier.
//!
//! Each key is read before its write, and again after the last write. Only the first keys are checked, so that a large
//! transfer is not slowed down. A read that fails does not fail the transfer: its keys count as unchecked.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use bytes::Bytes;
use common::{
    Client,
    types::{Consistency, Get, GetMany, MAX_KEY_BYTES, WhoAmI},
};
use tokio::time::timeout;

use crate::{
    formats::{Item, read::excerpt},
    output::text::{counted, rounded},
};

/// The number of keys that are checked.
const MAX_KEYS: usize = 1000;

/// A read must not hold back the command for longer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The time at which a key expires, if it does.
///
/// The cluster reports only the remaining time, which is added to the end of the read. So a deadline is up to
/// [`TIMEOUT`] too late.
type Deadline = Option<Instant>;

/// The deadlines of the keys that a transfer overwrites.
pub(crate) struct Expiries<'a> {
    client: &'a Client,
    namespace: &'a str,
    before: BTreeMap<Bytes, Deadline>,
    /// The number of keys that were looked up, including missing ones.
    looked_up: usize,
    has_unchecked_keys: bool,
}

impl<'a> Expiries<'a> {
    pub(crate) fn new(client: &'a Client, namespace: &'a str) -> Self {
        Self {
            client,
            namespace,
            before: BTreeMap::new(),
            looked_up: 0,
            has_unchecked_keys: false,
        }
    }

    /// Remembers when the keys of a batch expire. Call it before the batch is written.
    pub(crate) async fn look_out(&mut self, batch: &[Item]) {
        if self.has_unchecked_keys {
            return;
        }

        // A key that comes in several parts, or several times, is looked up only once.
        let mut keys = Vec::new();
        for item in batch {
            let is_valid = (1..=MAX_KEY_BYTES).contains(&item.key.len());
            if is_valid && item.ends_key() && !item.is_block() && !item.is_repeat {
                keys.push(item.key.clone());
            }
        }

        let room = MAX_KEYS - self.looked_up;
        self.has_unchecked_keys = keys.len() > room;
        keys.truncate(room);
        self.looked_up += keys.len();

        let found = self.read(keys).await;
        self.before.extend(found);
    }

    /// Returns the note on the keys whose expiry has changed, if one is needed. Call it after the last write.
    pub(crate) async fn note(&mut self) -> Option<String> {
        let keys = Vec::from_iter(self.before.keys().cloned());
        let after = self.read(keys).await;

        let changed = after
            .into_iter()
            .filter(|(key, new)| is_surprising(self.before[key], *new));
        let changed = Vec::from_iter(changed);

        let rule = "an overwritten key does not keep its TTL";
        let Some((key, deadline)) = changed.first() else {
            return self.has_unchecked_keys.then(|| rule.to_owned());
        };

        let effect = match deadline {
            Some(deadline) => {
                let left = deadline.saturating_duration_since(Instant::now());
                format!("now expires in {}", rounded(left))
            }
            None => "no longer expires".to_owned(),
        };
        let (count, key) = (counted(changed.len() as u64, "key"), excerpt(key));
        let at_least = if self.has_unchecked_keys {
            "at least "
        } else {
            ""
        };
        Some(format!(
            "{rule}, so the expiry of {at_least}{count} has changed: {key} {effect}"
        ))
    }

    /// Returns the deadlines of those keys that exist. It gets only one reply, which may cover only the first keys.
    async fn read(&mut self, keys: Vec<Bytes>) -> Vec<(Bytes, Deadline)> {
        if keys.is_empty() {
            return Vec::new();
        }

        let (client, namespace) = (self.client, self.namespace);
        let request = async {
            // Check the grants first, because a forbidden request would leave a line in the audit log.
            let sender = client.read(WhoAmI, Consistency::STALE).await.ok()?;
            if !keys.iter().all(|key| sender.may_read(namespace, key)) {
                return None;
            }

            let gets = keys.iter().map(|key| Get::new(namespace, key.clone()));
            let query = GetMany {
                keys: gets.collect(),
            };
            let reply = client.read(query, Consistency::Linearizable).await.ok()?;
            Some(reply.entries)
        };
        let entries = timeout(TIMEOUT, request).await.ok().flatten();
        let entries = entries.unwrap_or_default();
        self.has_unchecked_keys |= entries.len() < keys.len();

        let now = Instant::now();
        let mut found = Vec::new();
        for (key, entry) in keys.into_iter().zip(entries) {
            if let Some(entry) = entry {
                found.push((key, entry.ttl.map(|ttl| now + ttl)));
            }
        }
        found
    }
}

/// Returns whether a key no longer expires, or expires earlier. A renewal surprises nobody.
///
/// The margin covers the error of a [`Deadline`]. It also keeps a repeated `cp` silent, although each copy of a TTL
/// moves the deadline by the delay between the read and the write.
fn is_surprising(old: Deadline, new: Deadline) -> bool {
    match (old, new) {
        (None, None) => false,
        (Some(old), Some(new)) => new + TIMEOUT < old,
        (Some(_), None) | (None, Some(_)) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lost_or_an_earlier_expiry_is_surprising() {
        let now = Instant::now();
        let after = |seconds| Some(now + Duration::from_secs(seconds));

        assert!(is_surprising(None, after(60)));
        assert!(is_surprising(after(60), None));
        assert!(is_surprising(after(60), after(30)));

        assert!(!is_surprising(None, None));
        assert!(!is_surprising(after(60), after(59)));
        assert!(!is_surprising(after(30), after(60)));
    }
}
