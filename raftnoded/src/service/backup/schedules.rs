//! Scheduled backups. Every member runs the same loop: it looks for a backup that is due, claims it,
//! uploads its own state, reads the file back and verifies it.
//!
//! - Followers go first, because the leader has the most work. The leader waits for [`LEADER_PAUSE`].
//! - A member that [cannot use](super::reach) the storage goes last. If it stalls there, it gives the backup up.
//! - A member that fails reports why, and another one takes over. It tries again after [`RETRY_AFTER`],
//!   or at the next scheduled time.
//! - A member that dies renews its claim no more, so another one takes over. See
//!   [`is_free`](state_machine::is_free).
//! - Old files are deleted only after a new one was verified.
//! - Each backup is a task of its own, so other schedules continue if a storage hangs.
//!
//! Results are stored in the schedule, so the leader reports the failures of all members.

use std::{
    collections::HashMap,
    panic::AssertUnwindSafe,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use common::{
    Error,
    json::millis,
    protocol::Outcome,
    types::{
        BackupFile, ChangeSchedule, Problem, ProblemCode, Role, RunningBackup, Schedule,
        ScheduleChange, ScheduleInfo,
    },
};
use futures::FutureExt;
use raftnoded_state::state_machine;
use tokio::sync::mpsc;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    cleanup::Cleanup,
    sharing::Sharing,
    state::{Pinned, hash_at, pin},
    stock::Records,
    storages::{Storages, Unreachable},
    verification::read_backup,
};
use crate::{
    backup::{self, Kind, StorageError},
    service::{
        context::{
            call::Call, internal, lifecycle::Lifecycle, node::LocalNode, replica::Replica,
            sender::Identity,
        },
        requests::write::Writes,
    },
};

/// How often a member looks for backups that are due.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// How often a member renews its claim.
const RENEW_EVERY: Duration = Duration::from_secs(5);

/// How long a leader leaves a backup to other members.
const LEADER_PAUSE: Duration = Duration::from_secs(5);

/// How long a member that cannot use the storage leaves it to the others, as a follower and as the leader. `raftctl backup
/// run` gives up after 12 seconds.
const DOUBT_PAUSE: Duration = Duration::from_secs(7);
const DOUBTFUL_LEADER_PAUSE: Duration = Duration::from_secs(9);

/// How long a member waits after it failed.
const RETRY_AFTER: Duration = Duration::from_secs(15 * 60);

/// The longest backup. The member keeps all data that is overwritten or deleted during a backup.
const MAX_TIME: Duration = Duration::from_secs(6 * 3600);

/// How long a storage may hang, unless a base waits for its first byte. The sync of a large file can block a folder for a
/// while.
const STALL_TIMEOUT: Duration = Duration::from_secs(3 * 60);

/// How long an upload that was stopped may take to remove its parts.
const ABORT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a member may need to apply its own claim.
const CATCH_UP: Duration = Duration::from_secs(60);

/// The timeout of a change of the schedule.
const TIMEOUT: Duration = Duration::from_secs(5);

/// How long failed requests to the storage are repeated for a backup.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3 * 60);

/// The number of chunks that wait for the upload.
const CHUNKS: usize = 4;

/// The maximum number of backups that a member makes at once. Schedules that failed get half of them.
const MAX_RUNNING: usize = 4;

/// A date that is further ahead comes from a wrong clock.
const MAX_SKEW: Duration = Duration::from_secs(60);

/// How long a backup waits for large deletes and undos.
const LARGE_CHANGE_TIMEOUT: Duration = Duration::from_secs(900);

/// Makes the scheduled backups.
pub(crate) struct Scheduler {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    replica: Arc<Replica>,
    writes: Arc<Writes>,
    storages: Arc<Storages>,
    unreachable: Arc<Unreachable>,
    sharing: Arc<Sharing>,
    cleanup: Arc<Cleanup>,
}

