//! `raftctl watch`: prints changes, or runs a command for each.
//!
//! The client's [`Watch`] keeps the position, and moves between members. This file only takes its items one by one.

use std::{
    ffi::{OsStr, OsString},
    os::unix::ffi::OsStrExt,
    process::Command,
};

use bytes::Bytes;
use common::{
    Client, Error, Rejection,
    client::{Start, Watch, WatchItem, WatchOptions},
    json::{change_type, time::date},
    types::{Consistency, Cursor, EventKind, PreviousValue, WatchTarget},
};
use rustix::process::Signal;

use super::{Invocation, history};
use crate::{
    args::bytes,
    mistakes::{pattern, typo},
    output::{
        self, Exit, Failure, Output, Record, Table, Tone, Value,
        text::{base64, counted, quote},
    },
    system::{
        child::{Child, exit_code},
        signals::Signals,
    },
    waiting::follow::Follow,
};

/// The longest value of a variable. It is well below 128 KiB, from which Linux refuses to run the command.
const MAX_VARIABLE: usize = 64 * 1024;

/// The least widths of the first columns of the table. Rows are printed one by one, so they cannot be measured.
const COLUMN_WIDTHS: &[usize] = &[6, 9, 7, 16];

const DETAILS: &str = "\
Prints every change exactly once and in order, until Ctrl-C. If a member fails, the watch resumes \
with another one. On exit, it prints the --from-rev that resumes it.

TYPE is put, delete, expire or namespace_deleted. With --initial, the current keys come first, as \
entry records, then ready. With --resync, resync means that all current keys follow again.

To wait until one key exists, use `raftctl get NS KEY --wait 30s`.

Plain output: TYPE, KEY, VALUE, REVISION, VERSION, CREATE_REVISION, PREVIOUS.

--exec runs a shell command for each change, one at a time, instead of printing it. The command \
reads the value from stdin. Its environment has RAFTNODE_TYPE, RAFTNODE_NAMESPACE, RAFTNODE_KEY, \
RAFTNODE_KEY_B64, RAFTNODE_REVISION and RAFTNODE_VERSION; with --prev also RAFTNODE_PREV_VALUE, \
RAFTNODE_PREV_REVISION and RAFTNODE_PREV_VERSION. A value with a zero byte or over 64 KiB does \
not fit a variable and is omitted. If the command fails, the watch prints a warning and \
continues; with --count, it then exits with 1.";

/// The arguments of `raftctl watch`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    /// Namespace; it may be created later
    #[arg(value_name = "NS")]
    pub(crate) namespace: String,
    /// Watch only keys with this prefix
    #[arg(value_parser = bytes())]
    prefix: Option<Bytes>,
    /// Watch only this key
    #[arg(long, conflicts_with = "prefix", allow_hyphen_values = true, value_parser = bytes())]
    key: Option<Bytes>,
    /// Resume at this revision
    #[arg(long, value_name = "N", conflicts_with = "initial", value_parser = clap::value_parser!(u64).range(1..))]
    from_rev: Option<u64>,
    /// Print the current keys first
    #[arg(long)]
    initial: bool,
    /// Also print the previous values
    #[arg(long)]
    prev: bool,
    /// If changes were missed, continue with the current keys instead of exiting
    #[arg(long)]
    resync: bool,
    /// Run this shell command for each change
    #[arg(long, value_name = "CMD")]
    exec: Option<OsString>,
    /// Exit after this many changes, not counting --initial
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
}

impl Args {
    /// Returns the namespace and the key or prefix.
    pub(crate) fn keys(&self) -> Option<(&str, &[u8])> {
        Some((&self.namespace, self.prefix.as_ref().or(self.key.as_ref())?))
    }

    fn options(&self) -> WatchOptions {
        WatchOptions {
            namespace: self.namespace.clone(),
            target: match &self.key {
                Some(key) => WatchTarget::Key(key.clone()),
                None => WatchTarget::Prefix(self.prefix.clone().unwrap_or_default()),
            },
            start: match self.from_rev {
                Some(revision) => Start::At(Cursor::at(revision)),
                None if self.initial => Start::Initial,
                None => Start::Now,
            },
            previous: self.prev,
            keys_only: false,
            resync: self.resync,
        }
    }
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let client = invocation.connect().await?;

    // A watch on a wrong name would only stay silent. It needs no leader, so the check is a stale read.
    let state = (None, Consistency::STALE);
    pattern::check(&args.namespace, args.options().target, state, &client).await?;
    note_missing(&args.namespace, &client, output).await;

