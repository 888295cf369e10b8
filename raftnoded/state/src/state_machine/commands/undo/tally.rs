//! Adds up the effects of an undo, and checks the result against the quotas.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    mem::discriminant,
};

use bytes::Bytes;
use common::{
    Error,
    types::{MAX_NOTED_SKIPS, MAX_UNDO_AUTHORS, MAX_UNDO_KEYS, UndoEffect, UndoNote, UndoPreview},
};
use raftnoded_base::limits::{MAX_PLAN_BYTES, MAX_PLAN_WORK};

use super::scope::{self, Kind, Scope};
use crate::state_machine::context::Context;
use crate::state_machine::derived::class::Class;
use crate::state_machine::derived::history::log::{Head, Log};
use crate::state_machine::derived::history::retention;
use crate::state_machine::derived::quota::{self, Wanted};
use crate::state_machine::layout::large_change::{Decision, Piece};
use crate::state_machine::layout::{namespace, record, user};
use crate::state_machine::refusal::StoreError;

/// The maximum size of the skipped keys in the notes of a preview.
const MAX_SKIPPED_BYTES: usize = 1 << 20;

/// The effects of an undo.
#[derive(Debug, Default)]
pub struct Plan {
    pub preview: UndoPreview,
    pub needs: UndoNeeds,
    pub(super) pieces: Vec<Piece>,
    /// The first revision that it reverts.
    pub(super) first: u64,
    /// Whether it skips a key to keep the collection or Bloom filter that is there now.
    pub(super) spares_parts: bool,
    /// The ids of the kept parts that it restores.
    pub(super) restored_parts: BTreeSet<u64>,
}

/// The sizes from which the leader decides whether an undo fits.
#[derive(Debug, Clone, Copy, Default)]
pub struct UndoNeeds {
    /// The number of keys that it changes.
    pub keys: u64,
    /// The size of their names.
    pub key_bytes: u64,
    /// How many of them it creates again.
    pub recreated: u64,
    /// How many of them it deletes.
    pub deleted: u64,
    /// The size of the values that it restores.
    pub value_bytes: u64,
    /// The part of that which takes new memory. Other values move out of the history.
    pub copied: u64,
    /// See [`memory_of`](crate::state_machine::derived::history::recorder::memory_of).
    pub recorded: u64,
    /// Whether it leaves a part of a revision, which a later undo may need.
    pub is_partial: bool,
}

impl UndoNeeds {
    /// Returns whether the undo fits in the overdraft of a full cluster.
    pub fn is_small(&self) -> bool {
        retention::fits(self.recorded, 0) && self.value_bytes <= MAX_PLAN_WORK
    }
}

impl Plan {
    /// Returns the decision that runs the plan in pieces.
    pub fn accept(self, is_recorded: bool) -> Decision {
        Decision::Run {
            reply: self.preview.effects,
            pieces: self.pieces,
            first: self.first,
            is_recorded,
        }
    }
}

/// The running totals of a plan.
#[derive(Default)]
pub(super) struct Tally {
    pub plan: Plan,
    pub first: Option<Head>,
    /// The number of changes by the id of their user.
    pub authors: BTreeMap<u64, u64>,
    /// The bytes that the namespace gains.
    pub added: u64,
    /// The bytes that it loses.
    pub removed: u64,
    pub largest: u64,
    /// Whether it deletes a key, or replaces its contents. A key that moves back does not count.
    pub overwrites: bool,
    /// A key whose contents are not kept and may have moved to another one, and the revision that wrote it.
    pub lost: Option<(Bytes, u64)>,
    /// The first changed keys, and the first skipped ones.
    named: [BTreeMap<Bytes, UndoEffect>; 2],
    /// Many more skipped keys, without the new ones, and their size. Each may be a lost job.
    skipped: (BTreeMap<Bytes, UndoEffect>, usize),
    /// The number of skipped keys that are newer than the moment, if the undo only brings back what is missing.
    pub new_keys: Option<u64>,
    /// The keys and the bytes that move back to each other namespace.
    elsewhere: BTreeMap<String, (u64, u64)>,
    /// The number of names in other namespaces that a key leaves, and that get no older entry back.
    deleted_elsewhere: u64,
}

impl Tally {
    /// Counts the effect on a key of the undo's own namespace.
    pub(super) fn count(&mut self, key: &[u8], effect: UndoEffect) {
        self.count_in_reply(key, effect);

        let (skipped, bytes) = &mut self.skipped;
        if effect.is_skip() && skipped.len() < MAX_NOTED_SKIPS && *bytes < MAX_SKIPPED_BYTES {
            *bytes += key.len();
            skipped.insert(Bytes::copy_from_slice(key), effect);
        }
    }

    /// Counts a key that comes back only in part as skipped, too. The reply names its effect, and a note the rest.
    pub(super) fn count_rest(&mut self, key: &[u8]) {
        self.plan.preview.effects.skipped += 1;
        if self.skipped.0.len() < MAX_NOTED_SKIPS {
            self.skipped
                .0
                .insert(Bytes::copy_from_slice(key), UndoEffect::SkipNewer);
        }
    }

    /// Counts a key that is skipped, and had no contents to restore.
    pub(super) fn count_new(&mut self, key: &[u8]) {
        self.count_in_reply(key, UndoEffect::SkipNewer);
        *self.new_keys.get_or_insert(0) += 1;
    }

