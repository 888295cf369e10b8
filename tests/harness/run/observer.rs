//! Polls every member several times a second, and checks its reports:
//!
//! - At most one leader commits under each number of a term. Two may be elected, because their terms differ in the random
//!   bits. But then the second one has no entry of the first, so the first has committed none.
//! - The term of a member never decreases, even after a restart.
//! - The applied index of a process never decreases. After a restart it may begin at the last snapshot.
//! - No process uses more memory than [`MEMORY_LIMIT`].

use std::{
    collections::BTreeMap,
    fs,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, Instant},
};

use common::{
    client::Observer,
    types::{ActivityRequest, MemberStatus, NodeId, Role},
};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use crate::harness::cluster::{Cluster, client_of};

/// Maximum resident memory of a member, in bytes.
pub(crate) const MEMORY_LIMIT: u64 = 300 << 20;

/// Polling interval.
const INTERVAL: Duration = Duration::from_millis(100);

/// Timeout of a request. Paused and isolated members do not respond.
const TIMEOUT: Duration = Duration::from_secs(1);

/// One background task for each member, and their findings.
#[derive(Default)]
pub(super) struct Observers {
    seen: Arc<Mutex<Seen>>,
    /// By name of the member.
    tasks: BTreeMap<String, JoinHandle<()>>,
}

#[derive(Default)]
struct Seen {
    leaders: BTreeMap<u64, NodeId>,
    terms: BTreeMap<NodeId, u64>,
    /// Process id and last report of each member.
    last: BTreeMap<NodeId, (u32, Report)>,
    /// Maximum memory in bytes, by name.
    memory: BTreeMap<String, u64>,
    violations: Vec<String>,
}

/// The relevant part of a member's status.
#[derive(Clone, Copy)]
struct Report {
    id: NodeId,
    role: Role,
    term: u64,
    /// Whether its whole log is committed. That of a leader ends with an entry of its own term.
    is_committed: bool,
    applied: u64,
    uptime: Duration,
    received: Instant,
}

impl Report {
    fn of(status: &MemberStatus) -> Self {
        Self {
            id: status.id,
            role: status.role,
            term: status.term,
            is_committed: status.commit >= status.last_log,
            applied: status.applied,
            uptime: status.uptime,
            received: Instant::now(),
        }
    }

    /// Returns whether the member may have started again since an earlier report.
    fn follows_restart(&self, earlier: &Self) -> bool {
        let expected = earlier.uptime + (self.received - earlier.received);
        self.uptime < earlier.uptime || self.uptime + Duration::from_millis(500) < expected
    }
}

impl Seen {
    fn leads(&mut self, term: u64, leader: NodeId) {
        let first = *self.leaders.entry(term).or_insert(leader);
        if first != leader {
            self.violations.push(format!(
                "term {term} has two leaders: members {first} and {leader}"
            ));
        }
    }

    fn update(&mut self, process: u32, status: Report) {
        let id = status.id;
        if id == 0 {
            // The member has not joined a cluster yet.
            return;
        }
        if status.role == Role::Leader && status.is_committed {
            self.leads(status.term, id);
        }
        let term = self.terms.entry(id).or_default();
        if status.term < *term {
            let back = format!("member {id} went from term {term} back to {}", status.term);
            self.violations.push(back);
        } else {
            *term = status.term;
        }
        // A member that restarts itself keeps its process id.
        if let Some((before, last)) = self.last.insert(id, (process, status))
            && before == process
            && !status.follows_restart(&last)
            && status.applied < last.applied
        {
            let (from, to) = (last.applied, status.applied);
            let back = format!("member {id} went from applied index {from} back to {to}");
            self.violations.push(back);
        }
    }

    fn uses(&mut self, name: &str, bytes: u64) {
        let high = self.memory.entry(name.to_owned()).or_default();
        if bytes > MEMORY_LIMIT && *high <= MEMORY_LIMIT {
            let mebibytes = bytes >> 20;
            self.violations
                .push(format!("{name} uses {mebibytes} MiB of memory"));
        }
        *high = bytes.max(*high);
    }
}

impl Observers {
    /// Starts to observe new members.
    pub(super) fn watch(&mut self, cluster: &Cluster) {
        for member in cluster.members() {
            let name = member.name().to_owned();
            if !self.tasks.contains_key(&name) {
                let task = observe(
                    Arc::clone(&self.seen),
                    name.clone(),
                    member.client().to_owned(),
                    member.shared_pid(),
                );
                self.tasks.insert(name, tokio::spawn(task));
            }
        }
    }

    /// Takes all violations so far.
    pub(super) fn violations(&self) -> Vec<String> {
        std::mem::take(&mut self.seen.lock().violations)
    }

    /// Returns the maximum memory of each member in bytes.
    pub(super) fn memory(&self) -> BTreeMap<String, u64> {
        self.seen.lock().memory.clone()
    }
}

impl Drop for Observers {
    fn drop(&mut self) {
        for task in self.tasks.values() {
            task.abort();
        }
    }
}

async fn observe(seen: Arc<Mutex<Seen>>, name: String, address: String, process: Arc<AtomicU32>) {
    let mut observer = Observer::new(&client_of(&address), address);
    loop {
        let before = process.load(Ordering::Relaxed);
        if before != 0 {
            let looked = observer.look(ActivityRequest::default(), TIMEOUT).await;
            // Ignore the reply if the process was replaced during the request.
            if let Ok((status, _)) = looked
                && process.load(Ordering::Relaxed) == before
            {
                seen.lock().update(before, Report::of(&status));
            }
            if let Some(bytes) = high_water_mark(before) {
                seen.lock().uses(&name, bytes);
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Returns the maximum resident memory of a process in bytes. `None` if it has exited.
fn high_water_mark(process: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(id: NodeId, role: Role, term: u64, applied: u64) -> Report {
        Report {
            id,
            role,
            term,
            is_committed: true,
            applied,
            uptime: Duration::ZERO,
            received: Instant::now(),
        }
    }

    #[test]
    fn second_leaders_and_decreasing_indexes_are_found() {
        let mut seen = Seen::default();
        seen.update(7, status(1, Role::Leader, 2, 10));
        seen.update(8, status(2, Role::Leader, 3, 10));
        // After a restart, the applied index may decrease, but not the term.
        seen.update(9, status(1, Role::Follower, 3, 5));
        assert_eq!(seen.violations, Vec::<String>::new());
        seen.update(9, status(1, Role::Follower, 2, 6));
        assert_eq!(seen.violations.len(), 1, "{:?}", seen.violations);
        seen.update(8, status(2, Role::Leader, 3, 9));
        assert_eq!(seen.violations.len(), 2, "{:?}", seen.violations);
        seen.update(9, status(1, Role::Leader, 3, 6));
        assert_eq!(seen.violations.len(), 3, "{:?}", seen.violations);
    }

    #[test]
    fn excessive_memory_is_reported_once() {
        let mut seen = Seen::default();
        for bytes in [MEMORY_LIMIT, MEMORY_LIMIT + 1, MEMORY_LIMIT + 2] {
            seen.uses("n1", bytes);
        }
        assert_eq!(seen.violations.len(), 1);
        assert_eq!(seen.memory["n1"], MEMORY_LIMIT + 2);
        assert!(high_water_mark(std::process::id()).is_some_and(|bytes| bytes > 0));
    }
}
