//! Tells what an undo does besides its counts: the keys that it moves back or skips, and the counters that have fallen.

use std::collections::BTreeMap;

use common::types::{MAX_NOTED_SKIPS, UndoEffect, UndoNote, UndoReply};

use super::Invocation;
use crate::{
    operations::undo::{name_in, noted_reason},
    output::{
        self,
        shell::word,
        text::{counted, quote},
    },
};

/// The maximum number of moves that people see.
const SHOWN_MOVES: usize = 8;

/// Returns a line for each of the first keys that move back. `verb` is "moves" or "moved".
pub(super) fn moves(namespace: &str, notes: &[UndoNote], verb: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for note in notes {
        let UndoNote::MovesBack { from, to } = note else {
            continue;
        };
        if lines.len() == SHOWN_MOVES {
            lines.push(format!("it {verb} further keys back"));
            break;
        }

        let (from, to) = (name_in(namespace, from), name_in(namespace, to));
        lines.push(format!("the undo {verb} {from} back to {to}"));
    }
    lines
}

/// Names each skipped key with its reason. Each may be a job that does not come back.
pub(super) fn warn_of_skips(namespace: &str, reply: &UndoReply, notes: &[UndoNote]) {
    let (mut noted, mut new_keys) = (BTreeMap::new(), None);
    for note in notes {
        match note {
            UndoNote::Skipped { key, effect } => drop(noted.insert(key, *effect)),
            UndoNote::New { count } => new_keys = Some(*count),
            _ => {}
        }
    }

    // The notes may be those of a preview. So the reply decides on the first keys, and the notes only on later ones.
    let first = reply.keys.iter().filter(|(_, effect)| effect.is_skip());
    let mut skipped = BTreeMap::from_iter(first.map(|(key, effect)| (key, *effect)));
    let last = skipped
        .keys()
        .next_back()
        .copied()
        .filter(|_| reply.skipped > skipped.len() as u64);

    skipped.retain(|key, _| new_keys.is_none() || noted.contains_key(key));
    skipped.extend(
        noted
            .iter()
            .filter(|(key, _)| last.is_some_and(|last| **key > last) || is_restored(key, reply)),
    );

    // The notes name only the largest deleted collections, so the history may keep others, too.
    let is_deleted = |note: &&UndoNote| matches!(note, UndoNote::Deleted { .. });
    let may_be_kept = notes.iter().filter(is_deleted).count() > 1;

    for (key, effect) in &skipped {
        if *effect == UndoEffect::SkipNewer && is_restored(key, reply) {
            output::warning(&format!(
                "key {} comes back without the elements that clients have removed since",
                quote(key)
            ));
            continue;
        }

        // A key that has changed again is skipped for that reason, unless there is nothing left to restore.
        let is_newer = *effect == UndoEffect::SkipNewer && !is_dropped(key, notes);
        let noted = noted_reason(namespace, key, notes).filter(|_| !is_newer);
        let reason = noted.as_deref().unwrap_or(match effect {
            UndoEffect::SkipNotKept if may_be_kept => {
                "this undo cannot restore it, but the undo of only that key with --merge may"
            }
            _ => reason_of(*effect),
        });
        output::warning(&format!("key {} is skipped: {reason}", quote(key)));
    }

    // Unless the notes were cut off, all other keys are new. Their number changes while producers run.
    let left = reply.skipped.saturating_sub(skipped.len() as u64);
    let is_complete = new_keys.is_some() && noted.len() < MAX_NOTED_SKIPS;
    match left {
        0 => {}
        _ if is_complete => output::warning(&format!(
            "{} left alone, as newer than that moment",
            counted(left, "new key")
        )),
        _ => output::warning(&format!("{} skipped", counted(left, "more key"))),
    }
}

/// Returns a key that an undo skips although it should come back. An expired key or a lock should not.
pub(super) fn first_lost<'a>(reply: &'a UndoReply, notes: &'a [UndoNote]) -> Option<&'a [u8]> {
    let listed = reply.keys.iter().map(|(key, effect)| (key, effect));
    let noted = notes.iter().filter_map(|note| match note {
        UndoNote::Skipped { key, effect } => Some((key, effect)),
        _ => None,
    });
    let (key, _) = listed
        .chain(noted)
        .find(|(_, effect)| matches!(effect, UndoEffect::SkipNotKept | UndoEffect::SkipMoved))?;
    Some(&key[..])
}

/// Returns whether an undo has changed a key, as far as its reply tells.
pub(super) fn is_restored(key: &[u8], reply: &UndoReply) -> bool {
    reply
        .keys
        .iter()
        .any(|(own, effect)| own == key && !effect.is_skip())
}

/// Returns whether a note says that the history has dropped the collection of a key.
fn is_dropped(skipped: &[u8], notes: &[UndoNote]) -> bool {
    let mut notes = notes.iter();
    notes.any(|note| matches!(note, UndoNote::Dropped { key, .. } if key == skipped))
}

fn reason_of(effect: UndoEffect) -> &'static str {
    match effect {
        UndoEffect::SkipExpired => "its previous value would have expired",
        UndoEffect::SkipLock => "it belongs to a lease, or was taken as a lock is",
        UndoEffect::SkipNewer => "it has changed again",
        UndoEffect::SkipMoved => "it was moved, and cannot move back",
        _ => {
            "its previous contents are not kept, or it has a collection or a sketch that an undo must not remove"
        }
    }
}

/// Warns of each counter that is lower than it was, with the command that raises it.
pub(super) fn warn_of_counters(namespace: &str, notes: &[UndoNote], invocation: &Invocation) {
    for note in notes {
        let UndoNote::Fallen { key, was, now } = note else {
            continue;
        };

        // An increment is right even if producers keep counting, and a put would not be.
        let separator = if key.starts_with(b"-") { " --" } else { "" };
        let (program, by) = (invocation.program(), was.saturating_sub(*now));
        let command = format!(
            "{program} incr {}{separator} {} {by}",
            word(namespace),
            word(key)
        );

        output::warning(&format!(
            "the counter {} was {was} and is now {now}; if it numbers jobs, new ones overwrite the old ones until you raise it: {command}",
            quote(key)
        ));
    }
}
