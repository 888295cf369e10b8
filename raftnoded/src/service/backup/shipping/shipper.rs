//! Uploads the log of one schedule. It has one file in memory at a time.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use common::types::{BackupFile, Schedule};
use parking_lot::Mutex;

use super::{
    Job,
    progress::{Failure, Progress},
};
use crate::{
    backup::{
        Storage, is_base,
        log::{LogFile, LogWriter},
    },
    limits::BATCH_BYTES,
    service::{
        Replica, Service,
        backup::schedules::{SHORT_RETRY_TIMEOUT, hash_at},
    },
    state_machine::{self, FormatError, Proposal},
};

/// How often the shipper looks for new entries.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The time between two uploads, unless the entries fill a file. Cloud storage charges for each request.
const UPLOAD_EVERY: Duration = Duration::from_secs(10);

/// The size at which a file ends.
const FILE_BYTES: usize = 8 << 20;

/// The smallest size that causes an upload, however little log the member retains.
const MIN_FILE_BYTES: u64 = 256 << 10;

/// The pause after a failure.
const RETRY_AFTER: Duration = Duration::from_secs(3);

/// How often a folder and cloud storage are listed again, to find files that have vanished or are foreign.
const LIST_LOCAL_EVERY: Duration = Duration::from_secs(30);
const LIST_CLOUD_EVERY: Duration = Duration::from_secs(300);

/// The time between two requests for a base. A storage that is too slow for the log would get one after the other.
const REQUEST_EVERY: Duration = Duration::from_secs(15 * 60);

/// The end of the stored log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Tail {
    /// The first entry after the last gap.
    first: u64,
    /// The first entry that is missing.
    next: u64,
}

impl Tail {
    fn starting_at(index: u64) -> Self {
        Self {
            first: index,
            next: index,
        }
    }

    /// Finds the end of some files, which are sorted by their first entry. A truncated one counts as missing.
    fn of(files: &[LogFile], since: u64) -> Self {
        let mut tail = Self::starting_at(since);
        for file in files.iter().filter(|file| !file.is_truncated()) {
            if file.first > tail.next {
                tail.first = file.first;
            }
            tail.next = tail.next.max(file.last + 1);
        }
        tail
    }
}

/// A log file that is ready for its upload.
struct Encoded {
    file: LogFile,
    chunks: Vec<Bytes>,
    /// The clock of the cluster at its last command.
    clock: u64,
}

pub(super) struct Shipper {
    service: Arc<Service>,
    replica: Arc<Replica>,
    job: Job,
    progress: Arc<Mutex<Progress>>,
    /// The connection to cloud storage.
    cloud: Option<Storage>,
    /// The end of the stored log, and when it was listed. It is unknown after a failure.
    listed: Option<(Tail, Instant)>,
    /// The start of the last upload that left no entry behind.
    caught_up: Option<Instant>,
    /// When the last base was requested.
    requested: Option<Instant>,
}

impl Shipper {
    pub(super) fn new(
        service: &Arc<Service>,
        replica: &Arc<Replica>,
        job: Job,
        progress: Arc<Mutex<Progress>>,
    ) -> Self {
        Self {
            service: Arc::clone(service),
            replica: Arc::clone(replica),
            job,
            progress,
            cloud: None,
            listed: None,
            caught_up: None,
            requested: None,
        }
    }

