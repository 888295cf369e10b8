//! Writes the batches of an import.
//!
//! Each batch is one transaction, and is written before the next one. So nothing after an error is stored.

use std::time::Duration;

use bytes::Bytes;
use common::{
    Client, Error, ErrorCode, Rejection,
    client::Loader,
    protocol::TypedPut,
    types::{
        self, AddItems, Comparison, Condition, Delete, Get, GetMany, LoadElements, LoadFilter,
        Operator, Put, ReadElements, Revision, Run, Step,
    },
};
use indicatif::ProgressBar;
use tokio::time::timeout;

use super::{
    Args, Invocation, OnConflict,
    check::Check,
    etcd, mixed,
    place::Unit,
    settings::{self, Created},
    source::Reader,
};
use crate::{
    commands::undo::offer::{Extent, Written},
    formats::{CollectionPart, FilterPart, Item, read::Target},
    output::{
        self, Failure, Output,
        text::{counted, grouped, quote},
    },
};

/// After this long without a reply, the user learns why nothing happens.
const SILENCE: Duration = Duration::from_secs(5);

/// The most skipped keys that a warning names.
const NAMED_KEYS: usize = 5;

/// An import and its progress.
pub(crate) struct Import<'a> {
    client: &'a Client,
    namespace: &'a str,
    on_conflict: OnConflict,
    unit: Unit,
    pub(crate) imported: u64,
    pub(crate) skipped: u64,
    pub(super) deleted: u64,
    pub(super) unchanged: u64,
    pub(crate) revision: Option<Revision>,
    /// All lines up to this one are stored or skipped.
    line: u64,
    /// The first and last line of a batch that may be stored.
    in_doubt: Option<(u64, u64)>,
    /// Whether a transaction of `--replace` may be stored.
    is_change_in_doubt: bool,
    pub(crate) created_namespace: bool,
    /// The namespace, if it was created with the settings of an export.
    pub(super) configured: Option<Created>,
    /// Whether the source has the settings of a namespace.
    pub(super) has_settings: bool,
    /// The first keys that were skipped because they exist.
    pub(super) existing: Vec<Bytes>,
    /// False once the cluster has refused the type of a value.
    stores_types: bool,
    /// False once the cluster has refused collections in a batch with other keys.
    joins_collections: bool,
    target: Target,
    /// A Bloom filter whose blocks are skipped, too.
    skipped_filter: Option<Bytes>,
    /// The collection whose further parts follow.
    unfinished: Option<Unfinished>,
    remains: Option<(Bytes, Remains)>,
    first_revision: Option<Revision>,
    /// The lowest and the highest key that may have been written.
    bounds: Option<[Bytes; 2]>,
    /// Whether a key may have taken several changes.
    has_parts: bool,
}

/// What a key that takes several writes leaves behind if the import ends now.
enum Remains {
    /// The old value was deleted to make room for a Bloom filter.
    Deleted,
    /// A Bloom filter without some of its blocks.
    Filter,
    /// The first parts of a collection, under another key.
    Draft,
}

enum Unfinished {
    Loading(Box<Loader>),
    Skipped,
}

impl<'a> Import<'a> {
    pub(super) fn new(client: &'a Client, args: &'a Args, reader: &Reader) -> Self {
        let target = reader.target.clone();
        Self::with(client, &args.namespace, args.rule(), reader.unit, target)
    }

    /// Creates an import whose caller supplies the batches.
    pub(crate) fn with(
        client: &'a Client,
        namespace: &'a str,
        on_conflict: OnConflict,
        unit: Unit,
        target: Target,
    ) -> Self {
        Self {
            client,
            namespace,
            on_conflict,
            unit,
            imported: 0,
            skipped: 0,
            deleted: 0,
            unchanged: 0,
            revision: None,
            line: 0,
            in_doubt: None,
            is_change_in_doubt: false,
            created_namespace: false,
            configured: None,
            has_settings: false,
            existing: Vec::new(),
            stores_types: true,
            joins_collections: true,
            target,
            skipped_filter: None,
            unfinished: None,
            remains: None,
            first_revision: None,
            bounds: None,
            has_parts: false,
        }
    }

