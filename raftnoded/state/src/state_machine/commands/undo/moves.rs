//! Decides what an undo does with the keys that have moved.
//!
//! A moved key has one value and two names. Reverting each name by itself could leave the value under neither: the undo
//! may cover only the new name, or the old entry may have expired. So each [`Trail`] gets one of these decisions:
//!
//! | decision | when | effect |
//! | --- | --- | --- |
//! | move back | The old name is free, and the user may write both. | The entry moves, with the TTL that it has now. |
//! | replace | The undo also restores the old name from the history. | Both names are reverted like any key. |
//! | hold | Neither is possible. | The key is skipped, and a note says why. |
//! | ignore | The new name is outside the undo, and has changed again. | The old name is reverted like any key. |
//!
//! Only the rest of the plan shows whether the old name is restored. If it is not, the plan is made again, and then
//! holds the key.

use std::collections::{BTreeMap, BTreeSet};

use common::types::{KeyName, MoveObstacle, Moved, UndoEffect, UndoNote};

use super::{
    move_back,
    restore::Pieces,
    scope::{self, KeyHash},
    tally::Tally,
    trails::{self, Trail},
};
use crate::engine::EngineError;
use crate::limits::PIECE_BYTES;
use crate::state_machine::context::Context;
use crate::state_machine::derived::history::log::{CONTINUE, Change, Log, Replaced, STOP};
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
}

enum Decision {
    MoveBack(Box<Found>),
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
            let promise = (scope::hash(old.namespace.as_bytes()), scope::hash(&old.key));
            let is_promised = promised.contains(&promise);

            match self.decide(trail, change, (&old, &current), is_promised, &mut replaced)? {
                Decision::MoveBack(found) => {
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
                    };
                    let bytes = self.count(trail, (old, current), &found, tally)?;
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
            if trails.peek().is_some() {
                CONTINUE
            } else {
                STOP
            }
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

        let obstacle = if !trail.starts_inside && !self.rights.may_write(old)? {
            Some(MoveObstacle::Forbidden)
        } else if is_promised {
            Some(MoveObstacle::Taken)
        } else {
            // A rollback of the old name must give it its former contents, not the current ones.
            let is_changed = trail.starts_inside && !trail.is_intact;
            move_back::obstacle(self.state, old, &found)?
                .or(is_changed.then_some(MoveObstacle::Changed))
        };

        // The undo leaves a name outside its scope alone, unless that still has what the old name has lost.
        if !trail.ends_inside {
            return Ok(
                match obstacle.is_none() && self.has_contents(&found, first, replaced)? {
                    true => Decision::MoveBack(Box::new(found)),
                    false => Decision::Ignore,
                },
            );
        }

        let can_replace =
            trail.starts_inside && !self.stranded.contains(&scope::hash(&current.key));
        Ok(match obstacle {
            None => Decision::MoveBack(Box::new(found)),
            Some(_) if can_replace => Decision::Replace,
            Some(obstacle) => Decision::Hold(obstacle),
        })
    }

    /// Returns whether an entry has the value or the collection that a change has moved away.
    fn has_contents(
        &self,
        found: &Found,
        change: &Change<'_>,
        replaced: &mut Replaced,
    ) -> Result<bool, EngineError> {
        let is_unchanged = found.head.revision == change.head.revision;
        let is_departure = change.link.is_some_and(|link| !link.is_arrival);
        let Some(old) = change.old.filter(|_| is_departure) else {
            return Ok(is_unchanged);
        };

        let place = Key::Entry(self.log.space.id, change.key);
        let stored = replaced.read(self.log.reader, old)?;
        let (head, value) = record::decode_entry(place, stored)?;

        Ok(match entry::parts_id(place, stored)? {
            Some(id) => found.parts_id() == Some(id),
            None if head.sketch.is_none() => {
                found.parts_id().is_none() && found.stored_value() == value
            }
            // The value was purged, or is a short bitmap.
            None => is_unchanged,
        })
    }

    /// Counts a key that moves back. Returns the bytes that this writes.
    fn count(
        &self,
        trail: &Trail,
        (old, current): (KeyName, KeyName),
        found: &Found,
        tally: &mut Tally,
    ) -> Result<u64, EngineError> {
        let (own, value) = (self.log.name, found.stored.len() as u64);
        let recorded = recorder::memory_of(&current.key, Some(&found.stored))
            + recorder::memory_of(&old.key, None);
        let mut bytes = value + recorded;

        let needs = &mut tally.plan.needs;
        needs.key_bytes += (old.key.len() + current.key.len()) as u64;
        needs.value_bytes += value;
        needs.copied += value;
        needs.recorded += recorded;

        if old.namespace == own {
            tally.count(&old.key, UndoEffect::Recreate);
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
            bytes += if found.head.version > 1 {
                SEARCH_BYTES
            } else {
                0
            };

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
