//! `raftctl history`: lists the past changes of a namespace, or erases them.

use bytes::Bytes;
use common::{
    Client, Error, Rejection,
    client::Namespace,
    json::{
        self,
        time::{date, date_in_seconds},
    },
    types::{EventKind, Get, HistoryPage, Moment, PastChange, Revision, Sender},
};
use serde::Serialize;

use super::{
    Invocation,
    selection::{Scope, SelectionArgs},
};
use crate::{
    args::{ReadArgs, bytes, parse_page, parse_state},
    mistakes::{
        creation,
        folder::{self, Takes},
    },
    operations::{
        types::past::{Reader, Types},
        undo::other_name,
    },
    output::{
        self, Exit, Failure, Format, Hint, Record, Table, Tone, Value, command, diff, hint,
        text::{base64, escape, quote, since},
    },
};

/// The default limit on a terminal, where a long list would push the newest changes out of sight.
const TERMINAL_LIMIT: u64 = 50;

const DETAILS: &str = "\
Lists changes, newest first. A revision is one command, transaction or script of one client. \
KIND is put, delete, expire, or change for a collection or a \
sketch. A move or a rename is a delete and a write, and a table shows the other name of each. Only a \
secured cluster knows users. Times are in UTC. The command fails if the history has lost changes that \
--since asks for.

If --limit leaves more changes, the token for --page is printed on stderr. For a namespace with \
the name purge, write `raftctl history -- purge`.

Plain output: REVISION, TIME, USER, KIND, KEY, VERSION, SIZE. With --diff, VALUE and PREVIOUS \
follow.";

const PURGE: &str = "\
Current values stay. To remove a secret, delete or overwrite its key first, then purge. Erased \
bytes remain in the Raft log, in snapshots and in the files of RocksDB until those are replaced. \
--wait replaces them now, and fails if a member is down. Earlier backups and their log keep the value, \
so rotate a secret that has leaked.

Without KEY or --all, --wait erases nothing more. Use that to wait again, or after `ns delete` or \
`--history off`.

Plain output: REVISION.";

/// The arguments of `raftctl history`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = DETAILS,
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    disable_help_subcommand = true
)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    /// Namespace
    #[arg(value_name = "NS", required = true)]
    namespace: Option<String>,
    #[command(flatten)]
    selection: SelectionArgs,
    /// List only the changes after this moment, such as 10m, '2026-11-24 17:32' or 1207
    #[arg(long, value_name = "WHEN", conflicts_with = "revision", value_parser = parse_state)]
    since: Option<Moment>,
    /// List only deletes and expiries of keys that do not exist now
    #[arg(long)]
    deleted: bool,
    /// Show how each value and its type changed
    #[arg(long)]
    diff: bool,
    /// Print at most this many changes [default: 50 in a table on a terminal, else all]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Continue a list that ended at --limit
    #[arg(long, value_name = "TOKEN", value_parser = parse_page)]
    page: Option<Bytes>,
    #[command(flatten)]
    read: ReadArgs,
}

impl Args {
    /// Returns the namespace and the key or prefix.
    pub(crate) fn keys(&self) -> Option<(&str, &[u8])> {
        Some((self.namespace.as_deref()?, self.selection.name()?))
    }
}

#[derive(clap::Subcommand, Debug)]
enum Command {
    /// Erase the past values of a key, or a whole history
    #[command(after_help = PURGE)]
    Purge(PurgeArgs),
}

#[derive(clap::Args, Debug)]
struct PurgeArgs {
    /// Namespace
    #[arg(value_name = "NS")]
    namespace: String,
    /// Erase the past values of this key
    #[arg(value_parser = bytes(), required_unless_present_any = ["all", "wait"])]
    key: Option<Bytes>,
    /// Erase the whole history
    #[arg(long, conflicts_with = "key")]
    all: bool,
    /// Wait until all erased values have left the files of every member
    #[arg(long)]
    wait: bool,
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let Some(Command::Purge(args)) = &args.command else {
        let namespace = args.namespace.as_deref().unwrap_or_default();
        return list(args, namespace, invocation).await;
    };
    let (namespace, key) = (&args.namespace, args.key.as_ref());
    let space = invocation.connect().await?.namespace(namespace);
    let revision = if key.is_some() || args.all {
        let purged = purge(&space, namespace, key, invocation).await;
        let revision = purged.map_err(|failure| if_deleted(failure, namespace, args.wait))?;
        if args.wait {
            erase_files(&space, namespace, Some(revision), invocation).await?;
        }
        revision
    } else {
        erase_files(&space, namespace, None, invocation).await?
    };
    report(args, revision, invocation)?;