    /// Checks the source if it can be read twice, and writes all batches.
    pub(super) async fn run(
        &mut self,
        reader: &mut Reader,
        args: &Args,
        invocation: &Invocation,
    ) -> Result<(), Failure> {
        let output = &invocation.output;
        let mut next = reader.next(output).await?;
        if next.is_some() && reader.can_restart() {
            let started = Check::start(self.client, args, self.unit);
            let mut check = patiently(started, reader, output).await?;
            while let Some(batch) = next {
                let stored = patiently(check.lookup(&batch), reader, output).await?;
                check.batch(&batch, &stored)?;
                next = reader.next(output).await?;
            }
            patiently(check.finish(reader), reader, output).await?;
            reader.restart(args, output)?;
            next = reader.next(output).await?;
        }
        self.create_namespace(reader, invocation).await?;
        while let Some(batch) = next {
            patiently(self.write(batch), reader, output).await?;
            next = reader.next(output).await?;
        }
        Ok(())
    }

    /// Creates the namespace, if the source has its settings.
    pub(super) async fn create_namespace(
        &mut self,
        reader: &mut Reader,
        invocation: &Invocation,
    ) -> Result<(), Failure> {
        let Some(settings) = reader.settings.take() else {
            return Ok(());
        };
        self.has_settings = true;
        if settings.etcd {
            self.target.etcd.get_or_insert_default();
        }
        let created = settings::create(self.namespace, settings, self.client, invocation);
        self.configured = patiently(created, reader, &invocation.output).await?;
        self.created_namespace |= self.configured.is_some();
        Ok(())
    }

    /// Writes a batch, in halves if it is too large.
    pub(crate) async fn write(&mut self, batch: Vec<Item>) -> Result<(), Failure> {
        let mut parts = vec![batch];
        while let Some(mut part) = parts.pop() {
            let (Some(first), Some(last)) = (part.first(), part.last()) else {
                continue;
            };
            let lines = (first.line, last.line);
            let is_mixed = part.len() > 1 && part.iter().any(Item::is_part);
            if is_mixed && !self.can_join(&part) {
                let second = part.split_off(part.len() / 2);
                parts.extend([second, part]);
                continue;
            }
            self.in_doubt = Some(lines);
            let (bounds, revision) = (self.bounds.clone(), self.revision);
            self.cover(&part);
            let written = self.write_part(&mut part).await;
            self.first_revision = self.first_revision.or(self.revision);
            if !matches!(written, Err(Error::OutcomeUnknown { .. })) {
                self.in_doubt = None;
                // Keys that were skipped or refused must not widen the undo.
                self.bounds = bounds;
                if self.revision != revision {
                    self.cover(&part);
                }
            }
            match written {
                // A collection is stored with its last part.
                Ok(None) if self.unfinished.is_some() => {}
                Ok(None) => self.line = lines.1,
                Ok(Some(existing)) => return Err(self.unit.exists(&existing)),
                Err(Error::UpgradeRequired { .. }) if is_mixed => {
                    self.joins_collections = false;
                    parts.push(part);
                }
                Err(error) if error.code() == ErrorCode::TooLarge && part.len() > 1 => {
                    let second = part.split_off(part.len() / 2);
                    parts.extend([second, part]);
                }
                Err(error) => {
                    let is_too_large = matches!(error, Error::TooLarge { .. });
                    let long = part
                        .first()
                        .filter(|it| is_too_large && self.unit.may_split(it));
                    let blocks = long.map(Item::to_bitmap);
                    let blocks = blocks.ok_or_else(|| self.unit.refused(&part, error))?;
                    parts.extend(blocks.into_iter().rev().map(|it| vec![it]));
                }
            }
        }
        Ok(())
    }

    /// Returns whether the collections in a batch can share a transaction with its other keys.
    fn can_join(&self, items: &[Item]) -> bool {
        self.joins_collections
            && self.target.etcd.is_none()
            && items.iter().all(|it| etcd::lease(it).is_none())
    }

    /// Writes keys in one transaction. Returns a key that exists and must not, or removes those that
    /// are skipped.
    async fn write_part(&mut self, items: &mut Vec<Item>) -> Result<Option<Item>, Error> {
        if let [item] = &items[..]
            && let Some(part) = &item.filter
        {
            return self.write_filter(item, part).await;
        }
        if let [item] = &items[..]
            && let Some(part) = &item.collection
        {
            return self.write_collection(item, part).await;
        }
        while !items.is_empty() {
            if self.commit(Vec::new(), &[], items).await? {
                return Ok(None);
            }
            // The reply may end early. The next attempt then finds the other keys.
            let keys = items
                .iter()
                .map(|it| Get::new(self.namespace, it.key.clone()))
                .collect();
            let found = self
                .client
                .read(GetMany { keys }, Default::default())
                .await?;
            let exists = Vec::from_iter(found.entries.iter().map(Option::is_some));
            if self.on_conflict == OnConflict::Fail
                && let Some(first) = exists.iter().position(|exists| *exists)
            {
                return Ok(Some(items.swap_remove(first)));
            }
            for (item, _) in items.iter().zip(&exists).filter(|(_, exists)| **exists) {
                self.skip(item);
            }
            let mut exists = exists.into_iter();
            items.retain(|_| exists.next() != Some(true));
        }
        Ok(None)
    }

