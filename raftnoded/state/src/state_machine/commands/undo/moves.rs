//! Decides what an undo does with the keys that have moved.
//!
//! A moved key has one value and two names. Reverting each name by itself could leave the value under neither: the undo
//! may cover only the new name, or the old entry may have expired. So each [`Trail`] gets one of these decisions:
//!
//! | decision | when | effect |
//! | --- | --- | --- |
//! | move back | The old name is free or is reverted anyway, and the user may write both. | The entry moves, with the TTL that it has now. |
//! | replace | The undo also restores the old name from the history. | Both names are reverted like any key. |
//! | hold | Neither is possible. | The key is skipped, and a note says why. |
//! | ignore | The new name is outside the undo, and has changed again. | The old name is reverted like any key. |
//!
//! Only the rest of the plan shows whether the old name is restored. If it is not, the plan is made again, and then
//! holds the key.

use std::collections::{BTreeMap, BTreeSet};

use common::types::{KeyName, MoveObstacle, Moved, UndoEffect, UndoNote};
use raftnoded_base::engine::EngineError;
use raftnoded_base::limits::PIECE_BYTES;

use super::{
    move_back, parts,
    restore::Pieces,
    scope::{self, KeyHash},
    tally::Tally,
    trails::{self, Trail},
};
use crate::state_machine::context::Context;
use crate::state_machine::derived::history::log::{CONTINUE, Change, Log, Replaced, stop_if};
use crate::state_machine::derived::history::recorder;
use crate::state_machine::layout::entry::{self, Found};
use crate::state_machine::layout::large_change::{Piece, Reversal};
use crate::state_machine::layout::user::KeyRights;
use crate::state_machine::layout::{keys::Key, record};

/// The share of a piece that one search for an overwritten entry takes.
const SEARCH_BYTES: u64 = PIECE_BYTES / 128;

/// The decisions on moved keys. The sets have the keys that the undo covers.
#[derive(Default)]
pub(super) struct Moves {
    /// The names that a key leaves. Each is missing when its own change is reverted.
    pub vacated: BTreeSet<KeyHash>,
    /// The names that a key returns to. Nothing else is done to them.
    pub returned: BTreeSet<KeyHash>,
    /// The keys that must stay as they are.
    pub held: BTreeSet<KeyHash>,
    /// The old names that must be restored from the history, each with the current name of its key.
    pub replaced: BTreeMap<KeyHash, KeyHash>,
    pub pieces: Vec<Piece>,
}

impl Moves {
    /// Returns the keys that must be held because these old names are skipped.
    ///
    /// A held key may be at the old name of another one, which must then be held, too.
    pub(super) fn stranded(&self, skipped: Vec<KeyHash>) -> BTreeSet<KeyHash> {
        let mut stranded = BTreeSet::new();
        for mut name in skipped {
            while let Some(&current) = self.replaced.get(&name)
                && stranded.insert(current)
            {
                name = current;
            }
        }
        stranded
    }
}

/// The inputs of the decisions.
pub(super) struct MovePlanner<'a> {
    pub state: &'a Context<'a>,
    pub log: &'a Log<'a>,
    pub rights: &'a KeyRights<'a>,
    /// The keys whose old name an earlier plan could not restore.
    pub stranded: &'a BTreeSet<KeyHash>,
    /// Whether the user has asked to leave alone what the undo cannot revert.
    pub keeps_newer: bool,
    /// Whether the undo goes back to a moment.
    pub is_rollback: bool,
    /// Whether the undo is for one key, which may then be a lock.
    pub names_key: bool,
}

enum Decision {
    /// It has the entry of the key, and the entry at the old name that the undo discards.
    MoveBack(Box<(Found, Option<Found>)>),
    Replace,
    Hold(MoveObstacle),
    Ignore,
}