    let client = invocation.client();
    if !client.is_allowed(Sender::may_back_up).await {
        return Ok(());
    }
    for log in client.kept_logs().await.unwrap_or_default() {
        invocation.output.note(format!(
            "the backups and the log of the schedule {} keep the erased values for at least {}",
            log.schedule,
            output::text::exact(log.keep)
        ));
    }
    Ok(())
}

async fn list(args: &Args, namespace: &str, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let consistency = args.read.consistency()?;
    let client = invocation.connect().await?;
    let space = client.namespace(namespace);
    // With `--since`, only the changes after this revision are listed.
    let after = revision_since(args, namespace, &client).await?;

    let (scope, revision) = (
        args.selection.scope(namespace),
        args.selection.sole_revision(),
    );
    let mut request = space
        .history_of(scope.target.clone())
        .consistency(consistency);
    if let Some(revision) = revision {
        request = request.revision(revision);
    }
    if args.deleted {
        request = request.only_deleted();
    }
    if args.diff {
        request = request.with_values();
    }
    if let Some(page) = &args.page {
        request = request.page(page.clone());
    }

    let is_table = output.format() == Format::Table;
    let limit = args.limit.or(output.screenful(TERMINAL_LIMIT));

    // Read and print one page at a time, newest changes first.
    let mut table = Table::default();
    let mut printed = 0;
    let mut types = Reader::new(&client, namespace, consistency);
    loop {
        let left = limit.map_or(0, |limit| limit - printed);
        request = request.limit(u32::try_from(left).unwrap_or(u32::MAX));
        let mut page = match request.clone().await {
            Ok(page) => page,
            Err(error) => {
                let young = creation::explain(&error, &client).await;
                return Err(young.unwrap_or_else(|| failure(error, revision)));
            }
        };

        // End the list at the first change that is too old for `--since`. Without that option, no change is too old.
        if let Some(end) = page
            .changes
            .iter()
            .position(|it| Some(it.event.revision) <= after)
        {
            page.changes.truncate(end);
            page.next = None;
        }

        if args.diff && is_table {
            for (index, change) in (printed..).zip(&page.changes) {
                let gap = if index == 0 { "" } else { "\n" };
                let patch = patch(
                    namespace,
                    change,
                    types.change(change, None).await,
                    output.style().color,
                );
                output.raw(format!("{gap}{patch}"))?;
            }
        } else {
            let mut records = Vec::new();
            for change in &page.changes {
                let types = match args.diff && output.format() == Format::Json {
                    true => types.change(change, None).await,
                    false => Types::default(),
                };
                records.push(record(namespace, change, args.diff, types));
            }
            output.list(&mut table, &records)?;
        }
        output.flush()?;
        printed += page.changes.len() as u64;

        // A key without any change may be meant as a folder.
        if printed == 0 && page.next.is_none() {
            scope.note_folder(&client, output).await;
        }

        // Continue with the next page. At the end, print the token for more changes, or say why the list is empty.
        let (since, oldest) = (since(page.since_ms), page.oldest);
        let is_empty = printed == 0 && is_table;
        let is_at_end = page.next.is_none();
        match page.next.take() {
            Some(next) if limit.is_none_or(|limit| printed < limit) => {
                request = request.page(next);
                continue;
            }
            Some(next) => output.next_page(&base64(&next)),
            None if is_empty && after.is_some() => output.note("no such changes since then"),
            None if is_empty => output.note(format!(
                "no such changes since {since} (revision {oldest}), where the history begins"
            )),
            None => {}
        }

        types.remark_if_late(output);
        return match args.since.filter(|_| is_at_end && after < Some(oldest)) {
            Some(wanted) => require_all_since(wanted, scope, &page, &client).await,
            None => Ok(()),
        };
    }
}

/// Fails for a moment before the history, because changes since then are missing. A younger namespace has all.
async fn require_all_since(
    wanted: Moment,
    scope: Scope<'_>,
    last: &HistoryPage,
    client: &Client,
) -> Result<(), Failure> {
    let error = Error::RevisionUnavailable {
        namespace: scope.namespace.to_owned(),
        wanted,
        is_future: false,
        oldest: last.oldest,
        since_ms: last.since_ms,
        newest: last.revision,
    };
    if creation::has_whole_history(&error, scope.target, client).await {
        return Ok(());
    }

    let message = format!(
        "the history has only the changes since {} (revision {})",
        since(last.since_ms),
        last.oldest
    );
    Err(Failure::Api(error)
        .with_message(message)
        .with_hint("omit --since to list those"))
}