    /// Deletes and writes keys in one transaction. Returns false if a comparison fails.
    pub(super) async fn change(
        &mut self,
        compare: Vec<Comparison>,
        deletes: &[Bytes],
        items: &[Item],
    ) -> Result<bool, Error> {
        self.is_change_in_doubt = true;
        self.widen(deletes.iter().chain(items.iter().map(|it| &it.key)));
        let changed = self.commit(compare, deletes, items).await;
        self.is_change_in_doubt = matches!(changed, Err(Error::OutcomeUnknown { .. }));
        self.first_revision = self.first_revision.or(self.revision);
        changed
    }

    /// Sends a transaction, and counts its keys. Returns false if a comparison fails, or a key exists and must not.
    async fn commit(
        &mut self,
        compare: Vec<Comparison>,
        deletes: &[Bytes],
        items: &[Item],
    ) -> Result<bool, Error> {
        let mut sent = self.send(&compare, deletes, items).await;
        if matches!(sent, Err(Error::UpgradeRequired { .. }))
            && !items.iter().any(Item::is_part)
            && std::mem::take(&mut self.stores_types)
        {
            output::warning(
                "the values are stored without their types, because the cluster's upgrade is not finished",
            );
            sent = self.send(&compare, deletes, items).await;
        }
        let Some(revision) = sent? else {
            return Ok(false);
        };
        self.revision = Some(revision);
        self.imported += items.len() as u64;
        self.deleted += deletes.len() as u64;
        Ok(true)
    }

    async fn send(
        &mut self,
        compare: &[Comparison],
        deletes: &[Bytes],
        items: &[Item],
    ) -> Result<Option<Revision>, Error> {
        let must_be_new = self.on_conflict != OnConflict::Overwrite;
        let typed = |item: &Item| self.put(item, must_be_new.then_some(Condition::Absent));
        let as_etcd = || {
            etcd::put_all(
                self.client,
                self.namespace,
                items,
                &self.target.leases,
                must_be_new,
            )
        };
        let changed = match (compare, deletes, items) {
            // `--replace` refuses collections, so there are no comparisons or deletes.
            _ if items.iter().any(Item::is_part) => return self.send_mixed(items).await,
            // `--leases` excludes `--replace`, so there are only puts.
            _ if items.iter().any(|it| etcd::lease(it).is_some()) => return as_etcd().await,
            // The largest value fits into a put, but not into a transaction.
            ([], [], [item]) => match self.client.put_typed(typed(item)).await {
                Err(Error::Rejected(Rejection::ConditionFailed { .. })) => None,
                Err(Error::TooLarge { .. }) if self.target.etcd.is_some() => {
                    return as_etcd().await;
                }
                reply => Some(reply.map(|it| (it.revision, vec![it]))?),
            },
            ([only], [], [item]) if only.key == item.key && as_condition(only).is_some() => {
                let put = self.put(item, as_condition(only));
                match self.client.put_typed(put).await {
                    Err(Error::Rejected(Rejection::ConditionFailed { .. })) => None,
                    reply => Some(reply.map(|it| (it.revision, vec![it]))?),
                }
            }
            _ => {
                let delete =
                    (!deletes.is_empty()).then(|| Delete::new(self.namespace, deletes.to_vec()));
                self.client
                    .change_all(compare.to_vec(), delete, items.iter().map(typed).collect())
                    .await?
            }
        };
        Ok(changed.map(|(revision, replies)| {
            self.created_namespace |= replies.iter().any(|it| it.namespace_created);
            revision
        }))
    }

    /// Stores values and whole collections. Returns `None` if a key exists and must not.
    async fn send_mixed(&mut self, items: &[Item]) -> Result<Option<Revision>, Error> {
        let steps = items.iter().map(|item| match &item.collection {
            Some(part) => mixed::load(self.namespace, item, part),
            None => self.put(item, None).into(),
        });
        let absent = match self.on_conflict {
            OnConflict::Overwrite => &[],
            OnConflict::Fail | OnConflict::Skip => items,
        };
        let stored = mixed::store(self.client, self.namespace, absent, steps.collect()).await?;
        Ok(stored.map(|(revision, has_created)| {
            self.created_namespace |= has_created;
            revision
        }))
    }

