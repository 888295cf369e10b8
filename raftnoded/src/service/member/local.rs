//! The parts that exist from the start of a member. They answer probes and operators while it looks for its cluster.

use std::sync::Arc;

use raftnoded_base::process::memory::{self, Pools};
use tokio_util::task::TaskTracker;

use crate::{
    redis::script::Scripts,
    service::{
        access::{accounts::Accounts, audit::AuditLog, login::Logins},
        backup::{losses::Losses, shipping::Progress, storages::Unreachable},
        budget::{Account, Budget},
        census::Census,
        context::{lifecycle::Lifecycle, node::LocalNode, settings::Settings},
        fitness::Fitness,
        jobs::quota::LatestUsage,
        reports::{
            activity::ActivityReport, clients::Clients, metrics::MetricsReport, problems::Problems,
            status::StatusReport,
        },
        statistics::Statistics,
    },
};

/// The parts that work without a cluster.
pub(crate) struct LocalParts {
    pub(crate) node: Arc<LocalNode>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) settings: Arc<Settings>,
    pub(crate) budget: Arc<Budget>,
    /// The account of the clients inside this member.
    pub(crate) embedded: Account,
    pub(crate) statistics: Arc<Statistics>,
    /// Counts the running watches.
    pub(crate) watches: TaskTracker,
    pub(crate) scripts: Arc<Scripts>,
    pub(crate) census: Arc<Census>,
    pub(crate) fitness: Arc<Fitness>,
    pub(crate) accounts: Arc<Accounts>,
    pub(crate) audit: Arc<AuditLog>,
    pub(crate) logins: Arc<Logins>,
    pub(crate) usage: Arc<LatestUsage>,
    pub(crate) unreachable: Arc<Unreachable>,
    pub(crate) losses: Arc<Losses>,
    pub(crate) uploads: Arc<Progress>,
    pub(crate) clients: Arc<Clients>,
    pub(crate) problems: Arc<Problems>,
    pub(crate) status: Arc<StatusReport>,
    pub(crate) metrics: Arc<MetricsReport>,
    pub(crate) activity: Arc<ActivityReport>,
}

impl LocalParts {
    pub(super) fn assemble(node: LocalNode) -> Self {
        let node = Arc::new(node);
        let lifecycle = Arc::new(Lifecycle::new(node.name.clone()));
        let settings = Settings::new(&node, &lifecycle);

        // What requests share.
        let pools = Pools::new(memory::available(), node.config.max_memory.0);
        let budget = Arc::new(Budget::new(pools));
        let embedded = Account::embedded(&budget);
        let statistics = Statistics::new(node.config.slow_request.0);
        let watches = TaskTracker::new();
        let scripts = Scripts::new();
        let census = Arc::new(Census::new(&lifecycle, node.keys.as_deref()));
        let fitness = Arc::new(Fitness::new(&lifecycle));

        // Access.
        let accounts = Arc::new(Accounts::new(&lifecycle));
        let audit = Arc::new(AuditLog::new(&node, &lifecycle, &accounts));
        let logins = Logins::new(&node, &audit);

        // The findings of background jobs. They stay empty until those start.
        let usage = Arc::new(LatestUsage::default());
        let unreachable = Arc::new(Unreachable::default());
        let losses = Arc::new(Losses::default());
        let uploads = Arc::new(Progress::default());

        // Reports.
        let clients = Clients::new(&accounts);
        let problems = Problems::new(
            &node,
            &lifecycle,
            &settings,
            &usage,
            &unreachable,
            &losses,
            &uploads,
        );
        let status = StatusReport::new(&node, &lifecycle, &budget, &fitness, &census, &problems);
        let metrics = MetricsReport::new(
            &node,
            &lifecycle,
            &budget,
            &statistics,
            &watches,
            &usage,
            &uploads,
            &clients,
            &status,
        );
        let activity =
            ActivityReport::new(&node, &lifecycle, &budget, &statistics, &accounts, &metrics);

        Self {
            node,
            lifecycle,
            settings,
            budget,
            embedded,
            statistics,
            watches,
            scripts,
            census,
            fitness,
            accounts,
            audit,
            logins,
            usage,
            unreachable,
            losses,
            uploads,
            clients,
            problems,
            status,
            metrics,
            activity,
        }
    }
}
