//! Decides what an undo does to each key.
//!
//! The [`Planner`] visits the changes in the scope, oldest first. The first change of a key has replaced the entry that
//! the undo should bring back: the key's [`Before`]. The planner compares that with the current entry:
//!
//! | before | now | usual effect |
//! | --- | --- | --- |
//! | missing | missing | none |
//! | missing | an entry | `Delete` |
//! | an entry | missing | `Recreate` |
//! | an entry | an entry | `Revert` |
//!
//! [`Planner::effect`] has the exceptions, for which a key is skipped. [`Planner::effect_on_newer`] decides instead if
//! the key is *newer*: it has changed again, and the user wants to keep that. Each effect is counted in the [`Tally`],
//! and each change to revert is added to the [`Pieces`]. Nothing is written here.
//!
//! The [`Scope`] is one action, several, or all changes after a moment. Each change in it has a [`Role`]: it is the
//! `First` of its key, a `Later` one, or that of an `OtherKey` that the user has not named. A first change is `Outdated`
//! if its key has changed again after the scope.
//!
//! The *life* of an entry says when it expires. Its *parts* are the contents of a collection or Bloom filter, which are
//! stored apart from the entry. The history may have [kept](Kept) them, or not.
//!
//! # Merges
//!
//! A *merge* gives a newer collection the elements of the deleted one. For example, a queue with the jobs `a b` is
//! deleted, and a producer then pushes `c` to the same key. Each undo from there leaves other parts in the history:
//!
//! | undo | the key then has | the history keeps | marked as |
//! | --- | --- | --- | --- |
//! | of the delete, with [`Newer::Merge`] | `a b c` | `c` | [`Kept::is_merged`]: the key has these jobs already |
//! | of that merge | `c` | `a b c` | [`Kept::is_unmerged`]: workers may take `c` from the key |
//!
//! # Determinism
//!
//! Each member plans a small undo when it applies the log entry, and all must get the same result. So a change of any
//! decision here needs a [`Feature`].

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use common::{
    protocol::{Newer, Revert},
    types::{UndoEffect, UndoNote},
};
use raftnoded_base::engine::EngineError;
use raftnoded_base::limits::HELD_BYTES;

use super::{
    last_states::LastStates,
    moves::{MovePlanner, Moves},
    parts::{self, Removers},
    restore::Pieces,
    scope::{self, KeyHash, Kind, Role, Scope},
    tally::{Plan, Tally},
    trails,
};
use crate::state_machine::commands::put;
use crate::state_machine::context::Context;
use crate::state_machine::derived::class::is_contender;
use crate::state_machine::derived::history::{
    kept::Kept,
    log::{Change, Log, Replaced, stop_if},
    moves::Private,
    recorder,
};
use crate::state_machine::layout::collection::Record;
use crate::state_machine::layout::entry::{self, Found};
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::keys::Key;
use crate::state_machine::layout::large_change::Reversal;
use crate::state_machine::layout::record::{self, EntryHead, Life};
use crate::state_machine::layout::user::KeyRights;

use crate::state_machine::refusal::StoreError;

