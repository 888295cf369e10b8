//! Shows what an undo would do, or has done.

use std::{collections::HashMap, future::ready, time::Duration};

use bytes::Bytes;
use common::{
    Client,
    json::{Undone, time::date_in_seconds},
    types::{Consistency, Revision, UndoEffect, UndoPreview, UndoReply},
};
use futures::StreamExt;

use super::Scope;
use crate::{
    operations::{
        types::past::Reader,
        undo::{self, changed},
    },
    output::{
        Record, Style, Table, Tone, Value,
        diff::{self, Kind, Line},
        text::{counted, escape, grouped},
    },
};

/// The maximum number of keys, and that of lines of a diff, that people see before the question.
const PREVIEW_LINES: usize = 20;

/// The maximum number of keys in the preview of `--to`, and that of lines for each of several keys.
const SAMPLE: usize = 8;

/// After this time, a preview appears without the values that are still missing.
const SAMPLE_TIME: Duration = Duration::from_secs(10);

/// How an undo changes the values of some keys.
pub(super) type Sample = HashMap<Bytes, Vec<Line>>;

/// Returns how an undo changes its first keys: from the later of two states back to the earlier one. The preview also
/// works without it.
pub(super) async fn sample(
    client: &Client,
    scope: &Scope<'_>,
    plan: &UndoReply,
    (from, to): (Revision, Revision),
) -> Sample {
    let shown: Vec<&Bytes> = first_keys(plan).map(|(key, _)| key).collect();
    let limit = if shown.len() == 1 {
        PREVIEW_LINES
    } else {
        SAMPLE
    };
    let request = client
        .namespace(scope.namespace)
        .diff_of(scope.target.clone(), from);
    // Skipped keys may lie between those that are shown.
    let request = request.to(to).with_values().limit(4 * SAMPLE as u32);
    let differences = request
        .differences()
        .take_until(tokio::time::sleep(SAMPLE_TIME))
        .filter_map(|it| ready(it.ok()))
        .take_while(|it| ready(shown.last().is_some_and(|last| it.key <= **last)))
        .filter(|it| ready(shown.contains(&&it.key)))
        .collect::<Vec<_>>();
    let mut reader = Reader::new(client, scope.namespace, Consistency::Linearizable);
    let mut sample = Sample::new();
    for it in differences.await {
        let types = reader.difference(&it, from).await.reversed();
        let mut lines = shortened(diff::entries(it.after.as_ref(), it.before.as_ref()), limit);
        lines.extend(types.change().as_deref().map(diff::note));
        sample.insert(it.key, lines);
    }
    sample
}

fn first_keys(plan: &UndoReply) -> impl Iterator<Item = &(Bytes, UndoEffect)> {
    plan.keys
        .iter()
        .filter(|(_, effect)| !effect.is_skip())
        .take(SAMPLE)
}

/// Limits the number and the length of lines, so that the counts stay in sight.
fn shortened(mut lines: Vec<Line>, limit: usize) -> Vec<Line> {
    const CHARACTERS: usize = 400;
    if lines.len() > limit + 1 {
        let more = counted(lines.split_off(limit).len() as u64, "more line");
        lines.push(Line::new(Kind::Note, more));
    }
    for line in &mut lines {
        if let Some((end, _)) = line.text.char_indices().nth(CHARACTERS) {
            line.text.replace_range(end.., "...");
        }
    }
    lines
}