/// Returns the revision of `--since`. The cluster converts a time, so the clock of this machine has no effect.
async fn revision_since(
    args: &Args,
    namespace: &str,
    client: &Client,
) -> Result<Option<Revision>, Failure> {
    let moment = match args.since {
        None => return Ok(None),
        Some(Moment::Revision(revision)) => return Ok(Some(revision)),
        Some(moment) => moment,
    };
    // Any key that the user may read will do, and a missing one is the cheapest.
    let scope = args.selection.scope(namespace);
    let prefix = scope.target.prefixes().next();
    let get = Get::new(namespace, [prefix.unwrap_or_default(), b"\0"].concat());
    match client.read_at(get, moment, args.read.consistency()?).await {
        Ok(reply) => Ok(Some(reply.revision)),
        Err(Error::RevisionUnavailable {
            is_future: false, ..
        }) => Ok(Some(0)),
        Err(error) => Err(failure(error, None)),
    }
}

fn failure(error: Error, revision: Option<Revision>) -> Failure {
    match &error {
        // An option before the subcommand makes it a namespace.
        Error::Rejected(Rejection::NamespaceNotFound { namespace }) if namespace == "purge" => {
            Failure::new(Exit::NOT_FOUND, error.code().as_str(), error.to_string())
                .with_hint("the options of `raftctl history purge` must follow the word purge")
        }
        _ => Failure::of_change(error, revision),
    }
}

async fn purge(
    space: &Namespace,
    namespace: &str,
    key: Option<&Bytes>,
    invocation: &Invocation,
) -> Result<Revision, Failure> {
    // A misspelled namespace fails before the question.
    if !invocation.prompt.assumes_yes()
        && let Err(error @ Error::Rejected(Rejection::NamespaceNotFound { .. })) =
            space.describe_history().await
    {
        return Err(error.into());
    }
    // The members may still have recent values for watches, so the purge is sent anyway.
    if let Some(key) = key
        && let Ok(page) = space.key_history(key.clone()).limit(1).await
        && page.changes.is_empty()
    {
        let hint = folder::hint(namespace, key, Takes::Key, &invocation.client()).await;
        let (key, hint) = (quote(key), hint.unwrap_or("check its spelling".into()));
        output::warning(&format!("the history has no change of key {key}; {hint}"));
    }
    let what = match key {
        Some(key) => format!("the past values of key {} in", quote(key)),
        None => "the history of".to_owned(),
    };
    let effect = format!(
        "this permanently erases {what} namespace {namespace:?} ({})",
        kept(key)
    );
    invocation.prompt.confirm(effect).await?;
    Ok(match key {
        Some(key) => space.purge_key_history(key.clone()).await?,
        None => space.purge_history().await?,
    })
}

fn kept(key: Option<&Bytes>) -> &'static str {
    key.map_or("current values stay", |_| "the current value stays")
}

/// Returns the command that waits for the files, and erases nothing more.
fn wait_command(namespace: &str) -> Hint {
    command(format!(
        "history purge {} --wait",
        output::shell::word(namespace)
    ))
}

/// A purge of a missing namespace fails even with `--wait`, because its name may be misspelled.
fn if_deleted(failure: Failure, namespace: &str, wait: bool) -> Failure {
    match failure {
        Failure::Api(Error::Rejected(Rejection::NamespaceNotFound { .. })) if wait => {
            let command = wait_command(namespace);
            let hint = hint![
                "if you have deleted it, ",
                command,
                " removes it from the members' files"
            ];
            failure.retold(failure.to_string()).with_hint(hint)
        }
        other => other,
    }
}

/// Waits until the erased values have left all files. `purged` is the revision of the purge before, if there was one.
async fn erase_files(
    space: &Namespace,
    namespace: &str,
    purged: Option<Revision>,
    invocation: &Invocation,
) -> Result<Revision, Failure> {
    let bar = invocation
        .output
        .progress(None, "{spinner} {elapsed}  {wide_msg}");
    let erasing = space.scrub(|left| {
        let members: Vec<_> = left.iter().map(|it| escape(it.to_string())).collect();
        bar.set_message(members.join("; "));
        bar.tick();
    });
    let result = erasing.await;
    bar.finish_and_clear();
    result.map_err(|error| {
        let done = match (purged, &error) {
            (Some(revision), _) => format!("the purge is done as revision {revision}; "),
            (None, Error::NotErased { .. }) => String::new(),
            (None, _) => return error.into(),
        };
        let (failure, command) = (Failure::from(error), wait_command(namespace));
        let hint = hint![done, "to wait for the files again, run ", command];
        failure.retold(failure.to_string()).with_hint(hint)
    })
}

