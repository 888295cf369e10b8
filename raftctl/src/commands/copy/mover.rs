//! Moves batches of keys.
//!
//! # Invariants
//!
//! - One transaction deletes a key and gives it its new name. So a key is always at exactly one of the two places,
//!   whenever the command or the leader dies.
//! - That transaction holds only if the source has what was read, and no other client has written the new name.
//!
//! The cluster renames the key, so nothing has to be read. Before feature level 5, it can do so only within a namespace.
//! The transaction then writes the value, and a key that no transaction can write is first imported under another name,
//! the draft, which the transaction renames.

use std::time::Duration;

use bytes::Bytes;
use common::{
    Client, Error, ErrorCode,
    protocol::{MoveKey, Run, RunReply, Step, StepResult},
    types::{
        Comparison, Delete, Entry, Get, GetMany, KeyName, Lifetime, MAX_KEY_BYTES, Operator,
        Rename, Revision, Target, Touch, TouchWhen, WatchTarget,
    },
};

use super::{
    Job, Progress,
    source::{self, Event, Left},
    survey,
    undo::Collections,
};
use crate::{
    commands::import::{OnConflict, place::Unit, write::Import},
    formats::{Item, read::excerpt, shape::is_names_key},
    output::Failure,
};

/// How often a key is read again because another client has changed it.
const ATTEMPTS: u32 = 5;

/// How long a draft stays if the command is killed.
const DRAFT_TTL: Duration = Duration::from_secs(3600);

/// The room in the name of a draft for its suffix, and for that of its own parts.
const SUFFIX_BYTES: usize = 64;

/// A moved key gets a new TTL if the one that was read is off by more.
const TTL_TOLERANCE: Duration = Duration::from_millis(500);

/// A larger value may not fit into the reply to a transaction.
const MAX_RETURNED_BYTES: usize = 4 << 20;

pub(super) struct Mover<'a> {
    job: &'a Job<'a>,
    left: &'a Left,
    /// A later write to the destination is never overwritten.
    began: Revision,
    /// Writes the drafts.
    import: Import<'a>,
    draft: Option<Draft>,
    /// The keys of the source that must be read again.
    changed: Vec<Bytes>,
    /// False once the cluster has turned out to be too old for values in an atomic run.
    has_runs: bool,
    pub(super) first_revision: Option<Revision>,
    /// Whether the destination has seen more writes than keys.
    pub(super) has_drafts: bool,
    pub(super) collections: Collections,
    /// Whether a key records the [shape](crate::formats::shape) of imported settings.
    pub(super) has_names: bool,
    progress: Progress,
}

/// The key whose parts are coming.
struct Draft {
    new_key: Bytes,
    /// The name of the draft. A key that is skipped has none.
    name: Option<Bytes>,
}

impl<'a> Mover<'a> {
    pub(super) fn new(job: &'a Job<'a>, left: &'a Left, began: Revision) -> Self {
        Self {
            job,
            left,
            began,
            import: job.import(OnConflict::Overwrite),
            draft: None,
            changed: Vec::new(),
            has_runs: true,
            first_revision: None,
            has_drafts: false,
            collections: Collections::default(),
            has_names: false,
            progress: Progress::default(),
        }
    }

    pub(super) fn progress(&self) -> Progress {
        let draft = self.draft.as_ref().and_then(|it| it.name.as_ref());
        Progress {
            created_namespace: self.progress.created_namespace || self.import.created_namespace,
            remains: draft.map(|name| format!("the draft {} may stay for an hour", excerpt(name))),
            ..self.progress
        }
    }

    /// Moves all keys.
    pub(super) async fn run(&mut self) -> Result<(), Failure> {
        let mut result = self.move_all().await;

        // An older cluster has refused the first batch, so read the keys again, now with their contents.
        if matches!(result, Err(Failure::Api(Error::UpgradeRequired { .. })))
            && self.first_revision.is_none()
            && self.job.has_moves.replace(false)
        {
            self.left.clear();
            result = self.move_all().await;
        }
        result?;

        Ok(self.discard_draft(self.job.client).await?)
    }

    async fn move_all(&mut self) -> Result<(), Failure> {
        let (job, left) = (self.job, self.left);
        let take = async |event| {
            self.take(event).await?;
            self.read_again().await
        };
        source::read(job, &[job.route.source()], job.is_rename(), left, take)
            .await
            .map(drop)
    }

    /// Moves the keys that have changed since they were read.
    async fn read_again(&mut self) -> Result<(), Failure> {
        let (job, left) = (self.job, self.left);
        for _ in 0..ATTEMPTS {
            if self.changed.is_empty() {
                break;
            }
            self.changed.sort();
            let keys = Vec::from_iter(self.changed.drain(..).map(WatchTarget::Key));
            let take = async |event| self.take(event).await;
            source::read(job, &keys, job.is_rename(), left, take).await?;
        }
        for key in self.changed.drain(..) {
            left.add(&key, "other clients keep changing it", job);
        }
        Ok(())
    }

