//! Removes erased values from the files of this member.
//!
//! The state says which revision is [clean](Erasure::clean), and a file says up to which one this member has erased. It
//! works whenever the two differ. So a member that was down or has crashed needs no further request, and one pass
//! serves all requests before it.
//!
//! 1. The log continues in a new file that is not a recycled one.
//! 2. A snapshot covers the entries in the older files. For the memory store, it replaces the old snapshot.
//! 3. Those entries are purged, and their files are deleted.
//! 4. The engine rewrites its files, and those that a repair has set aside are deleted.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use common::types::{Lag, ScrubStatus, TransferDirection};
use parking_lot::Mutex;
use raftnoded_base::engine::Rewritten;
use raftnoded_state::state_machine::{self, Erasure};
use tokio::time::sleep;

use crate::{
    core::{consensus::Consensus, replication::Replication},
    housekeeping::compaction::Compactor,
    membership::proposals::Proposals,
    types::{blocking::run_blocking, errors::ProposeError},
};

/// How often the state is checked for work, and how often a step that waits is checked.
const CHECK_EVERY: Duration = Duration::from_millis(250);
const POLL_EVERY: Duration = Duration::from_millis(20);

/// A leader waits this long before a sweep, so that the retries that are on their way still get their replies.
const SWEEP_GRACE: Duration = Duration::from_secs(2);

/// The pause after a pass, as a multiple of its work. So no user can keep the disk busy.
const PAUSE: u32 = 3;

/// The shortest pause after a failure.
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// A step that waits fails after this time. An unused listing or backup ends much earlier.
const PATIENCE: Duration = Duration::from_secs(300);

/// How long a pass waits for the upload of the log to a backup. After that, the backup has a gap.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout of a snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(1800);

/// The free space that a rewrite of a large store needs, because it works on a few tables at a time.
const REWRITE_BYTES: u64 = 2 << 30;

/// The directories with former files of this member.
#[derive(Clone)]
pub struct SetAside {
    pub by_repair: PathBuf,
    pub by_recoveries: Vec<PathBuf>,
}

/// The progress of this member.
#[derive(Default)]
struct Progress {
    erased: u64,
    stage: Option<String>,
    /// Why the last pass failed, until one succeeds.
    failure: Option<String>,
    /// Why this leader cannot sweep.
    sweep_failure: Option<String>,
    /// The time that the current pass has only waited.
    waited: Duration,
}

/// The state that erasing shares with the upload of the log.
#[derive(Default)]
struct Upload {
    /// The first entry that a backup lacks, if this member uploads any.
    next: Option<u64>,
    /// The last entry that a pass has wanted to purge.
    awaited: u64,
}

/// Rewrites the files that may have erased values.
pub struct Eraser {
    consensus: Arc<Consensus>,
    replication: Arc<Replication>,
    proposals: Arc<Proposals>,
    compactor: Arc<Compactor>,
    pass: Mutex<Progress>,
    upload: Mutex<Upload>,
}

