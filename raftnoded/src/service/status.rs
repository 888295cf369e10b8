//! The status of a member.

use std::{sync::atomic::Ordering, time::Duration};

use common::{
    Error,
    types::{Disk, Grant, MemberStatus, Role},
};

use super::{Identity, Part, Service, access::Need, schedules};
use crate::{config::Fsync, formats::formats, keys::Keys};

/// How long a member may be without a leader before it causes an alarm. This is much longer than an
/// election.
pub(super) const CUT_OFF: Duration = Duration::from_secs(5);

impl Service {
    /// Returns the status for a client. Works in every state of the member.
    pub(crate) async fn show_status(&self, sender: Identity) -> Result<MemberStatus, Error> {
        self.permit(sender, Need::Grant(Grant::Monitor)).await?;
        Ok(self.status())
    }

    /// Returns the status for other parts of the member.
    pub fn status(&self) -> MemberStatus {
        let (about, config) = (&self.about, &self.about.config);
        let usage = self.usage.get();
        let mut status = MemberStatus {
            name: about.name.clone(),
            role: self.role(),
            store: about.store.to_string(),
            durable: config.fsync == Fsync::Always,
            client_address: about.client_address.clone(),
            peer_address: about.peer_address.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime: self.started.elapsed(),
            ready: self.ready.load(Ordering::Acquire) && !self.requests.is_closed(),
            disk: Some(Disk {
                total: about.disk.total(),
                free: about.disk.free(),
            }),
            formats: formats(),
            notices: usage.notices,
            ..MemberStatus::default()
        };
        if !status.durable {
            let alarm = "--fsync never: a power cut can lose acknowledged writes";
            status.alarms.push(alarm.to_owned());
        }
        if let Some(part) = self.part.get() {
            fill(&mut status, part);
            status.alarms.extend(cut_off(&status));
        }
        status.alarms.extend(self.keys().and_then(Keys::alarm));
        // One member is enough to report them.
        if let Some(part) = self.part.get().filter(|part| part.consensus.leads()) {
            let (alarms, notices) = schedules::reports(part);
            status.alarms.extend(alarms);
            status.alarms.extend(usage.alarms);
            status.notices.extend(notices);
        }
        status
    }
}

/// A log sync that takes longer than this never ends.
const STUCK: Duration = Duration::from_secs(30);

impl Service {
    /// Checks whether the process works. If not, a restart helps.
    ///
    /// # Errors
    /// The reason.
    pub fn check_live(&self) -> Result<(), String> {
        let waiting = match self.part.get() {
            Some(part) => part.consensus.log().waiting(),
            None => Duration::ZERO,
        };
        match waiting > STUCK {
            true => Err(format!(
                "the disk has not responded for {} s",
                waiting.as_secs()
            )),
            false => Ok(()),
        }
    }

    /// Checks whether this member can serve requests; with `stale`, whether it can serve stale
    /// reads.
    ///
    /// # Errors
    /// The reason.
    pub fn check_ready(&self, stale: bool) -> Result<(), String> {
        let status = self.status();
        let missing = |what: &str| Err(format!("{} {what}", status.name));
        if status.role == Role::Stopping {
            return missing("is stopping");
        }
        if !status.ready {
            return missing("has not read its data yet, or does not belong to a cluster yet");
        }
        if stale {
            return Ok(());
        }
        if status.since_leader.is_none_or(|since| since > CUT_OFF) {
            return missing("has not heard from a leader with a majority for 5 s");
        }
        // The commit index at the first check after the start.
        let start = *self.committed_at_start.get_or_init(|| status.commit);
        match status.applied < start {
            true => missing("is still applying writes that were made while it was down"),
            false => Ok(()),
        }
    }
}

fn cut_off(status: &MemberStatus) -> Option<String> {
    let since = status.since_leader.unwrap_or(status.uptime);
    if since < CUT_OFF || status.role == Role::Stopping {
        return None;
    }
    let seconds = since.as_secs();
    Some(if status.role == Role::Leader {
        format!("no majority has responded for {seconds} s")
    } else if status.since_leader.is_none() {
        format!("no contact with a leader since the start {seconds} s ago")
    } else {
        format!("no contact with a leader for {seconds} s")
    })
}

fn fill(status: &mut MemberStatus, part: &Part) {
    let view = part.consensus.view();
    status.cluster_id = format!("{:032x}", part.cluster_id);
    status.id = part.consensus.node_id();
    status.term = view.term;
    status.leader = view.leader;
    status.last_log = view.last_log;
    status.commit = view.committed;
    status.applied = view.applied;
    status.snapshot = view.snapshot;
    status.purged = view.purged;
    status.state_bytes = part.consensus.state_bytes();
    status.fsync_p99 = part.consensus.log().sync_p99();
    status.since_quorum = view.since_quorum;
    status.since_leader = part.consensus.since_leader();
    let room = part.consensus.disk_space();
    status.read_only = room.read_only();
    status.alarms.extend(room.alarms());
    status.alarms.extend(part.consensus.alarms());
    status.transfers = part.consensus.transfers();
    status.lags = part.consensus.lags();
    status.members = part.consensus.members();
    status.log_bytes = part.consensus.log().disk_bytes();
}