    let mut signals = Signals::listen()?;
    let mut follow = Follow::new(client.watch(args.options()), output);
    let mut table = Table::streaming(COLUMN_WIDTHS);

    // End with the reader of the output, as in `raftctl watch NS | head -1`. With `--exec`, there is no such reader.
    let reader_gone = async {
        match args.exec {
            None => Output::reader_gone().await,
            Some(_) => std::future::pending().await,
        }
    };
    tokio::pin!(reader_gone);

    let mut changes_left = args.count.unwrap_or(u64::MAX);
    let mut failed = 0;
    while changes_left > 0 {
        // Take the next item. Flush only before a wait, so that a burst of changes needs few writes.
        let item = match follow.watch.next_ready() {
            Some(item) => item,
            None => {
                output.flush()?;
                tokio::select! {
                    item = follow.next() => item?,
                    caught = signals.next() => {
                        note_position(&follow.watch, None, output);
                        return Err(caught.into());
                    }
                    () = &mut reader_gone => return Ok(()),
                }
            }
        };

        // Print the item, or run the command for it. A command gets `ready` and `resync` only with `--resync`.
        let is_mark = matches!(item, WatchItem::Ready | WatchItem::Resync);
        match &args.exec {
            None => output.list(&mut table, &[change(&args.namespace, &item)])?,
            Some(_) if is_mark && !args.resync => {}
            Some(command) => {
                let run = execute(command, &args.namespace, &item, &mut signals);
                let (succeeded, caught) = run.await?;
                if !succeeded {
                    failed += 1;
                }

                if let Some(caught) = caught {
                    let unfinished = (!succeeded).then_some(&item);
                    note_position(&follow.watch, unfinished, output);
                    return Err(caught.into());
                }
            }
        }

        if matches!(item, WatchItem::Event(_)) {
            changes_left -= 1;
        }
    }

    if failed > 0 {
        let message = format!("the command failed for {}", counted(failed, "change"));
        return Err(Failure::new(Exit::ERROR, "exec_failed", message));
    }
    Ok(())
}

/// Notes if the namespace does not exist yet, and suggests a similar name.
async fn note_missing(name: &str, client: &Client, output: &Output) {
    let described = client.describe_namespace(name).stale().await;
    if let Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) = described {
        let similar = typo::similar_namespace(name, client).await;
        let guess = similar.map_or(String::new(), |other| format!("; did you mean {other:?}?"));
        output.note(format!("namespace {name:?} does not exist yet{guess}"));
    }
}

/// Notes how to resume the watch. `unfinished` is an item whose command did not succeed.
fn note_position(watch: &Watch, unfinished: Option<&WatchItem>, output: &Output) {
    let position = match unfinished {
        Some(WatchItem::Event(event)) => Some(event.revision),
        // A current key has no position. Only a new list of all keys delivers it again.
        Some(_) => None,
        None => watch.cursor().map(|cursor| cursor.revision),
    };

    match position {
        Some(revision) => output.note(format!("resume with --from-rev {revision}")),
        None if watch.has_begun() => {
            output.note("not all keys were processed; start again with --initial")
        }
        None => {}
    }
}

/// The parts of an item that a command and a record have in common.
#[derive(Default)]
struct Parts<'a> {
    key: Option<&'a Bytes>,
    value: Option<&'a Bytes>,
    revision: Option<u64>,
    version: Option<u64>,
    create_revision: Option<u64>,
    time: Option<u64>,
    previous: Option<&'a PreviousValue>,
}

fn parts(item: &WatchItem) -> Parts<'_> {
    match item {
        WatchItem::Ready | WatchItem::Resync => Parts::default(),
        WatchItem::Entry(entry) => Parts {
            key: Some(&entry.key),
            value: entry.collection().is_none().then_some(&entry.value),
            revision: Some(entry.revision),
            version: Some(entry.version),
            create_revision: Some(entry.create_revision),
            ..Parts::default()
        },
        WatchItem::Event(event) => {
            let is_put = event.kind == EventKind::Put;
            let is_written = is_put || event.kind == EventKind::Change;
            Parts {
                key: (event.kind != EventKind::NamespaceDeleted).then_some(&event.key),
                value: is_put.then_some(&event.value),
                revision: Some(event.revision),
                version: is_written.then_some(event.version),
                create_revision: is_written.then_some(event.create_revision),
                time: Some(event.at_ms),
                previous: event.previous.as_ref(),
            }
        }
    }
}

