//! Repairs a damaged state while the member starts. A member that finds damage later stops in order, and starts again.
//!
//! The log and the vote stay. If the log has all entries, they rebuild the state. Otherwise the state of another
//! member [replaces it](raftnoded_raft::repair). A damaged [`log`] is repaired before the state.
//!
//! # Invariants
//!
//! - The damaged files stay in place until their replacement is on disk. So a member that cannot be repaired is as it
//!   was, and its next start tries the same files again.
//! - The member takes no part in consensus until the repair has ended.

mod log;

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use raftnoded_base::{
    engine::{Engine, Memory},
    process::{
        disk::Disk,
        failure::{DATA, Failure},
        memory,
        thresholds::reserve,
    },
};
use raftnoded_raft::{
    FreeSpace, MemorySpace, Repairing, Timeouts,
    log::LogStore,
    machine::{SnapshotData, files::SnapshotFiles},
    repair::{DAY, Fetch, Fetched, OwnLog, Repaired, Repairs, Unfetched, search},
};
use tokio::time::sleep;

use super::{Node, systemd};
use crate::{
    config::Store,
    data_dir::{damage::DamageFiles, identity::Membership, open},
    service::Stage,
};

/// The most repairs in a day. A disk that needs more must be replaced.
const MAX_REPAIRS: usize = 5;

/// How often the engine is asked for damage.
const WATCH_EVERY: Duration = Duration::from_millis(100);

/// How often the disk is checked while files are set aside.
const PAUSE: Duration = Duration::from_millis(500);

/// Waits until an engine has met damage.
pub(super) async fn damage_found(engine: Option<&dyn Engine>) {
    // Only an engine with files can find any.
    let Some(engine) = engine.filter(|it| it.may_block()) else {
        return std::future::pending().await;
    };
    while engine.damage().is_none() {
        sleep(WATCH_EVERY).await;
    }
}

/// Deletes the files that were set aside, after a day or when their space is needed.
pub(super) async fn discard_later(files: DamageFiles, space: Arc<FreeSpace>) {
    let began = Instant::now();
    if !files.aside().exists() {
        return;
    }
    while began.elapsed() < DAY && space.has_ample_disk() {
        sleep(PAUSE).await;
    }
    if let Ok(Err(error)) = common::task::blocking(move || files.discard()).await {
        tracing::warn!(%error, "cannot delete the damaged files of the last repair");
    }
}

impl Node {
    pub(super) fn damage_files(&self) -> DamageFiles {
        DamageFiles(self.directory.path().to_owned())
    }

    /// Opens the state, and repairs it first if it is damaged.
    pub(super) async fn open_state(
        &mut self,
        membership: &Membership,
        files: &SnapshotFiles,
        log: &LogStore,
    ) -> Result<Arc<dyn Engine>, Failure> {
        let (store, memory) = (self.identity.store, self.config.max_memory.0);
        let (marks, cluster_id) = (self.damage_files(), membership.cluster_id);
        loop {
            if let Some(damage) = marks.pending() {
                self.repair(&damage, membership, files, log).await?;
            }
            let (path, files, log) = (marks.0.clone(), files.clone(), log.clone());
            let open = move || open::state(&path, store, memory, cluster_id, &files, &log);
            match self.blocking(open).await {
                Err(failure) if failure.is_damage => marks.begin(&failure.to_string())?,
                opened => {
                    self.service.lifecycle().set_stage(Stage::Loading);
                    return opened;
                }
            }
        }
    }

    async fn repair(
        &mut self,
        damage: &str,
        membership: &Membership,
        files: &SnapshotFiles,
        log: &LogStore,
    ) -> Result<(), Failure> {
        let (marks, began) = (self.damage_files(), Instant::now());
        tracing::error!(damage, "repairing the state: check the disk");

        // Give up if the state was repaired too often. Remove the mark of the repair, so that the next start tries the
        // same files again.
        if Repairs::read(files).count(Repaired::State) >= MAX_REPAIRS {
            marks.end()?;
            let message = format!(
                "{damage}. The member has repaired its state {MAX_REPAIRS} times within a day, so its disk or \
                 memory is probably failing. Repair the machine, then delete {} and start again. Or",
                Repairs::path(files).display()
            );
            return Err(Failure::replace_member(message));
        }

        let store = self.identity.store;
        let (aside, disk) = (marks.clone(), Arc::clone(&self.disk));
        if log.is_complete() {
            // The log has all entries, so it rebuilds the state once the damaged files are gone. They are kept aside
            // only if the disk has room for a state as large as the log.
            let bytes = log.disk_bytes();
            self.blocking(move || aside.set_aside(store, has_ample_room(&disk, bytes)))
                .await?;
        } else {
            // The log lacks early entries, so fetch the state of another member. After a failure, the next start tries
            // the old files again. Only a lack of space leaves the repair pending.
            let fetched = self
                .fetch(damage, membership, files, OwnLog::Sound(log.clone()))
                .await;
            if fetched.as_ref().is_err_and(|it| !it.lacks_space()) {
                marks.end()?;
            }
            let fetched = fetched?.expect("only a damaged log can do without a state");

            // Take over the term of the sender before its state. With that state, this member must not acknowledge the
            // entries of an earlier leader.
            let applied = fetched.applied;
            let raised = log.raise_term(fetched.term, membership.node_id).await;
            raised.map_err(Failure::log)?;
            self.replace_state(fetched, files).await?;
            log.continue_after(applied).await.map_err(Failure::log)?;
        }

        // Count the repair against the daily limit, and end it.
        record(files, Repaired::State)?;
        marks.end()?;

        let (aside, elapsed_ms) = (marks.aside(), began.elapsed().as_millis() as u64);
        tracing::warn!(set_aside = %aside.display(), elapsed_ms, "state repaired");
        Ok(())
    }

