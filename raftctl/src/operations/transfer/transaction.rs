//! Turns changes into the comparisons and the steps of a transaction. Nothing here sends a request.

use bytes::Bytes;
use common::{
    protocol::{MoveKey, Mutation, OnCollection, Step, TypedPut},
    types::{
        Comparison, Condition, Delete, Get, KeyName, Lifetime, MAX_LOCK_VALUE_BYTES, Operator, Put,
        Rename, Revision, Target, Touch, TouchWhen,
    },
};

use super::{
    change::{Action, Change, Guard},
    cluster::{Destination, Transaction},
    parts::Draft,
};
use crate::formats::{CollectionPart, Item};

/// Builds the transactions for a namespace.
#[derive(Clone, Copy)]
pub(super) struct Builder<'a> {
    pub(super) destination: &'a Destination,
}

impl Builder<'_> {
    /// Returns the transaction for changes that each have their whole key.
    pub(super) fn whole(self, changes: &[Change]) -> Transaction {
        let mut transaction = Transaction::default();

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
        transaction
    }

    /// Returns the transaction that adds the elements of an item to a draft. It `is_first` if the draft is new.
    pub(super) fn to_draft(self, item: &Item, is_first: bool) -> Transaction {
        let parts = item.collection.iter();
        let steps = parts.map(|part| self.load(item, part, is_first));
        Transaction {
            compare: Vec::new(),
            steps: steps.collect(),
        }
    }

    /// Returns the transaction that gives a complete draft the name of its key.
    pub(super) fn publish(self, change: &Change, draft: &Draft) -> Transaction {
        let mut compare = vec![self.has_revision(&draft.name, draft.revision)];
        compare.extend(self.guard(change));

        let mut steps = Vec::new();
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

    /// Returns one step for all deletes.
    fn deletes(self, changes: &[Change]) -> Option<Step> {
        let deleted = changes
            .iter()
            .filter(|change| change.action == Action::Delete);
        let keys = Vec::from_iter(deleted.map(|change| change.item.key.clone()));
        (!keys.is_empty()).then(|| Step::Delete(Delete::new(&self.destination.namespace, keys)))
    }

    fn step(
        self,
        Change { item, action, .. }: &Change,
        condition: Option<Condition>,
    ) -> Option<Step> {
        match (action, &item.collection) {
            (Action::Delete | Action::Keep, _) => None,
            (Action::Rename(source), _) => Some(self.rename(source, &item.key)),
            (Action::Write, Some(part)) => Some(self.load(item, part, true)),
            (Action::Write, None) => Some(self.put(item, condition)),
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
        let value_type = item.value_type;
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
        // That is how clients take a lock, which no undo reverts.
        Guard::ABSENT if count == 1 && change.item.value.len() <= MAX_LOCK_VALUE_BYTES => None,
        Guard::ABSENT => Some(Condition::Absent),
        Guard::Is(revision) if count == 1 => Some(Condition::Revision(revision)),
        Guard::Is(_) | Guard::NotAfter(_) | Guard::Any => None,
    }
}

/// Returns the condition on the old name of a key that moves.
fn source_guard(change: &Change) -> Option<Comparison> {
    Some(comparison(change.source()?.clone(), Target::Exists(true)))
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
