//! Runs a [`Shipper`] on the leader: it gathers the facts, and performs each action.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use common::{
    Error,
    protocol::{ShipLog, ShipTask, Shipped},
    types::{BackupFile, Member},
};
use parking_lot::Mutex;
use raftnoded_state::state_machine;

use super::{
    Job,
    courier::Courier,
    request_base,
    shipper::{Action, Event, Facts, Failure, Shipper},
    upload::{FILE_BYTES, Uploader},
};
use crate::{
    backup::{is_base, log::LogFile},
    service::{
        backup::{losses::Losses, state::hash_at},
        census::Census,
        context::replica::Replica,
        requests::write::Writes,
    },
};

/// The smallest size that causes an upload, however little log the member retains.
const MIN_FILE_BYTES: u64 = 256 << 10;

/// How long another member may take for a request. Further attempts begin much earlier.
const TIMEOUT: Duration = Duration::from_secs(300);

/// The parts that all tasks use.
#[derive(Clone)]
pub(super) struct TaskParts {
    pub(super) census: Arc<Census>,
    pub(super) writes: Arc<Writes>,
    pub(super) losses: Arc<Losses>,
    pub(super) uploader: Arc<Uploader>,
}

/// The upload of one log.
pub(super) struct Task {
    parts: TaskParts,
    replica: Arc<Replica>,
    job: Job,
    /// Listings and uploads take different times, and may need different rights.
    listings: Courier,
    uploads: Courier,
}

impl Task {
    pub(super) fn new(parts: &TaskParts, replica: &Arc<Replica>, job: Job) -> Self {
        let own = replica.consensus.node_id();
        Self {
            parts: parts.clone(),
            replica: Arc::clone(replica),
            job,
            listings: Courier::new(own),
            uploads: Courier::new(own),
        }
    }

    /// Uploads entries whenever they are due. Others can read the state of the shipper in `shared`. Never returns.
    pub(super) async fn run(mut self, shared: Arc<Mutex<Shipper>>) {
        let mut event = Event::Waited;
        loop {
            let before = shared.lock().clone();
            let (shipper, action) = before.clone().next(event, &self.facts(&before));
            self.log_change(&before, &shipper);
            shared.lock().clone_from(&shipper);

            event = self.perform(action, &shipper).await;
        }
    }

    /// Uploads all entries that are applied now. The schedule may have been changed or deleted.
    pub(super) async fn finish(mut self) -> Result<(), Failure> {
        let mut shipper = self.job.new_shipper();
        let at_end = Facts {
            is_urgent: true,
            // A log that ends needs no further base.
            is_backup_coming: true,
            ..self.facts(&shipper)
        };

        let mut event = Event::Waited;
        loop {
            let facts = Facts {
                now: Instant::now(),
                ..at_end.clone()
            };
            let action;
            (shipper, action) = shipper.next(event, &facts);
            if let Action::Wait(_) = action {
                return shipper.failure().cloned().map_or(Ok(()), Err);
            }
            event = self.perform(action, &shipper).await;
        }
    }

    fn facts(&self, shipper: &Shipper) -> Facts {
        let (consensus, state) = (&self.replica.consensus, &*self.replica.engine);

        // The entries must leave before they are purged.
        let full = (consensus.log_retain() / 2).clamp(MIN_FILE_BYTES, FILE_BYTES as u64);
        let unstored = shipper.first_unstored();
        let is_urgent = consensus.log().bytes_from(unstored) >= full
            || unstored <= self.replica.raft.eraser().awaited_upload();

        let mut facts = Facts {
            now: Instant::now(),
            applied: consensus.applied(),
            is_urgent,
            base: None,
            is_base_rejected: false,
            is_backup_coming: true,
            found_break_at: self.parts.losses.found_break_at(&self.job.schedule),
        };

        // A task whose log has ended is about to be stopped. If the state cannot be read, the member stops elsewhere.
        let schedule = state_machine::schedule(state, &self.job.schedule).ok();
        let Some(schedule) = schedule.filter(|it| it.settings.url == self.job.url) else {
            return facts;
        };
        let log = state_machine::kept_log(state, &schedule.name).unwrap_or_default();

        let last = schedule.last.as_ref();
        let starts_log =
            |file: &&BackupFile| is_base(&file.name) && file.revision >= self.job.since;
        facts.base = last.map(|last| &last.file).filter(starts_log).cloned();

        let is_requested = schedule.requested.is_some();
        let is_older_than_request = last
            .zip(log)
            .is_some_and(|(last, log)| last.finished < log.requested);
        facts.is_base_rejected = is_requested && is_older_than_request;
        // After a failure, members try again soon only for a new request.
        facts.is_backup_coming =
            schedule.running.is_some() || (is_requested && schedule.failures.is_empty());
        facts
    }

