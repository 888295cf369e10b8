//! `raftctl debug`: collects information for a bug report.

use std::{
    io,
    path::PathBuf,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use common::{
    json,
    types::{Activity, ActivityRequest, MemberStatus},
};
use flate2::{Compression, write::GzEncoder};

use super::Invocation;
use crate::{
    args::parse_duration,
    invocation::Replies,
    output::{
        Failure, PROGRESS, Record, Value,
        text::{counted, size},
    },
    system::file::Destination,
};

const BUNDLE: &str = "\
The file is a tar archive with a directory for each member that responds:
  status.json      its state and the members that it knows
  activity.json    elections, slow requests, and requests by namespace
  metrics-1.txt    its metrics, and again after --interval in metrics-2.txt
  settings.toml    its settings, without tokens
  log.txt          the latest 2,000 events of its log

It contains names of members and namespaces, addresses and paths, but no keys, values or tokens.

Plain output: FILE, BYTES, MEMBERS.";

/// The subcommands of `raftctl debug`.
#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Save state, metrics, settings and logs of all members to a file
    #[command(after_help = BUNDLE)]
    Bundle {
        /// File to write [default: raftnode-debug-TIME.tar.gz]
        #[arg(value_name = "FILE")]
        file: Option<PathBuf>,
        /// Time between two readings of the metrics
        #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_duration)]
        interval: Duration,
    },
}

pub(crate) async fn run(command: &Command, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let Command::Bundle { file, interval } = command;
    let now = SystemTime::now();
    let file = file.clone().unwrap_or_else(|| {
        let time = humantime::format_rfc3339_seconds(now).to_string();
        format!("raftnode-debug-{}.tar.gz", time.replace(':', "")).into()
    });
    let request = ActivityRequest {
        namespaces: true,
        slow: true,
        diagnostics: true,
        ..ActivityRequest::default()
    };

    // Open the file first, so that a bad path fails before the wait.
    let mut destination = Destination::open(Some(&file))?;

    // Ask twice, so that the bundle shows how the metrics change during the interval.
    let bar = output.progress(None, "{spinner} reading the metrics twice  {elapsed}");
    bar.enable_steady_tick(PROGRESS);
    let first = invocation.activity(request).await?;
    tokio::time::sleep(*interval).await;
    let second = invocation.activity(request).await?;
    bar.finish_and_clear();

    let members = second.iter().filter(|(_, reply)| reply.is_ok()).count();
    let seconds = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let archive = archive(first, second, seconds)
        .map_err(|error| Failure::io("cannot create the archive", &error))?;
    let bytes = archive.len() as u64;
    destination.write(archive).await?;
    let is_stdout = destination.is_stdout();
    destination.finish().await?;

    let name = file.display().to_string();
    let text = format!(
        "saved {} of {}  {}",
        name,
        counted(members as u64, "member"),
        size(bytes)
    );

    // Print no confirmation if the archive went to stdout, because it would become part of the archive.
    if is_stdout {
        output.verbose(&text);
        return Ok(());
    }

    let record = Record::new()
        .field("file", name)
        .field("bytes", Value::Size(bytes))
        .field("members", Value::Count(members as u64));
    output.done_as(&record, text)
}

/// Creates the archive. Its files were modified at `time`, in seconds since 1970.
fn archive(
    first: Replies<(MemberStatus, Activity)>,
    second: Replies<(MemberStatus, Activity)>,
    time: u64,
) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    let mut add = |member: &str, name: &str, text: &str| {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(time);

        // The member's name comes from another program. Replace slashes and dots, so that it stays one part of the
        // path.
        let member = member.replace(['/', '.'], "_");
        let path = format!("raftnode-debug/{member}/{name}");
        archive.append_data(&mut header, path, text.as_bytes())
    };

    // The first reading contributes only its metrics. All other files come from the second one.
    for (name, reply) in first {
        if let Ok((_, activity)) = reply
            && let Some(found) = activity.diagnostics
        {
            add(&name, "metrics-1.txt", &found.metrics)?;
        }
    }

    for (name, reply) in second {
        let (status, mut activity) = match reply {
            Ok(reply) => reply,
            Err(error) => {
                add(&name, "error.txt", &error.to_string())?;
                continue;
            }
        };

        // The diagnostics get separate files, so take them out of the activity.
        let diagnostics = activity.diagnostics.take().unwrap_or_default();
        // Omit the operations, because the metrics have them in a readable form.
        activity.operations.clear();

        let status = serde_json::to_string_pretty(&json::Member::from(&status))?;
        add(&name, "status.json", &status)?;
        let activity = serde_json::to_string_pretty(&activity)?;
        add(&name, "activity.json", &activity)?;
        add(&name, "metrics-2.txt", &diagnostics.metrics)?;
        add(&name, "settings.toml", &diagnostics.settings)?;
        add(&name, "log.txt", &diagnostics.log.join("\n"))?;
    }

    archive.into_inner()?.finish()
}