    /// Returns the write of a key with a value.
    pub(crate) fn put(&self, item: &Item, condition: Option<Condition>) -> TypedPut {
        TypedPut {
            put: Put {
                lifetime: item.lifetime,
                condition,
                ..Put::new(self.namespace, item.key.clone(), item.value.clone())
            },
            value_type: item.value_type.filter(|_| self.stores_types),
        }
    }

    /// Writes a part of a Bloom filter. A filter from the same export gets the bits that it lacks, so an
    /// import can continue. Returns the item if another key is in the way.
    async fn write_filter(
        &mut self,
        item: &Item,
        part: &FilterPart,
    ) -> Result<Option<Item>, Error> {
        let is_first = part.blocks.is_empty();
        if is_first {
            self.skipped_filter = None;
        } else if self.skipped_filter.as_ref() == Some(&item.key) {
            return Ok(None);
        }
        self.remains = (!is_first).then(|| (item.key.clone(), Remains::Filter));
        let must_be_new = is_first && self.on_conflict != OnConflict::Skip;
        let load = LoadFilter {
            namespace: self.namespace.to_owned(),
            key: item.key.clone(),
            filter: Box::new(part.filter.clone()),
            blocks: part.blocks.clone(),
            lifetime: item.lifetime,
            condition: must_be_new.then_some(Condition::Absent),
        };
        // A full cluster refuses this write, before an old value is touched.
        let mut loaded = self.client.write(load.clone()).await;
        if let Err(Error::Rejected(Rejection::ConditionFailed { .. })) = loaded
            && is_first
            && self.on_conflict == OnConflict::Overwrite
        {
            self.replace_by_empty(&load).await?;
            let condition = None;
            loaded = self.client.write(LoadFilter { condition, ..load }).await;
        }
        match loaded {
            Ok(reply) => {
                self.created_namespace |= reply.namespace_created;
                self.revision = Some(reply.revision);
                self.imported += u64::from(is_first);
                self.remains = None;
                Ok(None)
            }
            Err(Error::Rejected(Rejection::ConditionFailed { .. })) => {
                if self.on_conflict != OnConflict::Skip {
                    return Ok(Some(item.clone()));
                }
                self.skip(item);
                self.skipped_filter = Some(item.key.clone());
                self.remains = None;
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Replaces a key by a filter without items, in one step. A quota that refuses the filter keeps the old value.
    async fn replace_by_empty(&mut self, load: &LoadFilter) -> Result<(), Error> {
        let mut filter = load.filter.clone();
        filter.layers.iter_mut().for_each(|layer| layer.items = 0);
        let create = AddItems {
            namespace: load.namespace.clone(),
            key: load.key.clone(),
            items: Vec::new(),
            filter,
            condition: None,
        };
        let delete = Delete::new(self.namespace, vec![load.key.clone()]);
        let run = Run {
            compare: Vec::new(),
            steps: vec![Step::Delete(delete), Step::AddItems(create)],
            all_or_none: true,
        };
        self.client.write(run).await?;
        self.remains = Some((load.key.clone(), Remains::Deleted));
        Ok(())
    }

    /// Writes a part of a collection. Returns the item if another key is in the way.
    async fn write_collection(
        &mut self,
        item: &Item,
        part: &CollectionPart,
    ) -> Result<Option<Item>, Error> {
        let overwrite = self.on_conflict == OnConflict::Overwrite;
        let loader = match self.unfinished.take() {
            Some(Unfinished::Loading(loader)) => Some(loader),
            Some(Unfinished::Skipped) => None,
            // The last part would find the key, too, but only after all elements were sent.
            None if !overwrite && !part.is_last && self.exists(&item.key).await? => None,
            None => {
                let mut load =
                    LoadElements::new(self.namespace, item.key.clone(), part.so_far.kind);
                (load.last_id, load.lifetime, load.overwrite) =
                    (part.last_id, item.lifetime, overwrite);
                Some(Box::new(self.client.load_elements(load)))
            }
        };
        let revision = match loader {
            Some(loader) if part.is_last => loader.finish(part.elements.clone()).await?,
            Some(mut loader) => {
                loader.add(part.elements.clone()).await?;
                self.unfinished = Some(Unfinished::Loading(loader));
                self.remains = Some((item.key.clone(), Remains::Draft));
                return Ok(None);
            }
            None => None,
        };
        self.remains = None;
        match revision {
            Some(_) => (self.revision, self.imported) = (revision, self.imported + 1),
            None if self.on_conflict != OnConflict::Skip => return Ok(Some(item.clone())),
            None if part.is_last => self.skip(item),
            None => self.unfinished = Some(Unfinished::Skipped),
        }
        Ok(None)
    }

    /// Gives up the collection whose further parts were to follow.
    pub(crate) fn abandon_collection(&mut self) {
        (self.unfinished, self.remains) = (None, None);
    }

    /// Counts a key that exists.
    fn skip(&mut self, item: &Item) {
        self.skipped += 1;
        if self.existing.len() < NAMED_KEYS {
            self.existing.push(item.key.clone());
        }
    }

    async fn exists(&self, key: &Bytes) -> Result<bool, Error> {
        let mut read = ReadElements::new(self.namespace, key.clone());
        read.limit = 1;
        match self.client.elements(read, None, Default::default()).await {
            Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => Ok(false),
            page => Ok(page?.entry.is_some()),
        }
    }

    /// Notes that these items may have been written.
    fn cover(&mut self, items: &[Item]) {
        self.has_parts |= items.iter().any(Item::is_part);
        self.widen(items.iter().map(|it| &it.key));
    }

    fn widen<'k>(&mut self, keys: impl Iterator<Item = &'k Bytes> + Clone) {
        let keys = keys
            .cloned()
            .chain(self.bounds.take().into_iter().flatten());
        let bounds = keys.clone().min().zip(keys.max());
        self.bounds = bounds.map(Into::into);
    }

    /// Returns what an undo has to cover, if a write was confirmed.
    pub(crate) fn written(&self) -> Option<Written<'_>> {
        let is_counted = !self.has_parts && !self.is_in_doubt();
        Some(Written {
            namespace: self.namespace,
            keys: self.bounds.as_ref()?,
            first: self.first_revision?,
            extent: match is_counted && self.first_revision == self.revision {
                true => Extent::One,
                false => Extent::Several(is_counted.then_some(self.imported + self.deleted)),
            },
        })
    }

    /// Returns whether the import may have changed something.
    pub(crate) fn has_written(&self) -> bool {
        self.imported + self.deleted > 0 || self.remains.is_some() || self.is_in_doubt()
    }

    /// Returns whether the outcome of a write is unknown.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.in_doubt.is_some() || self.is_change_in_doubt
    }

