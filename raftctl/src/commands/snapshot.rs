//! `raftctl snapshot`: saves and verifies backups, and takes snapshots of members.

use std::{
    io::BufReader,
    path::{Path, PathBuf},
    time::Duration,
};

use common::{
    Client, Error,
    client::{Backup, Route},
    snapshot::{self, SNAPSHOT_VERSION, Summary},
    types::{OpenBackupReply, TriggerSnapshotReply},
};
use tokio::{io::AsyncWriteExt, task};
use tokio_util::io::SyncIoBridge;

use super::Invocation;
use crate::{
    args::ReadArgs,
    output::{
        Exit, Failure, PROGRESS, Record, Value,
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
    let (about, summary) = loop {
        let Some((name, route)) = members.next() else {
            let reason = "no member can save a backup".to_owned();
            return Err(Error::Unreachable { reason }.into());
        };
        output.verbose(&format!("reading a backup from {name}"));
        let mut begun = false;
        match copy(args, route, invocation, &mut file, &mut begun).await {
            Err(Failure::Api(error))
                if members.peek().is_some()
                    && !matches!(
                        error,
                        Error::NoLeader { .. } | Error::DeadlineExceeded { .. }
                    )
                    && (!begun || file.is_file()) =>
            {
                output.note(format!("{name} failed: {error}; trying another member"));
                if begun {
                    file.restart().await?;
                }
            }
            copied => break copied?,
        }
    };
    let is_file = file.is_file();
    file.finish().await?;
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
    if is_file {
        output.done_as(&record, text)
    } else {
        output.verbose(&text);
        Ok(())
    }
}

/// Copies a backup into the sink, and verifies it on the way.
async fn copy(
    args: &SaveArgs,
    route: Route,
    invocation: &Invocation,
    file: &mut Destination,
    begun: &mut bool,
) -> Result<(OpenBackupReply, Summary), Failure> {
    let output = &invocation.output;
    let consistency = args.read.consistency()?;
    let client = invocation.client();
    let open = async || {
        let opened = Backup::open(&client, route.clone(), consistency, invocation.timeout).await;
        if let Err(Error::Locked { .. }) = opened {
            // Without a leader, the large change would never end.
            client.revision().await?;
        }
        opened
    };
    let mut backup = large::outlast(output, open).await?;
    let about = backup.about().clone();
    let template = "saving {wide_bar} {binary_bytes}/{binary_total_bytes} {binary_bytes_per_sec}";
    let bar = output.progress(Some(about.estimated_bytes), template);
    let (mut copy, read) = tokio::io::duplex(1 << 20);
    let verifier = task::spawn_blocking(move || snapshot::verify(SyncIoBridge::new(read)));
    while let Some(bytes) = backup.next().await? {
        *begun = true;
        if copy.write_all(&bytes).await.is_err() {
            // The verifier found damage.
            break;
        }
        file.write(bytes).await.map_err(|failure| match failure {
            // For other output, a reader that leaves early is no error.
            Failure::Output(error) => Failure::io("the backup on stdout is incomplete", &error),
            other => other,
        })?;
        bar.set_length(bar.length().unwrap_or(0).max(backup.offset()));
        bar.set_position(backup.offset());
    }
    drop(copy);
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
    let file = BufReader::with_capacity(1 << 20, bar.wrap_read(reader));
    let read = move || snapshot::verify(file);
    let verified = task::spawn_blocking(read).await;
    bar.finish_and_clear();
    let (header, summary) = verified?
        .map_err(|error| Failure::new(Exit::ERROR, error.code(), format!("{name}: {error}")))?;
    let (index, term) = header.applied.map_or((0, 0), |it| (it.index, it.term));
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
        let bytes =
            |bytes: fn(&TriggerSnapshotReply) -> u64| reply.map(|it| Value::Size(bytes(&it)));
        Record::new()
            .field("snapshot", reply.map(|reply| Value::Id(reply.index)))
            .field("state_bytes", bytes(|reply| reply.state_bytes))
            .field("purged", reply.and_then(|it| it.purged).map(Value::Id))
            .field("log_bytes", bytes(|reply| reply.log_bytes))
            .nullable("reason", reason)
    })
}
