//! `raftctl undo`: reverts what one revision did to a namespace.
//!
//! A dry run finds the revision, and the undo names it. So the user confirms exactly what is reverted.

pub(super) mod offer;

use bytes::Bytes;
use common::{
    Client, Error,
    client::UndoRequest,
    json::{Undone, time::date_in_seconds},
    types::{EventKind, Revision, UndoEffect, UndoReply, WatchTarget},
};

use super::Invocation;
use crate::{
    cli::args::bytes,
    output::{
        self, Exit, Failure, Format, Record, Style, Table, Tone, Value,
        diff::{self, Kind, Line},
        text::{counted, escape, grouped, quote},
    },
};

/// The maximum number of keys, and that of lines of a diff, that people see before the question.
const PREVIEW_LINES: usize = 20;

const DETAILS: &str = "\
Reverts the latest change of a key, of the keys with a prefix, or of the namespace. --revision \
names another change, as `raftctl history` prints it. All keys of that revision are reverted at \
once, after confirmation. The undo is a new revision, so a second undo reverts the first. With --yes, \
name a key, a revision, or a prefix that is not empty.

If one of the keys has changed again, nothing is written and the exit code is 4. A key is skipped \
if its previous value would have expired, was purged, or is not kept, like that of a Bloom filter.

Plain output: UNDONE, REVISION, RESTORED, DELETED, SKIPPED. Then a line for each of the first 100 \
changed and the first 100 skipped keys: EFFECT, KEY. EFFECT is recreate, revert, delete, \
skip_expired or skip_not_kept.

Examples:
  raftctl undo config app.toml
  raftctl undo config --revision 1207 --dry-run
  raftctl undo config --prefix user/ --revision 1207 --yes";

/// The arguments of `raftctl undo`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    /// Namespace
    #[arg(value_name = "NS")]
    namespace: String,
    /// Revert only this key
    #[arg(value_parser = bytes())]
    key: Option<Bytes>,
    /// Revert only keys with this prefix
    #[arg(long, conflicts_with = "key", allow_hyphen_values = true, value_parser = bytes())]
    prefix: Option<Bytes>,
    /// Revert this revision instead of the latest one
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    revision: Option<Revision>,
    /// Show what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
}

/// The keys that an undo may change.
struct Scope<'a> {
    namespace: &'a str,
    target: WatchTarget,
}

impl Scope<'_> {
    fn request(&self, client: &Client, revision: Option<Revision>) -> UndoRequest {
        let space = client.namespace(self.namespace);
        let request = space.undo_of(self.target.clone());
        match revision {
            Some(revision) => request.revision(revision),
            None => request,
        }
    }
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let scope = Scope {
        namespace: &args.namespace,
        target: match &args.key {
            Some(key) => WatchTarget::Key(key.clone()),
            None => WatchTarget::Prefix(args.prefix.clone().unwrap_or_default()),
        },
    };
    // A script with an empty variable must not revert the write of another client.
    let is_named = args.revision.is_some() || scope.target != WatchTarget::Prefix(Bytes::new());
    if !is_named && !args.dry_run && invocation.prompt.assumes_yes() {
        return Err(Failure::usage(
            "--yes needs a key, a revision, or a prefix that is not empty",
            "--dry-run shows the latest revision",
        ));
    }
    let client = invocation.connect().await?;
    let client = invocation.for_many_keys(&client).await?;
    let plan = scope.request(&client, args.revision).dry_run().await;
    let plan = plan.map_err(|error| failure(error, args.revision))?;
    // JSON has the skipped keys in its record, and stderr may have to hold an error.
    let is_json = output.format() == Format::Json;
    if changed(&plan) == 0 {
        if !is_json {
            warn_of_skips(&plan);
        }
        return Err(nothing_restorable(&plan));
    }
    let is_previewed = !is_json && (args.dry_run || !invocation.prompt.assumes_yes());
    let lines = match is_previewed {
        true => difference(&client, scope.namespace, &plan).await,
        false => Vec::new(),
    };
    if args.dry_run {
        let text = || preview(&plan, &lines, output.style());
        output.print_as(&record(scope.namespace, &plan, true), text)?;
        output.flush()?;
    } else if is_previewed {
        output.preview(|style| preview(&plan, &lines, style));
    }
    if is_previewed {
        warn_of_skips(&plan);
    }
    if args.dry_run {
        output.note("this was a dry run; nothing was changed");
        return Ok(());
    }
    let (keys, namespace) = (counted(changed(&plan), "key"), scope.namespace);
    let effect = format!(
        "this reverts what revision {} did to {keys} in namespace {namespace:?}",
        plan.undone
    );
    invocation.prompt.confirm(effect).await?;

    let reply = scope.request(&client, Some(plan.undone)).await;
    let reply = reply.map_err(|error| failure(error, Some(plan.undone)))?;
    output.print_as(&record(namespace, &reply, false), || {
        summary(&reply, invocation)
    })?;
    output.flush()?;
    if !is_json && (!is_previewed || reply.skipped != plan.skipped) {
        warn_of_skips(&reply);
    }
    if changed(&reply) > 0 {
        let permitted = scope.target.prefix().clone();
        offer::revert(&scope, permitted, reply.revision, &client, invocation).await;
    }
    Ok(())
}

