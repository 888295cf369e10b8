//! Collects the problems of this member. Its status, its metrics and `raftctl health` all show this list.

use std::{sync::Arc, time::Duration};

use common::{
    transport::names,
    types::{MemberStatus, Problem, ProblemCode, Role, ScrubStatus},
};
use parking_lot::Mutex;
use raftnoded_base::process::{connections::Places, disk::Level, tasks};

use crate::service::{
    backup::{losses::Losses, schedules, shipping::Progress, storages::Unreachable},
    context::{lifecycle::Lifecycle, node::LocalNode, settings::Settings},
    jobs::{quota::LatestUsage, takeovers},
};

/// How long a member may be without a leader before that is a problem. This is much longer than an election.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks all parts for their problems.
pub(crate) struct Problems {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    settings: Arc<Settings>,
    usage: Arc<LatestUsage>,
    unreachable: Arc<Unreachable>,
    losses: Arc<Losses>,
    uploads: Arc<Progress>,
    /// The ports for clients.
    ports: Mutex<Vec<Places>>,
}

impl Problems {
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        lifecycle: &Arc<Lifecycle>,
        settings: &Arc<Settings>,
        usage: &Arc<LatestUsage>,
        unreachable: &Arc<Unreachable>,
        losses: &Arc<Losses>,
        uploads: &Arc<Progress>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(node),
            lifecycle: Arc::clone(lifecycle),
            settings: Arc::clone(settings),
            usage: Arc::clone(usage),
            unreachable: Arc::clone(unreachable),
            losses: Arc::clone(losses),
            uploads: Arc::clone(uploads),
            ports: Mutex::default(),
        })
    }

    /// Adds a port whose limit of connections is a problem when it is reached.
    pub(crate) fn add_port(&self, places: Places) {
        self.ports.lock().push(places);
    }

    /// Returns the problems of this member, which has this status.
    pub(super) fn collect(&self, status: &MemberStatus) -> Vec<Problem> {
        let usage = self.usage.get();
        let mut problems = usage.notices;
        if !status.durable {
            let message = "--fsync never: a power cut can lose acknowledged writes";
            problems.push(Problem::new(ProblemCode::FsyncOff, message));
        }

        if let Some(replica) = self.lifecycle.joined() {
            problems.extend(replica.raft.problems(&status.name));
            problems.extend(erasure(replica.raft.eraser().erase_status(), &status.name));
            problems.extend(lost_contact(status));
            problems.extend(unresolved_name(status));
            problems.extend(self.unreachable.problems(&status.name));
        } else if let Some(problem) = self.lifecycle.start_problem() {
            problems.push(problem);
        } else if self.node.disk.level() == Level::Exhausted {
            let message = "the disk is full, and the start may wait for space";
            problems.push(Problem::new(ProblemCode::DiskFullAtStart, message));
        }

        if let Some(certificate) = &self.node.certificate {
            problems.extend(certificate.problems());
        }
        if let Some(keys) = &self.node.keys {
            problems.extend(keys.problems());
        }
        problems.extend_from_slice(&self.node.ignored_settings);
        problems.extend(self.settings.problems());
        problems.extend(tasks::problem());
        if self.ports.lock().iter().any(Places::is_full) {
            let limit = self.node.bounds.max_connections;
            let message = format!("refuses new connections, because it has {limit}");
            problems.push(Problem::new(ProblemCode::ConnectionLimit, message));
        }

        // These concern the whole cluster, so one member is enough to report them.
        if let Some(replica) = self.lifecycle.leading() {
            problems.extend(schedules::problems(replica));
            problems.extend(self.losses.problems(replica));
            problems.extend(self.uploads.problems(replica));
            problems.extend(takeovers::problems(replica));
            problems.extend(usage.alarms);
        }
        problems
    }
}

fn erasure(progress: ScrubStatus, name: &str) -> Option<Problem> {
    if let Some(cause) = progress.problem {
        let message = format!("cannot remove erased values from its files: {cause}");
        return Some(Problem::new(ProblemCode::EraseFailed, message));
    }
    let stage = progress.stage?;
    let message = format!("{name} removes erased values from its files: {stage}");
    Some(Problem::new(ProblemCode::Erasing, message))
}

fn lost_contact(status: &MemberStatus) -> Option<Problem> {
    let since = status.since_leader.unwrap_or(status.uptime);
    if since < CONTACT_TIMEOUT || status.role == Role::Stopping {
        return None;
    }
    let seconds = since.as_secs();
    let message = if status.role == Role::Leader {
        format!("no majority has responded for {seconds} s")
    } else if status.since_leader.is_none() {
        format!("no contact with a leader since the start {seconds} s ago")
    } else {
        format!("no contact with a leader for {seconds} s")
    };
    Some(Problem::new(ProblemCode::NoContact, message))
}

fn unresolved_name(status: &MemberStatus) -> Option<Problem> {
    // Only the links to the other voters are checked regularly.
    let voters = status
        .members
        .iter()
        .filter(|member| member.voter && member.id != status.id);
    let mut addresses = voters.flat_map(|member| [&member.peer_address, &member.client_address]);
    let address = addresses.find(|address| names::is_unresolved(address))?;
    let message = format!("cannot resolve {address}, and uses its last known address");
    Some(Problem::new(ProblemCode::NameUnresolved, message))
}
