//! `raftctl backup`: backups that the members make themselves, in external storage.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use common::{
    Client, Error, Rejection,
    client::Route,
    json::time::{date_in_seconds, parse_duration},
    protocol::{CheckStorage, StorageCheck},
    transport::MAX_TIMEOUT,
    types::{
        BackupFile, ChangeSchedule, Consistency, FailedBackup, KeptLog, ListSchedules, NodeId,
        ProblemCode, Retention, Role, Schedule, ScheduleChange, ScheduleInfo, ScheduleSettings,
        Timing, VerifyBackupRequest,
    },
};

use super::{Invocation, idempotent::IfExists};
use crate::{
    cluster::{
        Health, Survey, label,
        schedule::{STORAGE_TIMEOUT, log_of, message, period_of, retention, state, timing},
    },
    output::{
        self, Exit, Failure, Format, Hint, Record, Tone, Value, command, hint,
        text::{escape, size},
    },
};

/// The interval between two looks at a backup that is being made.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// If no member works on a backup for this long, all have failed. The leader leaves it to others for 5 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(12);

/// A listing of the storage needs no leader, so it waits only this long for one.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

const SET: &str = "\
URL is s3://BUCKET/PATH, gs://BUCKET/PATH, az://CONTAINER/PATH, or file:///PATH below the --backup-dir of \
the members. Credentials and other endpoints come from the environment of each member, such as \
AWS_ACCESS_KEY_ID, AWS_ENDPOINT_URL, GOOGLE_SERVICE_ACCOUNT or AZURE_STORAGE_ACCOUNT_NAME.

Each member first writes and reads a test file. If one cannot, nothing is changed. Setting the same values \
again changes nothing either, so a paused schedule stays paused.

A follower makes the backup. It counts only after it was read back and verified. Without --keep options, no \
backup is ever deleted. All times are in UTC.

With --keep-log, the leader also uploads all changes every 10 seconds, and the first backup starts at once. \
The backups of that time stay, whatever the other --keep options say. Such backups and their log contain \
deleted values.";

const LS: &str = "\
STATE is ok, running, failing, overdue or paused. A schedule is failing if its last attempt failed, or if it \
could not delete old backups or store its log. A backup is overdue if two scheduled times have passed without one.

Plain output: NAME, URL, WHEN, KEEP, STATE, LAST, BYTES, NEXT, MESSAGE.";

const RUN: &str = "\
Waits until the backup is verified. Ctrl-C ends only the waiting. Plain output: FILE, DATE, REVISION, BYTES, \
MEMBER.

A manual backup never displaces a scheduled one. Only later manual backups displace it: the --keep options apply to \
them separately, and also keep as many of the latest as their numbers add up to.";

/// The subcommands of `raftctl backup`.
#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Manage the schedules
    #[command(subcommand)]
    Schedule(ScheduleCommand),
    /// Make a backup now
    #[command(after_help = RUN)]
    Run(NameArg),
    /// List the backups of a schedule, newest first
    ///
    /// Plain output: FILE, DATE, REVISION, BYTES, MEMBER. With a kept log, REACH and REACH_REVISION follow: how far a
    /// restore from that backup reaches.
    #[command(visible_alias = "list")]
    Ls(NameArg),
    /// Read a backup from the storage and check it
    ///
    /// Without FILE, it checks the newest backup, and that no other one has vanished. With a kept log, it also reads
    /// all bases and all log of that time. With FILE, it reads that backup and the log up to the next one.
    ///
    /// Plain output: FILE, DATE, REVISION, BYTES, MEMBER, RECORDS, CHECKSUM.
    Verify {
        /// Schedule
        #[arg(value_name = "SCHEDULE")]
        name: String,
        /// Backup, as `raftctl backup ls` shows it [default: the newest]
        file: Option<String>,
    },
    /// Give up the backups and log that the storage has lost
    ///
    /// `raftctl health` then no longer reports them. The command deletes nothing, and later losses are reported again.
    ///
    /// Plain output: LOST, one line for each backup and each part of the log.
    AcceptLoss(NameArg),
}

/// A schedule.
#[derive(clap::Args, Debug)]
pub(crate) struct NameArg {
    /// Schedule
    #[arg(value_name = "SCHEDULE")]
    name: String,
}

