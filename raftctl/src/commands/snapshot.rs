//! `raftctl snapshot`: saves and verifies backups, and takes snapshots of members.
//!
//! `save` reads a backup from one member, part by part. Each part goes both to the file and to a verifier, so the
//! backup is never held in memory. A regular file gets its name only after the verifier has accepted the whole backup.

use std::{
    io::BufReader,
    path::{Path, PathBuf},
    time::Duration,
};

use common::{
    Client, Error,
    client::{Backup, Route},
    snapshot::{self, SNAPSHOT_VERSION, Summary},
    task,
    types::{OpenBackupReply, TriggerSnapshotReply},
};
use tokio::io::AsyncWriteExt;
use tokio_util::io::SyncIoBridge;

use super::Invocation;
use crate::{
    args::ReadArgs,
    output::{
        Exit, Failure, Output, PROGRESS, Record, Value,
        text::{counted, escape, size},
    },
    system::{
        file::{self, Destination},
        input::{self, Source},
    },
    waiting::large,
};

/// How long a member may take for a snapshot of a large state on a slow disk.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);

/// How many bytes may wait for the verifier.
const VERIFIER_BUFFER: usize = 1 << 20;

const SAVE: &str = "\
A backup holds all namespaces, leases and sessions at one revision, including every write \
acknowledged before. It is read from a follower if there is one. FILE appears when it is complete \
and verified. With -, the backup goes to stdout, and is valid only if the exit code is 0.

Plain output: CLUSTER, REVISION, KEYS, RECORDS, BYTES, CHECKSUM, MEMBER.

`raftnoded restore FILE --data-dir DIR` makes a new cluster from it.";

const VERIFY: &str = "\
Reads and checks the whole file, without a cluster. If it is damaged, incomplete or written by a \
newer release, the exit code is 1.

Plain output: CLUSTER, REVISION, TERM, RECORDS, BYTES, FORMAT, LAYOUT, CHECKSUM.";

const TRIGGER: &str = "\
Members take snapshots automatically. An extra one shortens the next restart and frees log space. \
The command waits up to ten minutes. If a member fails, the exit code is 1.

Plain output: NAME, SNAPSHOT, STATE_BYTES, PURGED, LOG_BYTES, ERROR.";

/// The subcommands of `raftctl snapshot`.
#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Save a backup of the cluster
    #[command(after_help = SAVE)]
    Save(SaveArgs),
    /// Check a backup
    #[command(after_help = VERIFY)]
    Verify {
        /// File to check; - is stdin
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Take snapshots and compact the logs now
    #[command(after_help = TRIGGER)]
    Trigger {
        /// Members: a name, an id as id:2, or HOST:PORT [default: all]
        #[arg(value_name = "MEMBER")]
        members: Vec<String>,
    },
}

/// The arguments of `raftctl snapshot save`.
#[derive(clap::Args, Debug)]
pub(crate) struct SaveArgs {
    /// File to write; - is stdout
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Read from this member: a name, an id as id:2, or HOST:PORT
    #[arg(long, value_name = "MEMBER")]
    from: Option<String>,
    /// Replace an existing file
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    read: ReadArgs,
}

pub(crate) async fn run(command: &Command, invocation: &Invocation) -> Result<(), Failure> {
    match command {
        Command::Save(args) => save(args, invocation).await,
        Command::Verify { file } => verify(file, invocation).await,
        Command::Trigger { members } => trigger(members, invocation).await,
    }
}

async fn save(args: &SaveArgs, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;

    if file::existing(&args.file).is_some() && !args.force {
        let message = format!("{} exists; nothing was written", args.file.display());
        return Err(
            Failure::new(Exit::PRECONDITION, "file_exists", message).with_hint("use another name")
        );
    }

    let from: Vec<String> = args.from.iter().cloned().collect();
    let mut members = invocation.routes(&from).await?.into_iter().peekable();
    let mut file = Destination::open(Some(&args.file))?;
    file.spare_old();

    // Try one member after the other, until one has sent a whole backup.
    let (about, summary) = loop {
        let Some((name, route)) = members.next() else {
            let reason = "no member can save a backup".to_owned();
            return Err(Error::Unreachable { reason }.into());
        };
        output.verbose(&format!("reading a backup from {name}"));

        let mut has_written = false;
        let copied = copy(args, route, invocation, &mut file, &mut has_written).await;

        // Bytes that went into a pipe cannot be taken back, so only a file can start again.
        let can_start_again = members.peek().is_some() && (!has_written || file.is_file());
        match copied {
            Err(Failure::Api(error)) if can_start_again && may_work_elsewhere(&error) => {
                output.note(format!("{name} failed: {error}; trying another member"));
                if has_written {
                    file.restart().await?;
                }
            }
            copied => break copied?,
        }
    };

    let is_file = file.is_file();
    file.finish().await?;
    report_saved(&about, &summary, is_file, output)
}

/// Returns whether to try another member after an error. Without a leader, each would only make the user wait again.
fn may_work_elsewhere(error: &Error) -> bool {
    !matches!(
        error,
        Error::NoLeader { .. } | Error::DeadlineExceeded { .. }
    )
}

