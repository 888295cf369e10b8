//! Turns changes into the comparisons and the steps of a transaction. Nothing here sends a request.

use std::time::Duration;

use bytes::Bytes;
use common::{
    protocol::{Feature, MoveKey, Mutation, OnCollection, Step, TypedPut},
    types::{
        Comparison, Condition, Delete, Entry, FeatureLevel, Get, KeyName, Lifetime, Operator, Put,
        Rename, Revision, Target, Touch, TouchWhen,
    },
};

use super::{
    change::{Action, Change, Guard, lifetime_of},
    cluster::{Destination, Transaction},
    parts::Draft,
};
use crate::formats::{CollectionPart, Item};

/// A carried key gets a new TTL if the one that was read is off by more.
const TTL_TOLERANCE: Duration = Duration::from_millis(500);

/// A larger value may not fit into the reply to a transaction.
const MAX_RETURNED_BYTES: usize = 4 << 20;

/// Builds the transactions for a namespace in a cluster of some feature level.
#[derive(Clone, Copy)]
pub(super) struct Builder<'a> {
    pub(super) destination: &'a Destination,
    pub(super) level: FeatureLevel,
}

impl Builder<'_> {
    /// Returns whether a quota refuses a whole run. Before that, it could refuse a write and let a delete happen.
    pub(super) fn has_atomic_runs(self) -> bool {
        Feature::NetEffects.at_level(self.level)
    }

    /// Returns the transaction for changes that each have their whole key.
    pub(super) fn whole(self, changes: &[Change]) -> Transaction {
        let mut transaction = Transaction::default();
        let carries = changes.iter().any(Change::is_carried);
        if carries && self.has_atomic_runs() {
            transaction
                .steps
                .extend(changes.iter().filter_map(read_source));
        }

        // The deletes come first, so that they make room.
        transaction.steps.extend(self.deletes(changes));
        let has_only_writes = changes.iter().all(|change| change.action == Action::Write);
        for change in changes {
            let condition = condition_for(change, changes.len()).filter(|_| has_only_writes);
            if condition.is_none() {
                transaction.compare.extend(self.guard(change));
            }
            transaction.compare.extend(source_guard(change));
            transaction.steps.extend(self.step(change, condition));
        }

        // Only a cluster whose runs are atomic knows this read. So an older one refuses the whole transaction.
        let joins = changes.len() > 1 && changes.iter().any(|change| change.item.is_part());
        if let Some(first) = changes.first().filter(|_| joins || carries)
            && self.has_atomic_runs()
        {
            transaction
                .steps
                .push(Step::GetType(self.get(&first.item.key)));
        }
        transaction
    }

    /// Returns the transaction that adds an item to a draft. It `is_first` if the draft is new.
    pub(super) fn to_draft(self, item: &Item, is_first: bool) -> Transaction {
        let step = match &item.collection {
            Some(part) => self.load(item, part, is_first),
            None => self.put(item, None),
        };
        Transaction {
            compare: Vec::new(),
            steps: vec![step],
        }
    }

    /// Returns the transaction that gives a complete draft the name of its key.
    pub(super) fn publish(self, change: &Change, draft: &Draft) -> Transaction {
        let mut compare = vec![self.has_revision(&draft.name, draft.revision)];
        compare.extend(self.guard(change));
        compare.extend(source_guard(change));

        let mut steps = Vec::from_iter(read_source(change));
        steps.extend(self.deletes(std::slice::from_ref(change)));
        if !self.destination.is_etcd {
            steps.push(self.touch(&draft.name, change.item.lifetime_now()));
        }
        steps.push(self.rename(&self.name(&draft.name), &change.item.key));
        Transaction { compare, steps }
    }

    /// Returns the transaction that deletes a draft.
    pub(super) fn discard(self, draft: &Bytes) -> Transaction {
        let delete = Delete::new(&self.destination.namespace, vec![draft.clone()]);
        Transaction {
            compare: Vec::new(),
            steps: vec![Step::Delete(delete)],
        }
    }

    /// Returns the transaction that gives a carried key the TTL that its original had at the end, if it has another. A new
    /// TTL is no new revision, so no comparison has seen it.
    pub(super) fn correct_ttl(
        self,
        item: &Item,
        original: &Entry,
        written: Revision,
    ) -> Option<Transaction> {
        let actual = lifetime_of(original);
        let is_right = match (item.lifetime_now(), actual) {
            (Lifetime::Ttl(read), Lifetime::Ttl(ttl)) => read.abs_diff(ttl) <= TTL_TOLERANCE,
            (read, actual) => read == actual,
        };

        // A key that was written again has the TTL of that write.
        (!is_right && !self.destination.is_etcd).then(|| Transaction {
            compare: vec![self.has_revision(&item.key, written)],
            steps: vec![self.touch(&item.key, actual)],
        })
    }

    /// Returns one step for all deletes. A transaction deletes either in the destination, or in the source of its moves.
    fn deletes(self, changes: &[Change]) -> Option<Step> {
        let (mut namespace, mut keys) = (&self.destination.namespace, Vec::new());
        for change in changes {
            match &change.action {
                Action::Delete => keys.push(change.item.key.clone()),
                Action::Carry(source) => {
                    namespace = &source.namespace;
                    keys.push(source.key.clone());
                }
                Action::Write | Action::Keep | Action::Rename(_) => {}
            }
        }
        (!keys.is_empty()).then(|| Step::Delete(Delete::new(namespace, keys)))
    }

    fn step(
        self,
        Change { item, action, .. }: &Change,
        condition: Option<Condition>,
    ) -> Option<Step> {
        match (action, &item.collection) {
            (Action::Delete | Action::Keep, _) => None,
            (Action::Rename(source), _) => Some(self.rename(source, &item.key)),
            (Action::Write | Action::Carry(_), Some(part)) => Some(self.load(item, part, true)),
            (Action::Write | Action::Carry(_), None) => Some(self.put(item, condition)),
        }
    }

    fn put(self, item: &Item, condition: Option<Condition>) -> Step {
        let put = Put {
            lifetime: item.lifetime_now(),
            condition,
            ..Put::new(
                &self.destination.namespace,
                item.key.clone(),
                item.value.clone(),
            )
        };
        let value_type = item
            .value_type
            .filter(|_| Feature::ValueTypes.at_level(self.level));
        TypedPut { put, value_type }.into()
    }

    fn load(self, item: &Item, part: &CollectionPart, is_first: bool) -> Step {
        Step::Mutate(Box::new(OnCollection {
            namespace: self.destination.namespace.clone(),
            key: item.key.clone(),
            kind: part.so_far.kind,
            operation: Mutation::Load {
                elements: part.elements.clone(),
                is_first,
                last_id: part.last_id,
                lifetime: item.lifetime_now(),
            },
        }))
    }

    fn rename(self, from: &KeyName, to: &Bytes) -> Step {
        if from.namespace != self.destination.namespace {
            let (from, to) = (from.clone(), self.name(to));
            return Step::Move(Box::new(MoveKey { from, to }));
        }
        Step::Rename(Rename {
            namespace: from.namespace.clone(),
            from: from.key.clone(),
            to: to.clone(),
            condition: None,
        })
    }

    fn touch(self, key: &Bytes, lifetime: Lifetime) -> Step {
        Step::Touch(Touch {
            namespace: self.destination.namespace.clone(),
            key: key.clone(),
            lifetime,
            when: TouchWhen::Always,
        })
    }

    fn guard(self, change: &Change) -> Option<Comparison> {
        let target = match change.guard {
            Guard::Any => return None,
            Guard::Is(revision) => Target::Revision(Operator::Equal, revision),
            Guard::NotAfter(latest) => Target::Revision(Operator::LessOrEqual, latest),
        };
        Some(comparison(self.name(&change.item.key), target))
    }

    fn has_revision(self, key: &Bytes, revision: Revision) -> Comparison {
        comparison(self.name(key), Target::Revision(Operator::Equal, revision))
    }

    fn name(self, key: &Bytes) -> KeyName {
        KeyName::new(&self.destination.namespace, key.clone())
    }

    pub(super) fn get(self, key: &Bytes) -> Get {
        Get::new(&self.destination.namespace, key.clone())
    }
}

