//! Finds what the cluster would refuse, before an import writes.
//!
//! The check is not a reservation: other clients may write in between. Where a size is uncertain, it takes the
//! lower one, so it refuses nothing that would work.

use std::{
    hash::{BuildHasher, RandomState},
    time::Duration,
};

use bytes::Bytes;
use common::{
    Client, Error, ErrorCode, Rejection,
    client::Report,
    protocol::{ReadSteps, Step, StepResult},
    types::{
        Condition, Consistency, Element, Get, GetMany, Grant, Lifetime, MAX_DELETE_BYTES,
        MAX_KEY_BYTES, NamespaceInfo, Put, Quota, Revision, Role, Sender, ValueType, WhoAmI,
    },
};
use futures::{StreamExt, stream::FuturesUnordered};

use super::{Args, OnConflict, place::Unit, plan::Plan, source::Reader};
use crate::{
    formats::Item,
    output::{Failure, text::size},
};

/// How long a member may take to tell its free space.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The options that decide what is checked.
#[derive(Clone, Copy)]
pub(crate) struct Rules<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) on_conflict: OnConflict,
    pub(crate) replace: bool,
    pub(crate) dry_run: bool,
}

impl<'a> From<&'a Args> for Rules<'a> {
    fn from(args: &'a Args) -> Self {
        Self {
            namespace: &args.namespace,
            on_conflict: args.rule(),
            replace: args.replace,
            dry_run: args.dry_run,
        }
    }
}

/// A key that the namespace has.
#[derive(Clone, Copy, Default)]
pub(crate) struct Stored {
    size: u64,
    /// The hash of its value, and of whether it expires. A dry run compares it.
    content: u64,
    /// Only a dry run reads it.
    value_type: Option<ValueType>,
}

pub(crate) struct Check<'a> {
    client: &'a Client,
    rules: Rules<'a>,
    unit: Unit,
    user: String,
    grants: Vec<Grant>,
    /// The namespace with the keys that were checked so far, if it exists and the user may describe it.
    space: Option<NamespaceInfo>,
    /// Whether the namespace may have keys.
    has_keys: bool,
    /// Whether the result depends on the keys that exist.
    needs_lookup: bool,
    seed: RandomState,
    /// The item with the largest value, without that value, and its size.
    largest: Option<(Item, usize)>,
    /// The size of the earlier parts of the current collection.
    parts_bytes: u64,
    /// The bytes that the import adds to keys and values.
    growth: i64,
}

impl<'a> Check<'a> {
    pub(crate) async fn start(
        client: &'a Client,
        rules: impl Into<Rules<'a>>,
        unit: Unit,
    ) -> Result<Self, Failure> {
        let rules: Rules = rules.into();
        let Sender { user, grants } = client.read(WhoAmI, Consistency::Linearizable).await?;
        // A refused request would leave a line in the audit log.
        let may_describe = grants.iter().any(|grant| match grant {
            Grant::Read(scope) | Grant::Write(scope) | Grant::Manage(scope) => {
                scope.covers(rules.namespace, b"")
            }
            grant => *grant == Grant::Admin,
        });
        let space = match may_describe {
            true => match client.describe_namespace(rules.namespace).await {
                Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => None,
                space => Some(space?),
            },
            false => None,
        };
        let has_keys = !may_describe || space.as_ref().is_some_and(|space| space.keys > 0);
        let has_quota = space.as_ref().is_some_and(has_quota);
        Ok(Self {
            needs_lookup: has_keys
                && (has_quota
                    || rules.dry_run
                    || rules.replace
                    || rules.on_conflict == OnConflict::Fail),
            client,
            rules,
            unit,
            user: user.map(|(name, _)| name).unwrap_or_default(),
            grants,
            space,
            seed: RandomState::new(),
            largest: None,
            parts_bytes: 0,
            growth: 0,
            has_keys,
        })
    }

    /// Spares the lookups, if the caller knows that none of its keys exists.
    pub(crate) fn assume_new_keys(&mut self) {
        (self.has_keys, self.needs_lookup) = (false, false);
    }

