//! Reads of the current state, and of the views that clients open.
//!
//! A few keys are read on the runtime, and one key even without a view. Other queries run on a thread that may block.
//!
//! The [`Plan`] of a query says where and on which state it runs. [`Read::run`] gets that state, and [`Read::reply`]
//! computes the reply from it. So a new query needs its rules, and an arm in `reply`.
//!
//! A linearizable read must not show a key that has expired. There are two ways to make sure of that:
//!
//! - A query that names its keys runs at once, and [`may_show_expired`] checks its reply. Usually the reply stands.
//! - Otherwise, [`run_without_expired`] first has the leader log the time, if any key has expired.

use common::{
    Client, Error,
    protocol::{Cache, CacheInfo, CacheInfos, Command, Query, QueryReply, etcd::Tenants},
    types::{
        Consistency, CountReply, Entry, Get, GetInView, GetManyReply, GetReply, KeptLog,
        OpenViewReply, Rejection, VIEW_IDLE,
    },
};
use raftnoded_base::{
    engine::{EngineError, Reader},
    limits::{MAX_VIEWS, PAGE_BYTES},
};
use raftnoded_state::state_machine::{self, KeyRange, StoreError};

use super::{
    admission,
    read::{ASK_LEADER, Members, Read, ReadView, Reading, Routed, Source, is_too_slow},
};
use crate::{
    backup,
    service::{
        access::{need::Need, permit::Permit},
        budget::pool::Pool,
        limits::{check_access, check_namespaces},
        rules::{AnyQuery, Plan, of_query},
    },
};

/// The maximum number of leases in a page.
const PAGE_LEASES: usize = 10_000;

/// The maximum number of keys in the description of a lease.
const LEASE_KEYS: usize = 1000;

/// The maximum number of keys and items that are read on the runtime.
const FEW_KEYS: usize = 1000;

/// Returns the pool of open views.
pub(crate) fn views() -> Pool<ReadView> {
    Pool::new(MAX_VIEWS, VIEW_IDLE, "listings of one revision")
}

impl Routed for Query {
    fn members(&self) -> Members {
        match self.rules().plan() {
            Plan::Key(_) | Plan::Keys | Plan::Elements | Plan::Lookup | Plan::Scan => Members::Any,
            // A member that lags uses this query to learn how far it must catch up, so it cannot answer it itself.
            Plan::Revision => Members::AnyIfStale,
            // The leader keeps the views, except those of stale reads.
            Plan::OpenView => Members::AnyIfStale,
            Plan::InView(view) | Plan::CloseView(view) => Members::Keeper(view),
        }
    }

    async fn forward(&self, leader: Client, consistency: Consistency) -> Result<QueryReply, Error> {
        leader.run(self, consistency).await
    }
}

impl Read for Query {
    type Reply = QueryReply;

    fn rules(&self) -> &dyn AnyQuery {
        of_query(self)
    }

    async fn run(&self, reading: &Reading<'_>) -> Result<QueryReply, Error> {
        // Read the keys first, and look for expired ones only in the reply. That saves the search of the whole state
        // for expired keys.
        if let Plan::Key(_) | Plan::Keys | Plan::Elements = self.rules().plan() {
            let reply = read_keys(reading, self).await?;
            if reading.is_stale() || !may_show_expired(reading, &reply)? {
                reading.resources.cache_reads.note_query(self, &reply);
                return Ok(reply);
            }

            // A follower cannot log the time, so a second read here could show another expired key. Ask the leader.
            if reading.source != Source::Leader {
                return Err(ASK_LEADER);
            }
        }

        // Boxed to keep the request's future small.
        Box::pin(run_without_expired(reading, self)).await
    }