/// Returns the plan of an undo of several revisions for people. `diff` is the command that shows all changes.
pub(super) fn plan_of_several(
    title: &str,
    preview: &UndoPreview,
    sample: &Sample,
    diff: &str,
    style: Style,
) -> String {
    let (plan, color) = (&preview.effects, style.color);

    let mut text = format!("{title}:\n");
    for (key, effect) in first_keys(plan) {
        let effect = tone(*effect).paint(effect.as_str(), color);
        text += &format!("{effect}  {}\n", Tone::Accent.paint(&escape(key), color));
        text.extend(sample.get(key).map(|lines| diff::unified(lines, color)));
    }

    let more = changed(plan).saturating_sub(SAMPLE as u64);
    if more > 0 {
        text += &format!(
            "and {}; to see all changes: {diff}\n",
            counted(more, "more key")
        );
    }

    let [restored, deleted, skipped] = [plan.restored, plan.deleted, plan.skipped].map(grouped);
    let authors = preview.authors.iter().map(|(user, changes)| {
        format!(
            "{} ({})",
            user.as_deref().unwrap_or("no user"),
            grouped(*changes)
        )
    });
    let has_users = preview.authors.iter().any(|(user, _)| user.is_some());
    let totals = Record::new()
        .field(
            "keys",
            format!("{restored} to restore, {deleted} to delete, {skipped} to skip"),
        )
        .field(
            "changes",
            format!(
                "{} since {}",
                grouped(preview.changes),
                date_in_seconds(plan.at_ms)
            ),
        )
        .field(
            "authors",
            has_users.then(|| authors.collect::<Vec<_>>().join(", ")),
        );
    format!("{text}\n{}", totals.lines(style))
}

/// Returns the plan of the undo of one revision for people.
pub(super) fn plan_of_revision(plan: &UndoReply, sample: &Sample, style: Style) -> String {
    let user = plan.user.as_ref().map(escape);
    let user = user.map_or_else(String::new, |user| format!(" by {user}"));
    let (undone, time) = (plan.undone, date_in_seconds(plan.at_ms));
    let mut text = format!("To undo revision {undone}, made{user} at {time}:\n");
    text += &changed_keys(plan, style);
    text.extend(
        sample
            .values()
            .map(|lines| diff::unified(lines, style.color)),
    );
    text
}

/// Returns the plan of an undo that only brings back what is missing since a moment.
pub(super) fn plan_of_missing(plan: &UndoReply, style: Style) -> String {
    let keys = changed_keys(plan, style);
    format!("To restore from revision {}:\n{keys}", plan.undone)
}

fn changed_keys(plan: &UndoReply, style: Style) -> String {
    let keys = plan.keys.iter().filter(|(_, effect)| !effect.is_skip());
    let keys: Vec<Record> = keys.take(PREVIEW_LINES).map(key).collect();
    let mut text = Table::default().part(&keys, style);
    let more = changed(plan).saturating_sub(keys.len() as u64);
    if more > 0 {
        let (restored, deleted) = (grouped(plan.restored), grouped(plan.deleted));
        let more = counted(more, "more key");
        text += &format!("and {more}: {restored} to restore and {deleted} to delete in all\n");
    }
    text
}

pub(super) fn summary(reply: &UndoReply, done: &str) -> String {
    let counts: String = undo::summary(reply)
        .map(|(name, count)| format!("  {name} {}", grouped(count)))
        .collect();
    format!("OK  {done}{counts}  revision {}\n", reply.revision)
}

pub(super) fn record(reply: &UndoReply, json: &Undone<'_>) -> Record {
    Record::new()
        .field("undone", Value::Id(reply.undone))
        .field("revision", Value::Id(reply.revision))
        .field("restored", Value::Count(reply.restored))
        .field("deleted", Value::Count(reply.deleted))
        .field("skipped", Value::Count(reply.skipped))
        .field("keys", keys(reply))
        .with_json(json)
}

pub(super) fn keys(reply: &UndoReply) -> Vec<Record> {
    reply.keys.iter().map(key).collect()
}

fn tone(effect: UndoEffect) -> Tone {
    match effect {
        UndoEffect::Delete => Tone::Bad,
        _ => Tone::Good,
    }
}

fn key((key, effect): &(Bytes, UndoEffect)) -> Record {
    Record::new()
        .field("effect", effect.as_str())
        .tone(tone(*effect))
        .field("key", key)
        .tone(Tone::Accent)
}
