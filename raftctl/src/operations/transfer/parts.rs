//! The keys that take several writes: large collections, and Bloom filters.
//!
//! The parts of a collection go to a *draft*: a key with another name, which expires if the command is killed. One
//! transaction then gives the draft the real name.
//!
//! A Bloom filter only gains bits. So it is written under its own name, and a second import completes it.

use std::{slice, time::Duration};

use bytes::Bytes;
use common::{
    Error, ErrorCode, Rejection,
    protocol::Step,
    types::{AddItems, Condition, Delete, Lifetime, LoadFilter, PutReply, Revision, draft_of},
};

use super::{
    change::{Change, Guard, Outcome, Rules},
    cluster::{Cluster, Transaction, cannot_load},
    writer::{Attempt, Writer},
};
use crate::{
    formats::{FilterPart, Item},
    output::text::quote,
};

/// How long a draft outlives its last write.
const DRAFT_TTL: Duration = Duration::from_secs(3600);

/// A key whose further parts follow.
pub(super) struct Unfinished {
    key: Bytes,
    stage: Stage,
}

enum Stage {
    Draft(Draft),
    /// The key has its outcome already, so its parts are ignored.
    GivenUp,
    /// The old value was deleted to make room for a Bloom filter.
    Emptied,
    /// A Bloom filter lacks the blocks that are on their way.
    Filling,
}

#[derive(Clone)]
pub(super) struct Draft {
    pub(super) name: Bytes,
    /// The revision of its last write, or 0 before the first reply.
    pub(super) revision: Revision,
}

impl Draft {
    /// Chooses a name that no key has.
    fn new(key: &[u8]) -> Self {
        let name = draft_of(key, rand::random());
        Self { name, revision: 0 }
    }
}

