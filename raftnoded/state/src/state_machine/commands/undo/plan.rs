//! Decides what an undo does to each key, and checks the result against the quotas.

use std::{cmp::Reverse, collections::BTreeMap};

use bytes::Bytes;
use common::{
    Error,
    protocol::{Feature, Newer, Revert},
    types::{MAX_UNDO_AUTHORS, MAX_UNDO_KEYS, UndoEffect, UndoPreview, WatchTarget},
};

use super::{
    parts,
    restore::Pieces,
    scope::{self, KeyHash, Role, Scope},
};
use crate::engine::EngineError;
use crate::limits::{HELD_BYTES, MAX_PLAN_BYTES, MAX_PLAN_WORK};
use crate::state_machine::context::Context;
use crate::state_machine::derived::class::{Class, is_contender};
use crate::state_machine::derived::history::{
    kept::Kept,
    log::{Change, Head, Log, Replaced},
    recorder,
};
use crate::state_machine::derived::quota::{self, Wanted};
use crate::state_machine::layout::collection::Record;
use crate::state_machine::layout::entry::{self, Found};
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::large_change::{Decision, Piece};
use crate::state_machine::layout::record::{self, EntryHead, Life};
use crate::state_machine::layout::user;
use crate::state_machine::range::KeyRange;
use crate::state_machine::refusal::StoreError;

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
    /// See [`recorder::memory_of`].
    pub recorded: u64,
    /// Whether it leaves a part of a revision, which a later undo may need.
    pub is_partial: bool,
}

impl UndoNeeds {
    /// Returns whether the undo fits in the overdraft of a full cluster.
    pub fn is_small(&self) -> bool {
        recorder::fits(self.recorded, 0) && self.value_bytes <= MAX_PLAN_WORK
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

/// Plans an undo. `state` has the same records as the log, and the time.
pub(super) fn plan(
    state: &Context<'_>,
    log: &Log<'_>,
    revert: &Revert,
    piece_keys: u32,
) -> Result<Plan, StoreError> {
    let scope = Scope::of(log, revert, state.date)?;
    let (range, newer) = (KeyRange::from(&revert.target), revert.changes.newer());
    let mut planner = Planner {
        state,
        log,
        scope,
        range,
        newer,
        names_key: matches!(revert.target, WatchTarget::Key(_)),
        may_have_moved_elements: None,
        pieces: Pieces::new(piece_keys),
        moved: BTreeMap::new(),
        tally: Tally::default(),
        plan: Plan::default(),
    };
    let mut replaced = Replaced::new(log.space.id);
    scope.visit(log, range, newer.is_some(), |change, role| {
        planner.pieces.pass(change);
        planner.visit(change, role, &mut replaced)
    })?;
    planner.check()?;
    planner.finish()
}

struct Planner<'a> {
    state: &'a Context<'a>,
    log: &'a Log<'a>,
    scope: Scope,
    range: KeyRange<'a>,
    newer: Option<Newer>,
    /// Whether the undo is for one key, and not for a prefix.
    names_key: bool,
    /// See [`parts::may_have_moved_elements`]. It is found when it is first needed.
    may_have_moved_elements: Option<bool>,
    pieces: Pieces,
    /// The keys whose value is in a later change: the revision that it replaced, and the life to restore. See
    /// [`values`](crate::state_machine::reads::past::values).
    moved: BTreeMap<KeyHash, (u64, Life)>,
    tally: Tally,
    plan: Plan,
}

/// The running totals of the planner.
#[derive(Default)]
struct Tally {
    first: Option<Head>,
    /// The number of changes by the id of their user.
    authors: BTreeMap<u64, u64>,
    /// The first changed keys, and the first skipped ones.
    named: [BTreeMap<Bytes, UndoEffect>; 2],
    /// The bytes that the namespace gains.
    added: u64,
    /// The bytes that it loses.
    removed: u64,
    largest: u64,
    /// Whether it deletes a key, or replaces its contents.
    overwrites: bool,
    /// A key whose contents are not kept and may have moved to another one, and the revision that wrote it.
    lost: Option<(Bytes, u64)>,
}

/// The entry that a key had before the changes.
#[derive(Clone, Copy)]
enum Before<'a> {
    Missing,
    /// Its expiry is among the changes.
    Expired,
    /// A short bitmap has no value here, because only the restore puts it together.
    Entry(EntryHead, Option<&'a [u8]>),
    /// A collection or Bloom filter whose contents are kept.
    Parts(EntryHead, &'a Kept),
}

impl Before<'_> {
    /// Returns whether an entry has the same value, type and life.
    fn is_same(self, current: &Found) -> bool {
        matches!(self, Self::Entry(head, value)
            if head.sketch.or(current.head.sketch).is_none()
                && current.head.life == head.life
                && current.head.value_type == head.value_type
                && Some(current.stored_value()) == value)
    }

    fn life(self) -> Option<Life> {
        match self {
            Self::Entry(head, _) | Self::Parts(head, _) => Some(head.life),
            Self::Missing | Self::Expired => None,
        }
    }
}

impl Planner<'_> {
    fn is_to_moment(&self) -> bool {
        matches!(self.scope, Scope::After(_))
    }