impl Eraser {
    pub(crate) fn new(
        consensus: &Arc<Consensus>,
        replication: &Arc<Replication>,
        proposals: &Arc<Proposals>,
        compactor: &Arc<Compactor>,
    ) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            replication: Arc::clone(replication),
            proposals: Arc::clone(proposals),
            compactor: Arc::clone(compactor),
            pass: Mutex::default(),
            upload: Mutex::default(),
        })
    }

    /// Notes the first entry that this member has yet to upload to a backup. A pass waits briefly for it.
    pub fn set_next_upload(&self, next: Option<u64>) {
        self.upload.lock().next = next;
    }

    /// Returns the entry up to which the log should be uploaded at once, because a pass is about to purge it.
    pub fn awaited_upload(&self) -> u64 {
        self.upload.lock().awaited
    }

    /// Returns how far this member has erased values from its files, without its name.
    pub fn erase_status(&self) -> ScrubStatus {
        let erasure = Erasure::of(&**self.consensus.engine()).unwrap_or_default();
        let progress = self.pass.lock();
        let mut status = ScrubStatus::default();
        status.scrubbed = progress.erased;
        if erasure.requested > progress.erased {
            let waiting = if erasure.clean > progress.erased {
                "waiting to start"
            } else {
                "clearing kept replies and deleted keys"
            };
            status.stage = progress.stage.clone().or_else(|| Some(waiting.to_owned()));
            status.problem = progress
                .failure
                .as_ref()
                .or(progress.sweep_failure.as_ref())
                .cloned();
        }
        status
    }

    /// Proposes the steps of sweeps while this member leads.
    pub async fn sweep_regularly(self: Arc<Self>) {
        // If the state cannot be read, the member stops when it applies the next entry.
        let due = || {
            self.consensus
                .leads()
                .then(|| state_machine::due_sweep(&**self.consensus.engine()).ok()?)?
        };
        loop {
            sleep(CHECK_EVERY).await;
            let Some(step) = due() else { continue };
            sleep(SWEEP_GRACE).await;
            while due().as_ref() == Some(&step) {
                let result = self.proposals.propose_step(step.clone()).await;
                let has_failed = result.is_err();
                self.pass.lock().sweep_failure = result.err().map(|error| match error {
                    ProposeError::Rejected(error) => error.to_string(),
                    error => error.to_string(),
                });
                if has_failed {
                    sleep(CHECK_EVERY).await;
                }
            }
            self.pass.lock().sweep_failure = None;
        }
    }

    /// Erases whenever the state asks for it.
    pub async fn erase_regularly(self: Arc<Self>, set_aside: SetAside) {
        let mut erased = self.consensus.files().erased(self.consensus.id().cluster);
        self.pass.lock().erased = erased;

        loop {
            sleep(CHECK_EVERY).await;
            let revision = Erasure::of(&**self.consensus.engine()).map_or(0, |it| it.clean);
            if revision <= erased {
                continue;
            }

            let began = Instant::now();
            let result = self.renew_files(revision, &set_aside).await;
            // Only the work counts for the pause, and not the time that the pass has waited.
            let mut pause = began.elapsed().saturating_sub(self.pass.lock().waited) * PAUSE;

            match &result {
                Ok(()) => {
                    let elapsed_ms = began.elapsed().as_millis() as u64;
                    tracing::info!(revision, elapsed_ms, "erased values removed from the files");
                    erased = revision;
                }
                Err(_) if !self.consensus.is_running() => return,
                Err(error) => {
                    // Warn only about the first failure in a row.
                    if self.pass.lock().failure.is_none() {
                        tracing::warn!(revision, %error, "cannot remove erased values from the files");
                    }
                    pause = pause.max(RETRY_AFTER);
                }
            }

            *self.pass.lock() = Progress {
                erased,
                failure: result.err().map(|error| error.to_string()),
                ..Progress::default()
            };
            sleep(pause).await;
        }
    }

    async fn renew_files(&self, revision: u64, set_aside: &SetAside) -> io::Result<()> {
        // The pass needs room for a new file of the log, and for rewritten tables or a whole snapshot.
        let needed = self.consensus.log().segment_bytes()
            + if self.consensus.settings().compaction.incremental {
                self.consensus.state_bytes().min(REWRITE_BYTES)
            } else {
                self.consensus.engine().memory_bytes()
            };
        if !self.consensus.free_space().has(needed) {
            let size = needed.div_ceil(1 << 20);
            return Err(io::Error::other(format!(
                "its disk has no room for {size} MiB of new files; free some space"
            )));
        }

        // Check that the file of a snapshot can be created. A member stops if it cannot write a snapshot, and an
        // erasure would repeat that after each start.
        let files = self.consensus.files().clone();
        run_blocking(move || files.incoming().map(drop)).await??;

        self.replace_log().await?;
        self.rewrite_engine().await?;
        let damaged = set_aside.by_repair.clone();
        run_blocking(move || remove_durably(&damaged)).await??;

        // An older snapshot may be arriving in a temporary file, so wait for the end of the transfer.
        let since = Instant::now();
        while self
            .consensus
            .transfers()
            .iter()
            .any(|it| it.direction == TransferDirection::Receiving)
        {
            self.wait_for("a snapshot from the leader", since).await?;
        }

        // Only the operator may delete the files that a recovery has kept. Another pass would not help, so report the
        // directory and wait without a timeout.
        while let Some(copy) = set_aside.by_recoveries.iter().find(|it| it.exists()) {
            let failure = format!(
                "a recovery has kept its old files in {}; delete that directory",
                copy.display()
            );
            self.pass.lock().failure = Some(failure);
            self.pause(CHECK_EVERY).await;
        }

        let files = self.consensus.files().clone();
        let cluster = self.consensus.id().cluster;
        run_blocking(move || files.set_erased(cluster, revision)).await?
    }

    /// Replaces all files of the log, without reading them.
    pub(super) async fn renew_log(&self) -> io::Result<()> {
        let renewed = self.replace_log().await;
        self.pass.lock().stage = None;
        renewed
    }

    async fn replace_log(&self) -> io::Result<()> {
        // The engine shows a received snapshot before its installation is complete, so wait for the installation.
        let shown = state_machine::applied(&**self.consensus.engine()).map_err(io::Error::other)?;
        let since = Instant::now();
        while shown.is_some_and(|it| self.consensus.applied() < it.index) {
            self.wait_for("a snapshot from the leader", since).await?;
        }

        // Continue the log in a new file. The entries in the older files end at or before `last`.
        let log = self.consensus.log().clone();
        let segment = run_blocking(move || log.retire_files()).await??;
        let last = self.consensus.log().last_index();

        // Wait until those entries are applied. A new leader may drop the last ones, so check the end of the log each
        // time.
        let since = Instant::now();
        while self.consensus.applied() < last.min(self.consensus.log().last_index()) {
            self.wait_for("the leader", since).await?;
        }
        let last = last.min(self.consensus.applied());

        // Give the backup a short time to upload the entries before they are purged.
        self.upload.lock().awaited = last;
        let since = Instant::now();
        let is_uploaded = || self.upload.lock().next.is_none_or(|next| next > last);
        while !is_uploaded() && since.elapsed() < UPLOAD_TIMEOUT {
            self.wait_for("the upload of its log", since).await?;
        }

        self.set_stage("taking a snapshot".to_owned());
        self.compactor
            .compact(Instant::now() + SNAPSHOT_TIMEOUT)
            .await
            .map_err(|error| {
                io::Error::other(format!(
                    "it took no snapshot ({}); see its log",
                    error.code()
                ))
            })?;

        // Wait for the followers that keep up, and for those that continue after a snapshot. A follower that lacks a
        // purged entry would need a whole snapshot.
        let is_close =
            |lag: &Lag| lag.matched < Some(last) && self.consensus.timeouts().keeps_up(lag);
        let since = Instant::now();
        while self.replication.lags().iter().any(is_close)
            || self.consensus.peers().spare_needed(Some(last)) < Some(last)
        {
            self.wait_for("the followers", since).await?;
        }

        // Purge the entries, and wait until their files are deleted.
        while !self.consensus.log().release_retired(last, segment)? {
            self.consensus
                .purge_log(last)
                .await
                .map_err(io::Error::other)?;
            self.wait_for("the readers of its log", since).await?;
        }
        loop {
            let log = self.consensus.log().clone();
            if run_blocking(move || log.has_deleted(segment)).await?? {
                return Ok(());
            }
            self.wait_for("the deletion of its old log", since).await?;
        }
    }

    async fn rewrite_engine(&self) -> io::Result<()> {
        let mut next = self.consensus.engine().rewrite();
        let mut since = Instant::now();
        while let Some(mut rewrite) = next {
            let step;
            (step, next) = run_blocking(move || (rewrite.step(), Some(rewrite))).await?;
            match step.map_err(io::Error::other)? {
                Rewritten::Blocked => {
                    self.wait_for("an older listing, backup or snapshot transfer", since)
                        .await?
                }
                Rewritten::Percent(percent) => {
                    self.set_stage(format!("rewriting its store, {percent} %"));
                    since = Instant::now();
                }
                Rewritten::Replaced => {
                    // The last user of a store deletes its files.
                    run_blocking(move || drop(next)).await?;
                    next = self.consensus.engine().rewrite();
                }
                Rewritten::All => break,
            }
        }
        Ok(())
    }

    fn set_stage(&self, stage: String) {
        self.pass.lock().stage = Some(stage);
    }

    /// Pauses before the next check, or fails if the wait has taken too long.
    async fn wait_for(&self, what: &str, since: Instant) -> io::Result<()> {
        if since.elapsed() > PATIENCE {
            let minutes = PATIENCE.as_secs() / 60;
            return Err(io::Error::other(format!(
                "it has waited more than {minutes} minutes for {what}"
            )));
        }
        self.set_stage(format!("waiting for {what}"));
        self.pause(POLL_EVERY).await;
        Ok(())
    }

    async fn pause(&self, time: Duration) {
        let began = Instant::now();
        sleep(time).await;
        self.pass.lock().waited += began.elapsed();
    }
}

/// Removes a directory, if it exists.
fn remove_durably(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| fs::File::open(directory.with_file_name("."))?.sync_all()),
    }
}
