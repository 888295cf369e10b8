//! The metrics of a member, from counters that exist anyway.
//!
//! Every member serves every metric, so that each name in `observability/` can be checked. Metrics that
//! only the leader knows have no samples on the other members.

use std::sync::Arc;

use common::{
    Error, ErrorCode,
    protocol::CacheInfo,
    types::{MemberStatus, NamespaceInfo, Problem, ProblemCode, Role, ScheduleInfo},
};
use raftnoded_base::process::metrics::{Metrics, samples};
use raftnoded_raft::UpgradeStep;
use raftnoded_state::state_machine;
use strum::VariantArray;
use tokio_util::task::TaskTracker;

use super::{clients::Clients, status::StatusReport};
use crate::service::{
    backup::{schedules, shipping::Progress},
    budget::{Budget, Gauges},
    context::{lifecycle::Lifecycle, node::LocalNode, sender::Protocol},
    jobs::quota::LatestUsage,
    statistics::Statistics,
};

/// The maximum number of namespaces in one reply. Each adds up to seven time series to Prometheus.
const MAX_NAMESPACES: usize = 1000;

/// Reports the metrics of this member.
pub(crate) struct MetricsReport {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    budget: Arc<Budget>,
    statistics: Arc<Statistics>,
    watches: TaskTracker,
    usage: Arc<LatestUsage>,
    uploads: Arc<Progress>,
    clients: Arc<Clients>,
    status: Arc<StatusReport>,
}