/// The subcommands of `raftctl backup schedule`.
#[derive(clap::Subcommand, Debug)]
pub(crate) enum ScheduleCommand {
    /// Create or replace a schedule
    #[command(after_help = SET)]
    Set(SetArgs),
    /// List the schedules with their last backups
    #[command(visible_alias = "list", after_help = LS)]
    Ls,
    /// Make no more backups
    Pause(NameArg),
    /// Make backups again
    Resume(NameArg),
    /// Delete a schedule, but not its backups
    #[command(visible_aliases = ["del", "rm"])]
    Delete {
        #[command(flatten)]
        schedule: NameArg,
        #[command(flatten)]
        missing: IfExists,
    },
}

/// The arguments of `raftctl backup schedule set`.
#[derive(clap::Args, Debug)]
pub(crate) struct SetArgs {
    /// Name: 1 to 64 of A-Z a-z 0-9 . _ - starting with a letter or digit
    name: String,
    /// Destination of the backups
    url: String,
    /// Make a backup at all multiples of this duration since midnight, such as 6h
    #[arg(
        long,
        value_name = "DURATION",
        value_parser = parse_duration,
        required_unless_present = "cron",
        conflicts_with = "cron"
    )]
    every: Option<Duration>,
    /// Make a backup at the times of this cron expression
    #[arg(long, value_name = "EXPRESSION")]
    cron: Option<String>,
    /// Keep the latest N backups
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    keep_last: u32,
    /// Keep the last backup of each of the latest N days
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    keep_daily: u32,
    /// Keep the last backup of each of the latest N weeks
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    keep_weekly: u32,
    /// Keep the last backup of each of the latest N months
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    keep_monthly: u32,
    /// Also keep the log, so that any moment of this time can be restored, such as 3d
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    keep_log: Option<Duration>,
    /// Do not test whether each member can use the storage
    #[arg(long)]
    no_test: bool,
}

impl SetArgs {
    fn settings(&self) -> ScheduleSettings {
        ScheduleSettings {
            url: self.url.clone(),
            timing: match (&self.cron, self.every) {
                (Some(cron), _) => Timing::Cron(cron.clone()),
                (None, every) => Timing::Every(every.unwrap_or_default()),
            },
            keep: Retention {
                last: self.keep_last,
                daily: self.keep_daily,
                weekly: self.keep_weekly,
                monthly: self.keep_monthly,
            },
        }
    }
}

pub(crate) async fn run(command: &Command, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    match command {
        Command::Schedule(command @ ScheduleCommand::Delete { missing, .. }) => {
            missing.apply(schedule(command, invocation).await, output)
        }
        Command::Schedule(command) => schedule(command, invocation).await,
        Command::Run(NameArg { name }) => make(name, invocation).await,
        Command::Ls(NameArg { name }) => list(name, invocation).await,
        Command::AcceptLoss(NameArg { name }) => accept_loss(name, invocation).await,
        Command::Verify { name, file: wanted } => {
            let verified = ask(invocation, Role::Follower, async |client, route| {
                let request = VerifyBackupRequest {
                    schedule: name.clone(),
                    file: wanted.clone(),
                };
                client.verify_backup_from(route, request, MAX_TIMEOUT).await
            })
            .await?;
            let record = file(&verified.file)
                .field("records", Value::Count(verified.records))
                .field("checksum", format!("{:08x}", verified.checksum));
            let (name, bytes) = (&verified.file.name, size(verified.file.bytes));
            output.done_as(&record, format!("{} is valid  {bytes}", escape(name)))
        }
    }
}

/// Asks a member what the storage of a schedule lacks.
async fn check_storage(
    client: &Client,
    route: Route,
    name: &str,
    accept_loss: bool,
) -> Result<StorageCheck, Error> {
    let request = CheckStorage {
        schedule: name.to_owned(),
        accept_loss,
    };
    client
        .check_storage_from(route, request, STORAGE_TIMEOUT)
        .await
}

/// Makes the cluster forget what the storage of a schedule has lost, and prints that.
async fn accept_loss(name: &str, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let accept = async |client: &Client, route| check_storage(client, route, name, true).await;

    // `raftctl health` shows the storage as the leader sees it.
    let check = ask(invocation, Role::Leader, accept).await?;

    output.table(
        check
            .losses
            .iter()
            .map(|lost| Record::new().field("lost", lost)),
    )?;
    if let Some(last) = check.missing_last {
        output.warn(hint![
            format!("the last backup is gone, too: {last}; "),
            command(format!("backup run {name}")),
            " makes a new one"
        ]);
    } else if check.losses.is_empty() && output.format() == Format::Table {
        output.note(format!("the storage of {name} lacks nothing"));
    }
    Ok(())
}

