//! Finds what the cluster would refuse, before an import writes.
//!
//! The cluster itself judges the sizes, by a [rehearsal](super::misfits). The quotas are a sum over all batches, which no
//! request shows, so the check adds them up. It is not a reservation: other clients may write in between. Where a size is
//! uncertain, it takes the lower one, so it refuses nothing that would work.

use std::{
    hash::{BuildHasher, RandomState},
    time::Duration,
};

use common::{
    Client, Error, Rejection,
    client::Report,
    protocol::{EvictionPolicy, Step, StepResult, WayBack},
    types::{
        CollectionKind, Element, Entry, Get, Grant, Lifetime, MAX_DELETE_BYTES, MAX_KEY_BYTES,
        NamespaceInfo, Quota, Role, Sender, ValueType,
    },
};
use futures::{StreamExt, stream::FuturesUnordered};

use super::{
    Destination, OnConflict,
    misfits::{Misfits, Rehearsal, elements, largest_value},
    place::Unit,
    plan::Plan,
    types::read_steps,
};
use crate::{
    formats::Item,
    operations::target::TargetInfo,
    output::{Failure, text::size},
};

/// How long a member may take to tell its free space.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The options that decide what is checked.
#[derive(Clone, Copy)]
pub(crate) struct Options<'a> {
    pub(crate) destination: &'a Destination,
    pub(crate) on_conflict: OnConflict,
    pub(crate) dry_run: bool,
    /// See [`Rules`](super::Rules) for these two.
    pub(crate) skips_too_large: bool,
    pub(crate) splits_binary: bool,
    /// Whether a cache may evict keys to make room. Otherwise the check refuses more than it holds.
    pub(crate) allows_eviction: bool,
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
    options: Options<'a>,
    unit: Unit,
    sender: Sender,
    pub(crate) way_back: WayBack,
    /// The namespace with the keys that were checked so far, if it exists and the user may describe it.
    space: Option<NamespaceInfo>,
    /// The policy of a cache that may evict. Its keys count in `space` only if it cannot evict them.
    eviction: Option<EvictionPolicy>,
    /// Whether the namespace may have keys.
    has_keys: bool,
    /// Whether the result depends on the keys that exist.
    needs_lookup: bool,
    seed: RandomState,
    rehearsal: Rehearsal<'a>,
    pub(crate) misfits: Misfits,
    /// The size of the earlier parts of the current collection.
    parts_bytes: u64,
    /// The bytes that the import adds to keys and values.
    growth: i64,
}

impl<'a> Check<'a> {
    pub(crate) async fn start(
        client: &'a Client,
        options: Options<'a>,
        unit: Unit,
    ) -> Result<Self, Failure> {
        let namespace = &options.destination.namespace;
        let target = TargetInfo::read(namespace, client).await?;
        let way_back = target.way_back(namespace);
        let (sender, described) = (target.sender, target.description);

        let may_describe = sender.may_describe(namespace);
        let (mut space, cache) = described.map(|all| (all.info, all.cache)).unzip();
        let has_keys = !may_describe || space.as_ref().is_some_and(|space| space.keys > 0);
        let has_quota = space.as_ref().is_some_and(has_quota);

        let cache = cache.flatten().filter(|_| options.allows_eviction);
        if let Some((space, cache)) = space.as_mut().zip(cache.as_ref()) {
            (space.keys, space.bytes) = (cache.kept_keys, cache.kept_bytes);
        }

        Ok(Self {
            needs_lookup: has_keys
                && (has_quota || options.dry_run || options.on_conflict == OnConflict::Fail),
            client,
            options,
            unit,
            sender,
            way_back,
            space,
            eviction: cache.map(|cache| cache.policy.unwrap_or_default()),
            seed: RandomState::new(),
            rehearsal: Rehearsal::new(client, options),
            misfits: Misfits::new(unit, options),
            parts_bytes: 0,
            growth: 0,
            has_keys,
        })
    }