    /// Gets the state or the lost entries from other members, or says what the operator can do. Returns `None` if
    /// their entries have made a damaged log whole, so that no state is needed.
    async fn fetch(
        &mut self,
        damage: &str,
        membership: &Membership,
        files: &SnapshotFiles,
        log: OwnLog,
    ) -> Result<Option<Fetched>, Failure> {
        // Prepare an empty engine for the incoming state. An earlier attempt may have left files there.
        let (keys, disk) = (self.keys.clone(), Arc::clone(&self.disk));
        let limit = self.config.max_memory.0;
        let space = || MemorySpace::new(Arc::new(Memory::new()), limit, memory::available());
        let (marks, store) = (self.damage_files(), self.identity.store);
        let open = move || {
            marks.discard_incoming()?;
            open::engine(&marks.incoming(), store, limit)
        };
        let fetch = Fetch {
            engine: self.blocking(open).await?,
            member: membership.member_id(self.identity.incarnation),
            keys: keys.as_deref(),
            log: &log,
            files,
            disk: &disk,
            memory: (self.identity.store == Store::Memory).then(space),
        };

        let others = membership.peers.len().saturating_sub(1);
        let survey = || self.find_nodes(membership, Timeouts::CALL);
        let part = match log {
            OwnLog::Sound(_) => "state",
            OwnLog::Damaged(_) => "log",
        };
        let report = |stage: &str| self.report(part, damage, stage);

        // Offer the entries of this log during the search, because other members may need them for a repair, too.
        self.peers.set_repairing(Some(Repairing {
            id: fetch.member,
            member_keys: membership.keys.clone(),
            log: log.clone(),
        }));

        // Ask the other members. `reasons` says why none has sent its state, and is `None` if there is no other member.
        let reasons = match search(&fetch, others, survey, report).await {
            Ok(fetched) => {
                self.peers.set_repairing(None);
                return Ok(fetched);
            }
            Err(Unfetched::MustStop(reason)) => return Err(self.stopped_by(reason)),
            Err(Unfetched::Alone) => None,
            Err(Unfetched::Refused(reasons)) => Some(reasons),
        };

        // Close the incoming engine before its files are deleted.
        drop(fetch);
        self.damage_files().discard_incoming()?;

        Err(unrepaired(
            part,
            damage,
            reasons.as_deref(),
            self.directory.path(),
        ))
    }

    /// Puts a fetched state in the place of the stored one.
    async fn replace_state(&self, fetched: Fetched, files: &SnapshotFiles) -> Result<(), Failure> {
        let (marks, store) = (self.damage_files(), self.identity.store);
        let (disk, files) = (Arc::clone(&self.disk), files.clone());
        self.blocking(move || match fetched.data {
            SnapshotData::Draft(mut draft) => {
                draft.commit()?;
                // This closes the new store.
                drop(draft);
                marks.set_aside(store, has_ample_room(&disk, 0))?;
                marks.adopt_incoming()
            }
            SnapshotData::File(file) => {
                marks.set_aside(store, has_ample_room(&disk, files.bytes()))?;
                let adopted = files.adopt(file, fetched.applied.index + 1);
                adopted.map_err(Failure::io("write", &files.path()))
            }
            SnapshotData::View(_) => unreachable!("a view is never received"),
        })
        .await
    }

    fn report(&self, part: &str, damage: &str, stage: &str) {
        let words = format!("repairs its {part}, because {damage}; {stage}");
        systemd::status(&words);
        self.service.lifecycle().set_stage(Stage::Repairing(words));
    }
}

fn record(files: &SnapshotFiles, subject: Repaired) -> Result<(), Failure> {
    Repairs::add(files, subject).map_err(Failure::io("write", &Repairs::path(files)))
}

/// Returns whether the damaged files can stay next to a new state of this size.
fn has_ample_room(disk: &Disk, bytes: u64) -> bool {
    disk.has_room(bytes.saturating_add(disk.threshold(reserve::LOW)))
}

/// Returns the failure of a member that has given up. It has `reasons`, unless there is no other member.
fn unrepaired(part: &str, damage: &str, reasons: Option<&str>, data_dir: &Path) -> Failure {
    let restore = "put back a copy of the file, or restore a backup into a new --data-dir with `raftnoded restore`";
    let failure = match reasons {
        None => {
            let message = format!(
                "{damage}. There is no other member to repair the {part} from. The files are unchanged: keep them, \
                 and {restore}"
            );
            Failure::new(DATA, message)
        }
        Some(reasons) => {
            let message = format!(
                "{damage}. The repair has failed, because no other member has sent its state ({reasons}). The \
                 files are unchanged. Start again when another member works, or"
            );
            let last_resort =
                format!("If all members are damaged, keep their files, and {restore}");
            Failure::replace_member(message).followed_by(last_resort)
        }
    };
    failure.followed_by(open::salvage_advice(data_dir))
}
