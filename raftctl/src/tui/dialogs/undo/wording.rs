//! The texts of an undo: its effect, its result, and why it is impossible.

use std::fmt::{self, Display, Formatter};

use common::{
    Error,
    types::{
        DiffEntry, Difference, KeyName, UndoEffect, UndoNote, UndoPreview, UndoReply, WatchTarget,
    },
};

use super::{Plan, Subject};
use crate::{
    operations::undo::{self, Changes},
    output::{Failure, diff::Kind, shell::word},
    tui::{
        dialogs::Preview,
        text::{self, counted, escape, grouped},
        widgets::{
            diff::compare,
            value::{Form, expand_tabs},
        },
    },
};

/// The number of lines with changed keys and their values. The last key may exceed it.
const CHANGED: usize = 6;

/// The number of skipped keys that the dialog names.
const SKIPPED: usize = 3;

/// The number of authors that the dialog names.
const AUTHORS: usize = 3;

impl Display for Subject {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.target {
            WatchTarget::Key(key) => write!(f, "the key {}", text::key(key, 24)),
            WatchTarget::Prefix(prefix) if prefix.is_empty() => f.write_str("all keys"),
            WatchTarget::Prefix(prefix) => write!(f, "the prefix \"{}\"", text::key(prefix, 24)),
        }?;
        write!(f, " in {}", self.namespace)
    }
}

/// Describes a dry run. The totals come last, because a small terminal shows the end.
pub(super) fn effect(plan: &Plan, now: u64) -> Preview {
    let (preview, effects) = (&plan.preview, &plan.preview.effects);
    let (revision, time) = (effects.undone, text::clock(effects.at_ms, now));
    let changed = undo::changed(effects);
    let changes = counted(preview.changes, "change");
    let (mut lines, mut warnings) = (Vec::new(), Vec::new());
    let has_moves = preview
        .notes
        .iter()
        .any(|note| matches!(note, UndoNote::MovesBack { .. }));

    // Say which changes the undo reverts, and warn of effects that the user may not expect.
    match plan.changes {
        Changes::After(_) if changed == 0 && effects.skipped == 0 => {
            let text = format!(
                "Nothing differs from revision {revision} for {}.",
                plan.subject
            );
            return (text, String::new());
        }
        Changes::After(_) if changed == 0 => {}
        Changes::After(_) => warnings.push(format!(
            "! Discards {changes} since {time} UTC.{}",
            authors(preview)
        )),
        Changes::Latest(_) | Changes::Revision(_) | Changes::Listed => {
            let user = effects.user.as_ref();
            let user = user.map_or_else(String::new, |user| format!(" by {}", escape(user)));
            lines.push(format!("Revision {revision} was made at {time} UTC{user}."));

            // An undo that moves a key back also deletes a name, but the value stays. So it gets no warning.
            if effects.deleted > 0
                && !has_moves
                && matches!(plan.subject.target, WatchTarget::Key(_))
            {
                warnings
                    .push("! This revision created the key, so the undo deletes it.".to_owned());
            }

            if preview.changes > 1 && matches!(plan.subject.target, WatchTarget::Key(_)) {
                warnings.push(format!(
                    "! Reverts all {changes} of the key in this revision."
                ));
            }
        }
    }

    lines.extend([format!("The undo covers {}.", plan.subject), String::new()]);
    lines.extend(keys(plan, false, CHANGED, changed));
    lines.extend(keys(plan, true, SKIPPED, effects.skipped));

    let [restored, deleted, skipped] =
        [effects.restored, effects.deleted, effects.skipped].map(|count| counted(count, "key"));
    lines.push(String::new());
    lines.push(match (effects.restored, effects.deleted) {
        (0, 0) => "No key can be restored.".to_owned(),
        (_, 0) => format!("Restores {restored}."),
        (0, _) => format!("Deletes {deleted}."),
        _ => format!("Restores {restored} and deletes {deleted}."),
    });

    warnings.extend((effects.skipped > 0).then(|| format!("! Skips {skipped}.")));
    if preview.is_at_risk {
        warnings
            .push("! Space is low: the history may drop these changes at any moment.".to_owned());
    }

    (lines.join("\n"), warnings.join("\n"))
}

/// Returns a line with "12 by deploy, 1 by others", or nothing if no change has a user.
fn authors(preview: &UndoPreview) -> String {
    let named = preview
        .authors
        .iter()
        .filter_map(|(user, count)| Some((user.as_ref()?, *count)));
    let (mut parts, mut rest) = (Vec::new(), preview.changes);
    for (user, count) in named.take(AUTHORS) {
        parts.push(format!("{} by {}", grouped(count), escape(user)));
        rest = rest.saturating_sub(count);
    }
    if parts.is_empty() {
        return String::new();
    }
    parts.extend((rest > 0).then(|| format!("{} by others", grouped(rest))));
    format!("\n! Authors: {}.", parts.join(", "))
}

