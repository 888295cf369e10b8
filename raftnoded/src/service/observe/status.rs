//! The status of a member.

use std::{sync::atomic::Ordering, time::Duration};

use common::{
    Error,
    transport::names,
    types::{Disk, Grant, MemberDetails, MemberStatus, Role},
};

use crate::{
    config::Fsync,
    data_dir::formats::formats,
    process::{connections::Places, disk::Level, tasks},
    raft::UpgradeStep,
    service::{Identity, Replica, Service, Unfit, access::Need, backup::schedules},
    state_machine::SUPPORTED_LEVEL,
    tls::ca::Warning,
};

/// How long a member may be without a leader before it causes an alarm. This is much longer than an
/// election.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(5);

/// A log sync that takes longer than this never ends.
const SYNC_TIMEOUT: Duration = Duration::from_secs(30);

impl Service {
    /// Returns the status for a client. Works in every state of the member.
    pub(crate) async fn show_status(&self, sender: Identity) -> Result<MemberStatus, Error> {
        self.permit(sender, Need::Grant(Grant::Monitor)).await?;
        Ok(self.status())
    }

    /// Returns the newer fields of the status.
    pub(crate) fn details(&self) -> MemberDetails {
        let mut details = MemberDetails::default();
        details.supported_level = SUPPORTED_LEVEL;
        details.required_level = self.node.required.get();
        details.max_memory_bytes = self.node.config.max_memory.0;
        let pools = self.budget.gauges();
        details.waiting_for_memory = pools.iter().map(|pool| pool.delayed as u64).sum();
        details.unreachable_voters = self.unreachable_voters();
        details.unfit = self.unfit().map(|it| it.to_string());
        details.allowance_ms = self.allowance().as_millis() as u64;
        details.redis_address = self.node.redis_address.clone();
        if let Some(replica) = self.replica.get() {
            let (consensus, scrub) = (&replica.consensus, replica.consensus.scrub_status());
            details.level = consensus.level();
            details.memory_bytes = replica.engine.memory_bytes();
            details.scrubbed = scrub.scrubbed;
            (details.scrub_stage, details.scrub_problem) = (scrub.stage, scrub.problem);
            (details.differing, details.disputing) = (consensus.differing(), consensus.disputing());
            details.dead_tokens.clone_from(&replica.dead_tokens);
        }
        details
    }

    pub(super) fn unreachable_voters(&self) -> Vec<(u64, String)> {
        self.replica
            .get()
            .map_or_else(Vec::new, |it| it.consensus.unreachable_voters())
    }

    /// Returns the next step of an upgrade, for clients that know no levels.
    pub(crate) fn upgrade_notice(&self) -> Option<String> {
        let step = self.replica.get()?.consensus.upgrade_step()?;
        let notice = "all members are upgraded: upgrade raftctl, then run `raftctl upgrade finish`";
        (step == UpgradeStep::Finish).then(|| notice.to_owned())
    }

    /// Adds a port whose limit of connections the status reports.
    pub(crate) fn add_port(&self, places: Places) {
        self.ports.lock().push(places);
    }

    fn connections_alarm(&self) -> Option<String> {
        let limit = self.node.bounds.max_connections;
        self.ports.lock().iter().any(Places::is_full).then(|| {
            format!(
                "refuses new connections, because it has {limit}: find their users with `raftctl clients`, or raise \
                 --max-connections and ulimit -n"
            )
        })
    }

    /// Returns the status for other parts of the member.
    pub fn status(&self) -> MemberStatus {
        let (node, config) = (&self.node, &self.node.config);
        let usage = self.usage.get();
        let mut status = MemberStatus {
            name: node.name.clone(),
            role: self.role(),
            store: node.store.to_string(),
            durable: config.fsync == Fsync::Always,
            client_address: node.client_address.clone(),
            peer_address: node.peer_address.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime: self.started.elapsed(),
            ready: self.ready.load(Ordering::Acquire) && !self.requests.is_closed(),
            disk: Some(Disk {
                total: node.disk.total(),
                free: node.disk.free(),
            }),
            formats: formats(),
            notices: usage.notices,
            ..MemberStatus::default()
        };
        if !status.durable {
            let alarm = "--fsync never: a power cut can lose acknowledged writes";
            status.alarms.push(alarm.to_owned());
        }
        if let Some(replica) = self.replica.get() {
            fill(&mut status, replica);
            status.alarms.extend(contact_alarm(&status));
            status.notices.extend(names_notice(&status));
        } else if let Some(alarm) = self.start_alarm() {
            status.alarms.push(alarm);
        } else if node.disk.level() == Level::Exhausted {
            let alarm = "the disk is full, and the start may wait for space: free some disk space";
            status.alarms.push(alarm.to_owned());
        }
        let given = self.certificate().map(|it| it.warnings());
        let authority = self.keys().map(|it| it.warnings());
        for warning in given.into_iter().chain(authority).flatten() {
            match warning {
                Warning::Alarm(alarm) => status.alarms.push(alarm),
                Warning::Notice(notice) => status.notices.push(notice),
            }
        }
        status.alarms.extend(tasks::alarm());
        status.alarms.extend(self.connections_alarm());
        // One member is enough to report them.
        if let Some(replica) = self.leading() {
            let (alarms, notices) = schedules::reports(replica);
            status.alarms.extend(alarms);
            status.alarms.extend(usage.alarms);
            status.notices.extend(notices);
        }
        status
    }

