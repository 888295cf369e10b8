//! Decides what an undo does to each key.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use common::{
    protocol::{Feature, Newer, Revert},
    types::{UndoEffect, UndoNote, WatchTarget},
};
use raftnoded_base::engine::EngineError;
use raftnoded_base::limits::HELD_BYTES;

use super::{
    last_states::LastStates,
    moves::{MovePlanner, Moves},
    parts::{self, Removers},
    restore::Pieces,
    scope::{self, KeyHash, Role, Scope},
    tally::{Plan, Tally},
    trails,
};
use crate::state_machine::commands::put;
use crate::state_machine::context::Context;
use crate::state_machine::derived::class::is_contender;
use crate::state_machine::derived::history::{
    kept::Kept,
    log::{Change, Log, Replaced},
    recorder,
};
use crate::state_machine::layout::collection::Record;
use crate::state_machine::layout::entry::{self, Found};
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::large_change::Reversal;
use crate::state_machine::layout::record::{self, EntryHead, Life};
use crate::state_machine::layout::user::KeyRights;
use crate::state_machine::range::KeyRange;
use crate::state_machine::refusal::StoreError;

/// Plans the undo of a user. `state` has the same records as the log, and the time.
pub(super) fn plan(
    state: &Context<'_>,
    log: &Log<'_>,
    revert: &Revert,
    user: u64,
    piece_keys: u32,
) -> Result<Plan, StoreError> {
    let scope = Scope::of(log, revert, state.date)?;
    let (range, newer) = (KeyRange::from(&revert.target), revert.changes.newer());
    let rights = &KeyRights::new(log.reader, user);

    // An undo that only brings back what is missing removes no name, so it cannot lose a moved key.
    let only_adds = matches!(scope, Scope::After(_)) && newer.is_some();
    let trails = match state.has(Feature::Moves) && !only_adds {
        true => trails::find(log, scope, range)?,
        false => Vec::new(),
    };

    // The commands of several clients may share a revision. A merge takes each queue as it was just before its delete.
    let names_key = matches!(revert.target, WatchTarget::Key(_));
    let last_states = match newer == Some(Newer::Merge) && (names_key || only_adds) {
        true => LastStates::find(log, scope, range)?,
        false => LastStates::default(),
    };

    // Plan again if a moved key would be left under neither name. The second plan holds those keys.
    let mut stranded = BTreeSet::new();
    loop {
        let mut tally = Tally::default();
        tally.new_keys = only_adds.then_some(0);
        let of_moves = MovePlanner {
            state,
            log,
            rights,
            stranded: &stranded,
            keeps_newer: newer.is_some(),
            is_rollback: matches!(scope, Scope::After(_)),
        };
        let moves = of_moves.plan(&trails, piece_keys, &mut tally)?;

        let mut planner = Planner {
            state,
            log,
            rights,
            scope,
            range,
            newer,
            names_key,
            may_have_moved_elements: None,
            removers: Removers::default(),
            last_states: last_states.clone(),
            pieces: Pieces::new(piece_keys),
            referred: BTreeMap::new(),
            moves: (!trails.is_empty()).then_some(&moves),
            restored_names: BTreeSet::new(),
            tally,
        };
        let mut replaced = Replaced::new(log.space.id);
        scope.visit(log, range, newer.is_some(), |change, role| {
            planner.pieces.pass(change);
            planner.visit(change, role, &mut replaced)
        })?;

        let Planner {
            tally,
            pieces,
            restored_names,
            ..
        } = planner;
        let skipped = moves
            .replaced
            .keys()
            .filter(|name| !restored_names.contains(*name));
        let newly_stranded = moves.stranded(skipped.copied().collect());
        if !newly_stranded.is_empty() {
            stranded.extend(newly_stranded);
            continue;
        }

        // Keys move back first, because other pieces may fill the names that they leave.
        tally.check(state, log, scope)?;
        return tally.finish(log, scope, [moves.pieces, pieces.finish()].concat());
    }
}