    fn reply(
        &self,
        state: &dyn Reader,
        view: &ReadView,
        permit: &Permit,
    ) -> Result<QueryReply, StoreError> {
        let ReadView {
            revision,
            now,
            staleness,
            ..
        } = *view;

        Ok(match self {
            Query::Get(get) => QueryReply::Entry(GetReply {
                entry: state_machine::get(state, get, now)?,
                revision,
                staleness,
            }),
            Query::GetMany(many) | Query::GetInView(GetInView { many, .. }) => {
                let entries = state_machine::get_many(state, &many.keys, PAGE_BYTES as u64, now);
                QueryReply::Found(GetManyReply {
                    entries: entries?,
                    revision,
                    staleness,
                })
            }
            Query::List(list) => {
                let mut page = state_machine::list_typed(state, list, PAGE_BYTES, now)?.page;
                page.staleness = staleness;
                QueryReply::Entries(page)
            }
            Query::ListTyped(list) => {
                let mut typed = state_machine::list_typed(state, &list.0, PAGE_BYTES, now)?;
                typed.page.staleness = staleness;
                QueryReply::Typed(typed)
            }
            Query::ListWhole(list) => {
                let mut whole = state_machine::list_whole(state, &list.0, PAGE_BYTES, now)?;
                whole.typed.page.staleness = staleness;
                QueryReply::Whole(whole)
            }
            Query::Count(count) => QueryReply::Count(CountReply {
                count: state_machine::count(state, count)?,
                revision,
                staleness,
            }),
            Query::DescribeNamespace(describe) => {
                QueryReply::Namespace(state_machine::describe(state, &describe.name)?)
            }
            Query::ListNamespaces(_) => {
                let mut all = state_machine::namespaces(state)?;
                all.retain(|namespace| permit.shows(&namespace.name));
                check_namespaces(&all)?;
                QueryReply::Namespaces(all)
            }
            Query::ListLeases(list) => {
                let page =
                    state_machine::leases(state, permit.author(), list.after, PAGE_LEASES, now);
                QueryReply::Leases(page?)
            }
            Query::DescribeLease(describe) => {
                let lease = state_machine::describe_lease(
                    state,
                    permit.author(),
                    describe.id,
                    LEASE_KEYS,
                    now,
                )?;

                // The description names keys, so the user needs the right to read each.
                for (namespace, key) in &lease.keys {
                    permit.require(&Need::Keys(namespace, &KeyRange::of_key(key)))?;
                }
                QueryReply::Lease(lease)
            }
            Query::FirstPlace(query) => {
                QueryReply::Place(state_machine::first_place(state, query)?)
            }
            Query::GetRevision(_) => QueryReply::Revision(revision),
            Query::ListSchedules(_) => {
                let schedules = state_machine::schedules(state)?;
                let date = view.date.millis();
                let described = schedules
                    .into_iter()
                    .map(|schedule| backup::describe(schedule, date));
                QueryReply::Schedules(described.collect())
            }
            Query::KeptLogs(_) => QueryReply::KeptLogs(kept_logs(state)?),
            Query::ReadBlocks(read) => {
                QueryReply::Blocks(state_machine::read_blocks(state, read, PAGE_BYTES)?)
            }
            Query::Steps(steps) => QueryReply::Steps(state_machine::read_steps(
                state,
                &steps.0,
                PAGE_BYTES as u64,
                now,
            )?),
            Query::Elements(read) => {
                QueryReply::Elements(Box::new(state_machine::read_elements(state, read, now)?))
            }
            Query::Groups(read) => {
                QueryReply::Elements(Box::new(state_machine::read_groups(state, read, now)?))
            }
            Query::Caches(_) => {
                let all = shown_caches(state, permit)?.into_iter();
                let brief = |(namespace, CacheInfo { evicted, .. })| Cache { namespace, evicted };
                QueryReply::Caches(all.map(brief).collect())
            }
            Query::DescribeCaches(_) => QueryReply::CacheInfos(shown_caches(state, permit)?),
            Query::Settings(describe) => {
                let described = state_machine::describe_settings(state, &describe.namespace)?;
                QueryReply::Settings(Box::new(described))
            }
            Query::PreviewSettings(preview) => {
                let preview =
                    state_machine::preview_settings(state, &preview.0, view.date.millis())?;
                QueryReply::SettingsPreview(Box::new(preview))
            }
            Query::LargeHashes(asked) => {
                QueryReply::LargeHashes(state_machine::has_large_hashes(state, &asked.namespace)?)
            }
            Query::Browse(browse) => {
                QueryReply::Browsed(state_machine::browse(state, browse, now)?)
            }
            Query::ListAccess(_) => {
                let list = state_machine::access_list(state, now)?;
                check_access(&list)?;
                QueryReply::Access(list)
            }
            Query::UserDatabases(_) => {
                QueryReply::UserDatabases(state_machine::user_databases(state)?)
            }
            Query::ClusterSettings(_) => {
                QueryReply::ClusterSettings(state_machine::cluster_settings(state)?)
            }
            Query::EtcdTenants(_) => {
                let mut tenants = Tenants {
                    namespaces: state_machine::etcd::namespaces(state)?,
                    tokens: Vec::new(),
                };
                tenants.namespaces.retain(|name| permit.shows(name));
                if permit.is_admin() {
                    tenants.tokens = state_machine::etcd_tokens(state)?;
                }
                QueryReply::EtcdTenants(tenants)
            }
            Query::WhoAmI(_) => QueryReply::Sender(permit.sender()),
            // These read no state. `run_without_expired` answers them, and never calls this method for them.
            Query::OpenView(_) | Query::CloseView(_) => return Err(Error::ViewNotFound.into()),
        })
    }
}