/// Returns the record that is printed for an item.
fn change(namespace: &str, item: &WatchItem) -> Record {
    let parts = parts(item);
    let tone = match item {
        WatchItem::Event(event) => history::kind(event.kind).1,
        WatchItem::Resync => Tone::Warning,
        WatchItem::Entry(_) | WatchItem::Ready => Tone::Normal,
    };

    Record::new()
        .field("type", change_type(item))
        .tone(tone)
        .json("namespace", namespace)
        .field("key", parts.key)
        .tone(Tone::Accent)
        .field("value", parts.value)
        .last()
        .field("revision", parts.revision.map(Value::Id))
        .field("version", parts.version)
        .detail("create_revision", parts.create_revision.map(Value::Id))
        .json("time", parts.time.map(date))
        .field("previous", parts.previous.map(|previous| &previous.value))
}

/// Runs a command for an item. Returns whether it succeeded, and a signal that arrived. The command
/// receives the first signal, too; the second one kills it.
async fn execute(
    command: &OsStr,
    namespace: &str,
    item: &WatchItem,
    signals: &mut Signals,
) -> Result<(bool, Option<Signal>), Failure> {
    let parts = parts(item);
    let mut shell = Command::new("sh");
    shell
        .arg("-c")
        .arg(command)
        .envs(environment(namespace, item));

    let failed = |error| Failure::io("cannot run the command of --exec", &error);
    let value = parts.value.map_or(&[][..], |value| &value[..]);
    let mut child = Child::start_with(shell, value).map_err(failed)?;
    let status = child.finish(signals).await;
    let caught = child.interruption();

    if !status.success() && caught.is_none() {
        let key = parts
            .key
            .map_or_else(String::new, |key| format!(" of {}", quote(key)));
        let (name, code) = (change_type(item), exit_code(status));
        output::warning(&format!(
            "the command for the {name}{key} exited with {}",
            code.0
        ));
    }
    Ok((status.success(), caught))
}

/// Returns the variables that describe an item to a command. It omits those that a variable cannot hold.
fn environment(namespace: &str, item: &WatchItem) -> Vec<(&'static str, OsString)> {
    let parts = parts(item);
    let number = |number: Option<u64>| Some(number?.to_string().into_bytes());
    let previous = parts.previous;
    let variables = [
        ("RAFTNODE_TYPE", Some(change_type(item).into())),
        ("RAFTNODE_NAMESPACE", Some(namespace.into())),
        ("RAFTNODE_KEY", parts.key.map(|key| key.to_vec())),
        ("RAFTNODE_KEY_B64", parts.key.map(|key| base64(key).into())),
        ("RAFTNODE_REVISION", number(parts.revision)),
        ("RAFTNODE_VERSION", number(parts.version)),
        (
            "RAFTNODE_PREV_VALUE",
            previous.map(|old| old.value.to_vec()),
        ),
        (
            "RAFTNODE_PREV_REVISION",
            number(previous.map(|old| old.revision)),
        ),
        (
            "RAFTNODE_PREV_VERSION",
            number(previous.map(|old| old.version)),
        ),
    ];

    let variables = variables.into_iter().filter_map(|(name, value)| {
        let value = value?;
        let fits = value.len() <= MAX_VARIABLE && !value.contains(&0);
        fits.then(|| (name, OsStr::from_bytes(&value).to_owned()))
    });
    variables.collect()
}

#[cfg(test)]
mod tests {
    use common::types::Event;

    use super::*;

    #[test]
    fn the_environment_omits_what_a_variable_cannot_hold() {
        let event = Event {
            kind: EventKind::Delete,
            key: Bytes::from_static(b"a\0b"),
            size: 0,
            revision: 1201,
            at_ms: 0,
            value: Bytes::new(),
            version: 0,
            create_revision: 0,
            previous: Some(PreviousValue {
                value: "before".into(),
                revision: 1200,
                version: 2,
            }),
        };
        let variables = environment("default", &WatchItem::Event(event));
        let lines = variables
            .iter()
            .map(|(name, value)| format!("{name}={}", value.display()));
        assert_eq!(
            lines.collect::<Vec<_>>().join(" ").replace("RAFTNODE_", ""),
            "TYPE=delete NAMESPACE=default KEY_B64=YQBi REVISION=1201 PREV_VALUE=before \
             PREV_REVISION=1200 PREV_VERSION=2"
        );
    }
}