/// Lists the backups of a schedule, and how far its log reaches.
async fn list(name: &str, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let (files, periods, check) = ask(invocation, Role::Follower, async |client, route| {
        let files = client.list_backups_from(route.clone(), name, STORAGE_TIMEOUT);
        let periods = client.list_periods_from(route.clone(), name, STORAGE_TIMEOUT);
        let check = check_storage(client, route, name, false);
        let (files, periods, check) = tokio::join!(files, periods, check);
        Ok((files?, periods, check))
    })
    .await?;

    // The list is of use even if the check has failed.
    let check = check.unwrap_or_default();
    let last = check.missing_last.map(|file| format!("the backup {file}"));
    let gap = check
        .gap_after
        .map(|revision| format!("a part of the log after revision {revision}"));
    for lost in last.iter().chain(&gap).chain(&check.losses) {
        output.warn(format!("the storage lacks {lost}"));
    }

    let periods = periods.unwrap_or_else(|error| {
        output.warn(format!("the log was not listed: {error}"));
        Vec::new()
    });
    // The names of the files show neither a foreign log nor a failing upload.
    let logs = tokio::time::timeout(LEADER_TIMEOUT, invocation.client().kept_logs()).await;
    let logs = logs.ok().and_then(Result::ok).unwrap_or_default();
    let log = log_of(&logs, name);
    if let Some(problem) = log.and_then(|log| log.problem.as_ref()) {
        output.warn(Hint::of_member(problem));
    }
    if files.is_empty() && log.is_some() && output.format() == Format::Table {
        output.note(hint![
            format!("{name} has no backup yet; "),
            command("backup schedule ls"),
            " shows its progress"
        ]);
    }
    if periods.is_empty() {
        return output.table(files.iter().map(file));
    }
    output.table(files.iter().map(|backup| {
        let period = period_of(&periods, backup);
        file(backup)
            .field("reach", period.map(|it| date_in_seconds(it.to_date)))
            .field("reach_revision", period.map(|it| Value::Id(it.to_revision)))
            .rank(1)
    }))?;
    if output.format() == Format::Table {
        output.flush()?;
        for it in &periods {
            let (from, to) = (date_in_seconds(it.from_date), date_in_seconds(it.to_date));
            let span = match from == to {
                true => format!("revision from {} to {}", it.from_revision, it.to_revision),
                false => format!("moment from {from} to {to}"),
            };
            let bytes = size(it.log_bytes);
            output.note(format!("any {span} can be restored, with {bytes} of log"));
        }
    }
    Ok(())
}

/// Asks the members about a storage one after the other, until one replies. Those that cannot use a storage come last.
///
/// `preferred` says whether the leader or the followers come first.
async fn ask<T>(
    invocation: &Invocation,
    preferred: Role,
    question: impl AsyncFn(&Client, Route) -> Result<T, Error>,
) -> Result<T, Failure> {
    let cluster = invocation.survey().await?;
    let mut members = Vec::from_iter(cluster.membership());

    members.sort_by_cached_key(|seen| {
        let mut problems = seen.problems().into_iter();
        let lacks_storage =
            problems.any(|problem| problem.code == ProblemCode::BackupStorageUnusable);
        (
            seen.answer.is_err(),
            lacks_storage,
            seen.health != Health::Ok,
            seen.leads() != (preferred == Role::Leader),
        )
    });

    let output = &invocation.output;
    let client = invocation.client();
    let mut members = members.into_iter().peekable();
    while let Some(seen) = members.next() {
        let name = label(&seen.member);
        match question(&client, cluster.route_to(&seen.member)).await {
            Err(error @ (Error::Unreachable { .. } | Error::ShuttingDown))
                if members.peek().is_some() =>
            {
                output.note(format!("{name} failed: {error}; trying another member"));
            }
            answer => return Ok(answer?),
        }
    }
    let reason = "no member responds".to_owned();
    Err(Error::Unreachable { reason }.into())
}