    fn visit(
        &mut self,
        change: &Change<'_>,
        role: Role,
        replaced: &mut Replaced,
    ) -> Result<(), EngineError> {
        let head = change.head;
        if role == Role::OtherKey {
            let mut spared = self.log.history.large.spared.iter();
            self.plan.needs.is_partial |= change.old.is_some()
                && (!self.is_to_moment() || spared.any(|it| it.revision == head.revision));
            return Ok(());
        }
        self.tally.first.get_or_insert(head);
        if !head.is_expiry() {
            *self.tally.authors.entry(head.user).or_default() += 1;
        }
        if role != Role::Later {
            return self.revert(change, role, None, replaced);
        }
        if !self.moved.is_empty()
            && let hash = scope::hash(change.key)
            && let Some(&(revision, life)) = self.moved.get(&hash)
            && revision == head.old_revision
        {
            self.moved.remove(&hash);
            return self.revert(change, role, Some(life), replaced);
        }
        Ok(())
    }

    /// Plans to restore the entry that a change replaced, with another `life` if it only holds the value.
    fn revert(
        &mut self,
        change: &Change<'_>,
        role: Role,
        life: Option<Life>,
        replaced: &mut Replaced,
    ) -> Result<(), EngineError> {
        let (reader, key) = (self.log.reader, change.key);
        let place = Key::Entry(self.log.space.id, key);
        let encoded = place.encode();
        let found = Found::get(reader, place)?;
        let current = found.as_ref().filter(|it| it.is_live(self.state.clock));
        let is_newer = role == Role::Outdated
            || (self.is_to_moment() && self.newer.is_some() && current.is_some());
        let (mut other_life, kept) = (None, self.kept(change, replaced)?);
        let before = match change.old {
            None => Before::Missing,
            Some(_) if change.head.is_expiry() && life.is_none() => Before::Expired,
            Some(old) => {
                let old = replaced.read(reader, old)?;
                let (mut head, value) = record::decode_entry(place, old)?;
                other_life = life.filter(|it| *it != head.life || change.head.is_expiry());
                head.life = life.unwrap_or(head.life);
                match (record::referred(place, old)?, &found) {
                    (None, _) => match &kept {
                        Some(kept) => {
                            Before::Parts(record::decode_entry(place, &kept.entry)?.0, kept)
                        }
                        None => Before::Entry(
                            head,
                            record::as_patch(place, old)?.is_none().then_some(value),
                        ),
                    },
                    (Some(revision), Some(found)) if found.head.revision == revision => {
                        (head.sketch, head.value_type) = (None, found.head.value_type);
                        Before::Entry(head, Some(found.stored_value()))
                    }
                    (Some(_), _) if is_newer => Before::Entry(head, None),
                    (Some(revision), _) => {
                        self.moved.insert(scope::hash(key), (revision, head.life));
                        return Ok(());
                    }
                }
            }
        };
        let effect = match is_newer {
            true => self.effect_on_newer(key, before, current)?,
            false => self.effect(key, before, current)?,
        };
        let Some(effect) = effect else {
            return Ok(());
        };
        self.count(key, effect);
        if effect.is_skip() {
            self.plan.needs.is_partial |= is_newer && change.old.is_some();
            return Ok(());
        }
        let mut restored = 0;
        match before {
            Before::Entry(head, value) => {
                restored = head.size(value.unwrap_or_default());
                self.plan.needs.copied += value.map_or(restored, |_| 0);
                self.tally.added += key.len() as u64 + restored;
                self.tally.largest = self.tally.largest.max(restored);
            }
            // The parts stay where they are, so they only count in the quotas.
            Before::Parts(head, _) => self.tally.added += key.len() as u64 + head.size(&[]),
            Before::Missing | Before::Expired => {}
        }
        self.tally.removed += current.map_or(0, |it| entry::size(key, it));
        if effect == UndoEffect::Merge
            && let Some(newer) = current.and_then(Found::collection)
        {
            restored = newer.bytes + newer.length * HELD_BYTES;
            self.plan.needs.copied += restored;
            self.tally.added += newer.bytes;
        }
        let mut recorded = recorder::memory_of(&encoded, found.as_ref().map(|it| &it.stored));
        // The removal of an expired entry is recorded as a separate change.
        if found.is_some() && current.is_none() {
            recorded += recorder::memory_of(&encoded, None);
        }
        let needs = &mut self.plan.needs;
        needs.key_bytes += key.len() as u64;
        needs.value_bytes += restored;
        needs.recorded += recorded;
        self.pieces
            .add(change.place, other_life, restored + recorded);
        Ok(())
    }

