//! The parts that need a cluster. They are created at the join, so none of them asks whether the member has joined.
//!
//! A part gets the parts that it uses as arguments, so [`Joined::assemble`] creates them from the lowest layer up:
//!
//! ```text
//! routing -> rights -> writes, reads and watches -> etcd, backups and the other jobs
//! ```
//!
//! To add a part, create it after those that it uses. It needs a field only if other code calls it, or if it has a
//! background job for [`Joined::spawn_tasks`].

use std::sync::Arc;

use raftnoded_base::process::tasks::restarting;
use tokio_util::task::AbortOnDropHandle;

use super::local::LocalParts;
use crate::service::{
    access::permit::Permits,
    backup::{
        cleanup::Cleanup,
        download::Downloads,
        losses::LossCheck,
        monitor::Monitor,
        reach::ReachCheck,
        schedules::Scheduler,
        sharing::Sharing,
        shipping::{Progress, Shipping, upload::Uploader},
        stock::Stocktaker,
        storages::Storages,
        verification::Verifier,
    },
    context::replica::Replica,
    etcd::{
        cluster::EtcdCluster, leases::Leases, ranges::Ranges, revisions::Revisions,
        sifting::Sifting, watches::Streams,
    },
    fitness::Fitness,
    jobs::{
        cache_reports::CacheReporter, large_changes::LargeChangeRunner, pools::PoolResizer,
        quota::UsageMeter, settings::SettingsExchange, takeovers::TakeoverLog,
    },
    requests::{
        cache_reads::CacheReads,
        erasure::ErasureSurvey,
        large_change::LargeChanges,
        query::views,
        read::{ReadResources, Reads},
        script::Rehearsals,
        watch::Watcher,
        write::Writes,
    },
    routing::{catch_up::CatchUp, follower::FollowerReads, route::Router},
};

/// The parts of a member that has joined a cluster.
pub(crate) struct Joined {
    pub(crate) replica: Arc<Replica>,
    pub(crate) catch_up: Arc<CatchUp>,
    pub(crate) permits: Arc<Permits>,
    pub(crate) large_changes: Arc<LargeChanges>,
    pub(crate) writes: Arc<Writes>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) watcher: Arc<Watcher>,
    pub(crate) etcd: EtcdParts,
    pub(crate) backups: BackupParts,

    // These are kept only for their background jobs.
    fitness: Arc<Fitness>,
    pool_resizer: Arc<PoolResizer>,
    large_change_runner: Arc<LargeChangeRunner>,
    cache_reporter: Arc<CacheReporter>,
    usage_meter: Arc<UsageMeter>,
    settings_exchange: Arc<SettingsExchange>,
    takeover_log: Arc<TakeoverLog>,
}

/// The parts that serve etcd clients.
pub(crate) struct EtcdParts {
    pub(crate) revisions: Arc<Revisions>,
    pub(crate) cluster: Arc<EtcdCluster>,
    pub(crate) ranges: Arc<Ranges>,
    pub(crate) leases: Arc<Leases>,
    pub(crate) streams: Arc<Streams>,

    // This is kept only for its background job.
    sifting: Arc<Sifting>,
}

/// The parts that serve, make and check backups.
pub(crate) struct BackupParts {
    pub(crate) downloads: Arc<Downloads>,
    pub(crate) storages: Arc<Storages>,
    pub(crate) stocktaker: Arc<Stocktaker>,
    pub(crate) loss_check: Arc<LossCheck>,
    pub(crate) verifier: Arc<Verifier>,
    pub(crate) uploader: Arc<Uploader>,

    // These are kept only for their background jobs.
    monitor: Arc<Monitor>,
    scheduler: Arc<Scheduler>,
    shipping: Arc<Shipping>,
}

impl Joined {
    /// Creates and connects all parts. The caller then spawns their background jobs.
    pub(super) fn assemble(local: &LocalParts, replica: Arc<Replica>) -> Self {
        let LocalParts {
            node,
            lifecycle,
            settings,
            budget,
            statistics,
            census,
            fitness,
            audit,
            uploads,
            ..
        } = local;

        // Requests need a way to the leader, and a check of their rights. That check may have to catch up first.
        let router = Router::new(node, &replica, statistics);
        let follower_reads = FollowerReads::start(Arc::clone(&replica.raft), node.keys.as_deref());
        let catch_up = CatchUp::new(lifecycle, &replica, &router);
        let permits = Permits::new(&replica, &local.accounts, audit, &catch_up);

        // Create the path of a write. Reads share two of its parts: the use of caches, and the large changes.
        let cache_reads = CacheReads::new(&replica);
        let large_changes = LargeChanges::new(lifecycle, &replica);
        let rehearsals =
            Rehearsals::new(settings, &replica, &local.scripts, &permits, &cache_reads);
        let writes = Writes::new(
            node,
            settings,
            lifecycle,
            &replica,
            budget,
            &router,
            &permits,
            audit,
            &rehearsals,
            &cache_reads,
            &large_changes,
        );

        // Create the paths of a read and of a watch.
        let resources = ReadResources {
            budget: Arc::clone(budget),
            views: views(),
            cache_reads: Arc::clone(&cache_reads),
            large_changes: Arc::clone(&large_changes),
            erasure: ErasureSurvey::new(&replica, census),
            uploads: Arc::<Progress>::clone(uploads),
        };
        let reads = Reads::new(
            lifecycle,
            &replica,
            statistics,
            &router,
            &catch_up,
            &permits,
            follower_reads,
            resources,
        );
        let watcher = Watcher::new(
            lifecycle,
            &replica,
            budget,
            fitness,
            &permits,
            &local.watches,
        );

        // The parts for etcd clients and for backups build on those paths.
        let etcd = EtcdParts::assemble(local, &replica, &catch_up, &permits, &reads, &watcher);
        let backups = BackupParts::assemble(local, &replica, &writes, &reads);

        // Create the other background jobs. `fitness` is a local part, but its job starts with these.
        let fitness = Arc::clone(fitness);
        let pool_resizer = PoolResizer::new(settings, &replica, budget);
        let large_change_runner = LargeChangeRunner::new(&replica, &large_changes);
        let cache_reporter = CacheReporter::new(&cache_reads, &writes);
        let usage_meter = UsageMeter::new(&replica, &local.usage);
        let settings_exchange = SettingsExchange::new(&replica, settings, &fitness, &writes);
        let takeover_log = TakeoverLog::new(&replica, audit);

        Self {
            replica,
            catch_up,
            permits,
            large_changes,
            writes,
            reads,
            watcher,
            etcd,
            backups,
            fitness,
            pool_resizer,
            large_change_runner,
            cache_reporter,
            usage_meter,
            settings_exchange,
            takeover_log,
        }
    }