async fn change(client: &Client, name: &str, change: ScheduleChange) -> Result<Schedule, Failure> {
    let name = name.to_owned();
    Ok(*client.write(ChangeSchedule { name, change }).await?)
}

/// Lists the schedules after a change. An error says what was `done`.
async fn list_after(client: &Client, done: &str) -> Result<Vec<ScheduleInfo>, Failure> {
    let schedules = client.read(ListSchedules, Consistency::default()).await;
    schedules.map_err(|error| {
        Failure::from(error).after(done, hint!["see ", command("backup schedule ls")])
    })
}

async fn schedule(request: &ScheduleCommand, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let client = invocation.connect().await?;

    // `ls` prints its table and returns. Each other subcommand yields the schedule's name, and a verb for what it did.
    let (name, done) = match request {
        ScheduleCommand::Ls => {
            let schedules = client.read(ListSchedules, Consistency::default()).await?;
            if schedules.is_empty() && output.format() == Format::Table {
                output.note(hint![
                    "there is no backup schedule; ",
                    command("backup schedule set NAME URL --every 1d"),
                    " creates one, and ",
                    command("snapshot save FILE"),
                    " saves a backup now"
                ]);
            }

            // Survey the cluster only while a backup runs, to name the member that makes it.
            let is_running = |it: &ScheduleInfo| it.schedule.running.is_some();
            let cluster = match schedules.iter().any(is_running) {
                true => Some(invocation.survey().await?),
                false => None,
            };
            let logs = client.kept_logs().await?;
            let describe = |info| describe(info, &logs, cluster.as_ref());
            return output.table(schedules.iter().map(describe));
        }
        ScheduleCommand::Set(args) => {
            if !args.no_test {
                test(&args.url, invocation).await?;
            }
            set(&client, args, invocation).await?;
            (&args.name, "set")
        }
        ScheduleCommand::Pause(NameArg { name }) => {
            change(&client, name, ScheduleChange::Pause).await?;
            (name, "paused")
        }
        ScheduleCommand::Resume(NameArg { name }) => {
            change(&client, name, ScheduleChange::Resume).await?;
            (name, "resumed")
        }
        ScheduleCommand::Delete { schedule, .. } => {
            change(&client, &schedule.name, ScheduleChange::Delete).await?;
            (&schedule.name, "deleted")
        }
    };

    // Read the schedule back for the confirmation.
    let schedules = list_after(&client, &format!("the schedule {name} was {done}")).await?;
    // The change is done, so the command must not fail for lack of a detail. Ignore an error about the logs.
    let logs = client.kept_logs().await.unwrap_or_default();
    let info = schedules.iter().find(|info| info.schedule.name == *name);
    let record = match info {
        Some(info) => describe(info, &logs, None),
        None => Record::new().field("name", name),
    };

    // End the confirmation with the time of the next backup, or with a reminder that the schedule is paused.
    let next = info.and_then(|info| info.next);
    let is_paused = info.is_some_and(|info| info.schedule.paused);
    let is_requested = info.is_some_and(|info| info.schedule.requested.is_some());
    let next = match next {
        Some(_) if is_requested && log_of(&logs, name).is_some() => "  next backup now".to_owned(),
        Some(next) => format!("  next backup {}", date_in_seconds(next)),
        None if is_paused && matches!(request, ScheduleCommand::Set(_)) => "  paused".to_owned(),
        None => String::new(),
    };
    output.done_as(&record, format!("{done} {}{next}", escape(name)))
}

/// Sets a schedule, and warns of what follows from a change of `--keep-log`.
async fn set(client: &Client, args: &SetArgs, invocation: &Invocation) -> Result<(), Failure> {
    let (output, name) = (&invocation.output, &args.name);
    let had_log = log_of(&client.kept_logs().await?, name).is_some();
    let Some(keep_log) = args.keep_log else {
        change(client, name, ScheduleChange::Set(args.settings())).await?;
        if had_log {
            output.warn(format!(
                "{name} no longer keeps the log; to continue it, set the schedule again with --keep-log"
            ));
        }
        return Ok(());
    };
    client
        .set_continuous_schedule(name, args.settings(), keep_log)
        .await?;
    if had_log {
        return Ok(());
    }
    output.note("these backups and their log keep deleted values, including secrets");
    // The user may lack the right to see them.
    let caches = client.describe_caches(Consistency::default()).await;
    if let Some((cache, _)) = caches.unwrap_or_default().pop_first() {
        output.note(format!(
            "the log also has every write to a cache such as {cache}; 1,000 small writes per second take about 29 GB a day"
        ));
    }
    Ok(())
}