impl Scheduler {
    #[expect(
        clippy::too_many_arguments,
        reason = "a part gets each part that it uses"
    )]
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        lifecycle: &Arc<Lifecycle>,
        replica: &Arc<Replica>,
        writes: &Arc<Writes>,
        storages: &Arc<Storages>,
        unreachable: &Arc<Unreachable>,
        sharing: &Arc<Sharing>,
        cleanup: &Arc<Cleanup>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(node),
            lifecycle: Arc::clone(lifecycle),
            replica: Arc::clone(replica),
            writes: Arc::clone(writes),
            storages: Arc::clone(storages),
            unreachable: Arc::clone(unreachable),
            sharing: Arc::clone(sharing),
            cleanup: Arc::clone(cleanup),
        })
    }

    /// Makes the backups that are due. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut running: HashMap<String, AbortOnDropHandle<()>> = HashMap::new();
        loop {
            tokio::time::sleep(LOOK_EVERY).await;

            running.retain(|_, task| !task.is_finished());
            // If the state cannot be read, the member stops elsewhere.
            let mut schedules = state_machine::schedules(&*self.replica.engine).unwrap_or_default();
            // Schedules that keep failing take turns.
            schedules.sort_by_key(|it| it.failures.last().map(|failure| failure.at));
            for schedule in schedules {
                let limit = match schedule.failures.is_empty() {
                    true => MAX_RUNNING,
                    false => MAX_RUNNING / 2,
                };
                if running.len() < limit
                    && !running.contains_key(&schedule.name)
                    && let Some(due) = turn(
                        &self.replica,
                        &schedule,
                        self.unreachable.contains(&schedule.name),
                    )
                {
                    let (scheduler, name) = (Arc::clone(&self), schedule.name.clone());
                    // A second request may replace this one before the claim.
                    let log =
                        state_machine::kept_log(&*self.replica.engine, &name).unwrap_or_default();
                    let is_manual = schedule.requested == Some(due)
                        && log.is_none_or(|log| log.requested != due);
                    let backup = async move { scheduler.back_up(&name, due, is_manual).await };
                    let task = tokio::spawn(backup);
                    running.insert(schedule.name, AbortOnDropHandle::new(task));
                }
            }
        }
    }

    /// Claims a backup and makes it, unless another member was faster.
    async fn back_up(&self, name: &str, due: u64, is_manual: bool) {
        // Count the backup as a request, so that a member that stops waits until the upload is aborted.
        let Ok(_admitted) = self.lifecycle.begin_request() else {
            return;
        };

        let member = self.replica.consensus.node_id();
        let claim = ScheduleChange::Claim { member, due };
        let Ok(schedule) = self.change_schedule(name, claim).await else {
            return;
        };
        let Some(running) = schedule.running.clone() else {
            return;
        };
        tracing::info!(schedule = name, "backup started");

        let (sent, stop) = (AtomicU64::new(0), self.lifecycle.stopping().child_token());
        // `object_store` panics at some replies and credentials. Turn such a panic into a failed backup.
        let making = AssertUnwindSafe(self.make(&schedule, &running, is_manual, &sent, &stop));
        let panicked = |_| Err("an internal error occurred; see the log of the member".to_owned());
        let mut making =
            std::pin::pin!(making.catch_unwind().map(|it| it.unwrap_or_else(panicked)));

        // Make the backup while renewing the claim. If the renewal ends first, stop the backup, and give the upload
        // time to remove its parts. A schedule that keeps a log is urgent, because the log may be useless until it has
        // this base.
        let is_urgent =
            state_machine::kept_log(&*self.replica.engine, name).is_ok_and(|log| log.is_some());
        let made = tokio::select! {
            made = &mut making => made,
            reason = self.renew(name, running.claim, &sent, is_urgent) => {
                stop.cancel();
                let _ = tokio::time::timeout(ABORT_TIMEOUT, making).await;
                Err(reason)
            }
        };

        let claim = running.claim;
        let result = match made {
            Ok((file, warning)) => {
                tracing::info!(schedule = name, file = file.name, "backup verified");
                ScheduleChange::Finish {
                    claim,
                    file,
                    warning,
                }
            }
            Err(reason) => {
                tracing::warn!(schedule = name, reason, "backup failed");
                ScheduleChange::Fail { claim, reason }
            }
        };

        // Store the result, and retry, because there may be no leader now. If the result was stored and only the reply
        // was lost, the next attempt is rejected.
        while !self.lifecycle.stopping().is_cancelled() {
            match self.change_schedule(name, result.clone()).await {
                Ok(_) | Err(Error::Rejected(_)) => return,
                Err(_) => tokio::time::sleep(LOOK_EVERY).await,
            }
        }
    }

    /// Renews a claim until it is lost, or until the backup stalls or takes too long. Returns the reason.
    async fn renew(&self, name: &str, claim: u64, sent: &AtomicU64, is_urgent: bool) -> String {
        let began = Instant::now();
        let (mut bytes, mut last_sign_of_life) = (0, began);

        while began.elapsed() < MAX_TIME {
            tokio::time::sleep(RENEW_EVERY).await;

            // A backup has quiet phases, so only a separate test tells that the storage hangs.
            let before = std::mem::replace(&mut bytes, sent.load(Ordering::Relaxed));
            if bytes != before || !self.unreachable.hangs(name) {
                last_sign_of_life = Instant::now();
            } else if (is_urgent && bytes == 0) || last_sign_of_life.elapsed() > STALL_TIMEOUT {
                return "the storage does not respond".to_owned();
            }

            let progress = ScheduleChange::Progress { claim, bytes };
            if let Err(Error::Rejected(_)) = self.change_schedule(name, progress).await {
                return "the schedule was changed, or another member took over".to_owned();
            }
        }
        "it took more than 6 hours".to_owned()
    }

    /// Uploads the state, verifies the file, and deletes old ones. Returns the file, and why old ones
    /// could not be deleted.
    async fn make(
        &self,
        schedule: &Schedule,
        running: &RunningBackup,
        is_manual: bool,
        sent: &AtomicU64,
        stop: &CancellationToken,
    ) -> Result<(BackupFile, Option<String>), String> {
        // Wait until this member has applied its claim, so that the backup has all writes before the claim.
        let until = Instant::now() + CATCH_UP;
        if !self
            .replica
            .consensus
            .wait_for_applied(running.claim, until)
            .await
        {
            return Err("the member is too far behind the leader".to_owned());
        }

        let describe = |error: StorageError| error.to_string();
        let storage = self.storages.open_folder(schedule, RETRY_TIMEOUT);
        let storage = storage.await.map_err(describe)?;

        // Pin the state to upload, and check that the settings are still those of the claim.
        let Pinned {
            writer,
            revision,
            date,
            estimated_bytes,
            ..
        } = pin(&self.replica, Instant::now() + LARGE_CHANGE_TIMEOUT)
            .await
            .map_err(|error| error.to_string())?;
        let records =
            Records::read(&self.replica, &schedule.name).map_err(|error| error.to_string())?;
        if records.schedule.settings != schedule.settings {
            return Err("the schedule was changed".to_owned());
        }

        // The base of a kept log has the whole state. A plain backup omits past values.
        let (mut writer, kind) = match records.policy.keep_log {
            Some(_) => (writer, Kind::Base(hash_at(&self.replica, revision).await?)),
            None => (writer.for_backup(), Kind::Plain),
        };

        // `is_proven` says whether a local storage has the last backup, which proves that it is the right one.
        let is_proven = self.sharing.check_before_backup(&records, &storage).await?;

        // Remove unfinished files first, because they may take the space that this backup needs. A failure to do so
        // only becomes a warning.
        let cleaned = storage.remove_unfinished(revision).await;

        // Encode the state on another thread, and upload the chunks as they come.
        let name = backup::file_name(date, revision, &self.node.name, kind, is_manual);
        let (sender, chunks) = mpsc::channel(CHUNKS);
        let encoding = common::task::blocking(move || {
            while let Some(chunk) = writer.next_chunk()? {
                if sender.blocking_send(chunk).is_err() {
                    break;
                }
            }
            Ok::<_, state_machine::SnapshotError>(())
        });
        let uploading = storage.upload(&name, estimated_bytes, chunks, sent, stop);
        uploading.await.map_err(describe)?;

        // Read the file back, and check that it is the one that was uploaded.
        let checking = async {
            // Check the encoder first. If it has failed, the storage has a truncated file.
            let encoded = encoding.await.map_err(|error| error.to_string())?;
            encoded.map_err(|error| error.to_string())?;
            read_backup(&storage, &name)
                .await
                .map_err(|fault| fault.to_string())
        };
        let Some(verified) = stop.run_until_cancelled(checking).await else {
            return Err("the verification was stopped".to_owned());
        };
        let verified = match verified {
            // Equal states have equal streams, so this is the file that was sent.
            Ok((header, summary))
                if header.cluster_id == self.replica.cluster_id
                    && header
                        .applied
                        .is_some_and(|applied| applied.index == revision)
                    && summary.bytes == sent.load(Ordering::Relaxed) =>
            {
                Ok(summary)
            }
            Ok(_) => Err("the storage returned a different file than the upload".to_owned()),
            Err(error) => Err(error),
        };

        // Unless the storage is proven, check that other members can find the file, too.
        let accepting = async {
            let file = BackupFile {
                name: name.clone(),
                date,
                revision,
                member: self.node.name.clone(),
                bytes: verified?.bytes,
            };
            if !is_proven {
                self.sharing.require_shared(&records, &file).await?;
            }
            Ok(file)
        };

        // Delete old backups only if the new one is accepted. Otherwise delete the new one.
        match accepting.await {
            Ok(file) => {
                let deleting = self.cleanup.clean_up(&storage, &records, &file);
                let deleted = stop.run_until_cancelled(deleting).await.unwrap_or(Ok(()));
                Ok((file, deleted.and(cleaned.map_err(describe)).err()))
            }
            Err(reason) => {
                if let Err(error) = storage.delete(&name).await {
                    tracing::warn!(%error, name, "cannot delete a damaged backup");
                }
                Err(reason)
            }
        }
    }

    async fn change_schedule(&self, name: &str, change: ScheduleChange) -> Result<Schedule, Error> {
        let call = Call::new(Identity::Cluster, TIMEOUT);
        let name = name.to_owned();
        let command = ChangeSchedule { name, change }.into();
        let Outcome::Schedule(schedule) = self.writes.write(&call, &command).await? else {
            return Err(internal("the leader replied to another command"));
        };
        Ok(*schedule)
    }
}

