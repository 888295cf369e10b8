//! Looks up the keys of an export in Redis: those in the way before it, and those that were evicted after it.

use std::time::{Duration, Instant};

use common::types::{Entry, List, Moment, Revision};
use indicatif::ProgressBar;

use super::{
    OnConflict,
    target::{Target, exists, no_room},
};
use crate::{operations::export::Export, output::Failure, waiting::large};

pub(super) struct Check<'a> {
    pub(super) export: &'a Export<'a>,
    pub(super) target: &'a Target,
    pub(super) bar: &'a ProgressBar,
}

impl Check<'_> {
    /// Fails if Redis cannot hold a key, or has one that is in the way.
    pub(super) async fn before(&self, skips_unfit: bool) -> Result<(), Failure> {
        let target = self.target;
        let may_conflict = target.on_conflict == OnConflict::Fail && target.has_keys;

        self.each_page(skips_unfit, async |mut entries, _| {
            entries.retain(|_| may_conflict);
            let found = target.has(entries.iter().map(|entry| &entry.key)).await?;
            match entries.iter().zip(found).find(|(_, is_found)| *is_found) {
                Some((entry, _)) => Err(exists(&entry.key)),
                None => Ok(()),
            }
        })
        .await
    }

    /// Fails if Redis has lost a key of the exported revision.
    pub(super) async fn after(&self, exported: Revision) -> Result<(), Failure> {
        let target = self.target;
        if target.evictions().await == Some(0) {
            return Ok(());
        }

        self.each_page(true, async |mut entries, read_at| {
            entries.retain(|entry| entry.create_revision <= exported);
            let found = target.has(entries.iter().map(|entry| &entry.key)).await?;

            let mut missing = entries.iter().zip(found).filter(|(_, is_found)| !is_found);
            let is_alive = |entry: &Entry| entry.ttl.is_none_or(|ttl| ttl > read_at.elapsed());
            match missing.find(|(entry, _)| is_alive(entry)) {
                Some((entry, _)) => Err(no_room(&entry.key)),
                None => Ok(()),
            }
        })
        .await
    }

    /// Lists the keys that Redis can hold, without values, and passes on each page. No TTL in it counts from before the time
    /// that comes with it.
    async fn each_page(
        &self,
        skips_unfit: bool,
        visit: impl AsyncFn(Vec<Entry>, Instant) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let (export, client, mut moment) = (self.export, self.export.client, self.export.moment);
        let mut list = List {
            namespace: export.namespace.to_owned(),
            prefix: export.targets[0].prefix().clone(),
            keys_only: true,
            ..List::default()
        };
        self.bar.set_message("checking");
        self.bar.set_position(0);

        loop {
            let read_at = Instant::now();
            let read = async || {
                client
                    .list_typed(list.clone(), moment, Default::default())
                    .await
            };
            let page = large::outlast(export.output, read).await?.page;
            moment = moment.and(Some(Moment::Revision(page.revision)));

            // The export omits a key whose TTL has passed.
            let mut entries = page.entries;
            entries.retain(|entry| entry.ttl != Some(Duration::ZERO));
            self.bar.inc(entries.len() as u64);

            let check_fit = |entry: &Entry| self.target.check_fit(entry);
            match skips_unfit {
                true => entries.retain(|entry| check_fit(entry).is_ok()),
                false => entries.iter().try_for_each(check_fit)?,
            }
            visit(entries, read_at).await?;

            list.page = page.next;
            if list.page.is_none() {
                return Ok(());
            }
        }
    }
}