    /// Whether neither a quota nor a missing grant can refuse a key with this prefix.
    pub(crate) fn admits_all(&self, prefix: &[u8]) -> bool {
        !self.space.as_ref().is_some_and(has_quota) && self.may(self.rules.namespace, prefix, true)
    }

    /// Whether the namespace has its own limit for values, which also applies to the elements of a collection.
    pub(crate) fn limits_values(&self) -> bool {
        let space = self.space.as_ref();
        space.is_some_and(|it| it.settings.max_value_bytes.is_some())
    }

    /// Returns what the namespace has under the key of each item. A key that cannot be read counts as missing.
    pub(crate) async fn lookup(&self, batch: &[Item]) -> Result<Vec<Option<Stored>>, Failure> {
        let mut stored = vec![None; batch.len()];
        if !self.needs_lookup {
            return Ok(stored);
        }
        let is_readable = |item: &Item| {
            (1..=MAX_KEY_BYTES).contains(&item.key.len())
                && self.may(self.rules.namespace, &item.key, false)
        };
        let is_wanted = |item: &Item| item.ends_key() && !item.is_block() && is_readable(item);
        let wanted = Vec::from_iter((0..batch.len()).filter(|it| is_wanted(&batch[*it])));
        let mut rest = &wanted[..];
        // The values of a whole batch might not fit into memory.
        while !rest.is_empty() {
            let get = |index: &usize| Get::new(self.rules.namespace, batch[*index].key.clone());
            let keys = rest.iter().map(get).collect();
            let reply = self
                .client
                .read(GetMany { keys }, Consistency::Linearizable)
                .await?;
            for (index, entry) in rest.iter().zip(&reply.entries) {
                stored[*index] = entry.as_ref().map(|entry| Stored {
                    size: entry.size,
                    content: match self.rules.dry_run {
                        true => self.seed.hash_one((&entry.value, entry.ttl.is_some())),
                        false => 0,
                    },
                    value_type: None,
                });
            }
            rest = &rest[reply.entries.len().clamp(1, rest.len())..];
        }
        if self.rules.dry_run {
            self.add_types(batch, &mut stored).await?;
        }
        Ok(stored)
    }

    /// Reads the types of the keys that exist.
    async fn add_types(&self, batch: &[Item], stored: &mut [Option<Stored>]) -> Result<(), Error> {
        let found = batch.iter().zip(stored);
        let mut found = Vec::from_iter(found.filter_map(|(item, it)| Some((item, it.as_mut()?))));
        while !found.is_empty() {
            let get = |item: &Item| Step::GetType(Get::new(self.rules.namespace, item.key.clone()));
            let steps = ReadSteps(found.iter().map(|(item, _)| get(item)).collect());
            let results = match self.client.ask(steps, Consistency::Linearizable).await {
                Err(Error::UpgradeRequired { .. }) => return Ok(()),
                reply => reply?.results,
            };
            let answered = found.drain(..results.len().clamp(1, found.len()));
            for ((_, stored), result) in answered.zip(results) {
                if let StepResult::Type(value_type) = result {
                    stored.value_type = value_type;
                }
            }
        }
        Ok(())
    }

    /// Whether the import would store what a key already has.
    pub(super) fn is_same(&self, item: &Item, stored: Stored) -> bool {
        let expires = matches!(item.lifetime, Lifetime::Ttl(_) | Lifetime::Lease(_));
        item.filter.is_none()
            && item.collection.is_none()
            // A value that only gains a type keeps its bytes.
&& (stored.value_type == item.value_type || item.is_leaf && stored.value_type.is_none())
            && stored.content == self.seed.hash_one((&item.value, expires))
    }