    async fn take(&mut self, event: Event) -> Result<(), Failure> {
        let job = self.job;
        let work = async {
            match event {
                Event::Batch(mut batch) if batch.iter().any(Item::is_part) => {
                    self.write_draft(batch.remove(0)).await
                }
                Event::Batch(batch) => self.move_batch(batch).await,
                Event::Complete(item) => self.move_draft(*item).await,
                Event::Abandoned => Ok(self.discard_draft(self.job.client).await?),
            }
        };
        job.patiently(work).await?;
        let done = self.progress.keys + self.progress.skipped;
        job.bar.set_position(done);
        Ok(())
    }

    /// Moves a batch. After a failure, it tries halves, which are smaller and less likely to change.
    async fn move_batch(&mut self, batch: Vec<Item>) -> Result<(), Failure> {
        let mut parts = vec![batch];
        while let Some(mut part) = parts.pop() {
            match self.commit(&part, None).await {
                Ok(true) => continue,
                Ok(false) => self.sort_out(&mut part).await?,
                Err(error) if error.code() == ErrorCode::TooLarge && part.len() > 1 => {}
                Err(error) if error.code() == ErrorCode::TooLarge && !self.job.is_rename() => {
                    self.write_draft(part[0].clone()).await?;
                    self.move_draft(part.remove(0)).await?;
                }
                Err(error @ Error::UpgradeRequired { .. }) => return Err(error.into()),
                Err(error) => return Err(Unit::Key.refused(&part, error)),
            }
            let second = part.split_off(part.len() / 2);
            parts.extend([second, part].into_iter().filter(|it| !it.is_empty()));
        }
        Ok(())
    }

    /// Writes a part of a key to its draft.
    async fn write_draft(&mut self, mut item: Item) -> Result<(), Failure> {
        if self.draft.as_ref().is_none_or(|it| it.new_key != item.key) {
            self.discard_draft(self.job.client).await?;
            // The transaction would find the key, too, but only after all parts were sent.
            let is_skipped = self.job.args.on_conflict == OnConflict::Skip
                && self.look_up(vec![self.get_new(&item)]).await?[0].is_some();
            self.draft = Some(Draft {
                new_key: item.key.clone(),
                name: (!is_skipped).then(|| draft_name(&item.key)),
            });
        }
        let Some(name) = self.draft.as_ref().and_then(|it| it.name.clone()) else {
            return Ok(());
        };
        item.key = name;
        if self.job.etcd.is_none() {
            item.lifetime = Lifetime::Ttl(DRAFT_TTL);
        }
        self.has_drafts = true;
        self.import.write(vec![item]).await
    }

    /// Moves a key whose draft is complete.
    async fn move_draft(&mut self, item: Item) -> Result<(), Failure> {
        let mut items = vec![item];
        match self.draft.as_ref().map(|it| it.name.clone()) {
            Some(Some(name)) => match self.commit(&items, Some(&name)).await {
                Ok(true) => self.draft = None,
                Ok(false) => self.sort_out(&mut items).await?,
                Err(error) => return Err(Unit::Key.refused(&items, error)),
            },
            Some(None) => self.progress.skipped += 1,
            None => {}
        }
        Ok(self.discard_draft(self.job.client).await?)
    }

    /// Deletes an unfinished draft. A transaction that is still on its way then fails its comparison.
    pub(super) async fn discard_draft(&mut self, client: &Client) -> Result<(), Error> {
        self.import.abandon_collection();
        if let Some(name) = self.draft.as_ref().and_then(|it| it.name.clone()) {
            // The parts of a large collection have a name that begins with that of the draft.
            let space = client.namespace(&self.job.route.to.namespace);
            match space.delete_prefix(name).await {
                Err(error) if error.code() != ErrorCode::NamespaceNotFound => return Err(error),
                _ => {}
            }
        }
        self.draft = None;
        Ok(())
    }