/// Makes each member write and read a file.
async fn test(url: &str, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    output.verbose("each member tests the storage");
    let test =
        async |client: &Client, route| client.test_storage_from(route, url, STORAGE_TIMEOUT).await;
    // Members usually fail for the same reason.
    let mut failures: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (name, tested) in invocation.ask(&[], test).await? {
        match tested {
            Ok(()) => {}
            Err(Error::StorageFailed { reason }) => failures.entry(reason).or_default().push(name),
            Err(error) => output::warning(&format!("{name} did not test the storage: {error}")),
        }
    }
    if failures.is_empty() {
        return Ok(());
    }
    let failures = failures.into_iter();
    let failures = failures.map(|(reason, names)| format!("{}: {reason}", names.join(", ")));
    let message = format!(
        "members cannot use {url}, and nothing was changed. {}",
        failures.collect::<Vec<_>>().join("; ")
    );
    let hint = storage_hint(url);
    Err(Failure::new(Exit::ERROR, "storage_failed", message).with_hint(hint))
}

/// Says what members need to use a URL.
fn storage_hint(url: &str) -> String {
    let variable = match url.split_once("://").map(|(scheme, _)| scheme) {
        Some("s3") => "AWS_ACCESS_KEY_ID",
        Some("gs") => "GOOGLE_SERVICE_ACCOUNT",
        Some("az") => "AZURE_STORAGE_ACCOUNT_NAME",
        Some("file") => return "each member needs --backup-dir DIR among its settings: a folder that all members share and can write. The URL must be below it".to_owned(),
        _ => return "use s3://BUCKET/PATH, gs://BUCKET/PATH, az://CONTAINER/PATH or file:///PATH".to_owned(),
    };
    format!("members read credentials from their environment, such as {variable}, when they start")
}

/// The attempts of the members at a requested backup.
///
/// Only the first attempt of each member extends the wait. Members try again at each scheduled time, so a frequent
/// schedule that keeps failing is never idle.
struct Attempts {
    /// The time of the request.
    due: u64,
    /// The failures before the request. Their dates do not tell them apart, if a clock was wrong.
    earlier: Vec<FailedBackup>,
    /// The members that have failed since the request.
    failed: BTreeSet<NodeId>,
}

impl Attempts {
    /// Records a failure. Returns whether it is the first one of its member since the request.
    fn add_failure(&mut self, failure: &FailedBackup) -> bool {
        let is_new = failure.due >= self.due && !self.earlier.contains(failure);
        is_new && self.failed.insert(failure.member)
    }

    fn has_failed(&self, member: NodeId) -> bool {
        self.failed.contains(&member)
    }
}

/// Requests a backup, and waits for it.
async fn make(name: &str, invocation: &Invocation) -> Result<(), Failure> {
    let output = &invocation.output;
    let client = invocation.connect().await?;

    // `due` is the time of the request. Only results that were due then or later belong to it.
    let before = change(&client, name, ScheduleChange::Run).await?;
    let due = before.requested.unwrap_or_default();
    let bar = output.progress(None, "{spinner} {binary_bytes} sent  {elapsed}");

    let mut attempts = Attempts {
        due,
        earlier: before.failures,
        failed: BTreeSet::new(),
    };
    // `idle` is the time of the last sign of a first attempt.
    let mut idle = Instant::now();
    let gone = || {
        let name = name.to_owned();
        Failure::from(Error::from(Rejection::ScheduleNotFound { name }))
    };

    // Poll the schedule until it has the new backup, or no member has worked on it for too long.
    let last = loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let schedules = list_after(&client, &format!("the backup {name} was requested")).await?;
        let mut schedules = schedules.into_iter().map(|info| info.schedule);
        let schedule = schedules.find(|it| it.name == name).ok_or_else(gone)?;

        if schedule.last != before.last
            && let Some(last) = schedule.last.filter(|last| last.due >= due)
        {
            break last;
        }

        for failure in &schedule.failures {
            if attempts.add_failure(failure) {
                output.note(Hint::of_member(&failure.reason));
                idle = Instant::now();
            }
        }
        if let Some(running) = schedule.running {
            bar.set_position(running.bytes);
            if !attempts.has_failed(running.member) {
                idle = Instant::now();
            }
        }

        if idle.elapsed() > IDLE_TIMEOUT {
            let (message, hint) = why_not_made(name, schedule.requested);
            return Err(Failure::new(Exit::ERROR, "storage_failed", message).with_hint(hint));
        }
    };
    bar.finish_and_clear();

    if let Some(warning) = &last.warning {
        output::warning(&format!("old backups were not deleted: {warning}"));
    }
    let (name, member) = (escape(&last.file.name), escape(&last.file.member));
    let bytes = size(last.file.bytes);
    output.done_as(&file(&last.file), format!("{member} saved {name}  {bytes}"))
}