    /// Returns the parts of the entry that a change replaced, if they are kept and the undo may restore them.
    fn kept(
        &mut self,
        change: &Change<'_>,
        replaced: &mut Replaced,
    ) -> Result<Option<Kept>, EngineError> {
        let (reader, all) = (self.log.reader, &self.log.history.kept);
        let Some(old) = change.old.filter(|_| all.bytes > 0) else {
            return Ok(None);
        };
        let old = replaced.read(reader, old)?;
        let kept = all.find(reader, change.head.revision, old)?;
        if kept.as_ref().is_none_or(|it| *it.entry == *old) {
            return Ok(kept);
        }
        // The revision changed the elements before it removed them. So they are not those of any moment.
        self.note_lost(change.key, change.head.old_revision);
        Ok(kept.filter(|_| !self.is_to_moment()))
    }

    fn note_lost(&mut self, key: &[u8], revision: u64) {
        let lost = &mut self.tally.lost;
        lost.get_or_insert_with(|| (Bytes::copy_from_slice(key), revision));
    }

    fn has_ended(&self, life: Life) -> Result<bool, EngineError> {
        let end = entry::end_of(self.log.reader, life)?;
        Ok(end.is_some_and(|end| end <= self.state.clock))
    }

    /// Returns whether the undo may remove the collection or Bloom filter that a key has now. It does so only to bring
    /// back what that has replaced, or to revert an undo.
    fn may_remove(&mut self, current: &Found, effect: UndoEffect) -> Result<bool, EngineError> {
        let is_wanted = effect == UndoEffect::Revert || parts::was_restored(current);
        if !is_wanted || self.is_to_moment() || !self.state.has(Feature::KeptParts) {
            return Ok(false);
        }
        let may_have_moved = match self.may_have_moved_elements {
            Some(known) => known,
            None => parts::may_have_moved_elements(self.log, self.scope, self.range)?,
        };
        self.may_have_moved_elements = Some(may_have_moved);
        Ok(!may_have_moved)
    }

    /// Returns the effect on a key that has changed again, unless it is as it was. Nothing newer is removed.
    fn effect_on_newer(
        &mut self,
        key: &[u8],
        before: Before<'_>,
        current: Option<&Found>,
    ) -> Result<Option<UndoEffect>, EngineError> {
        let effect = match (before, current) {
            (Before::Missing | Before::Expired, None) => return Ok(None),
            (_, Some(current)) if before.is_same(current) => return Ok(None),
            (Before::Parts(head, _), _) if self.has_ended(head.life)? => UndoEffect::SkipExpired,
            (Before::Parts(head, kept), _) if kept.is_merged || head.life.lease().is_some() => {
                UndoEffect::SkipNewer
            }
            // Unlike a value, a queue vanishes without anybody's decision, when its last job is taken.
            (Before::Parts(..), None) => UndoEffect::Recreate,
            (Before::Parts(_, kept), Some(current))
                if self.newer == Some(Newer::Merge)
                    && current.head.life.lease().is_none()
                    && parts::mergeable(self.log.reader, kept, current)?.is_some() =>
            {
                UndoEffect::Merge
            }
            (Before::Entry(head, Some(_)), _) if head.sketch.is_some() => {
                self.note_lost(key, head.revision);
                UndoEffect::SkipNewer
            }
            _ => UndoEffect::SkipNewer,
        };
        Ok(Some(effect))
    }