    async fn perform(&mut self, action: Action, shipper: &Shipper) -> Event {
        let result = match action {
            Action::Wait(pause) => {
                tokio::time::sleep(pause).await;
                Ok(Event::Waited)
            }
            Action::List => self.list(shipper.base()).await,
            Action::Upload { first, last } => self.upload(shipper.stored_base(), first, last).await,
            Action::RequestBase => {
                let is_requested = request_base(&self.parts.writes, &self.job.schedule).await;
                Ok(Event::Requested(is_requested))
            }
        };
        result.unwrap_or_else(Event::Failed)
    }

    async fn list(&mut self, base: Option<&BackupFile>) -> Result<Event, Failure> {
        let task = ShipTask::List {
            since: self.job.since,
        };
        let mut listed = self.send(base, task).await?;

        // If no member finds the base, it is gone. An older one may still be there, so the log continues.
        let lacks_base = listed == Shipped::NoBase;
        if lacks_base {
            listed = self.send(None, task).await?;
        }

        let Shipped::Listed { tail, newest } = listed else {
            return Err(unexpected());
        };
        if let Some(newest) = newest.and_then(|name| LogFile::parse(&name, 0)) {
            self.require_own(&newest).await?;
        }
        Ok(Event::Listed { tail, lacks_base })
    }

    /// Fails if the last entry of a stored file is not in the log of this cluster.
    async fn require_own(&self, file: &LogFile) -> Result<(), Failure> {
        let consensus = &self.replica.consensus;
        let own = hash_at(&self.replica, file.last).await;
        let differs = own
            .map_err(Failure::Upload)?
            .is_some_and(|own| own != file.hash);
        if file.last <= consensus.log().last_index() && !differs {
            return Ok(());
        }

        // A later leader has entries that this member lacks.
        Err(match consensus.read_barrier().await {
            Ok(()) => Failure::Foreign(file.name()),
            Err(_) => Failure::Upload("this member no longer leads".to_owned()),
        })
    }

    async fn upload(
        &mut self,
        base: Option<&BackupFile>,
        first: u64,
        wanted: u64,
    ) -> Result<Event, Failure> {
        let began = Instant::now();
        let task = ShipTask::Upload {
            first,
            last: wanted,
        };

        match self.send(base, task).await? {
            Shipped::Uploaded { last, age } => {
                let has_caught_up = last == wanted;
                self.uploads.has_backlog = !has_caught_up;

                let behind = if has_caught_up { Duration::ZERO } else { age };
                Ok(Event::Uploaded {
                    last,
                    has_caught_up,
                    complete_at: began.checked_sub(behind).unwrap_or(began),
                })
            }
            Shipped::Purged => Ok(Event::Purged),
            Shipped::NoBase => Ok(Event::BaseGone),
            Shipped::Listed { .. } => Err(unexpected()),
        }
    }

    /// Has a task done by any member that can.
    async fn send(
        &mut self,
        base: Option<&BackupFile>,
        task: ShipTask,
    ) -> Result<Shipped, Failure> {
        let request = ShipLog {
            cluster: self.replica.cluster_id,
            schedule: self.job.schedule.clone(),
            url: self.job.url.clone(),
            base: base.cloned(),
            task,
        };
        let courier = match task {
            ShipTask::List { .. } => &mut self.listings,
            ShipTask::Upload { .. } => &mut self.uploads,
        };

        let (parts, consensus) = (&self.parts, &self.replica.consensus);
        let members = consensus.members();
        let ids = Vec::from_iter(members.iter().map(|member| member.id));
        let attempt = |id| {
            let other = members
                .iter()
                .find(|it| it.id == id && id != consensus.node_id());
            ask(parts, other, request.clone())
        };
        courier
            .deliver(&ids, attempt)
            .await
            .map_err(Failure::Upload)
    }

    fn log_change(&self, before: &Shipper, after: &Shipper) {
        let schedule = &self.job.schedule;
        match (before.failure(), after.failure()) {
            (None, Some(error)) => tracing::warn!(schedule, %error, "cannot upload the log"),
            (Some(_), None) => tracing::info!(schedule, "the upload of the log continues"),
            _ => {}
        }
        if after.has_gap() && !before.has_gap() {
            tracing::warn!(schedule, "the stored log has a gap");
        }
    }
}

/// Sends a request to another member, or else runs it here.
async fn ask(
    parts: &TaskParts,
    other: Option<&Member>,
    request: ShipLog,
) -> Result<Shipped, String> {
    let reply = match other {
        None => parts.uploader.ship_log(request).await,
        Some(member) => {
            let (client, address) = (parts.census.client_for(member), &member.client_address);
            client
                .ship_log_from(address.as_str(), request, TIMEOUT)
                .await
        }
    };

    match reply {
        Err(Error::StorageFailed { reason }) => Err(reason),
        reply => reply.map_err(|error| error.to_string()),
    }
}

fn unexpected() -> Failure {
    Failure::Upload("a member has replied to another request".to_owned())
}