/// Returns the logs that the schedules keep, without their progress.
fn kept_logs(state: &dyn Reader) -> Result<Vec<KeptLog>, EngineError> {
    let mut logs = Vec::new();
    for schedule in state_machine::schedules(state)? {
        if let Some(record) = state_machine::kept_log(state, &schedule.name)? {
            let mut log = KeptLog::default();
            (log.schedule, log.keep) = (schedule.name, record.keep);
            logs.push(log);
        }
    }
    Ok(logs)
}

/// Returns the cache namespaces that the user may see.
fn shown_caches(state: &dyn Reader, permit: &Permit) -> Result<CacheInfos, StoreError> {
    let mut all = state_machine::caches(state)?;
    all.retain(|name, _| permit.shows(name));
    Ok(all)
}

/// Runs a query as its plan says. Before it reads the current state, it hides the keys that have expired.
async fn run_without_expired(reading: &Reading<'_>, query: &Query) -> Result<QueryReply, Error> {
    let views = &reading.resources.views;
    match query.rules().plan() {
        Plan::Key(_) | Plan::Keys | Plan::Elements => {
            reading.hide_expired().await?;
            let reply = read_keys(reading, query).await?;
            reading.resources.cache_reads.note_query(query, &reply);
            Ok(reply)
        }

        // Other members wait for this reply to catch up, so the leader gives it without a thread and without a write.
        Plan::Revision if reading.source == Source::Leader => {
            Ok(QueryReply::Revision(reading.replica.consensus.applied()))
        }

        Plan::Lookup | Plan::Scan | Plan::Revision => {
            if let Query::PreviewSettings(preview) = query {
                admit_dry_run(reading, &Command::Configure(preview.0.clone()))?;
            }

            // Only the leader knows how far the upload of a kept log is, so a follower leaves that query to it.
            if let (Query::KeptLogs(_), Source::Follower { .. }) = (query, reading.source) {
                return Err(ASK_LEADER);
            }

            reading.hide_expired().await?;
            let mut reply = reading.on_thread(query, || reading.view()).await?;

            if let QueryReply::KeptLogs(logs) = &mut reply {
                let uploads = &reading.resources.uploads;
                uploads.add_progress(reading.replica, logs);
            }
            Ok(reply)
        }

        Plan::OpenView => {
            reading.hide_expired().await?;
            let view = reading.view()?;
            Ok(QueryReply::View(OpenViewReply {
                revision: view.revision,
                view: views.open_evicting(view),
            }))
        }

        Plan::InView(id) => {
            let view = views.get(id).ok_or(Error::ViewNotFound)?;
            read_in_view(reading, query, view).await
        }

        Plan::CloseView(id) => {
            views.remove(id);
            Ok(QueryReply::Closed(()))
        }
    }
}

/// Runs a query on a view that the client has opened. [`Error::ViewNotFound`] tells the client to open a new one.
async fn read_in_view(
    reading: &Reading<'_>,
    query: &Query,
    view: ReadView,
) -> Result<QueryReply, Error> {
    // Refuse a view from before an erasure in a namespace, because it may still show the erased values.
    let is_erased = |name: &str| reading.replica.hub.erasures().outdate(name, view.revision);
    let shows_erased = if let Query::GetInView(GetInView { many, .. }) = query {
        many.keys.iter().any(|get| is_erased(&get.namespace))
    } else {
        let (namespace, _) = query.rules().activity().footprint.first();
        namespace.is_some_and(is_erased)
    };
    if shows_erased {
        return Err(Error::ViewNotFound);
    }

    let result = reading.on_thread(query, || Ok(view)).await;
    let result = result.map_err(Error::from);

    // Keys that a large change had locked stay locked in this view forever. While that change runs, a new view would be
    // no better, so the client gets `Locked` and retries. After its end, the client needs a new view.
    if let Err(Error::Locked { revision }) = result {
        let running = reading.resources.large_changes.find(revision).await;
        if running.is_none() {
            return Err(Error::ViewNotFound);
        }
    }
    result
}