fn report(args: &PurgeArgs, revision: Revision, invocation: &Invocation) -> Result<(), Failure> {
    let (namespace, key) = (args.namespace.as_str(), args.key.as_ref());
    let output = &invocation.output;
    let record = Record::new()
        .json("namespace", namespace)
        .json("key", key)
        .field("revision", Value::Id(revision));
    output.done_as(&record, format!("purged  revision {revision}"))?;
    output.flush()?;
    let files = match args.wait {
        true => "erased values have left the files of every member, but not earlier backups".into(),
        false => hint![
            "old bytes remain in the members' files until you run ",
            wait_command(namespace)
        ],
    };
    output.note(hint![kept(key), "; ", files, ", so rotate a leaked secret"]);
    Ok(())
}

/// Returns the name of a kind, as `raftctl watch` prints it, and its color.
pub(super) fn kind(kind: EventKind) -> (&'static str, Tone) {
    match kind {
        EventKind::Put => ("put", Tone::Good),
        EventKind::Delete => ("delete", Tone::Bad),
        EventKind::Expire => ("expire", Tone::Warning),
        EventKind::NamespaceDeleted => ("namespace_deleted", Tone::Bad),
        EventKind::Change => ("change", Tone::Normal),
    }
}

fn is_write(change: &PastChange) -> bool {
    matches!(change.event.kind, EventKind::Put | EventKind::Change)
}

/// A change in JSON.
#[derive(Serialize)]
struct TypedChange<'a> {
    #[serde(flatten)]
    change: json::PastChange<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_kind: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    previous_kind: Option<&'static str>,
}

fn record(namespace: &str, change: &PastChange, with_values: bool, types: Types) -> Record {
    let event = &change.event;
    let (kind, tone) = kind(event.kind);
    let is_put = event.kind == EventKind::Put;
    let value = (with_values && is_put && !change.lacks_value).then_some(&event.value);
    let old = event
        .previous
        .as_ref()
        .filter(|_| with_values && !change.lacks_previous)
        .map(|it| &it.value);
    let moved = change
        .moved
        .as_ref()
        .map(|moved| other_name(namespace, moved));

    let record = Record::new()
        .field("revision", Value::Id(event.revision))
        .field("time", date(event.at_ms))
        .shown(date_in_seconds(event.at_ms))
        .field("user", change.user.as_ref())
        .field("type", kind)
        .title("kind")
        .tone(tone)
        .field("key", &event.key)
        .shown(moved.map(|other| format!("{}  (moved {other})", escape(&event.key))))
        .tone(Tone::Accent)
        .last()
        .field("version", is_write(change).then_some(event.version))
        .rank(1)
        .field("size", is_put.then_some(Value::Size(event.size)))
        .rank(2)
        .with_json(&TypedChange {
            change: json::PastChange::new(namespace, change, with_values),
            value_kind: types.new.map(|it| it.kind.name()),
            previous_kind: types.old.map(|it| it.kind.name()),
        });
    match with_values {
        true => record.field("value", value).detail("previous", old),
        false => record,
    }
}

/// Returns a change as a heading and a diff.
fn patch(namespace: &str, change: &PastChange, types: Types, color: bool) -> String {
    let event = &change.event;
    let (kind, tone) = kind(event.kind);
    let heading = [
        Some(Tone::Heading.paint(&format!("revision {}", event.revision), color)),
        Some(date_in_seconds(event.at_ms)),
        change.user.as_ref().map(escape),
        Some(tone.paint(kind, color)),
        Some(Tone::Accent.paint(&escape(&event.key), color)),
        change
            .moved
            .as_ref()
            .map(|moved| format!("moved {}", other_name(namespace, moved))),
    ];
    let heading: Vec<String> = heading.into_iter().flatten().collect();
    let lines = types.lines(change, diff::lines, diff::note);
    let lines = diff::unified(&lines, color);
    format!("{}\n{lines}", heading.join("  "))
}