    /// Spawns the background jobs. They restart after a panic, and end with their handles.
    pub(crate) fn spawn_tasks(&self) -> Vec<AbortOnDropHandle<()>> {
        vec![
            restarting("memory pools", &self.pool_resizer, PoolResizer::run),
            restarting(
                "large changes",
                &self.large_change_runner,
                LargeChangeRunner::run,
            ),
            restarting("reads of caches", &self.cache_reporter, CacheReporter::run),
            restarting("resuming watches", &self.etcd.sifting, Sifting::run),
            restarting("judging fitness", &self.fitness, Fitness::judge_regularly),
            restarting("checking backups", &self.backups.monitor, Monitor::run),
            restarting("uploading the log", &self.backups.shipping, Shipping::run),
            restarting("quotas", &self.usage_meter, UsageMeter::run),
            restarting("settings", &self.settings_exchange, SettingsExchange::run),
            restarting("takeovers", &self.takeover_log, TakeoverLog::run),
        ]
    }

    /// Spawns the job that makes the scheduled backups.
    ///
    /// It is separate because it must live through the stop, so that an interrupted backup can remove its upload.
    pub(crate) fn spawn_backups(&self) -> AbortOnDropHandle<()> {
        restarting("backups", &self.backups.scheduler, Scheduler::run)
    }

    /// Uploads the rest of each kept log, before a leader stops.
    pub(crate) async fn finish_shipping(&self) {
        self.backups.shipping.finish().await;
    }
}

impl EtcdParts {
    fn assemble(
        local: &LocalParts,
        replica: &Arc<Replica>,
        catch_up: &Arc<CatchUp>,
        permits: &Arc<Permits>,
        reads: &Arc<Reads>,
        watcher: &Arc<Watcher>,
    ) -> Self {
        let LocalParts {
            lifecycle,
            budget,
            census,
            ..
        } = local;

        // These two serve the other parts.
        let revisions = Revisions::new(replica);
        let sifting = Sifting::new(replica, budget);

        // Each of these answers one kind of request.
        let cluster = EtcdCluster::new(replica, census);
        let ranges = Ranges::new(replica, reads, &revisions);
        let leases = Leases::new(permits, reads);
        let streams = Streams::new(
            lifecycle, replica, catch_up, permits, watcher, &revisions, &sifting,
        );

        Self {
            revisions,
            cluster,
            ranges,
            leases,
            streams,
            sifting,
        }
    }
}

impl BackupParts {
    fn assemble(
        local: &LocalParts,
        replica: &Arc<Replica>,
        writes: &Arc<Writes>,
        reads: &Arc<Reads>,
    ) -> Self {
        let LocalParts {
            node,
            lifecycle,
            budget,
            census,
            audit,
            unreachable,
            losses,
            uploads,
            ..
        } = local;

        // These three serve the other parts.
        let storages = Storages::new(node, replica);
        let stocktaker = Stocktaker::new(replica, writes, &storages, unreachable);
        let sharing = Sharing::new(node, replica, census);

        // The monitor checks that the storages can be reached, and that no backup has vanished from them.
        let reach_check = ReachCheck::new(replica, &storages, unreachable);
        let loss_check = LossCheck::new(replica, census, losses, &stocktaker, &sharing);
        let monitor = Monitor::new(replica, unreachable, &loss_check, &reach_check);

        // Shipping decides when the log is uploaded, and the uploader does it.
        let uploader = Uploader::new(replica, &storages);
        let shipping = Shipping::new(replica, census, writes, losses, uploads, &uploader);

        // These verify stored backups, remove old ones, and make new ones on schedule.
        let verifier = Verifier::new(replica, writes, &stocktaker);
        let cleanup = Cleanup::new(replica, &stocktaker);
        let scheduler = Scheduler::new(
            node,
            lifecycle,
            replica,
            writes,
            &storages,
            unreachable,
            &sharing,
            &cleanup,
        );

        // A download goes to a client, so it needs no storage.
        let downloads = Downloads::new(node, replica, budget, audit, reads);

        Self {
            downloads,
            storages,
            stocktaker,
            loss_check,
            verifier,
            uploader,
            monitor,
            scheduler,
            shipping,
        }
    }
}