impl MetricsReport {
    #[expect(
        clippy::too_many_arguments,
        reason = "a part gets each part that it uses"
    )]
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        lifecycle: &Arc<Lifecycle>,
        budget: &Arc<Budget>,
        statistics: &Arc<Statistics>,
        watches: &TaskTracker,
        usage: &Arc<LatestUsage>,
        uploads: &Arc<Progress>,
        clients: &Arc<Clients>,
        status: &Arc<StatusReport>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(node),
            lifecycle: Arc::clone(lifecycle),
            budget: Arc::clone(budget),
            statistics: Arc::clone(statistics),
            watches: watches.clone(),
            usage: Arc::clone(usage),
            uploads: Arc::clone(uploads),
            clients: Arc::clone(clients),
            status: Arc::clone(status),
        })
    }

    /// Returns the metrics of the first [`MAX_NAMESPACES`] namespaces whose names have a prefix.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if this member has no cluster yet.
    pub(crate) async fn of_namespaces(&self, prefix: &str) -> Result<String, Error> {
        let view = self.lifecycle.replica()?.engine.snapshot();
        let reading = self.budget.scans.run(|| {
            move || {
                (
                    state_machine::namespaces(&*view),
                    state_machine::caches(&*view),
                )
            }
        });
        let (namespaces, caches) = reading.await?;
        let (mut namespaces, caches) = (namespaces?, caches?);

        namespaces.retain(|namespace| namespace.name.starts_with(prefix));
        let mut metrics = Metrics::default();
        samples!(metrics.gauge {
            /// Matching namespaces that exceed the limit of this reply.
            raftnode_namespaces_omitted = namespaces.len().saturating_sub(MAX_NAMESPACES);
        });
        namespaces.truncate(MAX_NAMESPACES);

        // Report sizes and quotas. A namespace without a quota has no sample for it.
        let mut add = |name, help, value: fn(&NamespaceInfo) -> Option<u64>| {
            let mut metric = metrics.gauge(name, help);
            for namespace in &namespaces {
                if let Some(value) = value(namespace) {
                    metric.add(&[("namespace", &namespace.name)], value);
                }
            }
        };
        add("raftnode_namespace_keys", "Keys.", |it| Some(it.keys));
        add(
            "raftnode_namespace_bytes",
            "Size of keys and values.",
            |it| Some(it.bytes),
        );
        add("raftnode_namespace_quota_keys", "Key quota.", |it| {
            it.settings.max_keys
        });
        add("raftnode_namespace_quota_bytes", "Size quota.", |it| {
            it.settings.max_bytes
        });

        // The counters of caches and requests cover only the namespaces that are shown above.
        let is_shown = |name: &str| {
            namespaces
                .binary_search_by_key(&name, |it| &it.name)
                .is_ok()
        };
        let mut count = |name, help, value: fn(&CacheInfo) -> u64| {
            let mut metric = metrics.counter(name, help);
            for (namespace, cache) in caches.iter().filter(|it| is_shown(it.0)) {
                metric.add(&[("namespace", namespace)], value(cache));
            }
        };
        count(
            "raftnode_namespace_evicted_keys_total",
            "Keys that the cache has evicted.",
            |it| it.evicted,
        );
        count(
            "raftnode_namespace_cache_hits_total",
            "Reads that have found their key in the cache, on all members.",
            |it| it.hits,
        );
        count(
            "raftnode_namespace_cache_misses_total",
            "Reads that have not found their key in the cache, on all members.",
            |it| it.misses,
        );

        let mut requests = metrics.counter(
            "raftnode_namespace_requests_total",
            "Requests that this member ran.",
        );
        for counts in self.statistics.counts().namespaces() {
            let name = counts.name.as_str();
            if is_shown(name) {
                requests
                    .add(&[("namespace", name), ("kind", "read")], counts.reads)
                    .add(&[("namespace", name), ("kind", "write")], counts.writes);
            }
        }

        Ok(metrics.into_text())
    }

    /// Returns the metrics of this member in the format of [`raftnoded_base::process::metrics`].
    pub(crate) fn of_member(&self) -> String {
        let (status, problems) = self.status.status_and_problems();
        let mut metrics = Metrics::default();

        self.add_cluster(&mut metrics, &status);
        add_problems(&mut metrics, &problems);
        self.add_spares(&mut metrics);
        self.add_upgrade(&mut metrics);
        self.add_log(&mut metrics, &status);
        add_disk(&mut metrics, &status);
        self.add_memory(&mut metrics);
        self.add_requests(&mut metrics);
        self.add_backups(&mut metrics);

        let mut expiry = metrics.gauge(
            "raftnode_certificate_expiry_timestamp_seconds",
            "Expiry of the certificate in --tls-cert, in seconds since 1970.",
        );
        if let Some(seconds) = self
            .node
            .certificate
            .as_ref()
            .and_then(|given| given.expiry())
        {
            expiry.add(&[], seconds);
        }

        let mut expiry = metrics.gauge(
            "raftnode_ca_expiry_timestamp_seconds",
            "Expiry of the certificate authority in --ca, in seconds since 1970.",
        );
        if let Some(seconds) = self.node.keys.as_ref().and_then(|keys| keys.expiry()) {
            expiry.add(&[], seconds);
        }

        metrics.add_process(status.uptime);
        metrics.into_text()
    }

    fn add_cluster(&self, metrics: &mut Metrics, status: &MemberStatus) {
        let leads = status.role == Role::Leader && status.leader == Some(status.id);
        let replica = self.lifecycle.joined();
        let elections = replica.map(|replica| replica.consensus.election_totals());
        let elections = elections.unwrap_or_default();

        metrics
            .gauge("raftnode_build_info", "Version and store of the member.")
            .add(&[("version", &status.version), ("store", &status.store)], 1);
        samples!(metrics.gauge {
            /// 1 if the member follows a leader or leads.
            raftnode_has_leader = u8::from(status.leader.is_some());
            /// 1 if the member leads.
            raftnode_is_leader = u8::from(leads);
            /// Problems that `raftctl status` explains.
            raftnode_alarms = status.alarms.len();
            /// Voters to which the member cannot connect.
            raftnode_unreachable_voters = self.status.unreachable_voters().len();
            /// How far the wall clock is ahead of the date of the cluster, in seconds.
            raftnode_clock_offset_seconds = self.lifecycle.joined().map_or(0.0, |it| it.consensus.date().offset());
            /// 1 if /readyz succeeds.
            raftnode_ready = u8::from(self.status.check_ready(false).is_ok());
            /// Current Raft term.
            raftnode_term = status.term;
            /// Time since the last contact with a leader, or as the leader with a majority.
            raftnode_leader_contact_age_seconds = status.since_leader.unwrap_or(status.uptime).as_secs_f64();
        });

        samples!(metrics.counter {
            /// Time without a leader, in seconds. It grows when there is one again.
            raftnode_leaderless_seconds_total = elections.leaderless.as_secs_f64();
        });
        metrics
            .counter(
                "raftnode_elections_total",
                "Leader changes that the member noticed.",
            )
            .add(&[("cause", "failure")], elections.failures)
            .add(&[("cause", "transfer")], elections.transfers);

        let voters = status.members.iter().filter(|member| member.voter);
        let voters = voters.count();
        metrics
            .gauge("raftnode_members", "Members that this one knows.")
            .add(&[("kind", "voter")], voters)
            .add(&[("kind", "learner")], status.members.len() - voters);

        let mut known = metrics.gauge(
            "raftnode_member_info",
            "1 for each member that this one knows.",
        );
        for member in &status.members {
            let id = member.id.to_string();
            known.add(
                &[
                    ("address", &member.client_address),
                    ("name", &member.name),
                    ("id", &id),
                ],
                1,
            );
        }

        let mut tolerated = metrics.gauge(
            "raftnode_failures_tolerated",
            "Voters that can fail now without an outage. Only the leader reports it.",
        );
        if let Some(replica) = self.lifecycle.joined().filter(|_| leads) {
            tolerated.add(&[], replica.raft.replication().failures_tolerated());
        }
    }

    fn add_spares(&self, metrics: &mut Metrics) {
        let details = self.status.details();
        samples!(metrics.gauge {
            /// Learners that are spares.
            raftnode_spares = details.spares.len();
            /// When a spare last took over, or 0.
            raftnode_last_takeover_timestamp_seconds = details.takeover.map_or(0, |takeover| takeover.at_ms / 1000);
        });

        let mut ready = metrics.gauge(
            "raftnode_spares_ready",
            "Spares that could take over now. Only the leader reports it.",
        );
        if self.lifecycle.leading().is_some() {
            ready.add(&[], details.ready_spares.len());
        }
    }

    fn add_upgrade(&self, metrics: &mut Metrics) {
        let details = self.status.details();
        samples!(metrics.gauge {
            /// Feature level of the cluster.
            raftnode_feature_level = details.level;
            /// Highest feature level that the member supports.
            raftnode_feature_level_supported = details.supported_level;
        });
        let mut steps = metrics.gauge(
            "raftnode_upgrade_next_step",
            "1 for the next step of an upgrade. Only the leader reports it.",
        );
        if let Some(next) = self
            .lifecycle
            .joined()
            .and_then(|it| it.raft.upgrade().upgrade_step())
        {
            for step in UpgradeStep::VARIANTS {
                steps.add(&[("step", step.into())], u8::from(*step == next));
            }
        }
    }

    fn add_log(&self, metrics: &mut Metrics, status: &MemberStatus) {
        let replica = self.lifecycle.joined();
        samples!(metrics.gauge {
            /// Index of the last log entry.
            raftnode_log_last_index = status.last_log;
            /// Index of the last committed log entry.
            raftnode_log_commit_index = status.commit;
            /// Index of the last applied log entry.
            raftnode_log_applied_index = status.applied;
            /// Memory of the writes that wait for replication, in bytes.
            raftnode_proposals_waiting_bytes = replica.map_or(0, |replica| replica.consensus.waiting_bytes());
        });

        // The metrics of other members have their names as labels.
        let name = |id| {
            let member = status.members.iter().find(|member| member.id == id);
            member.map_or("", |member| &member.name)
        };
        let mut lag = metrics.gauge(
            "raftnode_peer_lag_seconds",
            "How long another member has lacked a log entry. Only the leader reports it.",
        );
        for peer in &status.lags {
            lag.add(&[("peer", name(peer.id))], peer.behind.as_secs_f64());
        }

        let mut lag = metrics.gauge(
            "raftnode_peer_lag_entries",
            "Log entries that another member has not acknowledged. Only the leader reports it.",
        );
        for peer in &status.lags {
            let entries = status.last_log.saturating_sub(peer.matched.unwrap_or(0));
            lag.add(&[("peer", name(peer.id))], entries);
        }

        let mut differs = metrics.gauge(
            "raftnode_peer_data_differs",
            "1 for each member whose data is known to differ from that of others.",
        );
        let known = replica.map(|it| {
            [
                it.raft.verdicts().differing(),
                it.raft.verdicts().disputing(),
            ]
            .concat()
        });
        for id in known.unwrap_or_default() {
            differs.add(&[("peer", name(id))], 1);
        }

        let applies = replica.map(|replica| replica.consensus.apply_durations());
        metrics
            .histogram(
                "raftnode_apply_duration_seconds",
                "Time to apply a batch of log entries.",
            )
            .add_latencies(&[], &applies.unwrap_or_default());
        let syncs = replica.map(|replica| replica.consensus.log().sync_durations());
        metrics
            .histogram(
                "raftnode_log_sync_duration_seconds",
                "Time to sync the log to disk.",
            )
            .add_latencies(&[], &syncs.unwrap_or_default());
    }

    fn add_memory(&self, metrics: &mut Metrics) {
        let details = self.status.details();
        samples!(metrics.gauge {
            /// Memory that the data takes, in bytes.
            raftnode_memory_used_bytes = details.memory_bytes;
            /// Memory that the data may take (--max-memory), in bytes.
            raftnode_memory_max_bytes = details.max_memory_bytes;
        });

        let pools = self.budget.gauges();
        let mut add = |name, help, value: fn(&Gauges) -> usize| {
            let mut metric = metrics.gauge(name, help);
            for pool in &pools {
                metric.add(&[("pool", pool.name)], value(pool));
            }
        };
        add(
            "raftnode_memory_pool_size_bytes",
            "Memory that the clients share, in bytes.",
            |it| it.size,
        );
        add(
            "raftnode_memory_pool_used_bytes",
            "Memory that the clients have taken or reserved, in bytes.",
            |it| it.used,
        );
        add(
            "raftnode_memory_waiting_requests",
            "Requests that have been waiting for memory for more than a second.",
            |it| it.delayed,
        );

        samples!(metrics.counter {
            /// Clients that were disconnected because they were slow while others waited for their memory.
            raftnode_evicted_clients_total = self.budget.evictions();
        });
    }

    fn add_requests(&self, metrics: &mut Metrics) {
        let mut requests = metrics.histogram(
            "raftnode_request_duration_seconds",
            "Time from a request to its reply, at the member that ran it.",
        );
        for (kind, latencies) in self.statistics.counts().latencies() {
            let name = kind.as_str().replace(' ', "_");
            requests.add_latencies(&[("operation", &name)], &latencies);
        }

        let mut errors = metrics.counter(
            "raftnode_request_errors_total",
            "Requests that the member answered with an error. A forwarded request counts at both members.",
        );
        for code in ErrorCode::ALL.iter() {
            errors.add(&[("code", code.as_str())], self.statistics.errors(*code));
        }

        let mut connections = metrics.gauge("raftnode_connections", "Open client connections.");
        for protocol in Protocol::VARIANTS {
            connections.add(
                &[("protocol", protocol.into())],
                self.clients.count(*protocol),
            );
        }

        let usage = self.usage.get();
        samples!(metrics.gauge {
            /// Namespaces.
            raftnode_namespaces = usage.namespaces;
            /// Leases, including those of locks.
            raftnode_leases = usage.leases;
            /// Client sessions, which make retries safe.
            raftnode_sessions = usage.sessions;
            /// Watches that wait for changes.
            raftnode_watches = self.watches.len();
            /// Keys.
            raftnode_keys = usage.keys;
            /// Size of all keys and values, in bytes.
            raftnode_data_bytes = usage.bytes;
            /// Quotas of namespaces that are used by more than 80 %.
            raftnode_quotas_near_limit = usage.near_limit;
        });
        samples!(metrics.counter {
            /// Keys that the present caches have evicted.
            raftnode_evicted_keys_total = usage.caches.evicted;
            /// Reads that have found their key in the present caches, on all members.
            raftnode_cache_hits_total = usage.caches.hits;
            /// Reads that have not found their key in the present caches, on all members.
            raftnode_cache_misses_total = usage.caches.misses;
        });
    }

    fn add_backups(&self, metrics: &mut Metrics) {
        let leader = self.lifecycle.leading();
        let schedules = leader.map_or_else(Vec::new, |replica| schedules::all(replica));

        // `add` adds a gauge with a sample for each schedule that has a value.
        let mut add = |name, help: &str, value: fn(&ScheduleInfo) -> Option<u64>| {
            let mut metric = metrics.gauge(name, &format!("{help} Only the leader reports it."));
            for info in &schedules {
                if let Some(value) = value(info) {
                    metric.add(&[("schedule", info.schedule.name.as_str())], value);
                }
            }
        };

        add(
            "raftnode_backup_overdue",
            "1 if two scheduled times have passed without a backup.",
            |info| Some(info.overdue.into()),
        );
        add(
            "raftnode_backup_paused",
            "1 if the schedule is paused.",
            |info| Some(info.schedule.paused.into()),
        );
        add(
            "raftnode_backup_failed",
            "1 if the last attempt of a schedule that is not paused failed.",
            |ScheduleInfo { schedule, .. }| {
                Some((!schedule.paused && !schedule.failures.is_empty()).into())
            },
        );
        add(
            "raftnode_backup_retention_failed",
            "1 if a schedule that is not paused could not delete its old backups.",
            |ScheduleInfo { schedule, .. }| {
                let failed = schedule.last.iter().any(|last| last.warning.is_some());
                Some((!schedule.paused && failed).into())
            },
        );

        add(
            "raftnode_backup_last_success_timestamp_seconds",
            "The date of the last verified backup, in seconds since 1970.",
            |info| Some(info.schedule.last.as_ref()?.file.date / 1000),
        );
        add(
            "raftnode_backup_last_duration_seconds",
            "How long the last backup took with its verification, in seconds.",
            |info| {
                let last = info.schedule.last.as_ref()?;
                Some(last.finished.saturating_sub(last.file.date) / 1000)
            },
        );
        add(
            "raftnode_backup_last_size_bytes",
            "Size of the last backup, in bytes.",
            |info| Some(info.schedule.last.as_ref()?.file.bytes),
        );

        let mut reach = metrics.gauge(
            "raftnode_backup_restorable_timestamp_seconds",
            "How far a restore with the kept log would reach, in seconds since 1970. Only the leader reports it.",
        );
        for ScheduleInfo { schedule, .. } in &schedules {
            if let Some(date) =
                leader.and_then(|it| self.uploads.restorable_until(it, &schedule.name))
            {
                reach.add(&[("schedule", schedule.name.as_str())], date / 1000);
            }
        }
    }
}

fn add_problems(metrics: &mut Metrics, problems: &[Problem]) {
    let mut gauge = metrics.gauge("raftnode_problems", "Current problems of the member.");
    for code in ProblemCode::ALL {
        let count = problems
            .iter()
            .filter(|problem| problem.code == *code)
            .count();
        if count > 0 {
            gauge.add(
                &[
                    ("code", code.as_str()),
                    ("severity", code.severity().as_str()),
                ],
                count,
            );
        }
    }
}

fn add_disk(metrics: &mut Metrics, status: &MemberStatus) {
    samples!(metrics.gauge {
        /// 1 if the member rejects writes because disks or memory are full.
        raftnode_read_only = u8::from(status.read_only.is_some());
        /// Size of the log on disk, in bytes.
        raftnode_log_size_bytes = status.log_bytes;
        /// Size of the state on disk, in bytes.
        raftnode_state_size_bytes = status.state_bytes;
    });
    if let Some(disk) = status.disk {
        samples!(metrics.gauge {
            /// Free space for the data directory, in bytes.
            raftnode_disk_free_bytes = disk.free;
            /// Size of the file system of the data directory, in bytes.
            raftnode_disk_size_bytes = disk.total;
        });
    }
}
