//! What this member has been doing: statistics, slow requests, and the last entries of the log.
//!
//! A report has the counts of operations, the elections, and the other parts that the request chooses. A member that
//! has not joined leaves out the elections, the namespaces and the log.

use std::sync::Arc;

use common::{
    Error,
    protocol::Command,
    types::{Activity, ActivityRequest, Diagnostics, LogLine, MAX_LOG_TAIL, NamespaceActivity},
};
use raftnoded_base::process::logging;
use raftnoded_raft::{Content, EntryInfo};
use raftnoded_state::state_machine::{self, Action, KeyRange, Proposal, Upkeep};

use super::metrics::MetricsReport;
use crate::service::{
    access::{accounts::Accounts, need::Need},
    budget::Budget,
    context::{
        internal, lifecycle::Lifecycle, node::LocalNode, replica::Replica, sender::Identity,
    },
    rules::{self, Footprint, Label},
    statistics::{Statistics, is_write},
};

/// Reports the activity of this member.
pub(crate) struct ActivityReport {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    budget: Arc<Budget>,
    statistics: Arc<Statistics>,
    accounts: Arc<Accounts>,
    metrics: Arc<MetricsReport>,
}

impl ActivityReport {
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        lifecycle: &Arc<Lifecycle>,
        budget: &Arc<Budget>,
        statistics: &Arc<Statistics>,
        accounts: &Arc<Accounts>,
        metrics: &Arc<MetricsReport>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(node),
            lifecycle: Arc::clone(lifecycle),
            budget: Arc::clone(budget),
            statistics: Arc::clone(statistics),
            accounts: Arc::clone(accounts),
            metrics: Arc::clone(metrics),
        })
    }

    /// Returns the statistics for a sender that may monitor the member.
    pub(crate) async fn activity(
        &self,
        sender: Identity,
        request: &ActivityRequest,
    ) -> Result<Activity, Error> {
        // Start with what a member knows even before it has joined.
        let mut activity = Activity {
            operations: self.statistics.counts().operations(),
            ..Activity::default()
        };
        if request.slow {
            activity.slow = self.statistics.slow_requests();
        }
        if request.diagnostics {
            activity.diagnostics = Some(self.diagnostics());
        }

        // The rest needs a cluster.
        let Some(replica) = self.lifecycle.joined() else {
            return Ok(activity);
        };
        activity.elections = replica.consensus.elections();
        if request.namespaces {
            activity.namespaces = self.existing_namespaces(replica).await?;
        }
        if request.log_tail > 0 {
            let count = request.log_tail.min(MAX_LOG_TAIL) as usize;
            activity.log = self.log_tail(replica, sender, count).await?;
        }

        Ok(activity)
    }

    /// Returns the counts of the namespaces that still exist.
    ///
    /// It also drops the counts of deleted namespaces, so that reads and writes need not check for those.
    async fn existing_namespaces(
        &self,
        replica: &Replica,
    ) -> Result<Vec<NamespaceActivity>, Error> {
        let counted = self.statistics.counts().namespaces();
        let engine = replica.engine.clone();

        // A lookup may wait for the disk, so it runs on another thread. If it fails, the namespace keeps its counts.
        let partition = move || -> (Vec<NamespaceActivity>, Vec<NamespaceActivity>) {
            counted.into_iter().partition(|namespace| {
                state_machine::exists(&*engine, &namespace.name).unwrap_or(true)
            })
        };
        let (existing, deleted) = self.budget.lookups.run(|| partition).await?;

        self.statistics.counts().forget(&deleted);
        Ok(existing)
    }

    /// Describes the last `count` entries of the log.
    async fn log_tail(
        &self,
        replica: &Replica,
        sender: Identity,
        count: usize,
    ) -> Result<Vec<LogLine>, Error> {
        let log = replica.consensus.log().clone();
        let read_lines = move || -> std::io::Result<Vec<LogLine>> {
            let entries = log.tail(count)?;
            Ok(entries.into_iter().map(log_line).collect())
        };
        let read = self.budget.lookups.run(|| read_lines).await?;
        let mut lines = read.map_err(internal)?;

        // The right to monitor does not include the names of keys. Show them only to a sender that may read all keys.
        let may_read_all_keys = self.accounts.may(sender, &Need::Keys("", &KeyRange::ALL));
        if !may_read_all_keys {
            for line in &mut lines {
                line.key = None;
            }
        }

        Ok(lines)
    }

    /// Returns what a debug bundle needs from this member.
    fn diagnostics(&self) -> Diagnostics {
        let settings = self.node.config.to_toml();
        Diagnostics {
            settings: settings.unwrap_or_else(|error| error.to_string()),
            metrics: self.metrics.of_member(),
            log: logging::recent(),
        }
    }
}