/// Names the first of the changed or the skipped keys.
fn keys(plan: &Plan, is_skip: bool, room: usize, mut more: u64) -> Vec<String> {
    let mut lines = Vec::new();
    for (key, effect) in &plan.preview.effects.keys {
        if effect.is_skip() == is_skip && lines.len() < room {
            more = more.saturating_sub(1);
            if let Some(moved) = line_of_move(plan, key).filter(|_| !is_skip) {
                lines.push(moved);
                continue;
            }

            let reason = undo::noted_reason(&plan.subject.namespace, key, &plan.preview.notes)
                .filter(|_| is_skip);
            match reason {
                Some(reason) => {
                    lines.push(format!("{:<12}{}: {reason}", "! skip", text::key(key, 40)))
                }
                None => lines.push(line(key, *effect)),
            }
            let difference = plan.sample.iter().find(|it| it.key == key && !is_skip);
            lines.extend(difference.into_iter().flat_map(values));
        }
    }
    lines.extend((more > 0).then(|| format!("  and {} more", grouped(more))));
    lines
}

/// Returns the line for a key that moves back, or for the name that it gets.
fn line_of_move(plan: &Plan, key: &[u8]) -> Option<String> {
    let own = &plan.subject.namespace;
    let is_key = |name: &KeyName| name.namespace == *own && name.key == key;

    plan.preview.notes.iter().find_map(|note| {
        let UndoNote::MovesBack { from, to } = note else {
            return None;
        };
        let (verb, other) = match (is_key(from), is_key(to)) {
            (true, _) => ("- move back", format!("to {}", undo::name_in(own, to))),
            (_, true) => ("+ move back", format!("from {}", undo::name_in(own, from))),
            _ => return None,
        };
        Some(format!(
            "{verb:<12}{} {}",
            text::key(key, 40),
            text::cut(&other, 60)
        ))
    })
}

/// Returns the first line that an undo removes from a value, and the first that it adds.
fn values(difference: &Difference) -> Vec<String> {
    fn kept(entry: Option<&DiffEntry>) -> Option<&[u8]> {
        entry.filter(|it| !it.lacks_value).map(|it| &it.value[..])
    }
    let now = kept(difference.after.as_ref());
    let restored = kept(difference.before.as_ref());
    // Indented JSON has the changed field on its own line. But a whole value would show only its bracket.
    let form = now.and(restored).map_or(Form::Text, |_| Form::Json);
    let lines = compare(now, restored, form);
    let first = |kind: Kind| {
        let mut all = lines.iter().filter(|line| line.kind == kind);
        let line = text::cut(expand_tabs(&all.next()?.text).trim_start(), 56);
        let more = all.next().map_or("", |_| " …");
        Some(format!("{:>13} {line}{more}", kind.sign()))
    };
    [Kind::Removed, Kind::Added]
        .into_iter()
        .filter_map(first)
        .collect()
}

/// Names an undo as an action of the user.
pub(super) fn name(changes: Changes, reply: &UndoReply) -> String {
    match changes {
        Changes::After(_) => format!("return to revision {}", reply.undone),
        _ => format!("undo of revision {}", reply.undone),
    }
}

pub(super) fn result(changes: Changes, reply: &UndoReply) -> String {
    let mut text = match changes {
        Changes::After(_) => format!("rolled back to revision {}", reply.undone),
        _ => format!("undid revision {}", reply.undone),
    };
    for (what, count) in undo::summary(reply) {
        text += &format!("  {what} {}", counted(count, "key"));
    }
    format!("{text}  revision {}", reply.revision)
}

/// Returns "+ recreate  app.toml".
fn line(key: &[u8], effect: UndoEffect) -> String {
    let (verb, reason) = match effect {
        UndoEffect::Recreate => ("+ recreate", ""),
        UndoEffect::Revert => ("~ revert", ""),
        UndoEffect::Delete => ("- delete", ""),
        UndoEffect::SkipExpired => ("! skip", " (would have expired)"),
        UndoEffect::SkipNotKept => ("! skip", " (value not kept)"),
        UndoEffect::SkipLock => ("! skip", " (a lock, or belongs to a lease)"),
        UndoEffect::SkipMoved => ("! skip", " (cannot move back)"),
        other => (other.as_str(), ""),
    };
    format!("{verb:<12}{}{reason}", text::key(key, 40))
}

/// Returns why there is no undo, and what to do next.
pub(super) fn refusal(error: Error) -> String {
    match error {
        Error::UndoConflict {
            namespace,
            key,
            undone,
            later,
        } => format!(
            "Revision {later} changed {} again, and an undo never overwrites a later change.\n\
             The history of the key shows its changes.\n\
             `raftctl undo {} --revision {undone} --keep-newer` restores all other keys of the revision.",
            text::key(&key, 40),
            word(&namespace)
        ),
        Error::PreviewOutdated { key, later, .. } => format!(
            "Revision {later} changed {} after the preview. Nothing was undone.\n\
             Start again for a new preview. If the keys keep changing, stop their writers first.",
            text::key(&key, 40)
        ),
        Error::RevisionUnavailable {
            is_future: false,
            oldest,
            ..
        } => format!(
            "{error}.\nYou can roll back to revision {oldest}. If the namespace existed before that, only a backup \
             has its older states: :backups lists them."
        ),
        error => Failure::Api(error).in_full(),
    }
}