/// Returns the time of a backup that this member should make now. `is_doubtful` says whether it has failed to use the
/// storage.
fn turn(replica: &Replica, schedule: &Schedule, is_doubtful: bool) -> Option<u64> {
    let (consensus, now) = (&replica.consensus, replica.consensus.date().millis());
    let id = consensus.node_id();
    let due = backup::due(schedule, now)?;
    let leads = consensus.view().role == Role::Leader;
    let pause = millis(match (is_doubtful, leads) {
        _ if consensus.members().len() == 1 => Duration::ZERO,
        (false, false) => Duration::ZERO,
        (false, true) => LEADER_PAUSE,
        (true, false) => DOUBT_PAUSE,
        (true, true) => DOUBTFUL_LEADER_PAUSE,
    });
    let clock = consensus.clock().saturating_sub(pause);
    let is_my_turn = consensus.date().is_known()
        && now >= earliest(schedule, id, due, pause, now)
        && state_machine::is_free(schedule, id, clock);
    is_my_turn.then_some(due)
}

/// Returns the date from which a member may try a backup. It waits for `pause` after the scheduled time and
/// after each failure, so that others can try first.
fn earliest(schedule: &Schedule, member: u64, due: u64, pause: u64, now: u64) -> u64 {
    let failures = schedule.failures.iter().map(|failure| {
        match failure.member == member && failure.due >= due {
            true => (failure.at, millis(RETRY_AFTER)),
            false => (failure.at, pause),
        }
    });
    let waits = failures.chain([(due, pause)]);
    let waits = waits.filter(|(since, _)| *since <= now.saturating_add(millis(MAX_SKEW)));
    let ends = waits.map(|(since, wait)| since.saturating_add(wait));
    ends.max().unwrap_or(0)
}