/// Plans an undo with the rights of `user`, in pieces of up to `piece_keys` keys.
///
/// `state` gives the time and the feature level. It must have the same records as `log`.
pub(super) fn plan(
    state: &Context<'_>,
    log: &Log<'_>,
    revert: &Revert,
    user: u64,
    piece_keys: u32,
) -> Result<Plan, StoreError> {
    let scope = &Scope::of(state, log, revert)?;
    let (newer, selected) = (revert.changes.newer(), &scope.selected);
    let rights = &KeyRights::new(log.reader, user);

    // An undo that only brings back what is missing removes no name, so it cannot lose a moved key.
    let is_rollback = scope.kind == Kind::Rollback;
    let only_adds = is_rollback && newer.is_some();
    let trails = match state.has(Feature::Moves) && !only_adds {
        true => trails::find(log, scope)?,
        false => Vec::new(),
    };

    // One revision may pop from a queue and then delete it. The first change of that queue has nothing to restore. Find
    // such deletes, so that a merge reverts them instead.
    let names_key = selected.range.as_key().is_some();
    let last_states = match newer == Some(Newer::Merge) && (names_key || only_adds) {
        true => LastStates::find(log, scope)?,
        false => LastStates::default(),
    };

    let private = &match state.has(Feature::PrivateMoves) {
        true => Private::find(log, user, selected.before() + 1, &|key| {
            selected.has_key(key)
        })?,
        false => Private::default(),
    };

    // Plan until no moved key is stranded, which means left under neither name. The next plan leaves such keys alone.
    let mut stranded = BTreeSet::new();
    loop {
        let mut tally = Tally::default();
        tally.new_keys = only_adds.then_some(0);

        // Decide on the moved keys first, because the effects on their names depend on that.
        let move_planner = MovePlanner {
            state,
            log,
            rights,
            stranded: &stranded,
            keeps_newer: newer.is_some(),
            is_rollback,
            names_key,
        };
        let moves = move_planner.plan(&trails, piece_keys, &mut tally)?;

        // Decide on each other key.
        let mut planner = Planner {
            state,
            log,
            rights,
            private,
            scope,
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
        scope.visit(log, newer.is_some(), |change, role| {
            planner.pieces.pass(change);
            planner.visit(change, role, &mut replaced)
        })?;

        // A moved key is stranded if the plan counts on restoring its old name, but has skipped that name.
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

        tally.check(state, log, scope)?;

        // Keys move back first, because other pieces may fill the names that they leave.
        return tally.finish(log, scope, [moves.pieces, pieces.finish()].concat());
    }
}

/// The state of one pass over the changes in the scope.
struct Planner<'a> {
    state: &'a Context<'a>,
    log: &'a Log<'a>,
    rights: &'a KeyRights<'a>,
    private: &'a Private,
    scope: &'a Scope<'a>,
    /// What to do with keys that have changed again after the scope. Without a rule, such a key is a conflict.
    newer: Option<Newer>,
    /// Whether the undo is for one key, and not for a prefix.
    names_key: bool,
    /// See [`parts::may_have_moved_elements`]. It is found when it is first needed.
    may_have_moved_elements: Option<bool>,
    removers: Removers,
    last_states: LastStates,
    pieces: Pieces,
    /// The keys whose decision waits for a later change, because their first change has only a reference to the value.
    /// See [`values`](crate::state_machine::reads::past::values).
    ///
    /// Each has the revision that wrote the value, and the life to restore. The change that has replaced the entry of
    /// that revision has the value.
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
    /// The change has created the key.
    Missing,
    /// The change is the expiry of the entry.
    Expired,
    /// An entry and its stored value. If the head has a `sketch` and there is a value, the entry is a collection or
    /// Bloom filter whose parts are not kept, so it cannot be restored.
    ///
    /// The value is `None` for a short bitmap, which only the restore puts together. It is also `None` if the key is
    /// newer and the history has only a reference, because such a key is skipped anyway.
    Entry(EntryHead, Option<&'a [u8]>),
    /// A collection or Bloom filter whose contents are kept.
    Parts(EntryHead, &'a Kept),
}

impl Before<'_> {
    /// Returns whether the `current` entry has the same value, type and life. Entries with parts never count as
    /// the same.
    fn is_same(self, current: &Found) -> bool {
        let Self::Entry(head, value) = self else {
            return false;
        };
        let are_plain_values = head.sketch.is_none() && current.head.sketch.is_none();
        are_plain_values
            && current.head.life == head.life
            && current.head.value_type == head.value_type
            && Some(current.stored_value()) == value
    }

    /// Returns the life of the entry, or `None` if there is no entry to restore.
    fn life(self) -> Option<Life> {
        match self {
            Self::Entry(head, _) | Self::Parts(head, _) => Some(head.life),
            Self::Missing | Self::Expired => None,
        }
    }
}

impl Planner<'_> {
    /// Returns whether the undo reverts all changes after a moment, rather than some actions.
    fn is_to_moment(&self) -> bool {
        self.scope.kind == Kind::Rollback
    }

    /// Returns whether the undo only brings back what is missing since a moment.
    fn only_adds(&self) -> bool {
        self.is_to_moment() && self.newer.is_some()
    }

    /// Counts a change in the scope, and plans to revert it if it has the entry that its key should get back.
    fn visit(
        &mut self,
        change: &Change<'_>,
        role: Role,
        replaced: &mut Replaced,
    ) -> Result<(), EngineError> {
        let head = change.head;

        // The undo leaves this change alone, so a later undo may still need the entry that it replaced. Mark the plan
        // as partial: a large undo that is short of memory is then refused, instead of clearing the history.
        //
        // An undo to a moment passes the changes of all other keys. So it counts only those of a *spared* revision: one
        // that the history keeps beyond its size limit, such as a large delete.
        if role == Role::OtherKey {
            let mut spared = self.log.history.large.spared.iter();
            self.tally.plan.needs.is_partial |= change.old.is_some()
                && (!self.is_to_moment() || spared.any(|spared| spared.revision == head.revision));
            return Ok(());
        }

        self.tally.first.get_or_insert(head);
        if !head.is_expiry() {
            *self.tally.authors.entry(head.user).or_default() += 1;
        }

        // Usually, the first change of a key is the one to revert. `last_states` may put the delete of a queue in
        // its place.
        let role = self.last_states.role_of(change, role);
        if role != Role::Later {
            return self.revert(change, role, None, replaced);
        }

        // A later change matters only if it has the value that the first one refers to.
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

    /// Plans to restore the entry that a change replaced.
    ///
    /// `referred_life` is given if the change only supplies the value for a reference. It is the life of
    /// that reference.
    fn revert(
        &mut self,
        change: &Change<'_>,
        role: Role,
        referred_life: Option<Life>,
        replaced: &mut Replaced,
    ) -> Result<(), EngineError> {
        let (reader, key) = (self.log.reader, change.key);
        let place = Key::Entry(self.log.space.id, key);

        // A key that moves back has its plan already. The name that it leaves is vacated, and counts as missing below.
        let moves = self.moves.map(|moves| (moves, scope::hash(key)));
        if moves.is_some_and(|(moves, name)| moves.returned.contains(&name)) {
            return Ok(());
        }
        let is_vacated = moves.is_some_and(|(moves, name)| moves.vacated.contains(&name));

        // Find what the key has now. Unlike `current`, `found` may be an expired entry that is still stored.
        let found = Found::get(reader, place)?.filter(|_| !is_vacated);
        let current = found
            .as_ref()
            .filter(|entry| entry.is_live(self.state.clock));

        // Decide whether the key is newer. An undo that only adds treats each existing key as newer.
        let kept = self.kept(change, replaced)?;
        let was_refilled = kept
            .as_ref()
            .zip(current)
            .is_some_and(|(kept, current)| self.was_refilled(kept, current));
        let is_newer =
            role == Role::Outdated || was_refilled || (self.only_adds() && current.is_some());

        // A key that was renewed since the change would have that expiry without the change, too. So it keeps its life.
        let renewed = current.filter(|current| {
            change.head.keeps_expiry
                && current.head.revision == change.head.revision
                && current.head.life.lease().is_none()
        });
        let wanted_life = referred_life.or(renewed.map(|current| current.head.life));

        // Find what the key had before.
        let read = self.read_before(
            change,
            wanted_life,
            is_newer,
            found.as_ref(),
            kept.as_ref(),
            replaced,
        )?;
        let Some((before, new_life)) = read else {
            return Ok(());
        };

        // Decide on the effect.
        let effect = match is_newer {
            true => self.effect_on_newer(key, before, current)?,
            false => self.effect(key, before, current)?,
        };
        let effect = self.unless_withheld(change, before, current, effect)?;
        let effect = moves.map_or(effect, |(moves, name)| {
            self.with_moves(moves, name, before, effect)
        });

        // Count it. A key that was created after the moment has nothing to restore, so it counts as new.
        let is_new_key = is_newer && self.is_to_moment() && before.life().is_none();
        if is_vacated {
            self.count_vacated(key, effect);
        } else if is_new_key && effect.is_some() {
            self.tally.count_new(key);
        } else if let Some(effect) = effect {
            self.tally.count(key, effect);
            self.tally.overwrites |= matches!(effect, UndoEffect::Revert | UndoEffect::Delete);
        }

        // Only a key that changes goes into a piece.
        let Some(effect) = effect else {
            return Ok(());
        };
        if effect.is_skip() {
            self.tally.plan.needs.is_partial |= is_newer && change.old.is_some();
            self.note_fall(
                key,
                before,
                current.filter(|_| is_newer && effect != UndoEffect::SkipMoved),
            );
            return Ok(());
        }
        self.note_removal_of_restored(key, before, current, effect);

        // The kept parts may have elements that must not come back: the newer ones of a merge that was reverted, which
        // workers may have taken since, and the members that clients have removed.
        let may_be_in_use = is_newer || self.only_adds();
        let is_beside = self.newer.is_some() && effect != UndoEffect::Revert;
        let beside = kept.as_ref().filter(|_| is_beside);
        let lacks_members = beside.map_or(Ok(0), |kept| kept.count_removed(self.log.reader))? > 0;
        let leaves_out =
            lacks_members || (may_be_in_use && kept.as_ref().is_some_and(|kept| kept.is_unmerged));

        if lacks_members {
            self.tally.count_rest(key);
        }

        // Tell the piece how to revert the change. The first arm that matches decides.
        let reversal = match new_life {
            // The moved key may fail to leave this name, so the piece must write only if the name is free.
            _ if is_vacated => Reversal::Refill(new_life),
            // The piece must treat the key as newer, even if no later revision has changed it.
            _ if was_refilled || leaves_out => Reversal::Merge,
            Some(life) => Reversal::Revive(life),
            None => Reversal::Restore,
        };
        let bytes = self.add_sizes(key, before, found.as_ref(), effect);
        self.pieces.add(change.place, reversal, bytes);
        Ok(())
    }

    /// Returns whether an entry counts as a lock even without a TTL. It could as well be data, so only a rollback
    /// spares it: any other undo names the action that it reverts.
    fn may_be_lock(&self, head: EntryHead) -> bool {
        head.is_claimed && self.is_to_moment() && !self.names_key
    }

    /// Returns whether a change is the only one of its revision.
    fn is_alone(&self, change: &Change<'_>) -> Result<bool, EngineError> {
        let (revision, mut has_others) = (change.head.revision, false);
        self.log.between(revision - 1, revision, |other| {
            has_others = other.place != change.place;
            stop_if(has_others)
        })?;
        Ok(!has_others)
    }

    /// Returns a skip instead of an effect that would give the key what it must not get.
    fn unless_withheld(
        &self,
        change: &Change<'_>,
        before: Before<'_>,
        current: Option<&Found>,
        effect: Option<UndoEffect>,
    ) -> Result<Option<UndoEffect>, EngineError> {
        let adds_parts = matches!(effect, Some(UndoEffect::Merge | UndoEffect::Recreate))
            && self.newer.is_some()
            && self.state.has(Feature::ExactMerges);

        Ok(match before {
            // Even the absence of an effect would tell the user that a guess of the value is right.
            Before::Entry(head, _) if self.private.hides(change.key, head.revision) => {
                Some(UndoEffect::SkipMoved)
            }
            // A holder releases its lock alone. A mistake, such as a flush, takes further keys.
            Before::Entry(head, _)
                if effect == Some(UndoEffect::Recreate)
                    && self.may_be_lock(head)
                    && self.is_alone(change)? =>
            {
                Some(UndoEffect::SkipLock)
            }
            Before::Parts(_, kept)
                if adds_parts
                    && (parts::has_overwriter(change, kept, current)
                        || !parts::respects_removals(self.log, kept, current.is_none())?) =>
            {
                Some(UndoEffect::SkipNewer)
            }
            Before::Missing | Before::Expired | Before::Entry(..) | Before::Parts(..) => effect,
        })
    }

    /// Reads the entry that a change replaced, and gives it the `wanted_life`, if there is one. Also returns that life
    /// if the restore must set it, because the recorded entry has another one or has expired.
    ///
    /// Returns `None` if the value is in a later change. The key is then noted in `referred`, and decided at
    /// that change.
    fn read_before<'b>(
        &mut self,
        change: &Change<'_>,
        wanted_life: Option<Life>,
        is_newer: bool,
        found: Option<&'b Found>,
        kept: Option<&'b Kept>,
        replaced: &'b mut Replaced,
    ) -> Result<Option<(Before<'b>, Option<Life>)>, EngineError> {
        let Some(old) = change.old else {
            return Ok(Some((Before::Missing, None)));
        };
        if change.head.is_expiry() && wanted_life.is_none() {
            return Ok(Some((Before::Expired, None)));
        }

        let place = Key::Entry(self.log.space.id, change.key);
        let old = replaced.read(self.log.reader, old)?;
        let (mut head, value) = record::decode_entry(place, old)?;
        let new_life = wanted_life.filter(|life| *life != head.life || change.head.is_expiry());
        head.life = wanted_life.unwrap_or(head.life);

        let before = match (record::referred(place, old)?, found) {
            // The record is no reference, so the history has all that is left of the entry.
            (None, _) => match kept {
                Some(kept) => {
                    let (kept_head, _) = record::decode_entry(place, &kept.entry)?;
                    Before::Parts(kept_head, kept)
                }
                None => {
                    let has_value = record::as_patch(place, old)?.is_none();
                    Before::Entry(head, has_value.then_some(value))
                }
            },
            // The reference leads to the entry that the key has now.
            (Some(revision), Some(found)) if found.head.revision == revision => {
                head.sketch = None;
                head.value_type = found.head.value_type;
                Before::Entry(head, Some(found.stored_value()))
            }
            // A newer key is skipped, so its value is not needed.
            (Some(_), _) if is_newer => Before::Entry(head, None),
            // The reference leads to a later change.
            (Some(revision), _) => {
                let name = scope::hash(change.key);
                self.referred.insert(name, (revision, head.life));
                return Ok(None);
            }
        };
        Ok(Some((before, new_life)))
    }

    /// Notes a key whose collection or Bloom filter an earlier undo has restored, and this one would remove again.
    ///
    /// That is right for a user who reverts the earlier undo. But an undo that looks for a delete must pass over it.
    fn note_removal_of_restored(
        &mut self,
        key: &[u8],
        before: Before<'_>,
        current: Option<&Found>,
        effect: UndoEffect,
    ) {
        let was_merged = matches!(before, Before::Parts(_, kept) if kept.is_merged);
        let has_restored_parts = current.is_some_and(|current| {
            !current.is_restorable() && (was_merged || parts::was_restored(current))
        });
        if has_restored_parts && effect != UndoEffect::Merge {
            let key = Bytes::copy_from_slice(key);
            self.tally.note(UndoNote::RemovesRestored { key });
        }
    }

    /// Returns whether a producer has created a queue again in the revision that deleted it, and the key counts
    /// as newer.
    ///
    /// Before feature level 6, several clients could share a revision. A script may also add a job after its delete.
    /// They count as newer only for an undo that keeps newer keys, and that names this one key or only adds.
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
        // Skip a key that the plan of the moves holds in place, for example because it would be stranded otherwise.
        let is_skipped = effect.is_some_and(UndoEffect::is_skip);
        if effect.is_some() && !is_skipped && moves.held.contains(&name) {
            return Some(UndoEffect::SkipMoved);
        }

        if !is_skipped && before.life().is_some() && moves.replaced.contains_key(&name) {
            self.restored_names.insert(name);
        }
        effect
    }

    /// Counts a name that a key leaves when it moves back.
    ///
    /// `effect` was decided as if the name were missing. But the user sees a key there, so the preview shows
    /// another one.
    fn count_vacated(&mut self, key: &[u8], effect: Option<UndoEffect>) {
        let shown = match effect {
            None => UndoEffect::Delete,
            Some(UndoEffect::Recreate) => UndoEffect::Revert,
            // The name loses the moved key, and does not get its former entry back. Both count.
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

    /// Adds the change of a key to the sizes in the tally, for the checks of quotas and memory. Returns the bytes that
    /// the change writes.
    ///
    /// `found` is the entry that the key has now, even if it has expired.
    fn add_sizes(
        &mut self,
        key: &[u8],
        before: Before<'_>,
        found: Option<&Found>,
        effect: UndoEffect,
    ) -> u64 {
        let current = found.filter(|found| found.is_live(self.state.clock));
        let encoded = Key::Entry(self.log.space.id, key).encode();

        // Count what the key gets back.
        let mut restored = 0;
        match before {
            Before::Entry(head, value) => {
                restored = head.size(value.unwrap_or_default());
                // A value moves out of the history, but a bitmap is put together in new memory.
                if value.is_none() {
                    self.tally.plan.needs.copied += restored;
                }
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

        // Count what it loses. A merge loses no elements, because it copies the newer ones into the
        // restored collection.
        self.tally.removed += current.map_or(0, |current| entry::size(key, current));
        if effect == UndoEffect::Merge
            && let Some(newer) = current.and_then(Found::collection)
        {
            restored = newer.bytes + newer.length * HELD_BYTES;
            self.tally.plan.needs.copied += restored;
            self.tally.added += newer.bytes;
        }

        // Count what the history records of the undo itself.
        let mut recorded = recorder::memory_of(&encoded, found.map(|found| &found.stored));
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
        let (reader, all_kept) = (self.log.reader, &self.log.history.kept);
        let Some(old) = change.old.filter(|_| all_kept.bytes > 0) else {
            return Ok(None);
        };
        let old = replaced.read(reader, old)?;
        let mut kept = all_kept.find(reader, change.head.revision, old)?;

        // The revision may have renamed the collection and added elements, before it deleted it under the other name.
        // So if the revision has written the collection, the user must be able to read its last name.
        if let Some(found) = &kept
            && (*found.entry != *old || change.head.old_revision == change.head.revision)
            && self.state.has(Feature::TracedParts)
            && !self.removers.is_readable(self.log, self.rights, found)?
        {
            kept = None;
        }

        // Usually, the parts belong to exactly the entry that this change replaced.
        if kept.as_ref().is_none_or(|kept| *kept.entry == *old) {
            return Ok(kept);
        }

        // The revision changed the elements before it removed them. So they are not those of any moment, and an undo to
        // a moment must not restore them.
        self.note_lost(change.key, change.head.old_revision);
        Ok(kept.filter(|_| !self.is_to_moment()))
    }

    /// Notes that the contents which `revision` wrote to a key are not kept. Only the first such key is remembered, for
    /// the error of [`Tally::check`].
    fn note_lost(&mut self, key: &[u8], revision: u64) {
        let lost = &mut self.tally.lost;
        lost.get_or_insert_with(|| (Bytes::copy_from_slice(key), revision));
    }

    /// Returns whether an entry with this life would have expired by now.
    fn has_ended(&self, life: Life) -> Result<bool, EngineError> {
        let end = entry::end_of(self.log.reader, life)?;
        Ok(end.is_some_and(|end| end <= self.state.clock))
    }

    /// Returns whether the undo may remove the collection or Bloom filter that a key has now. It may do so to restore
    /// the previous contents, to revert an undo, or to revert the action that created the key.
    ///
    /// The latest action on a busy queue is often the push of a new job. Nobody means that, so it is an exception.
    fn may_remove(&mut self, current: &Found, effect: UndoEffect) -> Result<bool, EngineError> {
        let is_named = self.scope.kind != Kind::Latest && self.state.has(Feature::WholeActions);
        let is_wanted = effect == UndoEffect::Revert || parts::was_restored(current) || is_named;
        if !is_wanted || self.is_to_moment() || !self.state.has(Feature::KeptParts) {
            return Ok(false);
        }

        // Keep the collection if the revision may have moved elements, because it could have their only copy.
        let may_have_moved = match self.may_have_moved_elements {
            Some(known) => known,
            None => parts::may_have_moved_elements(self.log, self.scope)?,
        };
        self.may_have_moved_elements = Some(may_have_moved);
        Ok(!may_have_moved)
    }

    /// Returns the effect on a newer key, or `None` if it already is as it was.
    ///
    /// Nothing newer is removed, so only kept parts can come back. The first arm that matches decides.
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

            // Merged elements are in another collection already, and a key with a lease may be a lock. So neither comes
            // back.
            (Before::Parts(head, kept), _) if kept.is_merged || head.life.lease().is_some() => {
                UndoEffect::SkipNewer
            }

            // A missing queue comes back. Unlike a value, it vanishes without anybody's decision, when its last job is
            // taken.
            (Before::Parts(..), None) => UndoEffect::Recreate,

            // If the user asks for a merge, the kept elements join the newer collection, unless that has a lease.
            (Before::Parts(_, kept), Some(current))
                if self.newer == Some(Newer::Merge)
                    && current.head.life.lease().is_none()
                    && parts::mergeable(
                        self.state,
                        self.log.reader,
                        kept,
                        current,
                        self.was_refilled(kept, current),
                    )?
                    .is_some() =>
            {
                UndoEffect::Merge
            }

            // The entry had parts, which are not kept. Note them as lost, and skip the key.
            (Before::Entry(head, Some(_)), _) if head.sketch.is_some() => {
                self.note_lost(key, head.revision);
                UndoEffect::SkipNewer
            }
            _ => UndoEffect::SkipNewer,
        };

        Ok(Some(effect))
    }

    /// Returns the effect on a key that is not newer, or `None` if it already is as it was.
    fn effect(
        &mut self,
        key: &[u8],
        before: Before<'_>,
        current: Option<&Found>,
    ) -> Result<Option<UndoEffect>, EngineError> {
        let is_to_moment = self.is_to_moment();

        // A lock is skipped, because two clients could hold it if its keys went back. Any key with a lease can be a
        // lock, as Patroni's is. Before `Feature::Owners`, only an undo to a moment skipped locks, and knew them by
        // their names.
        let skips_all_leases = self.state.has(Feature::Owners);

        // The undo of one key is safe if the key keeps its life, because the holder of the lock then stays the same.
        let keeps_holder = self.names_key
            && self.state.has(Feature::LeasedUndo)
            && current.is_some_and(|current| before.life() == Some(current.head.life));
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

        // Neither does an undo touch a lock without a lease, unless the user names its key.
        let is_timed_lock = |head: EntryHead| head.is_timed_lock() && !self.names_key;
        let was_timed_lock = matches!(before, Before::Entry(head, _) if is_timed_lock(head));
        let has_lock = current
            .is_some_and(|current| is_timed_lock(current.head) || self.may_be_lock(current.head));

        // Decide whether the former state can come back. The first arm that matches decides, so a new reason to skip
        // belongs before the last two.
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
            // The entry had parts, which are not kept. They may have moved to another key if this one is gone, or if
            // they were the elements of a collection.
            (Before::Entry(head, Some(value)), _) if head.sketch.is_some() => {
                let place = Key::Entry(self.log.space.id, key);
                if current.is_none() || Record::decode(place, value)?.is_some() {
                    self.note_lost(key, head.revision);
                }
                UndoEffect::SkipNotKept
            }
            _ if was_timed_lock || before.life().is_some_and(is_lock) => UndoEffect::SkipLock,
            (_, Some(_)) => UndoEffect::Revert,
            (_, None) => UndoEffect::Recreate,
        };

        // If the effect would remove the current entry, decide whether that may go.
        let to_remove = current.filter(|_| !effect.is_skip());
        Ok(Some(match to_remove {
            Some(current) if !current.is_restorable() && !self.may_remove(current, effect)? => {
                self.tally.plan.spares_parts = true;
                UndoEffect::SkipNotKept
            }
            Some(current) if has_lock || is_lock(current.head.life) => UndoEffect::SkipLock,
            _ => effect,
        }))
    }
}