    /// Checks a batch, given the result of [`Check::lookup`].
    pub(crate) fn batch(
        &mut self,
        batch: &[Item],
        stored: &[Option<Stored>],
    ) -> Result<(), Failure> {
        let before = self.space.as_ref().map(|space| (space.keys, space.bytes));
        for (item, stored) in batch.iter().zip(stored).filter(|it| !it.0.is_block()) {
            // A dry run lists such keys instead.
            if stored.is_some() && self.rules.on_conflict == OnConflict::Fail && !self.rules.dry_run
            {
                return Err(self.unit.exists(item));
            }
            let checked = self.item(item, *stored);
            checked.map_err(|error| self.unit.refused(std::slice::from_ref(item), error))?;
        }
        let Some((space, (keys, bytes))) = self.space.as_ref().zip(before) else {
            return Ok(());
        };
        // A namespace that is above its quota accepts what does not make it grow.
        let usage = [
            (Quota::Keys, keys, space.keys, space.settings.max_keys),
            (Quota::Bytes, bytes, space.bytes, space.settings.max_bytes),
        ];
        let mut grown = usage
            .into_iter()
            .filter(|(_, before, after, _)| after > before);
        let checked =
            grown.try_for_each(|(quota, _, wanted, limit)| self.quota(quota, wanted, limit));
        checked.map_err(|error| self.unit.refused(batch, error))
    }

    /// Makes the whole check for `--replace`.
    pub(super) async fn plan(mut self, plan: &Plan<'_>, reader: &Reader) -> Result<(), Failure> {
        // A transaction deletes first.
        for old in plan.deletes.iter().filter(|_| plan.is_small()) {
            self.free(old.key.len() as u64 + old.size);
        }
        let stored = |size| Stored {
            size,
            ..Stored::default()
        };
        let puts = plan
            .puts
            .iter()
            .map(|(new, old)| (new.clone(), old.map(|it| stored(it.size))));
        let (items, stored): (Vec<_>, Vec<_>) = puts.unzip();
        self.batch(&items, &stored)?;
        self.finish(reader).await
    }

    /// Counts a key of this size that is deleted to make room.
    pub(crate) fn free(&mut self, bytes: u64) {
        self.growth -= bytes as i64;
        if let Some(space) = &mut self.space {
            space.keys = space.keys.saturating_sub(1);
            space.bytes = space.bytes.saturating_sub(bytes);
        }
    }

    /// Fails unless the user may write or delete a key.
    pub(crate) fn require_write(&self, namespace: &str, key: &[u8]) -> Result<(), Error> {
        match self.may(namespace, key, true) {
            true => Ok(()),
            false => Err(Error::Forbidden {
                user: self.user.clone(),
                missing: Grant::Write(namespace.into()),
            }),
        }
    }

    fn item(&mut self, item: &Item, stored: Option<Stored>) -> Result<(), Error> {
        let length = item.key.len();
        if length == 0 {
            let message = "a key has at least one byte".to_owned();
            return Err(Error::Invalid { message });
        } else if length > MAX_KEY_BYTES {
            return Err(Error::too_large("key", length, MAX_KEY_BYTES, "fixed"));
        }
        self.require_write(self.rules.namespace, &item.key)?;
        let elements = item.collection.iter().flat_map(|part| &part.elements);
        let largest = elements
            .clone()
            .map(largest_value)
            .max()
            .unwrap_or(item.value_size());
        if self
            .largest
            .as_ref()
            .is_none_or(|(_, size)| largest > *size)
            && !self.unit.may_split(item)
        {
            self.largest = Some((Item::new(item.line, item.key.clone(), ""), largest));
        }
        self.parts_bytes += elements.map(Element::size).sum::<u64>();
        if !item.ends_key() {
            return Ok(());
        }
        let filter = item.filter.as_ref().map_or(0, |part| part.filter.size());
        let size = std::mem::take(&mut self.parts_bytes) + filter + item.value.len() as u64;
        let size = item.origin.map_or(size, |origin| origin.size);
        let is_skipped =
            self.rules.on_conflict == OnConflict::Skip && (stored.is_some() || item.is_repeat);
        if is_skipped {
            return Ok(());
        }
        let (keys, added, freed) = match stored {
            // The size of the earlier value is not known any more.
            _ if item.is_repeat => (0, 0, 0),
            Some(old) => (0, size, old.size),
            None => (1, length as u64 + size, 0),
        };
        self.growth += added as i64 - freed as i64;
        let Some(space) = &mut self.space else {
            return Ok(());
        };
        space.keys += keys;
        space.bytes = (space.bytes + added).saturating_sub(freed);
        let limit = space.settings.max_value_bytes;
        self.quota(Quota::Value, largest as u64, limit)
    }