    /// Moves keys in one transaction. Returns false if a comparison fails.
    async fn commit(&mut self, items: &[Item], draft: Option<&Bytes>) -> Result<bool, Error> {
        self.progress.is_in_doubt = true;
        let sent = self.send(items, draft).await;
        self.progress.is_in_doubt = matches!(sent, Err(Error::OutcomeUnknown { .. }));
        if self.progress.is_in_doubt || matches!(sent, Ok(Some(_))) {
            let has_parts = |item: &&Item| item.origin.is_some_and(|it| it.has_parts);
            for item in items.iter().filter(has_parts) {
                self.collections.add(&item.key);
            }
            self.has_names |= items.iter().any(|item| is_names_key(&item.key));
        }
        let Some((revision, results)) = sent? else {
            return Ok(false);
        };
        let (mut moved, mut originals, mut rejected) = (items.len() as u64, Vec::new(), None);
        for result in results {
            match result {
                StepResult::Entry(Some(entry)) => originals.push(entry),
                StepResult::Put(put) => self.progress.created_namespace |= put.namespace_created,
                // An older cluster lets a quota refuse single renames.
                StepResult::Rejected(rejection) => (moved, rejected) = (moved - 1, Some(rejection)),
                _ => {}
            }
        }
        self.progress.keys += moved;
        self.progress.revision = Some(revision);
        self.first_revision.get_or_insert(revision);
        if let Some(rejection) = rejected {
            return Err(rejection.into());
        }
        self.correct_ttls(items, &originals, revision).await?;
        Ok(true)
    }

    async fn send(
        &mut self,
        items: &[Item],
        draft: Option<&Bytes>,
    ) -> Result<Option<(Revision, Vec<StepResult>)>, Error> {
        let (job, route) = (self.job, &self.job.route);
        let mut compare = Vec::from_iter(items.iter().flat_map(|item| self.guards(item)));
        let old_keys = items.iter().map(|item| route.old_key(&item.key));
        if job.is_rename() {
            let renames =
                old_keys
                    .zip(items)
                    .map(|(key, item)| match route.is_within_namespace() {
                        true => self.rename(key, item),
                        false => self.move_key(key, item),
                    });
            return self.run_steps(compare, renames.collect()).await;
        }
        let delete = Delete::new(&route.from.namespace, old_keys.collect());
        let small = items
            .iter()
            .filter(|it| it.value_size() <= MAX_RETURNED_BYTES);
        let mut steps = Vec::from_iter(small.map(|item| Step::Get(self.get_old(item))));
        steps.push(Step::Delete(delete.clone()));
        if let (Some(draft), [item]) = (draft, items) {
            let written = self.import.revision.unwrap_or(Revision::MAX);
            compare.push(self.new_has(draft, Operator::Equal, written));
            if job.etcd.is_none() {
                steps.push(self.touch(draft, item.lifetime));
            }
            steps.push(self.rename(draft.clone(), item));
            return self.run_steps(compare, steps).await;
        }
        let puts = items.iter().map(|item| self.import.put(item, None));
        if self.has_runs {
            // Only a cluster whose runs are atomic knows this step.
            steps.extend(puts.clone().map(Step::PutTyped));
            match self.run_steps(compare.clone(), steps).await {
                Err(Error::UpgradeRequired { .. }) => self.has_runs = false,
                ran => return ran,
            }
        }
        let changed = job.client.change_all(compare, Some(delete), puts.collect());
        let results = |puts: Vec<_>| puts.into_iter().map(StepResult::Put).collect();
        Ok(changed.await?.map(|(at, puts)| (at, results(puts))))
    }

    async fn run_steps(
        &self,
        compare: Vec<Comparison>,
        steps: Vec<Step>,
    ) -> Result<Option<(Revision, Vec<StepResult>)>, Error> {
        let run = Run {
            compare,
            steps,
            all_or_none: true,
        };
        let RunReply { revision, results } = self.job.client.request(run).await?;
        Ok(results.map(|results| (revision, results)))
    }

    /// Gives moved keys the TTLs that their originals had at the end. A new TTL is no new revision, so no
    /// comparison sees it.
    async fn correct_ttls(
        &self,
        items: &[Item],
        originals: &[Entry],
        revision: Revision,
    ) -> Result<(), Error> {
        let correction = |original: &Entry| {
            let key = self.job.route.new_key(&original.key);
            let item = &items[items.binary_search_by_key(&&key, |it| &it.key).ok()?];
            let actual = source::lifetime(original);
            let is_right = match (item.lifetime, actual) {
                (Lifetime::Ttl(read), Lifetime::Ttl(ttl)) => read.abs_diff(ttl) <= TTL_TOLERANCE,
                (read, actual) => read == actual,
            };
            (!is_right && self.job.etcd.is_none()).then(|| {
                let is_ours = self.new_has(&key, Operator::Equal, revision);
                (is_ours, self.touch(&key, actual))
            })
        };
        let all = originals.iter().filter_map(correction);
        let (compare, steps): (Vec<_>, Vec<_>) = all.clone().unzip();
        if !steps.is_empty() && self.run_steps(compare, steps).await?.is_none() {
            // A key that was written again has the TTL of that write.
            for (is_ours, touch) in all {
                self.run_steps(vec![is_ours], vec![touch]).await?;
            }
        }
        Ok(())
    }