struct Planner<'a> {
    state: &'a Context<'a>,
    log: &'a Log<'a>,
    rights: &'a KeyRights<'a>,
    scope: Scope,
    range: KeyRange<'a>,
    newer: Option<Newer>,
    /// Whether the undo is for one key, and not for a prefix.
    names_key: bool,
    /// See [`parts::may_have_moved_elements`]. It is found when it is first needed.
    may_have_moved_elements: Option<bool>,
    removers: Removers,
    last_states: LastStates,
    pieces: Pieces,
    /// The keys whose value is in a later change: the revision that it replaced, and the life to restore. See
    /// [`values`](crate::state_machine::reads::past::values).
    referred: BTreeMap<KeyHash, (u64, Life)>,
    /// The decisions on moved keys, if there are any.
    moves: Option<&'a Moves>,
    /// The [replaced](Moves::replaced) names that have their former contents after the undo.
    restored_names: BTreeSet<KeyHash>,
    tally: Tally,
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

    /// Returns whether the undo only brings back what is missing since a moment.
    fn only_adds(&self) -> bool {
        self.is_to_moment() && self.newer.is_some()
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
            self.tally.plan.needs.is_partial |= change.old.is_some()
                && (!self.is_to_moment() || spared.any(|it| it.revision == head.revision));
            return Ok(());
        }
        self.tally.first.get_or_insert(head);
        if !head.is_expiry() {
            *self.tally.authors.entry(head.user).or_default() += 1;
        }

        let role = self.last_states.role_of(change, role);
        if role != Role::Later {
            return self.revert(change, role, None, replaced);
        }
        if !self.referred.is_empty()
            && let hash = scope::hash(change.key)
            && let Some(&(revision, life)) = self.referred.get(&hash)
            && revision == head.old_revision
        {
            self.referred.remove(&hash);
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

        // A key that moves back has its plan already, and the name that it leaves is missing by now.
        let moves = self.moves.map(|moves| (moves, scope::hash(key)));
        if moves.is_some_and(|(moves, name)| moves.returned.contains(&name)) {
            return Ok(());
        }
        let is_vacated = moves.is_some_and(|(moves, name)| moves.vacated.contains(&name));

        let found = Found::get(reader, place)?.filter(|_| !is_vacated);
        let current = found.as_ref().filter(|it| it.is_live(self.state.clock));
        let (mut other_life, kept) = (None, self.kept(change, replaced)?);
        let was_refilled = kept
            .as_ref()
            .zip(current)
            .is_some_and(|(kept, current)| self.was_refilled(kept, current));
        let is_newer =
            role == Role::Outdated || was_refilled || (self.only_adds() && current.is_some());

        // A key that was renewed since the change would have that expiry without the change, too.
        let renewed = current.filter(|current| {
            change.head.keeps_expiry
                && current.head.revision == change.head.revision
                && current.head.life.lease().is_none()
        });
        let life = life.or(renewed.map(|current| current.head.life));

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
                        self.referred
                            .insert(scope::hash(key), (revision, head.life));
                        return Ok(());
                    }
                }
            }
        };
        let effect = match is_newer {
            true => self.effect_on_newer(key, before, current)?,
            false => self.effect(key, before, current)?,
        };
        let effect = moves.map_or(effect, |(moves, name)| {
            self.with_moves(moves, name, before, effect)
        });

        if is_vacated {
            self.count_vacated(key, effect);
        } else if is_newer && self.is_to_moment() && effect.is_some() && before.life().is_none() {
            self.tally.count_new(key);
        } else if let Some(effect) = effect {
            self.tally.count(key, effect);
            self.tally.overwrites |= matches!(effect, UndoEffect::Revert | UndoEffect::Delete);
        }
        let Some(effect) = effect else {
            return Ok(());
        };
        if effect.is_skip() {
            self.tally.plan.needs.is_partial |= is_newer && change.old.is_some();
            self.note_fall(key, before, current.filter(|_| is_newer));
            return Ok(());
        }

        // A second undo reverts the first, but one that looks for a delete must pass over it.
        let was_merged = matches!(before, Before::Parts(_, kept) if kept.is_merged);
        let is_restored = current.is_some_and(|current| {
            !current.is_restorable() && (was_merged || parts::was_restored(current))
        });
        if is_restored && effect != UndoEffect::Merge {
            let key = Bytes::copy_from_slice(key);
            self.tally.note(UndoNote::RemovesRestored { key });
        }

        // Workers may have taken the newer elements of a merge since it was reverted. Only a list can tell them apart.
        let has_run_on = is_newer || self.only_adds();
        let unmerged = kept.as_ref().filter(|kept| kept.is_unmerged && has_run_on);
        if unmerged.is_some_and(|kept| kept.added.is_none()) {
            let key = Bytes::copy_from_slice(key);
            self.tally.note(UndoNote::Repeats { key });
        }

        let reversal = match other_life {
            _ if is_vacated => Reversal::Refill(other_life),
            _ if was_refilled || unmerged.is_some() => Reversal::Merge,
            Some(life) => Reversal::Revive(life),
            None => Reversal::Restore,
        };
        let bytes = self.add_sizes(key, before, found.as_ref(), effect);
        self.pieces.add(change.place, reversal, bytes);
        Ok(())
    }

    /// Returns whether a producer has created a queue again in the revision that deleted it. The commands of several
    /// clients may share a revision, so the undo of that one key takes the new jobs for newer. So does one that only adds.
    fn was_refilled(&self, kept: &Kept, current: &Found) -> bool {
        let keeps_newer_jobs = (self.names_key || self.only_adds())
            && self.newer.is_some()
            && self.state.has(Feature::TracedParts);
        keeps_newer_jobs
            && current.collection().is_some()
            && current.head.create_revision == kept.revision
    }

    /// Returns the effect on a key, given the decisions on moves. It notes an old name that gets its contents back.
    fn with_moves(
        &mut self,
        moves: &Moves,
        name: KeyHash,
        before: Before<'_>,
        effect: Option<UndoEffect>,
    ) -> Option<UndoEffect> {
        let is_skipped = effect.is_some_and(UndoEffect::is_skip);
        if effect.is_some() && !is_skipped && moves.held.contains(&name) {
            return Some(UndoEffect::SkipMoved);
        }

        if !is_skipped && before.life().is_some() && moves.replaced.contains_key(&name) {
            self.restored_names.insert(name);
        }
        effect
    }

    /// Counts a name that a key leaves. `effect` is the one for a missing key, but the user sees a key that exists.
    fn count_vacated(&mut self, key: &[u8], effect: Option<UndoEffect>) {
        let shown = match effect {
            None => UndoEffect::Delete,
            Some(UndoEffect::Recreate) => UndoEffect::Revert,
            Some(skip) => {
                self.tally.count(key, UndoEffect::Delete);
                skip
            }
        };
        self.tally.count(key, shown);
    }

    /// Notes a skipped key whose number is now lower than it was.
    fn note_fall(&mut self, key: &[u8], before: Before<'_>, current: Option<&Found>) {
        if let (Before::Entry(head, Some(value)), Some(current)) = (before, current)
            && head.sketch.or(current.head.sketch).is_none()
            && let Some((was, now)) = put::number(value).zip(put::number(current.stored_value()))
            && now < was
        {
            let key = Bytes::copy_from_slice(key);
            self.tally.note(UndoNote::Fallen { key, was, now });
        }
    }

    /// Adds the sizes for a key that changes, and has the entry `found`. Returns the bytes that this writes.
    fn add_sizes(
        &mut self,
        key: &[u8],
        before: Before<'_>,
        found: Option<&Found>,
        effect: UndoEffect,
    ) -> u64 {
        let current = found.filter(|found| found.is_live(self.state.clock));
        let encoded = Key::Entry(self.log.space.id, key).encode();

        let mut restored = 0;
        match before {
            Before::Entry(head, value) => {
                restored = head.size(value.unwrap_or_default());
                self.tally.plan.needs.copied += value.map_or(restored, |_| 0);
                self.tally.added += key.len() as u64 + restored;
                self.tally.largest = self.tally.largest.max(restored);
            }
            // The parts stay where they are, so they only count in the quotas.
            Before::Parts(head, kept) => {
                self.tally.added += key.len() as u64 + head.size(&[]);
                self.tally.plan.restored_parts.insert(kept.id);
            }
            Before::Missing | Before::Expired => {}
        }
        self.tally.removed += current.map_or(0, |it| entry::size(key, it));
        if effect == UndoEffect::Merge
            && let Some(newer) = current.and_then(Found::collection)
        {
            restored = newer.bytes + newer.length * HELD_BYTES;
            self.tally.plan.needs.copied += restored;
            self.tally.added += newer.bytes;
        }
        let mut recorded = recorder::memory_of(&encoded, found.map(|it| &it.stored));
        // The removal of an expired entry is recorded as a separate change.
        if found.is_some() && current.is_none() {
            recorded += recorder::memory_of(&encoded, None);
        }
        let needs = &mut self.tally.plan.needs;
        needs.key_bytes += key.len() as u64;
        needs.value_bytes += restored;
        needs.recorded += recorded;
        restored + recorded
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
        let mut kept = all.find(reader, change.head.revision, old)?;

        // The revision may have renamed the collection and added elements, before it deleted it under the other name.
        if let Some(found) = &kept
            && (*found.entry != *old || change.head.old_revision == change.head.revision)
            && self.state.has(Feature::TracedParts)
            && !self.removers.is_readable(self.log, self.rights, found)?
        {
            kept = None;
        }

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
                    && parts::mergeable(
                        self.log.reader,
                        kept,
                        current,
                        self.was_refilled(kept, current),
                    )?
                    .is_some() =>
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
                self.tally.plan.spares_parts = true;
                UndoEffect::SkipNotKept
            }
            Some(current) if is_lock(current.head.life) => UndoEffect::SkipLock,
            _ => effect,
        }))
    }
}