/// Fails if the cluster has no room for the command of a dry run. Only the leader knows that.
fn admit_dry_run(reading: &Reading<'_>, command: &Command) -> Result<(), Error> {
    match reading.source {
        Source::Leader => admission::check(reading.replica, command),
        Source::Follower { .. } => Err(ASK_LEADER),
        Source::Stale { .. } => Ok(()),
    }
}

/// Runs a query that names its keys. It stays on the runtime if that takes little time.
///
/// Such a read delays other tasks, so it takes a turn from the budget, and reports its work there in bytes.
async fn read_keys(reading: &Reading<'_>, query: &Query) -> Result<QueryReply, Error> {
    let budget = &reading.resources.budget;
    let plan = query.rules().plan();

    if let Plan::Key(get) = plan {
        budget.take_turn().await;
        match read_key(reading, get) {
            // The key may be a large hash, whose value takes long to assemble. Read it on a thread below.
            Err(Error::Rejected(Rejection::NoValue { .. })) => {}
            found => {
                let found = found?;
                budget.spend(found.entry.as_ref().map_or(0, |entry| entry.value.len()));
                return Ok(QueryReply::Entry(found));
            }
        }
    } else if plan == Plan::Keys
        && let parts @ ..=FEW_KEYS = query.rules().parts()
    {
        budget.take_turn().await;
        // A lookup takes as long as copying about this many bytes.
        budget.spend(parts * 1024);

        // A quick snapshot interrupts a read that needs the disk too often. That read starts again on a thread below.
        let engine = &reading.replica.engine;
        let view = reading.view_of(engine.quick_snapshot())?;
        let result = view.answer(query, &reading.permit);
        if let Ok(QueryReply::Found(found)) = &result
            && engine.may_block()
        {
            // The engine has copied the values that were not in its cache, so they count, too.
            let entries = found.entries.iter().flatten();
            budget.spend(entries.map(|entry| entry.value.len()).sum());
        }

        if !is_too_slow(&result) {
            return Ok(result?);
        }
    }

    // Boxed to keep the request's future small.
    Ok(Box::pin(reading.on_thread(query, || reading.view())).await?)
}

/// Reads one key without a view. This does not block for long even with RocksDB, because most keys are in a cache.
/// Another thread would cost more.
fn read_key(reading: &Reading<'_>, get: &Get) -> Result<GetReply, Error> {
    // Take the applied index before the lookup, so that the lookup sees all writes up to the revision in the reply.
    let applied = reading.replica.consensus.applied();
    let entry = state_machine::get_live(&*reading.replica.engine, get, reading.now())?;

    // The lookup may have seen a later write.
    let written = entry.as_ref().map_or(0, |entry| entry.revision);
    let revision = written.max(applied);

    Ok(GetReply {
        entry,
        revision,
        staleness: reading.staleness(revision),
    })
}

/// Returns whether a reply may have an entry that has expired since the last write.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the search for expired keys works for any reply"
)]
fn may_show_expired(reading: &Reading<'_>, reply: &QueryReply) -> Result<bool, Error> {
    // An expired entry has a TTL of zero. While the date is outdated, any entry with a TTL may have expired.
    let any_may_have_expired = |entries: &[Option<Entry>]| {
        let ttls = entries.iter().flatten().filter_map(|entry| entry.ttl);
        match ttls.min() {
            Some(ttl) => Ok(ttl.is_zero() || reading.is_date_outdated()?),
            None => Ok(false),
        }
    };

    match reply {
        QueryReply::Entry(reply) => any_may_have_expired(std::slice::from_ref(&reply.entry)),
        QueryReply::Found(reply) => any_may_have_expired(&reply.entries),
        QueryReply::Steps(reply) => Ok(reply.has_expired || reading.is_date_outdated()?),
        // For all other replies, ask whether any key of the state may have expired.
        _ => reading.is_tick_due(),
    }
}