    fn may(&self, namespace: &str, key: &[u8], writes: bool) -> bool {
        self.grants.iter().any(|grant| match grant {
            Grant::Write(scope) => scope.covers(namespace, key),
            Grant::Read(scope) => !writes && scope.covers(namespace, key),
            grant => *grant == Grant::Admin,
        })
    }

    fn quota(&self, quota: Quota, wanted: u64, limit: Option<u64>) -> Result<(), Error> {
        match limit.filter(|limit| wanted > *limit) {
            None => Ok(()),
            Some(limit) => Err(Error::Rejected(Rejection::QuotaExceeded {
                namespace: self.rules.namespace.to_owned(),
                quota,
                wanted,
                limit,
            })),
        }
    }

    /// Ends the check of a source, whose settings may create the namespace.
    pub(super) async fn finish(self, reader: &Reader) -> Result<(), Failure> {
        self.end(reader.settings.is_some()).await
    }

    /// Ends the check with what only the leader knows.
    pub(crate) async fn end(self, creates_namespace: bool) -> Result<(), Failure> {
        self.probe(creates_namespace).await?;
        let may_ask =
            |grant: &Grant| matches!(grant, Grant::Admin | Grant::Monitor | Grant::Operate);
        // A small import that a full cluster refuses fails at its first write.
        let least = if self.rules.dry_run {
            0
        } else {
            MAX_DELETE_BYTES as i64
        };
        if self.growth > least
            && self.grants.iter().any(may_ask)
            && let Some(reason) = self.lack_of_space().await
        {
            return Err(Error::ReadOnly { reason }.into());
        }
        Ok(())
    }

    /// Returns why the leader has no room for the keys, if that is certain. Histories make room when memory gets low.
    async fn lack_of_space(&self) -> Option<String> {
        let members = self.client.members().into_iter();
        let reports = members.map(|it| self.client.report_of(it.client_address, STATUS_TIMEOUT));
        let mut reports = FuturesUnordered::from_iter(reports);
        let Report {
            status, details, ..
        } = loop {
            match reports.next().await? {
                Ok(report) if report.status.role == Role::Leader => break report,
                _ => {}
            }
        };
        let (needed, limit) = (self.growth.unsigned_abs(), details.max_memory_bytes);
        // Without a lookup, a key that is skipped counts as new, and an overwritten one frees nothing.
        let is_exact = self.needs_lookup || !self.has_keys;
        let is_certain = is_exact || self.rules.on_conflict == OnConflict::Overwrite;
        if is_certain && status.store == "memory" && limit > 0 && needed > limit {
            let (needed, limit) = (size(needed), size(limit));
            return Some(format!(
                "memory would be full: the import takes over {needed} of {limit} (--max-memory)"
            ));
        }
        status.read_only.filter(|_| is_exact)
    }

    /// Sends a put whose condition never holds. That tests `--max-value-bytes`, and whether a namespace is created.
    async fn probe(&self, creates_namespace: bool) -> Result<(), Failure> {
        let Some((item, size)) = self.largest.clone() else {
            return Ok(());
        };
        let put = Put {
            condition: Some(Condition::Revision(Revision::MAX)),
            ..Put::new(self.rules.namespace, item.key.clone(), vec![0; size])
        };
        match self.client.write(put).await {
            Err(error) if creates_namespace && error.code() == ErrorCode::NamespaceNotFound => {
                Ok(())
            }
            Err(error) if error.code() != ErrorCode::ConditionFailed => {
                Err(self.unit.refused(&[item], error))
            }
            _ => Ok(()),
        }
    }
}

fn has_quota(space: &NamespaceInfo) -> bool {
    let it = &space.settings;
    let limit = it.max_keys.or(it.max_bytes).or(it.max_value_bytes);
    limit.is_some()
}

/// Returns the size of the largest name or value in an element.
fn largest_value(element: &Element) -> usize {
    let larger = |name: &Bytes, value: &Bytes| name.len().max(value.len());
    match element {
        Element::Plain(value) | Element::Scored(value, _) => value.len(),
        Element::Field(name, value) => larger(name, value),
        Element::Item(_, fields) => fields
            .iter()
            .map(|it| larger(&it.0, &it.1))
            .max()
            .unwrap_or(0),
        _ => 0,
    }
}