impl<C: Cluster> Writer<'_, C> {
    /// Returns whether a change is one of several writes of its key.
    pub(super) fn needs_parts(&self, change: &Change) -> bool {
        match &change.item.collection {
            Some(part) => !part.is_whole(),
            None => change.item.filter.is_some(),
        }
    }

    pub(super) fn has_draft(&self) -> bool {
        self.draft().is_some()
    }

    fn draft(&self) -> Option<&Draft> {
        match &self.unfinished.as_ref()?.stage {
            Stage::Draft(draft) => Some(draft),
            _ => None,
        }
    }

    fn enter(&mut self, change: &Change, stage: Stage) {
        let key = change.item.key.clone();
        self.unfinished = Some(Unfinished { key, stage });
    }

    /// Describes what an unfinished key leaves behind if the command ends now.
    pub(crate) fn remains(&self) -> Option<String> {
        let Unfinished { key, stage } = self.unfinished.as_ref()?;
        Some(match stage {
            Stage::GivenUp => return None,
            Stage::Draft(draft) => format!("the draft {} may stay for an hour", quote(&draft.name)),
            Stage::Emptied => format!("the old value of key {} was deleted", quote(key)),
            Stage::Filling => format!("the Bloom filter {} is incomplete", quote(key)),
        })
    }

    /// Deletes an unfinished draft. A transaction that is still on its way then fails its comparison.
    ///
    /// The request goes to `cluster`, so that a command which is ending can choose a shorter timeout.
    pub(crate) async fn discard_draft(&mut self, cluster: &C) -> Result<(), Error> {
        let Some(draft) = self.draft() else {
            return Ok(());
        };

        let discard = self.builder().discard(&draft.name);
        match cluster.commit(discard, &self.destination).await {
            Err(error) if error.code() != ErrorCode::NamespaceNotFound => return Err(error),
            _ => self.unfinished = None,
        }
        Ok(())
    }

    /// Forgets the key whose further parts were to follow.
    pub(crate) async fn abandon_key(&mut self) -> Result<(), Error> {
        self.discard_draft(self.cluster).await?;
        self.unfinished = None;
        Ok(())
    }

    /// Leaves out the key of a change, with its earlier and later parts.
    pub(super) async fn give_up(&mut self, change: &Change) -> Result<(), Error> {
        self.abandon_key().await?;
        if self.needs_parts(change) && !is_last(&change.item) {
            self.enter(change, Stage::GivenUp);
        }
        Ok(())
    }

    /// Writes a change that [needs parts](Self::needs_parts).
    pub(super) async fn write_part(
        &mut self,
        change: &Change,
        rules: Rules,
    ) -> Result<Attempt, Error> {
        let item = &change.item;
        let begins_filter = item.filter.is_some() && !item.is_block();
        let begun = self.unfinished.as_ref();
        if begins_filter || begun.is_some_and(|begun| begun.key != item.key) {
            self.abandon_key().await?;
        }

        let stage = self.unfinished.as_ref().map(|begun| &begun.stage);
        if let Some(Stage::GivenUp) = stage {
            self.unfinished.take_if(|_| is_last(item));
            return Ok(Attempt::Settled(Outcome::Part));
        }

        match &item.filter {
            Some(part) => self.write_filter(change, part, rules).await,
            None => self.write_to_draft(change).await,
        }
    }

    /// Adds a part to the draft of its key, and gives that its real name after the last part.
    async fn write_to_draft(&mut self, change: &Change) -> Result<Attempt, Error> {
        let item = &change.item;
        if !self.has_draft() {
            // The last transaction would find a conflict, too, but only after all parts were sent.
            if !is_last(item) && !self.guard_holds(change).await? {
                self.enter(change, Stage::GivenUp);
                return Ok(Attempt::Settled(Outcome::Conflict));
            }
            self.enter(change, Stage::Draft(Draft::new(&item.key)));
        }
        let mut draft = self.draft().cloned().expect("the draft was just started");

        let added = self.add_to_draft(change, &draft).await;

        // A draft whose first write was refused does not exist.
        let is_refused = added
            .as_ref()
            .is_err_and(|error| !matches!(error, Error::OutcomeUnknown { .. }));
        self.unfinished
            .take_if(|_| is_refused && draft.revision == 0);

        draft.revision = added?;

        self.enter(change, Stage::Draft(draft.clone()));

        match is_last(item) {
            true => self.publish(change, &draft).await,
            false => Ok(Attempt::Settled(Outcome::Part)),
        }
    }

    async fn guard_holds(&self, change: &Change) -> Result<bool, Error> {
        if change.guard == Guard::Any {
            return Ok(true);
        }
        let keys = vec![self.builder().get(&change.item.key)];
        let held = self.read_each(keys, |_, found| change.guard.holds(found));
        Ok(held.await? == [true])
    }

    /// Writes a part under the name of its draft. Returns the revision.
    async fn add_to_draft(&mut self, change: &Change, draft: &Draft) -> Result<Revision, Error> {
        let mut item = Item {
            key: draft.name.clone(),
            ..change.item.clone()
        };
        if !self.destination.is_etcd {
            (item.lifetime, item.read_at) = (Lifetime::Ttl(DRAFT_TTL), None);
        }

        let transaction = self.builder().to_draft(&item, draft.revision == 0);
        let committed = self.cluster.commit(transaction, &self.destination).await?;
        let committed = committed.ok_or_else(|| cannot_load("its draft was refused"))?;
        self.progress.created_namespace |= committed.has_created_namespace();

        let refusal = committed.refusals().next();
        refusal.map_or(Ok(committed.revision), Err)
    }

    /// Gives a complete draft the name of its key.
    async fn publish(&mut self, change: &Change, draft: &Draft) -> Result<Attempt, Error> {
        let changes = slice::from_ref(change);
        let transaction = self.builder().publish(change, draft);
        if let Attempt::Settled(outcome) = self.commit(transaction, changes).await? {
            self.unfinished = None;

            return Ok(Attempt::Settled(outcome));
        }

        // A cache may have evicted the draft.
        let keys = vec![self.builder().get(&draft.name)];
        let is_intact = self.read_each(keys, |_, found| Guard::Is(draft.revision).holds(found));
        if is_intact.await? != [true] {
            return Err(cannot_load("its parts were deleted"));
        }

        let obstacle = self.find_obstacles(changes).await?.pop().flatten();
        self.abandon_key().await?;
        Ok(Attempt::Settled(
            obstacle.expect("a single change always has a reason"),
        ))
    }

    fn load_of(&self, item: &Item, part: &FilterPart, condition: Option<Condition>) -> LoadFilter {
        LoadFilter {
            namespace: self.destination.namespace.clone(),
            key: item.key.clone(),
            filter: Box::new(part.filter.clone()),
            blocks: part.blocks.clone(),
            lifetime: item.lifetime_now(),
            condition,
        }
    }

    /// Writes a part of a Bloom filter under its own name.
    async fn write_filter(
        &mut self,
        change: &Change,
        part: &FilterPart,
        rules: Rules,
    ) -> Result<Attempt, Error> {
        let is_first = part.blocks.is_empty();
        if !is_first {
            self.enter(change, Stage::Filling);
        }

        // Without a condition, the cluster accepts a filter from the same export, and adds the bits that it lacks.
        let condition = (is_first && !rules.skips_conflicts).then_some(Condition::Absent);
        let mut reply = self.send_filter(change, part, condition).await?;

        // A full cluster has refused that write, before the old value is touched.
        if reply.is_none() && is_first && change.guard == Guard::Any {
            self.replace_by_empty(change, part).await?;
            reply = self.send_filter(change, part, None).await?;
        }

        let Some(reply) = reply else {
            self.enter(change, Stage::GivenUp);
            return Ok(Attempt::Settled(Outcome::Conflict));
        };
        self.unfinished = None;
        self.progress.created_namespace |= reply.namespace_created;
        self.progress.written += u64::from(is_first);
        self.progress.add_revision(reply.revision);
        Ok(Attempt::Settled(if is_first {
            Outcome::Done
        } else {
            Outcome::Part
        }))
    }

    /// Sends a part of a filter. Returns `None` if another key is in the way.
    async fn send_filter(
        &mut self,
        change: &Change,
        part: &FilterPart,
        condition: Option<Condition>,
    ) -> Result<Option<PutReply>, Error> {
        let (cluster, load) = (self.cluster, self.load_of(&change.item, part, condition));
        let request = async {
            match cluster.load_filter(load).await {
                Err(Error::Rejected(Rejection::ConditionFailed { .. })) => Ok(None),
                reply => reply.map(Some),
            }
        };
        self.with_doubt(slice::from_ref(change), request).await
    }

    /// Replaces a key by a filter without items, in one step. A quota that refuses the filter keeps the old value.
    async fn replace_by_empty(&mut self, change: &Change, part: &FilterPart) -> Result<(), Error> {
        let (cluster, destination) = (self.cluster, self.destination.clone());
        let (namespace, key) = (&destination.namespace, &change.item.key);

        let mut filter = Box::new(part.filter.clone());
        filter.layers.iter_mut().for_each(|layer| layer.items = 0);
        let create = AddItems {
            namespace: namespace.clone(),
            key: key.clone(),
            items: Vec::new(),
            filter,
            condition: None,
        };
        let delete = Delete::new(namespace, vec![key.clone()]);
        let transaction = Transaction {
            compare: Vec::new(),
            steps: vec![Step::Delete(delete), Step::AddItems(create)],
        };

        let request = cluster.commit(transaction, &destination);
        let committed = self.with_doubt(slice::from_ref(change), request).await?;

        if let Some(committed) = committed {
            self.progress.add_revision(committed.revision);
        }
        self.enter(change, Stage::Emptied);
        Ok(())
    }
}

/// Returns whether no further part of a key follows. Nothing marks the last blocks of a Bloom filter.
fn is_last(item: &Item) -> bool {
    item.ends_key() && item.filter.is_none()
}