    fn count_in_reply(&mut self, key: &[u8], effect: UndoEffect) {
        let needs = &mut self.plan.needs;
        needs.keys += u64::from(!effect.is_skip());
        needs.recreated += u64::from(effect == UndoEffect::Recreate);
        needs.deleted += u64::from(effect == UndoEffect::Delete);
        self.plan.preview.effects.skipped += u64::from(effect.is_skip());

        // The reply names the first keys in their order, whatever the order of their changes.
        let named = &mut self.named[usize::from(effect.is_skip())];
        if named.len() == MAX_UNDO_KEYS {
            match named.last_entry() {
                Some(last) if key < &last.key()[..] => last.remove(),
                _ => return,
            };
        }
        named.insert(Bytes::copy_from_slice(key), effect);
    }

    /// Counts a key of this size that moves back to another namespace.
    pub(super) fn count_elsewhere(&mut self, namespace: &str, size: u64) {
        let (keys, bytes) = self.elsewhere.entry(namespace.to_owned()).or_default();
        (*keys, *bytes) = (*keys + 1, *bytes + size);
        self.plan.needs.keys += 1;
    }

    /// Counts the effect on a name in another namespace that a key leaves.
    pub(super) fn count_left_elsewhere(&mut self, effect: UndoEffect) {
        self.plan.needs.keys += 1;
        self.deleted_elsewhere += u64::from(effect == UndoEffect::Delete);
    }

    /// Adds a note, unless the preview has enough of its kind.
    pub(super) fn note(&mut self, note: UndoNote) {
        let notes = &mut self.plan.preview.notes;
        let of_kind = notes
            .iter()
            .filter(|other| discriminant(*other) == discriminant(&note));
        if of_kind.count() < MAX_UNDO_KEYS {
            notes.push(note);
        }
    }

    /// Fails if the undo must not run.
    pub(super) fn check(
        &self,
        state: &Context<'_>,
        log: &Log<'_>,
        scope: &Scope<'_>,
    ) -> Result<(), StoreError> {
        let (Log { name, space, .. }, needs) = (log, self.plan.needs);
        if !matches!(scope.kind, Kind::Actions | Kind::Rollback) {
            if self.first.is_none() {
                return Err(scope::not_found(log, Some(scope.named)));
            }
            // Half of a rename or a move would be worse than none of it.
            if let Some((key, revision)) = &self.lost
                && (self.overwrites || self.plan.spares_parts)
            {
                return Err(log.not_kept(key, *revision));
            }
        }

        let grown =
            |now: u64, added: u64, removed: u64| (added > removed).then(|| now + added - removed);
        for (other, &(keys, bytes)) in &self.elsewhere {
            let space = namespace::require(&state.batch, other)?;
            let wanted = Wanted {
                keys: grown(space.keys, keys, 0),
                bytes: grown(space.bytes, bytes, 0),
                class: Class::Data,
            };
            quota::check_usage(state, other, &space, wanted)?;
        }

        let wanted = Wanted {
            keys: grown(space.keys, needs.recreated, needs.deleted),
            bytes: grown(space.bytes, self.added, self.removed),
            class: Class::Data,
        };
        quota::check_value(name, space, self.largest)?;
        quota::check_usage(state, name, space, wanted)
    }

    /// Completes the plan.
    pub(super) fn finish(
        self,
        log: &Log<'_>,
        scope: &Scope<'_>,
        pieces: Vec<Piece>,
    ) -> Result<Plan, StoreError> {
        let mut plan = self.plan;
        plan.pieces = pieces;
        let size = record::size(&plan.pieces);
        if size > MAX_PLAN_BYTES {
            let advice = "fixed; undo longer prefixes one by one";
            return Err(Error::too_large("plan of the undo", size, MAX_PLAN_BYTES, advice).into());
        }

        // Name the authors with the most changes.
        plan.preview.changes = self.authors.values().sum();
        let mut authors = Vec::from_iter(self.authors);
        authors.sort_by_key(|(_, changes)| Reverse(*changes));
        authors.truncate(MAX_UNDO_AUTHORS);
        let ids = authors
            .iter()
            .map(|(id, _)| *id)
            .chain(self.first.map(|first| first.user));
        let names = user::user_names(log.reader, ids)?;
        let named = |(id, changes)| (names.get(&id).cloned(), changes);
        plan.preview.authors = authors.into_iter().map(named).collect();

        // The names in other namespaces count, too, although the reply cannot list them.
        plan.needs.deleted += self.deleted_elsewhere;

        let reply = &mut plan.preview.effects;
        (reply.undone, reply.revision) = (scope.named, log.newest);
        (reply.restored, reply.deleted) =
            (plan.needs.keys - plan.needs.deleted, plan.needs.deleted);
        if let Some(first) = self.first {
            (plan.first, reply.at_ms) = (first.revision, first.date);
            reply.user = names.get(&first.user).cloned();
        }

        // The notes repeat the skipped keys of the reply only to tell them from new ones.
        let [mut keys, mut first_skipped] = self.named;
        let (mut noted, _) = self.skipped;
        noted.retain(|key, _| self.new_keys.is_some() || !first_skipped.contains_key(key));

        keys.append(&mut first_skipped);
        reply.keys = keys.into_iter().collect();

        let notes = &mut plan.preview.notes;
        notes.extend(self.new_keys.map(|count| UndoNote::New { count }));
        notes.extend(
            noted
                .into_iter()
                .map(|(key, effect)| UndoNote::Skipped { key, effect }),
        );
        Ok(plan)
    }
}