/// Describes a log entry, without values.
fn log_line(entry: EntryInfo) -> LogLine {
    // Only the command of a client has a namespace and a key.
    let mut namespace = None;
    let mut key = None;

    let operation = match entry.content {
        Content::Blank => "blank",
        Content::Membership => "membership",
        Content::Command(bytes) => match Proposal::decode(&bytes).map(|proposal| proposal.action) {
            Ok(Action::Write { command, .. }) => {
                let label = label_of(&command);
                let (first_namespace, first_key) = label.footprint.first();
                namespace = first_namespace.map(str::to_owned);
                key = first_key.cloned();
                label.name
            }
            Ok(Action::Upkeep(upkeep)) => name_of(&upkeep),
            Err(_) => "unknown",
        },
    };

    LogLine {
        index: entry.index,
        term: common::protocol::term_number(entry.term),
        operation: operation.to_owned(),
        namespace,
        key,
        size: entry.size,
    }
}

/// Returns the label that describes a command best.
fn label_of(command: &Command) -> Label<'_> {
    let label = rules::of_command(command).activity();
    let Footprint::Steps(steps) = label.footprint else {
        return label;
    };

    // The writes of Redis clients are runs, so that name says little. Use the first step that writes, or else the first
    // step.
    let step_labels = || steps.iter().map(|step| rules::of_step(step).activity());
    let first_write = step_labels().find(|step_label| is_write(step_label.kind));
    first_write
        .or_else(|| step_labels().next())
        .unwrap_or(label)
}

/// Returns the name under which the report shows a step of the leader's upkeep.
fn name_of(upkeep: &Upkeep) -> &'static str {
    match upkeep {
        Upkeep::Reclaim { .. } => "reclaim",
        Upkeep::Expire { .. } => "expire",
        Upkeep::Trim { .. } | Upkeep::Release { .. } | Upkeep::Unspare { .. } => "trim history",
        Upkeep::Advance { .. } | Upkeep::Decide { .. } => "large change",
        Upkeep::Sweep { .. } => "sweep replies",
        Upkeep::Jump { .. } => "jump of the date",
        Upkeep::Reckon { .. } => "count outages",
        Upkeep::Evict { .. } => "evict",
        Upkeep::Continue => "next action",
    }
}

#[cfg(test)]
mod tests {
    use common::{
        protocol::{Run, Step},
        types::{Get, Operation, Put, Txn},
    };
    use raftnoded_state::state_machine::{Author, Policy};

    use super::*;

    #[test]
    fn a_log_line_has_no_values() {
        let secret = "a secret value";
        let txn = Txn {
            then: vec![Operation::Put(Put::new("n", "k", secret))],
            ..Txn::default()
        };
        let run = Command::Run(Run {
            steps: vec![
                Step::Get(Get::new("n", "read")),
                Step::Put(Put::new("n", "k", secret)),
            ],
            ..Default::default()
        });
        let commands = [Put::new("n", "k", secret).into(), txn.into(), run];
        for (command, operation) in commands.iter().zip(["put", "txn", "put"]) {
            let line = log_line(EntryInfo {
                index: 7,
                term: 2,
                size: 99,
                content: Content::Command(
                    state_machine::encode(command, None, Policy::default(), Author::default())
                        .into(),
                ),
            });
            assert_eq!(line.operation, operation);
            assert_eq!(line.namespace.as_deref(), Some("n"));
            assert_eq!(line.key.as_deref(), Some(&b"k"[..]));
            assert!(!format!("{line:?}").contains(secret));
        }
    }
}