/// Returns the schedules of a cluster.
pub(crate) fn all(replica: &Replica) -> Vec<ScheduleInfo> {
    let now = replica.consensus.date().millis();
    // If the state cannot be read, the member stops elsewhere.
    let schedules = state_machine::schedules(&*replica.engine).unwrap_or_default();
    let described = schedules.into_iter().map(|it| backup::describe(it, now));
    described.collect()
}

/// Returns the problems with the backups of a cluster. A paused schedule only gets a notice.
pub(crate) fn problems(replica: &Replica) -> Vec<Problem> {
    let mut problems = Vec::new();
    for info in all(replica) {
        let schedule = info.schedule;
        let name = &schedule.name;

        if schedule.paused {
            let message = format!("the backup schedule {name} is paused");
            problems.push(Problem::new(ProblemCode::BackupPaused, message));
            continue;
        }

        if let Some(failure) = schedule.failures.last() {
            let mut members = replica.consensus.members().into_iter();
            let member = members.find(|member| member.id == failure.member);
            let member = member.map_or("a former member".to_owned(), |member| member.name);
            let message = format!("the backup {name} failed on {member}: {}", failure.reason);
            let remedy = format!("`raftctl backup run {name}` tries again");
            problems.push(Problem::new(ProblemCode::BackupFailed, message).with_remedy(remedy));
        }

        if let Some(warning) = schedule.last.as_ref().and_then(|it| it.warning.as_ref()) {
            let message = format!("old backups of {name} were not deleted: {warning}");
            problems.push(Problem::new(ProblemCode::BackupRetentionFailed, message));
        }

        if info.overdue {
            let last = schedule.last.as_ref();
            let last = last.map_or("there is none yet".to_owned(), |last| {
                format!(
                    "the last one is from {}",
                    common::json::time::date_in_seconds(last.file.date)
                )
            });
            let message = format!("the backup {name} is overdue: {last}");
            problems.push(Problem::new(ProblemCode::BackupOverdue, message));
        }
    }

    problems
}

#[cfg(test)]
mod tests {
    use common::types::{FailedBackup, Retention, ScheduleSettings, Timing};

    use super::*;

    #[test]
    fn a_member_waits_after_a_failure_but_not_for_a_wrong_date() {
        let failed_at = |at| Schedule {
            name: "nightly".to_owned(),
            settings: ScheduleSettings {
                url: String::new(),
                timing: Timing::Every(MAX_TIME),
                keep: Retention::default(),
            },
            paused: false,
            done_until: 0,
            requested: None,
            running: None,
            last: None,
            failures: vec![FailedBackup {
                member: 2,
                due: at - 10,
                at,
                reason: String::new(),
            }],
        };
        let (recent, retry) = (failed_at(110), 110 + millis(RETRY_AFTER));
        assert_eq!(earliest(&recent, 2, 100, 5, 120), retry);
        assert_eq!(earliest(&recent, 3, 100, 5, 120), 115);
        assert_eq!(earliest(&recent, 2, 200, 5, 220), 205);
        let future = 1 << 40;
        assert_eq!(earliest(&failed_at(future), 2, 100, 5, 120), 105);
        assert_eq!(earliest(&failed_at(future), 2, future - 10, 5, 120), 0);
    }
}