    /// Uploads entries whenever they are due, until the schedule no longer keeps this log.
    pub(super) async fn run(mut self) {
        while let Some(schedule) = self.schedule() {
            let result = self.step(&schedule).await;
            let failure = result.as_ref().err().cloned();
            let before = std::mem::replace(&mut self.progress.lock().failure, failure);
            let schedule = &self.job.schedule;
            match (&result, before) {
                (Err(error), None) => tracing::warn!(schedule, %error, "cannot upload the log"),
                (Ok(_), Some(_)) => tracing::info!(schedule, "the upload of the log continues"),
                _ => {}
            }
            if result.is_err() {
                self.listed = None;
            }
            let pause = match result {
                Ok(pause) => pause,
                Err(Failure::Upload(_)) => RETRY_AFTER,
                Err(Failure::Foreign(_)) => LIST_LOCAL_EVERY,
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Uploads all entries that are applied now. The schedule may have been changed or deleted.
    pub(super) async fn finish(mut self, schedule: Schedule) -> Result<(), Failure> {
        let applied = self.replica.consensus.applied();
        let mut tail = self.list(&schedule).await?;
        while tail.next <= applied {
            tail = self.upload(&schedule, tail).await?;
        }
        Ok(())
    }

    /// Uploads a file, if one is due. Returns the pause before the next step.
    async fn step(&mut self, schedule: &Schedule) -> Result<Duration, Failure> {
        // Until the storage is listed, only the base is certain.
        if let Some(base) = self.last_base(schedule) {
            let mut progress = self.progress.lock();
            progress.restorable_until = progress.restorable_until.max(Some(base.date));
        }
        let (mut tail, listed) = match self.listed {
            Some(listed) => listed,
            None => (self.list(schedule).await?, Instant::now()),
        };
        let now = Instant::now();
        let is_idle = tail.next > self.replica.consensus.applied();
        let is_due = !is_idle && self.is_due(tail);
        if is_idle {
            self.progress.lock().stored_until = now;
        } else if is_due {
            tail = self.upload(schedule, tail).await?;
        }
        self.report(schedule, tail);
        if self.needs_base(schedule, tail) {
            let is_requested = self.service.request_base(&schedule.name).await;
            self.requested = is_requested.then(Instant::now);
        }
        let list_every = match is_local(schedule) {
            true => LIST_LOCAL_EVERY,
            false => LIST_CLOUD_EVERY,
        };
        // A listing must not delay an upload that is nearly due.
        let is_outdated = (is_idle || is_due) && listed.elapsed() >= list_every;
        self.listed = (!is_outdated).then_some((tail, listed));
        Ok(if is_due { Duration::ZERO } else { LOOK_EVERY })
    }

    /// Returns the schedule, unless it no longer keeps this log.
    fn schedule(&self) -> Option<Schedule> {
        let (state, name) = (&*self.replica.engine, &self.job.schedule);
        // If the state cannot be read, the member stops elsewhere.
        let schedule = state_machine::schedule(state, name).ok()?;
        let log = state_machine::kept_log(state, name).ok()??;
        (log.since == self.job.since).then_some(schedule)
    }

    /// Returns the last verified backup, if this log can be replayed on it.
    fn last_base<'a>(&self, schedule: &'a Schedule) -> Option<&'a BackupFile> {
        let file = &schedule.last.as_ref()?.file;
        let is_missing = self.service.missing_backups.contains(&schedule.name, file);
        (is_base(&file.name) && file.revision >= self.job.since && !is_missing).then_some(file)
    }

    fn is_due(&self, tail: Tail) -> bool {
        let consensus = &self.replica.consensus;
        // The entries must leave before they are purged.
        let full = (consensus.log_retain() / 2).clamp(MIN_FILE_BYTES, FILE_BYTES as u64);
        self.caught_up.is_none_or(|it| it.elapsed() >= UPLOAD_EVERY)
            || consensus.log().bytes_from(tail.next) >= full
            || tail.next <= self.replica.raft.eraser().awaited_upload()
    }

    async fn storage(&mut self, schedule: &Schedule) -> Result<Storage, Failure> {
        if let Some(storage) = &self.cloud {
            return Ok(storage.clone());
        }
        let (service, replica) = (Arc::clone(&self.service), Arc::clone(&self.replica));
        let wanted = schedule.clone();
        // A folder may hang. It is opened for each request, because a write would create one that has vanished.
        let open = move || service.storage(&replica, &wanted, SHORT_RETRY_TIMEOUT);
        let opened = tokio::task::spawn_blocking(open).await;
        let storage = opened.map_err(|error| error.to_string())??;
        self.cloud = (!is_local(schedule)).then(|| storage.clone());
        Ok(storage)
    }

    /// Finds the end of the stored log, and checks that it is this cluster's.
    async fn list(&mut self, schedule: &Schedule) -> Result<Tail, Failure> {
        let (storage, since) = (self.storage(schedule).await?, self.job.since);
        // The log before the last base may have many files, and matters only if none follows.
        let mut from = self.last_base(schedule).map_or(since, |it| it.revision);
        let mut files = storage.list_log(from).await?;
        if files.is_empty() && from > since {
            from = since;
            files = storage.list_log(from).await?;
        }
        if let Some(file) = files.iter().max_by_key(|file| file.last) {
            let consensus = &self.replica.consensus;
            let own = hash_at(&self.replica, file.last).await?;
            if file.last > consensus.log().last_index() || own.is_some_and(|it| it != file.hash) {
                // A later leader has entries that this member lacks.
                return Err(match consensus.read_barrier().await {
                    Ok(()) => Failure::Foreign(file.name()),
                    Err(_) => Failure::Upload("this member no longer leads".to_owned()),
                });
            }
        }
        Ok(Tail::of(&files, from))
    }

    /// Uploads one file, or skips entries that are gone. Returns the new end.
    async fn upload(&mut self, schedule: &Schedule, tail: Tail) -> Result<Tail, Failure> {
        let storage = self.storage(schedule).await?;
        let consensus = &self.replica.consensus;
        let (began, clock) = (Instant::now(), consensus.clock());
        let applied = consensus.applied();
        let mut tail = tail;
        let mut encoded = self.encode(tail.next, applied).await?;
        // Older entries than those of a base are useless after a gap.
        let after_base = self.last_base(schedule).map(|base| base.revision + 1);
        for start in after_base.into_iter().chain([applied]) {
            if encoded.is_none() && start > tail.next {
                tail = Tail::starting_at(start);
                encoded = self.encode(start, applied).await?;
            }
        }
        let Some(Encoded {
            file,
            chunks,
            clock: reached,
        }) = encoded
        else {
            // Even the last entry is purged.
            return Ok(Tail::starting_at(applied + 1));
        };
        storage.write_log(&file, chunks).await?;
        let mut behind = Duration::from_millis(clock.saturating_sub(reached));
        if file.last == applied {
            (self.caught_up, behind) = (Some(began), Duration::ZERO);
        }
        if let Some(stored_until) = began.checked_sub(behind) {
            self.progress.lock().stored_until = stored_until;
        }
        tail.next = file.last + 1;
        Ok(tail)
    }

    /// Encodes a file with the entries from `first` to at most `last`. Returns `None` if the log lacks `first`.
    async fn encode(&self, first: u64, last: u64) -> Result<Option<Encoded>, String> {
        let (consensus, describe) = (&self.replica.consensus, |it: FormatError| it.to_string());
        let previous = hash_at(&self.replica, first.saturating_sub(1)).await?;
        let mut writer = LogWriter::new(self.replica.cluster_id, previous).map_err(describe)?;
        let (mut next, mut last_command) = (first, None);
        while next <= last && writer.bytes() < FILE_BYTES {
            let entries = consensus.log().read_raw(next, last + 1, BATCH_BYTES).await;
            let entries = entries.map_err(|error| format!("cannot read the log: {error}"))?;
            if entries.is_empty() {
                break;
            }
            next += entries.len() as u64;
            let command = entries.iter().rev().find_map(|entry| entry.command());
            last_command = command.cloned().or(last_command);
            for entry in entries {
                writer.push(entry).map_err(describe)?;
            }
            // Recent entries come from memory, so nothing above has let other tasks run.
            tokio::task::yield_now().await;
        }
        // Elections and changes of the members have no time.
        let (clock, date) = match last_command.map(|it| Proposal::decode_sharing(&it)) {
            Some(Ok(proposal)) => (proposal.now, proposal.date),
            _ => (consensus.clock(), consensus.date().millis()),
        };
        let finished = writer.finish(date).map_err(describe)?;
        Ok(finished.map(|(file, chunks)| Encoded {
            file,
            chunks,
            clock,
        }))
    }

    /// Returns whether the stored log continues the last base, or will when it has caught up.
    fn continues_base(&self, schedule: &Schedule, tail: Tail) -> bool {
        let base = self.last_base(schedule);
        base.is_some_and(|base| tail.first <= base.revision + 1) && !self.awaits_new_base(schedule)
    }

    /// Returns whether a member has requested a base in place of the last one. It may have found damage that the names
    /// of the files do not show.
    fn awaits_new_base(&self, schedule: &Schedule) -> bool {
        let log = state_machine::kept_log(&*self.replica.engine, &schedule.name);
        let (Ok(Some(log)), Some(last)) = (log, &schedule.last) else {
            return false;
        };
        schedule.requested.is_some() && last.finished < log.requested
    }

    fn report(&self, schedule: &Schedule, tail: Tail) {
        let base = self.last_base(schedule);
        let is_continued = self.continues_base(schedule, tail);
        let has_gap = !is_continued && (base.is_some() || tail.first > self.job.since);
        let now = self.replica.consensus.date().millis();
        let mut progress = self.progress.lock();
        if has_gap && !progress.has_gap {
            let (schedule, before) = (&schedule.name, tail.first);
            tracing::warn!(schedule, before, "the stored log has a gap");
        }
        // A listing may find a gap in what was uploaded earlier, so only the base is certain then.
        progress.restorable_until = base.map(|base| base.date);
        // Before its first upload, a shipper does not know when the stored log ends.
        let is_known = self.caught_up.is_some() || tail.next > self.replica.consensus.applied();
        if is_continued && is_known {
            let lag = progress.stored_until.elapsed().as_millis() as u64;
            let reach = Some(now.saturating_sub(lag));
            progress.restorable_until = progress.restorable_until.max(reach);
        }
        (progress.next, progress.has_gap) = (tail.next, has_gap);
    }

    fn needs_base(&self, schedule: &Schedule, tail: Tail) -> bool {
        // After a failure, members try again soon only for a new request.
        let is_coming = schedule.running.is_some()
            || (schedule.requested.is_some() && schedule.failures.is_empty());
        !self.continues_base(schedule, tail)
            && !is_coming
            && self
                .requested
                .is_none_or(|it| it.elapsed() >= REQUEST_EVERY)
    }
}

fn is_local(schedule: &Schedule) -> bool {
    schedule.settings.url.starts_with("file:")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::log::MIN_BYTES;

    #[test]
    fn the_tail_starts_after_the_last_gap() {
        let tail = |ranges: &[(u64, u64)]| {
            let files = ranges.iter().map(|&(first, last)| LogFile {
                first,
                last,
                date: 0,
                hash: 0,
                bytes: if last == 99 { 0 } else { MIN_BYTES },
            });
            let Tail { first, next } = Tail::of(&Vec::from_iter(files), 10);
            (first, next)
        };
        assert_eq!(tail(&[]), (10, 10));
        assert_eq!(tail(&[(5, 30), (12, 19), (31, 40)]), (10, 41));
        assert_eq!(tail(&[(10, 19), (21, 29), (30, 39)]), (21, 40));
        assert_eq!(tail(&[(11, 19)]), (11, 20));
        // The file that ends at 99 is empty.
        assert_eq!(tail(&[(10, 19), (20, 99)]), (10, 20));
        assert_eq!(tail(&[(10, 99), (100, 109)]), (100, 110));
    }
}