    /// Checks whether the process works. If not, a restart helps.
    ///
    /// # Errors
    /// The reason.
    pub fn check_live(&self) -> Result<(), String> {
        let waiting = self.replica.get().map(|it| it.consensus.log().waiting());
        if let Some(long) = waiting.filter(|waiting| *waiting > SYNC_TIMEOUT) {
            let seconds = long.as_secs();
            return Err(format!("the disk has not responded for {seconds} s"));
        }
        Ok(())
    }

    /// Checks whether this member can serve requests; with `stale`, whether it can serve stale
    /// reads.
    ///
    /// # Errors
    /// The reason.
    pub fn check_ready(&self, stale: bool) -> Result<(), String> {
        let name = &self.node.name;
        match self.judge() {
            Some(Unfit::Starting) if !self.ready.load(Ordering::Acquire) => Err(format!(
                "{name} has not read its data yet, or does not belong to a cluster yet"
            )),
            Some(unfit) if !stale || unfit == Unfit::Stopping => Err(format!("{name} {unfit}")),
            Some(_) | None => Ok(()),
        }
    }
}

fn names_notice(status: &MemberStatus) -> Option<String> {
    // Only the links to the other voters are checked regularly.
    let voters = status
        .members
        .iter()
        .filter(|member| member.voter && member.id != status.id);
    let mut addresses = voters.flat_map(|member| [&member.peer_address, &member.client_address]);
    let address = addresses.find(|address| names::is_unresolved(address))?;
    Some(format!(
        "cannot resolve {address}, and uses its last known address: repair the name server before you restart a member"
    ))
}

fn contact_alarm(status: &MemberStatus) -> Option<String> {
    let since = status.since_leader.unwrap_or(status.uptime);
    if since < CONTACT_TIMEOUT || status.role == Role::Stopping {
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

fn fill(status: &mut MemberStatus, replica: &Replica) {
    let view = replica.consensus.view();
    status.cluster_id = format!("{:032x}", replica.cluster_id);
    status.id = replica.consensus.node_id();
    status.term = view.term;
    status.leader = view.leader;
    status.last_log = view.last_log;
    status.commit = view.committed;
    status.applied = view.applied;
    status.snapshot = view.snapshot;
    status.purged = view.purged;
    status.state_bytes = replica.consensus.state_bytes();
    status.fsync_p99 = replica.consensus.log().sync_p99();
    status.since_quorum = view.since_quorum;
    status.since_leader = replica.consensus.since_leader();
    let space = replica.consensus.free_space();
    status.read_only = space.read_only();
    status.alarms.extend(space.alarms());
    status.alarms.extend(replica.consensus.file_alarm());
    status.alarms.extend(replica.consensus.alarms());
    status.alarms.extend(replica.consensus.upgrade_alarm());
    status.alarms.extend(replica.consensus.stranger_alarm());
    status.alarms.extend(replica.consensus.comparison_alarms());
    status.alarms.extend(replica.consensus.authority_alarm());
    let scrub = replica.consensus.scrub_status();
    match (scrub.problem, scrub.stage) {
        (Some(problem), _) => status.alarms.push(format!(
            "cannot remove erased values from its files: {problem}"
        )),
        (None, Some(stage)) => status.notices.push(format!(
            "{} removes erased values from its files: {stage}",
            status.name
        )),
        (None, None) => {}
    }
    status.transfers = replica.consensus.transfers();
    status.lags = replica.consensus.lags();
    status.members = replica.consensus.members();
    status.log_bytes = replica.consensus.log().disk_bytes();
}