/// Explains why no member works on a backup, and what happens next. `requested` is the schedule's current
/// [`Schedule::requested`].
fn why_not_made(name: &str, requested: Option<u64>) -> (String, Hint) {
    // Setting a schedule can drop its request, and then no member tries again.
    if requested.is_none() {
        let message = format!("a change of the schedule {name} has cancelled the backup");
        let hint = hint![command(format!("backup run {name}")), " requests it again"];
        return (message, hint);
    }

    let message = format!("no member could make the backup {name}");
    let hint = hint![
        "the members try again within 15 minutes; ",
        command("backup schedule ls"),
        " shows the result"
    ];
    (message, hint)
}

fn file(file: &BackupFile) -> Record {
    Record::new()
        .field("file", &file.name)
        .tone(Tone::Accent)
        .field("date", date_in_seconds(file.date))
        .field("revision", Value::Id(file.revision))
        .field("bytes", Value::Size(file.bytes))
        .title("size")
        .field("member", &file.member)
}

/// Describes a schedule. `cluster` names the member that makes a backup.
fn describe(info: &ScheduleInfo, logs: &[KeptLog], cluster: Option<&Survey>) -> Record {
    let schedule = &info.schedule;
    let last = schedule.last.as_ref();
    let log = log_of(logs, &schedule.name);
    let (state, tone) = state(info, log);
    let running = schedule.running.as_ref();
    let member = running.and_then(|running| cluster?.member(running.member));
    let member = member.map(|seen| label(&seen.member));
    let settings = &schedule.settings;
    let record = Record::new()
        .field("name", &schedule.name)
        .tone(Tone::Accent)
        .field("url", &settings.url)
        .field("when", timing(&settings.timing))
        .field("keep", retention(settings.keep, log))
        .rank(1)
        .field("state", state)
        .tone(tone)
        .field("last", last.map(|last| date_in_seconds(last.file.date)))
        .field("bytes", last.map(|last| Value::Size(last.file.bytes)))
        .title("size")
        .field("next", info.next.map(date_in_seconds))
        .rank(2)
        .field("message", message(schedule, log, member))
        .last()
        .json("file", last.map(|last| &last.file.name));
    match log {
        Some(log) => record.json("reach", log.restorable_until.map(date_in_seconds)),
        None => record,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_attempt_of_a_member_extends_the_wait() {
        let failure = |member, due| FailedBackup {
            member,
            due,
            at: due + 1,
            reason: "access denied".to_owned(),
        };
        let mut attempts = Attempts {
            due: 100,
            earlier: vec![failure(1, 900)],
            failed: BTreeSet::new(),
        };

        // Neither failure belongs to the request, although the first has a later date.
        assert!(!attempts.add_failure(&failure(1, 900)));
        assert!(!attempts.add_failure(&failure(1, 90)));
        assert!(!attempts.has_failed(1));

        assert!(attempts.add_failure(&failure(1, 100)));
        assert!(!attempts.add_failure(&failure(1, 110)));
        assert!(attempts.has_failed(1) && !attempts.has_failed(2));
        assert!(attempts.add_failure(&failure(2, 110)));
    }

    #[test]
    fn a_retry_is_promised_only_while_the_schedule_has_the_request() {
        let (_, hint) = why_not_made("daily", Some(100));
        assert!(hint.to_string().contains("the members try again"), "{hint}");

        let (message, hint) = why_not_made("daily", None);
        assert!(message.contains("cancelled"), "{message}");
        assert!(hint.to_string().contains("backup run daily"), "{hint}");
        assert!(!hint.to_string().contains("the members try"), "{hint}");
    }
}