/// Prints what was saved.
fn report_saved(
    about: &OpenBackupReply,
    summary: &Summary,
    is_file: bool,
    output: &Output,
) -> Result<(), Failure> {
    let record = Record::new()
        .field("cluster_id", &about.cluster_id)
        .field("revision", Value::Id(about.revision))
        .field("keys", Value::Count(about.keys))
        .field("records", Value::Count(summary.records))
        .field("bytes", Value::Size(summary.bytes))
        .field("checksum", format!("{:08x}", summary.checksum))
        .field("member", &about.name);
    let text = format!(
        "saved {} at revision {} from {}  {}",
        counted(about.keys, "key"),
        about.revision,
        escape(&about.name),
        size(summary.bytes)
    );

    // A stream may be stdout, where a report would damage the backup.
    if is_file {
        output.done_as(&record, text)
    } else {
        output.verbose(&text);
        Ok(())
    }
}

/// Copies the backup of one member into the file, and verifies it on the way.
///
/// It sets `has_written` before the first write, so the caller knows after an error whether the file is still empty.
async fn copy(
    args: &SaveArgs,
    route: Route,
    invocation: &Invocation,
    file: &mut Destination,
    has_written: &mut bool,
) -> Result<(OpenBackupReply, Summary), Failure> {
    let output = &invocation.output;
    let consistency = args.read.consistency()?;
    let client = invocation.client();

    // Open the backup. A large change refuses that while it runs, so wait for its end.
    let open = async || {
        let opened = Backup::open(&client, route.clone(), consistency, invocation.timeout).await;
        if let Err(Error::Locked { .. }) = opened {
            // Fail if there is no leader, because the large change would then never end.
            client.revision().await?;
        }
        opened
    };
    let mut backup = large::outlast(output, open).await?;
    let about = backup.about().clone();

    let template = "saving {wide_bar} {binary_bytes}/{binary_total_bytes} {binary_bytes_per_sec}";
    let bar = output.progress(Some(about.estimated_bytes), template);

    // The verifier blocks, so it runs on another thread and reads from a pipe.
    let (mut to_verifier, pipe) = tokio::io::duplex(VERIFIER_BUFFER);
    let verifier = task::blocking(move || snapshot::verify(SyncIoBridge::new(pipe)));

    while let Some(bytes) = backup.next().await? {
        *has_written = true;
        if to_verifier.write_all(&bytes).await.is_err() {
            // The verifier has found damage, and has closed the pipe. Its error is reported below.
            break;
        }

        file.write(bytes).await.map_err(|failure| match failure {
            // Other commands may ignore a reader that leaves early, but here the backup is then incomplete.
            Failure::Output(error) => Failure::io("the backup on stdout is incomplete", &error),
            other => other,
        })?;

        // The size is only an estimate, so let the bar grow.
        bar.set_length(bar.length().unwrap_or(0).max(backup.offset()));
        bar.set_position(backup.offset());
    }

    // Close the pipe, so that the verifier sees the end of the backup.
    drop(to_verifier);
    bar.finish_and_clear();
    backup.close().await;

    let (_, summary) = verifier.await?.map_err(|error| {
        let message = format!("the backup is damaged: {error}");
        Failure::new(Exit::ERROR, error.code(), message)
            .with_hint("run the command again, or read from another member with --from")
    })?;
    Ok((about, summary))
}

async fn verify(path: &Path, invocation: &Invocation) -> Result<(), Failure> {
    let Source {
        name, size, reader, ..
    } = input::open(Some(path))?;
    let template = "verifying {wide_bar} {binary_bytes}/{binary_total_bytes}";
    let bar = invocation.output.progress(size, template);

    let file = BufReader::with_capacity(VERIFIER_BUFFER, bar.wrap_read(reader));
    let read = move || snapshot::verify(file);
    let verified = task::blocking(read).await;
    bar.finish_and_clear();

    let (header, summary) = verified?
        .map_err(|error| Failure::new(Exit::ERROR, error.code(), format!("{name}: {error}")))?;

    let (index, term) = header.applied.map_or((0, 0), |last| {
        (last.index, common::protocol::term_number(last.term))
    });
    let record = Record::new()
        .field("cluster_id", format!("{:032x}", header.cluster_id))
        .title("cluster")
        .field("revision", Value::Id(index))
        .field("term", Value::Id(term))
        .field("records", Value::Count(summary.records))
        .field("bytes", Value::Size(summary.bytes))
        .title("size")
        .field("format", Value::Number(SNAPSHOT_VERSION.into()))
        .field("layout", Value::Number(header.layout.into()))
        .field("checksum", format!("{:08x}", summary.checksum));
    invocation.output.print(&record)
}

async fn trigger(names: &[String], invocation: &Invocation) -> Result<(), Failure> {
    let template = "{spinner} taking snapshots  {elapsed}";
    let bar = invocation.output.progress(None, template);
    bar.enable_steady_tick(PROGRESS);
    let trigger =
        async |client: &Client, route| client.trigger_snapshot_of(route, SNAPSHOT_TIMEOUT).await;
    let replies = invocation.ask(names, trigger).await;
    bar.finish_and_clear();

    invocation.print_replies(replies?, |reply| {
        let reason = reply.as_ref().err().map(ToString::to_string);
        let reply = reply.ok();
        let size_field =
            |field: fn(&TriggerSnapshotReply) -> u64| reply.map(|reply| Value::Size(field(&reply)));

        Record::new()
            .field("snapshot", reply.map(|reply| Value::Id(reply.index)))
            .field("state_bytes", size_field(|reply| reply.state_bytes))
            .field(
                "purged",
                reply.and_then(|reply| reply.purged).map(Value::Id),
            )
            .field("log_bytes", size_field(|reply| reply.log_bytes))
            .json("reason", reason)
    })
}