    /// Describes the progress: "imported 12 keys (up to line 12)".
    pub(super) fn stored(&self) -> String {
        let mut text = format!("imported {}", counted(self.imported, "key"));
        if self.skipped > 0 {
            text.push_str(&format!(", skipped {}", grouped(self.skipped)));
        }
        if self.deleted > 0 {
            text.push_str(&format!(", deleted {}", grouped(self.deleted)));
        }
        if self.line > 0 {
            text.push_str(&format!(" (up to {} {})", self.unit, self.line));
        }
        if self.is_change_in_doubt {
            text.push_str("; the last transaction may be stored");
        }
        if let Some(lines) = self.in_doubt {
            text.push_str(&format!("; {} may be stored", self.unit.range(lines)));
        }
        if let Some(remains) = self.remains() {
            text.push_str(&format!("; {remains}"));
        }
        text
    }

    /// Describes what a key that takes several writes leaves behind if the import ends now.
    pub(crate) fn remains(&self) -> Option<String> {
        let (key, remains) = self.remains.as_ref()?;
        let key = quote(key);
        Some(match remains {
            Remains::Deleted => format!("the old value of key {key} was deleted"),
            Remains::Filter => format!("the Bloom filter {key} is incomplete"),
            Remains::Draft => {
                format!("a part of key {key} may stay in KEY:loading:... for an hour")
            }
        })
    }
}

/// Returns the condition of a put that has the effect of a comparison of its key, if there is one.
fn as_condition(comparison: &Comparison) -> Option<Condition> {
    match comparison.target {
        types::Target::Revision(Operator::Equal, 0) => Some(Condition::Absent),
        types::Target::Revision(Operator::Equal, revision) => Some(Condition::Revision(revision)),
        _ => None,
    }
}

/// Awaits a request, and tells the user if that takes long.
pub(super) async fn patiently<T>(
    request: impl Future<Output = T>,
    reader: &Reader,
    output: &Output,
) -> T {
    note_silence(request, "import", &reader.bar, output).await
}

/// Like [`patiently`], for any activity with a progress bar.
pub(crate) async fn note_silence<T>(
    request: impl Future<Output = T>,
    activity: &str,
    bar: &ProgressBar,
    output: &Output,
) -> T {
    tokio::pin!(request);
    if let Ok(reply) = timeout(SILENCE, &mut request).await {
        return reply;
    }
    let text = format!("the cluster does not respond; the {activity} retries until Ctrl-C");
    bar.suspend(|| output.note(&text));
    request.await
}