    /// Returns the effect on a key, unless it already is as it was.
    fn effect(
        &mut self,
        key: &[u8],
        before: Before<'_>,
        current: Option<&Found>,
    ) -> Result<Option<UndoEffect>, EngineError> {
        let is_to_moment = self.is_to_moment();
        let skips_all_leases = self.state.has(Feature::Owners);
        let keeps_holder = self.names_key
            && self.state.has(Feature::LeasedUndo)
            && current.is_some_and(|it| before.life() == Some(it.head.life));
        // Two clients could hold a lock if its keys went back. Any key with a lease can be one, as Patroni's is.
        let is_lock = |life| match life {
            _ if keeps_holder => false,
            Life::Lease(_) | Life::EtcdLease { .. } if skips_all_leases => true,
            Life::Lease(id) => is_to_moment && is_contender(key, id),
            // The libraries of etcd end the key with the id of its lease, too.
            Life::EtcdLease { id, .. } => {
                is_to_moment && key.ends_with(format!("/{id:x}").as_bytes())
            }
            Life::Forever | Life::Until(_) | Life::Date(_) => false,
        };
        let effect = match (before, current) {
            (Before::Missing, None) => return Ok(None),
            (Before::Expired, _) if is_to_moment || current.is_none() => UndoEffect::SkipExpired,
            (Before::Missing | Before::Expired, _) => UndoEffect::Delete,
            (_, Some(current)) if is_to_moment && before.is_same(current) => return Ok(None),
            (Before::Entry(head, _) | Before::Parts(head, _), _)
                if self.has_ended(head.life)? =>
            {
                UndoEffect::SkipExpired
            }
            (Before::Entry(head, Some(value)), _) if head.sketch.is_some() => {
                let place = Key::Entry(self.log.space.id, key);
                if current.is_none() || Record::decode(place, value)?.is_some() {
                    self.note_lost(key, head.revision);
                }
                UndoEffect::SkipNotKept
            }
            _ if before.life().is_some_and(is_lock) => UndoEffect::SkipLock,
            (_, Some(_)) => UndoEffect::Revert,
            (_, None) => UndoEffect::Recreate,
        };
        Ok(Some(match current.filter(|_| !effect.is_skip()) {
            Some(current) if !current.is_restorable() && !self.may_remove(current, effect)? => {
                self.plan.spares_parts = true;
                UndoEffect::SkipNotKept
            }
            Some(current) if is_lock(current.head.life) => UndoEffect::SkipLock,
            _ => effect,
        }))
    }

    fn count(&mut self, key: &[u8], effect: UndoEffect) {
        let needs = &mut self.plan.needs;
        needs.keys += u64::from(!effect.is_skip());
        needs.recreated += u64::from(effect == UndoEffect::Recreate);
        needs.deleted += u64::from(effect == UndoEffect::Delete);
        self.tally.overwrites |= matches!(effect, UndoEffect::Revert | UndoEffect::Delete);
        self.plan.preview.effects.skipped += u64::from(effect.is_skip());
        let named = &mut self.tally.named[usize::from(effect.is_skip())];
        if named.len() == MAX_UNDO_KEYS {
            match named.last_entry() {
                Some(last) if key < &last.key()[..] => last.remove(),
                _ => return,
            };
        }
        named.insert(Bytes::copy_from_slice(key), effect);
    }

    /// Fails if the undo must not run.
    fn check(&self) -> Result<(), StoreError> {
        let (Log { name, space, .. }, needs, tally) = (self.log, self.plan.needs, &self.tally);
        if !self.is_to_moment() {
            if tally.first.is_none() {
                return Err(scope::not_found(self.log, Some(self.scope.named())));
            }
            // Half of a rename or a move would be worse than none of it.
            if let Some((key, revision)) = tally.lost.clone()
                && (tally.overwrites || self.plan.spares_parts)
            {
                let namespace = (*name).to_owned();
                return Err(Error::ValueNotKept {
                    namespace,
                    key,
                    revision,
                }
                .into());
            }
        }
        let grown =
            |now: u64, added: u64, removed: u64| (added > removed).then(|| now + added - removed);
        let wanted = Wanted {
            keys: grown(space.keys, needs.recreated, needs.deleted),
            bytes: grown(space.bytes, tally.added, tally.removed),
            class: Class::Data,
        };
        quota::check_value(name, space, tally.largest)?;
        quota::check_usage(self.state, name, space, wanted)
    }

    fn finish(self) -> Result<Plan, StoreError> {
        let Self {
            mut plan,
            tally,
            log,
            ..
        } = self;
        plan.pieces = self.pieces.finish();
        let size = record::size(&plan.pieces);
        if size > MAX_PLAN_BYTES {
            let advice = "fixed; undo longer prefixes one by one";
            return Err(Error::too_large("plan of the undo", size, MAX_PLAN_BYTES, advice).into());
        }
        plan.preview.changes = tally.authors.values().sum();
        let mut authors = Vec::from_iter(tally.authors);
        authors.sort_by_key(|(_, changes)| Reverse(*changes));
        authors.truncate(MAX_UNDO_AUTHORS);
        let ids = authors
            .iter()
            .map(|it| it.0)
            .chain(tally.first.map(|it| it.user));
        let names = user::user_names(log.reader, ids)?;
        let named = |(id, changes)| (names.get(&id).cloned(), changes);
        plan.preview.authors = authors.into_iter().map(named).collect();
        let reply = &mut plan.preview.effects;
        (reply.undone, reply.revision) = (self.scope.named(), log.newest);
        (reply.restored, reply.deleted) =
            (plan.needs.keys - plan.needs.deleted, plan.needs.deleted);
        if let Some(first) = tally.first {
            (plan.first, reply.at_ms) = (first.revision, first.date);
            reply.user = names.get(&first.user).cloned();
        }
        let [mut keys, mut skipped] = tally.named;
        keys.append(&mut skipped);
        reply.keys = keys.into_iter().collect();
        Ok(plan)
    }
}