fn failure(error: Error, revision: Option<Revision>) -> Failure {
    match error {
        Error::ValueNotKept { .. } => Failure::Api(error).with_other_hint(
            "nothing was changed; name a key or --prefix to revert the other keys",
        ),
        error => Failure::of_change(error, revision),
    }
}

fn changed(reply: &UndoReply) -> u64 {
    reply.restored + reply.deleted
}

fn nothing_restorable(plan: &UndoReply) -> Failure {
    let message = format!(
        "no key of revision {} can be restored; nothing was changed",
        plan.undone
    );
    Failure::new(Exit::PRECONDITION, "not_restorable", message)
        .with_details(Record::new().json("keys", keys(plan)))
}

fn warn_of_skips(reply: &UndoReply) {
    let mut left = reply.skipped;
    for (key, effect) in reply.keys.iter().filter(|(_, effect)| effect.is_skip()) {
        let reason = match effect {
            UndoEffect::SkipExpired => "would have expired",
            _ => "was purged, or is a sketch",
        };
        let key = quote(key);
        output::warning(&format!(
            "key {key} is skipped: its previous value {reason}"
        ));
        left = left.saturating_sub(1);
    }
    if left > 0 {
        output::warning(&format!("{} skipped", counted(left, "more key")));
    }
}

/// Returns how the value changes, if the undo changes only one key. The preview also works without it.
async fn difference(client: &Client, namespace: &str, plan: &UndoReply) -> Vec<Line> {
    let key = plan.keys.iter().find(|(_, effect)| !effect.is_skip());
    let Some((key, _)) = key.filter(|_| changed(plan) == 1) else {
        return Vec::new();
    };
    let request = client.namespace(namespace).key_history(key.clone());
    let page = request.revision(plan.undone).with_values().await;
    let page = page.unwrap_or_default();
    // A transaction may have changed the key more than once.
    let (Some(last), Some(first), None) = (page.changes.first(), page.changes.last(), &page.next)
    else {
        return Vec::new();
    };
    if last.lacks_value || first.lacks_previous {
        return Vec::new();
    }
    let now = (last.event.kind == EventKind::Put).then_some(&last.event.value[..]);
    let before = first.event.previous.as_ref().map(|it| &it.value[..]);
    let mut lines = diff::lines(now, before);
    if lines.len() > PREVIEW_LINES + 1 {
        let more = counted(lines.split_off(PREVIEW_LINES).len() as u64, "more line");
        lines.push(Line::new(Kind::Note, more));
    }
    lines
}

/// Returns a plan for people.
fn preview(plan: &UndoReply, lines: &[Line], style: Style) -> String {
    let user = plan.user.as_ref().map(escape);
    let user = user.map_or_else(String::new, |user| format!(" by {user}"));
    let (undone, time) = (plan.undone, date_in_seconds(plan.at_ms));
    let mut text = format!("To undo revision {undone}, made{user} at {time}:\n");
    let keys = plan.keys.iter().filter(|(_, effect)| !effect.is_skip());
    let keys: Vec<Record> = keys.take(PREVIEW_LINES).map(key).collect();
    text += &Table::default().part(&keys, style);
    let more = changed(plan).saturating_sub(keys.len() as u64);
    if more > 0 {
        let (restored, deleted) = (grouped(plan.restored), grouped(plan.deleted));
        let more = counted(more, "more key");
        text += &format!("and {more}: {restored} to restore and {deleted} to delete in all\n");
    }
    text + &diff::unified(lines, style.color)
}

fn summary(reply: &UndoReply, invocation: &Invocation) -> String {
    if invocation.output.is_quiet() {
        return String::new();
    }
    let counts = [
        ("restored", reply.restored),
        ("deleted", reply.deleted),
        ("skipped", reply.skipped),
    ];
    let counts = counts.into_iter().filter(|(_, count)| *count > 0);
    let counts: String = counts
        .map(|(name, count)| format!("  {name} {}", grouped(count)))
        .collect();
    let (undone, revision) = (reply.undone, reply.revision);
    format!("OK  undid revision {undone}{counts}  revision {revision}\n")
}

fn record(namespace: &str, reply: &UndoReply, is_dry_run: bool) -> Record {
    Record::new()
        .field("undone", Value::Id(reply.undone))
        .field("revision", Value::Id(reply.revision))
        .field("restored", Value::Count(reply.restored))
        .field("deleted", Value::Count(reply.deleted))
        .field("skipped", Value::Count(reply.skipped))
        .field("keys", keys(reply))
        .with_json(&Undone::new(namespace, reply, is_dry_run))
}

fn keys(reply: &UndoReply) -> Vec<Record> {
    reply.keys.iter().map(key).collect()
}

fn key((key, effect): &(Bytes, UndoEffect)) -> Record {
    let tone = match effect {
        UndoEffect::Delete => Tone::Bad,
        _ => Tone::Good,
    };
    Record::new()
        .field("effect", effect.as_str())
        .tone(tone)
        .field("key", key)
        .tone(Tone::Accent)
}
