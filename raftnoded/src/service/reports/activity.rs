//! What this member has been doing: statistics, slow requests, and the last entries of the log.

use std::sync::Arc;

use common::{
    Error,
    types::{Activity, ActivityRequest, Diagnostics, LogLine, MAX_LOG_TAIL},
};
use raftnoded_base::process::logging;
use raftnoded_raft::{Content, EntryInfo};
use raftnoded_state::state_machine::{self, Action, KeyRange, Proposal, Upkeep};

use super::metrics::MetricsReport;
use crate::service::{
    access::{accounts::Accounts, need::Need},
    budget::Budget,
    context::{internal, lifecycle::Lifecycle, node::LocalNode, sender::Identity},
    rules::{self, Footprint},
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

        let Some(replica) = self.lifecycle.joined() else {
            return Ok(activity);
        };
        activity.elections = replica.consensus.elections();

        // Deleted namespaces are forgotten here, so that a request need not check for them.
        if request.namespaces {
            let all = self.statistics.counts().namespaces().into_iter();
            let engine = replica.engine.clone();
            let sorted = self.budget.lookups.run(|| {
                move || {
                    all.partition(|counted| {
                        state_machine::exists(&*engine, &counted.name).unwrap_or(true)
                    })
                }
            });
            let (existing, deleted): (_, Vec<_>) = sorted.await?;
            self.statistics.counts().forget(&deleted);
            activity.namespaces = existing;
        }

        if request.log_tail > 0 {
            let log = replica.consensus.log().clone();
            let count = request.log_tail.min(MAX_LOG_TAIL) as usize;
            let lines = self.budget.lookups.run(|| {
                move || {
                    let lines = log.tail(count)?.into_iter();
                    Ok::<_, std::io::Error>(lines.map(line).collect())
                }
            });
            activity.log = lines.await?.map_err(internal)?;
            if !self.accounts.may(sender, &Need::Keys("", &KeyRange::ALL)) {
                activity.log.iter_mut().for_each(|line| line.key = None);
            }
        }
        Ok(activity)
    }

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
fn line(entry: EntryInfo) -> LogLine {
    let decoded = match entry.content {
        Content::Blank => Err("blank"),
        Content::Membership => Err("membership"),
        Content::Command(bytes) => match Proposal::decode(&bytes).map(|found| found.action) {
            Ok(Action::Write { command, .. }) => Ok(command),
            Ok(Action::Upkeep(Upkeep::Reclaim { .. })) => Err("reclaim"),
            Ok(Action::Upkeep(Upkeep::Expire { .. })) => Err("expire"),
            Ok(Action::Upkeep(
                Upkeep::Trim { .. } | Upkeep::Release { .. } | Upkeep::Unspare { .. },
            )) => Err("trim history"),
            Ok(Action::Upkeep(Upkeep::Advance { .. } | Upkeep::Decide { .. })) => {
                Err("large change")
            }
            Ok(Action::Upkeep(Upkeep::Sweep { .. })) => Err("sweep replies"),
            Ok(Action::Upkeep(Upkeep::Jump { .. })) => Err("jump of the date"),
            Ok(Action::Upkeep(Upkeep::Evict { .. })) => Err("evict"),
            Err(_) => Err("unknown"),
        },
    };
    let (operation, (namespace, key)) = match &decoded {
        Ok(command) => {
            let mut label = rules::of_command(command).activity();
            // Every write of a Redis client is a run, so a step says more: the first that writes.
            if let Footprint::Steps(steps) = label.footprint {
                let labels = || steps.iter().map(|step| rules::of_step(step).activity());
                let written = labels().find(|label| is_write(label.kind));
                label = written.or_else(|| labels().next()).unwrap_or(label);
            }
            (label.name, label.footprint.first())
        }
        Err(name) => (*name, (None, None)),
    };
    LogLine {
        index: entry.index,
        term: entry.term,
        operation: operation.to_owned(),
        namespace: namespace.map(str::to_owned),
        key: key.cloned(),
        size: entry.size,
    }
}

#[cfg(test)]
mod tests {
    use common::{
        protocol::Step,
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
        let run = common::protocol::Command::Run(common::protocol::Run {
            steps: vec![
                Step::Get(Get::new("n", "read")),
                Step::Put(Put::new("n", "k", secret)),
            ],
            ..Default::default()
        });
        let commands = [Put::new("n", "k", secret).into(), txn.into(), run];
        for (command, operation) in commands.iter().zip(["put", "txn", "put"]) {
            let line = line(EntryInfo {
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