impl MovePlanner<'_> {
    /// Decides on each trail, and counts the keys that move back.
    pub(super) fn plan(
        &self,
        trails: &[Trail],
        piece_keys: u32,
        tally: &mut Tally,
    ) -> Result<Moves, EngineError> {
        let (mut moves, mut pieces) = (Moves::default(), Pieces::new(piece_keys.div_ceil(2)));
        let Some(first) = trails.first() else {
            return Ok(moves);
        };

        let current_names = BTreeSet::from_iter(trails.iter().map(|trail| trail.name));
        let mut trails = trails.iter().peekable();
        let mut replaced = Replaced::new(self.log.space.id);
        // The old names that are promised to a key, in any namespace.
        let mut promised = BTreeSet::new();
        // For departures and for arrivals, the number of such changes since one was added to a piece.
        let mut distances = [0, 0];

        self.log.visit(first.first.0, false, |change| {
            pieces.pass(change);
            let (Some(link), Some((old, moved_to))) =
                (change.link, trails::names(self.log.name, change))
            else {
                return CONTINUE;
            };
            let distance = &mut distances[usize::from(link.is_arrival)];
            *distance += 1;
            let Some(trail) = trails.next_if(|trail| trail.first == change.place) else {
                return CONTINUE;
            };

            let last = (trail.last != trail.first).then_some(trail.last);
            let current =
                last.map_or(Ok(moved_to), |last| move_back::destination(self.log, last))?;
            if trail.is_back_early() {
                moves.returned.insert(trail.name);
                return CONTINUE;
            }

            let promise = (scope::hash(old.namespace.as_bytes()), scope::hash(&old.key));

            // An old name that has another moved key must not be overwritten, whatever becomes of that one.
            let has_other = trail.starts_inside && current_names.contains(&scope::hash(&old.key));
            let is_promised = has_other || promised.contains(&promise);

            match self.decide(trail, change, (&old, &current), is_promised, &mut replaced)? {
                Decision::MoveBack(entries) => {
                    let (found, discarded) = *entries;
                    promised.insert(promise);
                    moves
                        .returned
                        .extend(trail.starts_inside.then(|| scope::hash(&old.key)));
                    moves
                        .vacated
                        .extend(trail.ends_inside.then(|| scope::hash(&current.key)));

                    let reversal = Reversal::MoveBack {
                        is_arrival: link.is_arrival,
                        last,
                        refills: !trail.ends_inside,
                        overwrites: discarded.is_some(),
                    };

                    let bytes =
                        self.count(trail, (old, current), &found, discarded.as_ref(), tally)?;
                    pieces.add_to_span(
                        change.place,
                        reversal,
                        bytes,
                        std::mem::take(distance) == 1,
                    );
                }
                Decision::Replace => {
                    moves
                        .replaced
                        .insert(scope::hash(&old.key), scope::hash(&current.key));
                }
                Decision::Hold(obstacle) => {
                    let (key, moved) = match trail.ends_inside {
                        true => (current.key, Moved::From(self.rights.shown(old)?)),
                        false => (old.key, Moved::To(self.rights.shown(current)?)),
                    };
                    moves.held.insert(scope::hash(&key));
                    tally.note(UndoNote::CannotMoveBack {
                        key,
                        moved,
                        obstacle,
                    });
                }
                Decision::Ignore => {}
            }
            stop_if(trails.peek().is_none())
        })?;

        moves.pieces = pieces.finish();
        Ok(moves)
    }

    /// Decides on a trail, whose first change is given.
    fn decide(
        &self,
        trail: &Trail,
        first: &Change<'_>,
        (old, current): (&KeyName, &KeyName),
        is_promised: bool,
        replaced: &mut Replaced,
    ) -> Result<Decision, EngineError> {
        // The plan must tell nothing about a key that the user has no grant for, so this check comes first.
        if !trail.ends_inside && !self.rights.may_write(current)? {
            return Ok(match self.keeps_newer || !trail.is_intact {
                true => Decision::Ignore,
                false => Decision::Hold(MoveObstacle::Forbidden),
            });
        }
        let Some(found) = move_back::find_live(self.state, current)? else {
            return Ok(Decision::Ignore);
        };

        // The undo leaves a name outside its scope alone, unless that still has what the old name has lost. But no history
        // has a copy of a moved collection.
        if !trail.ends_inside && !self.is_unchanged(trail, &found, first, replaced)? {
            let is_same_collection =
                !found.is_restorable() && found.parts_id() == trail.entry.parts_id;
            return Ok(match is_same_collection {
                true => Decision::Hold(MoveObstacle::Changed),
                false => Decision::Ignore,
            });
        }

        let mut discarded = None;
        let obstacle = if !trail.starts_inside && !self.rights.may_write(old)? {
            Some(MoveObstacle::Forbidden)
        } else if found.head.is_timed_lock() && !self.names_key {
            Some(MoveObstacle::Leased)
        } else if is_promised {
            Some(MoveObstacle::Taken)
        } else if trail.starts_inside && !trail.is_intact {
            // A rollback of the old name must give it its former contents, not the current ones.
            Some(MoveObstacle::Changed)
        } else {
            discarded = move_back::find_live(self.state, old)?;
            let is_taken = discarded
                .as_ref()
                .is_some_and(|entry| !self.discards(trail, entry));
            move_back::obstacle(self.state, old, &found)?
                .or(is_taken.then_some(MoveObstacle::Taken))
        };

        let can_replace =
            trail.starts_inside && !self.stranded.contains(&scope::hash(&current.key));
        Ok(match obstacle {
            None => Decision::MoveBack(Box::new((found, discarded))),
            Some(_) if !trail.ends_inside => Decision::Ignore,
            Some(_) if can_replace => Decision::Replace,
            Some(obstacle) => Decision::Hold(obstacle),
        })
    }

    /// Returns whether the undo would overwrite this entry at the old name of a key, even if the key had not moved.
    fn discards(&self, trail: &Trail, entry: &Found) -> bool {
        let may_remove = entry.is_restorable() || (parts::was_restored(entry) && !self.is_rollback);
        let is_lock = entry.head.life.lease().is_some() || entry.head.is_timed_lock();
        trail.starts_inside && !self.keeps_newer && !is_lock && may_remove
    }

    /// Returns whether a key is as its last move has left it. `first` is the change of its first move.
    fn is_unchanged(
        &self,
        trail: &Trail,
        found: &Found,
        first: &Change<'_>,
        replaced: &mut Replaced,
    ) -> Result<bool, EngineError> {
        if (found.head.revision, found.parts_id()) != (trail.entry.revision, trail.entry.parts_id) {
            return Ok(false);
        }

        // The revision of the move may also have written another value.
        let is_departure = first.link.is_some_and(|link| !link.is_arrival);
        let Some(old) = first.old.filter(|_| is_departure) else {
            return Ok(true);
        };
        let place = Key::Entry(self.log.space.id, first.key);
        let (head, value) = record::decode_entry(place, replaced.read(self.log.reader, old)?)?;
        Ok(head.sketch.is_some() || found.stored_value() == value)
    }

    /// Counts a key that moves back. Returns the bytes that this writes.
    fn count(
        &self,
        trail: &Trail,
        (old, current): (KeyName, KeyName),
        found: &Found,
        discarded: Option<&Found>,
        tally: &mut Tally,
    ) -> Result<u64, EngineError> {
        let (own, value) = (self.log.name, found.stored.len() as u64);
        let recorded = recorder::memory_of(&current.key, Some(&found.stored))
            + recorder::memory_of(&old.key, discarded.map(|entry| &entry.stored));
        let mut bytes = value + recorded;

        let needs = &mut tally.plan.needs;
        needs.key_bytes += (old.key.len() + current.key.len()) as u64;
        needs.value_bytes += value;
        needs.copied += value;
        needs.recorded += recorded;

        if old.namespace == own {
            tally.count(
                &old.key,
                discarded.map_or(UndoEffect::Recreate, |_| UndoEffect::Revert),
            );
            tally.removed += discarded.map_or(0, |entry| entry::size(&old.key, entry));
            tally.added += entry::size(&old.key, found);
        } else {
            tally.count_elsewhere(&old.namespace, entry::size(&old.key, found));
        }
        if current.namespace == own {
            tally.removed += entry::size(&current.key, found);
        }

        // The rest of the plan counts the name that the key leaves, if the undo covers that.
        if !trail.ends_inside {
            let overwritten = move_back::overwritten(self.state, &current, found)?;
            if let Some(past) = &overwritten {
                tally.plan.needs.copied += past.stored.len() as u64;
                bytes += past.stored.len() as u64;
            }
            if found.head.version > 1 {
                bytes += SEARCH_BYTES;
            }

            let effect = overwritten.map_or(UndoEffect::Delete, |_| UndoEffect::Revert);
            match current.namespace == own {
                true => tally.count(&current.key, effect),
                false => tally.count_left_elsewhere(effect),
            }
        }

        tally.note(UndoNote::MovesBack {
            from: current,
            to: old,
        });
        Ok(bytes)
    }
}