fn comparison(KeyName { namespace, key }: KeyName, target: Target) -> Comparison {
    Comparison {
        namespace,
        key,
        target,
    }
}

/// Returns the condition of a put that stands for the guard of a write, in a transaction of `count` changes.
///
/// A condition spares a second lookup of the key, and lets a single value be as large as the cluster allows.
fn condition_for(change: &Change, count: usize) -> Option<Condition> {
    if change.item.is_part() {
        return None;
    }
    match change.guard {
        Guard::ABSENT => Some(Condition::Absent),
        Guard::Is(revision) if count == 1 => Some(Condition::Revision(revision)),
        Guard::Is(_) | Guard::NotAfter(_) | Guard::Any => None,
    }
}

/// Returns the condition on the old name of a key that moves.
fn source_guard(change: &Change) -> Option<Comparison> {
    let target = match change.source_revision() {
        Some(revision) => Target::Revision(Operator::Equal, revision),
        None => Target::Exists(true),
    };
    Some(comparison(change.source()?.clone(), target))
}

/// Returns the read of the old name of a key that moves.
pub(super) fn get_source(change: &Change) -> Option<Get> {
    let source = change.source()?;
    let mut get = Get::new(&source.namespace, source.key.clone());

    // With an item, a bitmap is only described.
    if change.has_parts() {
        get.items.push(Bytes::new());
    }
    Some(get)
}

/// Returns the step that reads the last TTL of a carried key.
fn read_source(change: &Change) -> Option<Step> {
    let is_returned = change.is_carried() && change.item.value_size() <= MAX_RETURNED_BYTES;
    get_source(change).filter(|_| is_returned).map(Step::Get)
}