    fn namespace(&self) -> &'a str {
        &self.options.destination.namespace
    }

    /// Spares the lookups, if the caller knows that none of its keys exists.
    pub(crate) fn assume_new_keys(&mut self) {
        (self.has_keys, self.needs_lookup) = (false, false);
    }

    /// Whether neither a quota nor a missing grant can refuse a key with this prefix.
    pub(crate) fn admits_all(&self, prefix: &[u8]) -> bool {
        !self.space.as_ref().is_some_and(has_quota)
            && self.sender.may_write(self.namespace(), prefix)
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

        // A key that comes in several parts is looked up only once.
        let is_readable = |item: &Item| {
            (1..=MAX_KEY_BYTES).contains(&item.key.len())
                && self.sender.may_read(self.namespace(), &item.key)
        };
        let is_wanted = |item: &Item| item.ends_key() && !item.is_block() && is_readable(item);
        let mut wanted = Vec::from_iter((0..batch.len()).filter(|at| is_wanted(&batch[*at])));
        let get = |at: &usize| Get::new(self.namespace(), batch[*at].key.clone());

        let describe = |entry: &Entry| Stored {
            size: entry.size,
            content: self.seed.hash_one((&entry.value, entry.ttl.is_some())),
            value_type: None,
        };
        let (writer, gets) = (&self.rehearsal.writer, wanted.iter().map(get).collect());
        let found = writer
            .read_each(gets, |_, entry| entry.map(describe))
            .await?;
        for (at, found) in wanted.iter().zip(found) {
            stored[*at] = found;
        }

        // A dry run also compares the types of the keys that exist.
        wanted.retain(|at| self.options.dry_run && stored[*at].is_some());
        let steps = wanted.iter().map(get).map(Step::GetType).collect();
        let add_type = |at: usize, result| {
            if let (Some(old), StepResult::Type(value_type)) = (&mut stored[wanted[at]], result) {
                old.value_type = value_type;
            }
        };
        read_steps(self.client, steps, add_type).await?;
        Ok(stored)
    }

    /// Whether the import would store what a key already has.
    pub(crate) fn is_same(&self, item: &Item, stored: Stored) -> bool {
        let expires = matches!(item.lifetime, Lifetime::Ttl(_) | Lifetime::Lease(_));
        item.filter.is_none()
            && item.collection.is_none()
            // A value that only gains a type keeps its bytes.
            && (stored.value_type == item.value_type || item.is_leaf && stored.value_type.is_none())
            && stored.content == self.seed.hash_one((&item.value, expires))
    }

    /// Checks a batch, given the result of [`Check::lookup`]. A key that is too large joins the [`misfits`](Self::misfits),
    /// so that one check names them all.
    pub(crate) async fn batch(
        &mut self,
        batch: &[Item],
        stored: &[Option<Stored>],
    ) -> Result<(), Failure> {
        let checked = self.check_batch(batch, stored).await;
        checked.map_err(|failure| self.misfits.failure().unwrap_or(failure))
    }

    async fn check_batch(
        &mut self,
        batch: &[Item],
        stored: &[Option<Stored>],
    ) -> Result<(), Failure> {
        let unit = self.unit;
        let refused = |item, error| unit.refused(std::slice::from_ref(item), error);
        let keys = || {
            batch
                .iter()
                .zip(stored)
                .filter(|(item, _)| !item.is_block())
        };

        for (item, stored) in keys() {
            // A dry run lists such keys instead.
            if stored.is_some()
                && self.options.on_conflict == OnConflict::Fail
                && !self.options.dry_run
            {
                return Err(unit.exists(item));
            }
            let permitted = self.require_write(self.namespace(), &item.key);
            permitted.map_err(|error| refused(item, error))?;
        }

        let items = Vec::from_iter(keys().map(|(item, _)| item));
        let mut refusals = self.rehearsal.run(&items, unit).await?;

        let before = self.space.as_ref().map(|space| (space.keys, space.bytes));
        for (at, (item, stored)) in keys().enumerate() {
            let refusal = refusals
                .remove(&at)
                .or_else(|| self.value_quota(item, *stored).err());
            if let Some(error) = refusal {
                self.misfits.add(item, error);
            }

            match self.misfits.contains(&item.key) {
                true => self.parts_bytes = 0,
                false => self.count(item, *stored)?,
            }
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

    /// Checks the changes of `--replace`.
    pub(crate) async fn plan(&mut self, plan: &Plan<'_>) -> Result<(), Failure> {
        // The plan has looked up all keys.
        self.needs_lookup = true;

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
        self.batch(&items, &stored).await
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
        match self.sender.may_write(namespace, key) {
            true => Ok(()),
            false => Err(Error::Forbidden {
                user: self
                    .sender
                    .user
                    .clone()
                    .map(|(name, _)| name)
                    .unwrap_or_default(),
                missing: Grant::Write(namespace.into()),
            }),
        }
    }

    fn is_skipped(&self, item: &Item, stored: Option<Stored>) -> bool {
        self.options.on_conflict == OnConflict::Skip && (stored.is_some() || item.is_repeat)
    }

    /// Fails if the namespace has a lower limit for values and elements than the cluster.
    fn value_quota(&self, item: &Item, stored: Option<Stored>) -> Result<(), Error> {
        let space = self
            .space
            .as_ref()
            .filter(|_| !self.is_skipped(item, stored));
        let limit = space.and_then(|space| space.settings.max_value_bytes);

        // An element counts as a whole, and so does a bitmap. The groups of a stream are no elements.
        let is_bitmap = item
            .collection
            .as_ref()
            .is_some_and(|part| part.so_far.kind == CollectionKind::Bitmap);
        let size = |element: &Element| match element.block().filter(|_| is_bitmap) {
            Some((start, bytes)) => start + bytes.len() as u64,
            None => element.size(),
        };
        let counted = elements(item).filter(|element| element.of_group().is_none());
        let largest = counted.map(size).max();
        self.quota(
            Quota::Value,
            largest.unwrap_or(largest_value(item) as u64),
            limit,
        )
    }

    /// Adds a key to the size of the namespace.
    fn count(&mut self, item: &Item, stored: Option<Stored>) -> Result<(), Failure> {
        // A collection before this key may have ended early.
        if item.collection.as_ref().is_none_or(|part| part.is_first) {
            self.parts_bytes = 0;
        }
        self.parts_bytes += elements(item).map(Element::size).sum::<u64>();
        if !item.ends_key() {
            return Ok(());
        }

        let filter = item.filter.as_ref().map_or(0, |part| part.filter.size());
        let size = std::mem::take(&mut self.parts_bytes) + filter + item.value.len() as u64;
        let size = item.origin.map_or(size, |origin| origin.size);
        if self.is_skipped(item, stored) {
            return Ok(());
        }

        // A cache makes room for any key that is not larger than itself.
        if self.may_be_evicted(item) {
            let limit = self
                .space
                .as_ref()
                .and_then(|space| space.settings.max_bytes);
            let fits = self.quota(Quota::Bytes, size, limit);
            return fits.map_err(|error| self.unit.refused(std::slice::from_ref(item), error));
        }

        let has_draft = item
            .collection
            .as_ref()
            .is_some_and(|part| !part.is_whole());
        if has_draft && stored.is_some() && self.options.on_conflict == OnConflict::Overwrite {
            self.require_room_for_draft(item, size)?;
        }

        let (keys, added, freed) = match stored {
            // The size of the earlier value is not known any more.
            _ if item.is_repeat => (0, 0, 0),
            Some(old) => (0, size, old.size),
            None => (1, item.key.len() as u64 + size, 0),
        };
        self.growth += added as i64 - freed as i64;
        if let Some(space) = &mut self.space {
            space.keys += keys;
            space.bytes = (space.bytes + added).saturating_sub(freed);
        }
        Ok(())
    }

    fn may_be_evicted(&self, item: &Item) -> bool {
        match self.eviction {
            None => false,
            Some(EvictionPolicy::Volatile) => item.lifetime != Lifetime::Forever,
            Some(EvictionPolicy::AllKeys) => true,
        }
    }

    /// Fails unless a large collection of this size fits beside the key that it will replace.
    fn require_room_for_draft(&self, item: &Item, size: u64) -> Result<(), Failure> {
        let Some(NamespaceInfo {
            keys,
            bytes,
            settings,
            ..
        }) = &self.space
        else {
            return Ok(());
        };

        let fits = self.quota(Quota::Keys, keys + 1, settings.max_keys);
        let fits = fits.and(self.quota(Quota::Bytes, bytes + size, settings.max_bytes));
        fits.map_err(|error| {
            let failure = self.unit.refused(std::slice::from_ref(item), error);
            let message =
                format!("{failure}; the old collection stays until the new one is complete");
            failure.with_message(message)
        })
    }

    fn quota(&self, quota: Quota, wanted: u64, limit: Option<u64>) -> Result<(), Error> {
        match limit.filter(|limit| wanted > *limit) {
            None => Ok(()),
            Some(limit) => Err(Error::Rejected(Rejection::QuotaExceeded {
                namespace: self.namespace().to_owned(),
                quota,
                wanted,
                limit,
            })),
        }
    }

    /// Ends the check with what only the leader knows. The source may have settings that create the namespace.
    pub(crate) async fn end(&mut self, creates_namespace: bool) -> Result<(), Failure> {
        if let Some(failure) = self.misfits.failure() {
            return Err(failure);
        }
        if !creates_namespace {
            self.rehearsal.require_namespace(self.unit).await?;
        }

        let may_ask =
            |grant: &Grant| matches!(grant, Grant::Admin | Grant::Monitor | Grant::Operate);
        // A small import that a full cluster refuses fails at its first write.
        let least = if self.options.dry_run {
            0
        } else {
            MAX_DELETE_BYTES as i64
        };
        if self.growth > least
            && self.sender.grants.iter().any(may_ask)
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
        let is_certain = is_exact || self.options.on_conflict == OnConflict::Overwrite;
        if is_certain && status.store == "memory" && limit > 0 && needed > limit {
            let (needed, limit) = (size(needed), size(limit));
            return Some(format!(
                "memory would be full: the import takes over {needed} of {limit} (--max-memory)"
            ));
        }
        status.read_only.filter(|_| is_exact)
    }
}

fn has_quota(space: &NamespaceInfo) -> bool {
    let it = &space.settings;
    let limit = it.max_keys.or(it.max_bytes).or(it.max_value_bytes);
    limit.is_some()
}