    /// Returns the conditions for the move of a key.
    fn guards(&self, item: &Item) -> [Comparison; 2] {
        let route = &self.job.route;
        let old = Comparison {
            namespace: route.from.namespace.clone(),
            key: route.old_key(&item.key),
            target: match self.read_revision(item) {
                Some(revision) => Target::Revision(Operator::Equal, revision),
                None => Target::Exists(true),
            },
        };
        let new = self.new_has(&item.key, Operator::LessOrEqual, self.replaceable());
        [old, new]
    }

    /// Returns the revision that the source must still have. A rename takes whatever it has.
    fn read_revision(&self, item: &Item) -> Option<Revision> {
        let origin = item.origin.filter(|_| !self.job.is_rename());
        origin.map(|origin| origin.revision)
    }

    /// Returns the latest revision that a new name may have. A missing key has revision 0.
    fn replaceable(&self) -> Revision {
        match self.job.args.on_conflict {
            OnConflict::Overwrite => self.began,
            OnConflict::Skip | OnConflict::Fail => 0,
        }
    }

    /// Removes the keys that have made a transaction fail.
    async fn sort_out(&mut self, items: &mut Vec<Item>) -> Result<(), Failure> {
        let job = self.job;
        let gets = items
            .iter()
            .flat_map(|it| [self.get_old(it), self.get_new(it)]);
        let revisions = self.look_up(gets.collect()).await?;
        // The cause may be gone again. Then a single key is read again, so that its attempts are counted.
        let is_single = items.len() == 1;
        for (item, found) in std::mem::take(items).into_iter().zip(revisions.chunks(2)) {
            // Another client has deleted the key.
            let Some(revision) = found[0] else { continue };
            let key = job.route.old_key(&item.key);
            let is_stale = self.read_revision(&item).is_some_and(|it| it != revision);
            let is_taken = found[1].is_some_and(|it| it > self.replaceable());
            match job.args.on_conflict {
                OnConflict::Fail if is_taken => {
                    return Err(survey::conflict(&item.key, &job.route));
                }
                OnConflict::Skip if is_taken => self.progress.skipped += 1,
                OnConflict::Overwrite if is_taken => {
                    let reason = "another client has written its new name during the move";
                    self.left.add(&key, reason, job);
                }
                _ if is_stale || is_single => self.changed.push(key),
                _ => items.push(item),
            }
        }
        Ok(())
    }

    /// Returns the revision of each key that exists.
    async fn look_up(&self, keys: Vec<Get>) -> Result<Vec<Option<Revision>>, Error> {
        let mut revisions = Vec::new();
        while revisions.len() < keys.len() {
            let keys = keys[revisions.len()..].to_vec();
            let found = self.job.client.read(GetMany { keys }, Default::default());
            let entries = found.await?.entries.into_iter();
            revisions.extend(entries.map(|entry| entry.map(|it| it.revision)));
        }
        Ok(revisions)
    }

    fn get_old(&self, item: &Item) -> Get {
        let route = &self.job.route;
        let mut get = Get::new(&route.from.namespace, route.old_key(&item.key));
        // With an item, a bitmap is only described.
        if item.origin.is_some_and(|origin| origin.has_parts) {
            get.items.push(Bytes::new());
        }
        get
    }

    fn get_new(&self, item: &Item) -> Get {
        Get::new(&self.job.route.to.namespace, item.key.clone())
    }

    fn new_has(&self, key: &Bytes, operator: Operator, revision: Revision) -> Comparison {
        Comparison {
            namespace: self.job.route.to.namespace.clone(),
            key: key.clone(),
            target: Target::Revision(operator, revision),
        }
    }

    fn rename(&self, from: Bytes, item: &Item) -> Step {
        Step::Rename(Rename {
            namespace: self.job.route.to.namespace.clone(),
            from,
            to: item.key.clone(),
            condition: None,
        })
    }

    fn move_key(&self, from: Bytes, item: &Item) -> Step {
        let route = &self.job.route;
        Step::Move(Box::new(MoveKey {
            from: KeyName::new(&route.from.namespace, from),
            to: KeyName::new(&route.to.namespace, item.key.clone()),
        }))
    }

    fn touch(&self, key: &Bytes, lifetime: Lifetime) -> Step {
        Step::Touch(Touch {
            namespace: self.job.route.to.namespace.clone(),
            key: key.clone(),
            lifetime,
            when: TouchWhen::Always,
        })
    }
}

/// Returns a name that no key has. It begins like the key, so that the same grants cover it.
fn draft_name(key: &[u8]) -> Bytes {
    let suffix = format!(":moving:{:016x}", rand::random::<u64>());
    let kept = key.len().min(MAX_KEY_BYTES - SUFFIX_BYTES);
    [&key[..kept], suffix.as_bytes()].concat().into()
}
