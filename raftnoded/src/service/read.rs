//! Reads. A few keys are read where the request was received; other queries run on a snapshot of the state, on a
//! thread that may block.

use std::time::Duration;

use common::{
    Error,
    protocol::{Query, QueryReply},
    types::{
        Consistency, CountReply, Entry, Get, GetManyReply, GetReply, OpenViewReply, Rejection,
        Staleness, VIEW_IDLE,
    },
};

use super::{
    Call, Replica, Service,
    access::{Need, Permit},
    budget::{Budget, pool::Pool},
    commands::{Plan, of_query},
    follower,
    limits::{check_access, check_namespaces},
    observe::activity::Work,
};
#[cfg(feature = "failpoints")]
use crate::process::failpoint::{self, Switch};
use crate::{
    backup,
    engine::{Reader, View},
    raft::ReadError,
    state_machine::{self, Upkeep},
};

/// The maximum size of the entries in a page. A page has at least one entry.
pub(super) const PAGE_BYTES: usize = 1 << 20;

/// The maximum number of leases in a page.
const PAGE_LEASES: usize = 10_000;

/// The maximum number of keys in the description of a lease.
const LEASE_KEYS: usize = 1000;

/// The maximum number of keys and items that are read on the runtime.
const FEW_KEYS: usize = 1000;

/// The maximum number of open views. Each keeps old data that was overwritten or deleted.
const MAX_VIEWS: usize = 64;

/// The time since a member last heard from a leader, if it ever did.
pub(super) type Age = Option<Duration>;

/// The freshness of the state for a read.
#[derive(Clone, Copy)]
pub(super) enum Freshness {
    /// This member leads.
    Latest,
    /// The leader has confirmed it, at this time of the cluster.
    Confirmed {
        clock: u64,
    },
    Stale(Age),
}

impl Freshness {
    fn age(self) -> Option<Age> {
        match self {
            Self::Latest | Self::Confirmed { .. } => None,
            Self::Stale(age) => Some(age),
        }
    }

    /// Returns the time of the cluster. The clock of a member is late if it has applied the last stamp late.
    fn now(self, replica: &Replica) -> u64 {
        let own = replica.consensus.clock();
        match self {
            Self::Confirmed { clock } => own.max(clock),
            Self::Latest | Self::Stale(_) => own,
        }
    }
}

/// Returns the pool of open views, each with the time of the cluster when it was opened.
pub(super) fn views() -> Pool<(View, u64)> {
    Pool::new(MAX_VIEWS, VIEW_IDLE, "listings of one revision")
}

impl Service {
    /// See [`Data::read`](common::api::Data::read).
    ///
    /// # Errors
    /// [`Error`]
    pub async fn read(
        &self,
        call: &Call,
        consistency: Consistency,
        query: &Query,
    ) -> Result<QueryReply, Error> {
        let _admitted = self.admit()?;
        of_query(query).limits()?;
        let stale = match consistency {
            Consistency::Stale { max_age } if !needs_view(query) => Some(max_age),
            Consistency::Stale { .. } | Consistency::Linearizable => None,
        };
        if let Some(max_age) = stale {
            let replica = self.replica()?;
            let result = self.read_stale(replica, call, query, max_age).await;
            self.count(replica, call, Work::Read(of_query(query)));
            return result;
        }
        #[cfg(feature = "failpoints")]
        if let Query::Get(get) = query
            && failpoint::is_on(Switch::LocalReads)
        {
            let permit = self
                .permit(call.sender, Need::Read(of_query(query)))
                .await?;
            return get_here(self.replica()?, &permit, get, Freshness::Latest)
                .map(QueryReply::Entry);
        }
        let replica = self.replica()?;
        if call.may_read_here
            && !replica.consensus.leads()
            && follower::can_answer(query)
            && let Some(result) = self.read_on_follower(replica, call, query).await
        {
            return result;
        }
        self.route(
            call,
            Work::Read(of_query(query)),
            || async {
                loop {
                    let permit = self
                        .permit(call.sender, Need::Read(of_query(query)))
                        .await?;
                    let mut reply = None;
                    if shows_ttls(query) {
                        barrier(replica, call).await?;
                        let found =
                            look_up(&self.budget, replica, &permit, query, Freshness::Latest);
                        reply = Some(found.await?);
                    }
                    let reply = match reply.filter(|reply| !shows_expired(reply)) {
                        Some(reply) => reply,
                        None => self.read_latest(replica, &permit, call, query).await?,
                    };
                    if permit.is_current(replica).await {
                        return Ok(reply);
                    }
                }
            },
            |leader| async move { leader.query(query, consistency).await },
        )
        .await
    }

    async fn read_stale(
        &self,
        replica: &Replica,
        call: &Call,
        query: &Query,
        max_age: Option<Duration>,
    ) -> Result<QueryReply, Error> {
        loop {
            let permit = self
                .permit(call.sender, Need::Read(of_query(query)))
                .await?;
            let freshness = Freshness::Stale(age(replica, max_age)?);
            let reply = look_up(&self.budget, replica, &permit, query, freshness).await?;
            if permit.is_current(replica).await {
                return Ok(reply);
            }
        }
    }

    /// Runs a query on the latest state, after the leader has confirmed that it still leads.
    ///
    /// Boxed, because the future of each request has room for it.
    fn read_latest<'a>(
        &'a self,
        replica: &'a Replica,
        permit: &'a Permit,
        call: &'a Call,
        query: &'a Query,
    ) -> futures::future::BoxFuture<'a, Result<QueryReply, Error>> {
        Box::pin(async move {
            match plan(query) {
                Plan::InView(id) => {
                    let (view, now) = self.views.get(id).ok_or(Error::ViewNotFound)?;
                    run(&self.budget, || (view, now), permit, query, None).await
                }
                Plan::Revision => {
                    barrier(replica, call).await?;
                    Ok(QueryReply::Revision(replica.consensus.applied()))
                }
                Plan::CloseView(id) => {
                    self.views.remove(id);
                    Ok(QueryReply::Closed(()))
                }
                Plan::OpenView => {
                    self.settle(replica, permit, call).await?;
                    let view = replica.engine.snapshot();
                    let revision = applied(&*view)?;
                    let view = self.views.open((view, replica.consensus.clock()))?;
                    Ok(QueryReply::View(OpenViewReply { view, revision }))
                }
                Plan::Key(_) | Plan::Keys | Plan::Elements | Plan::Lookup | Plan::Scan => {
                    self.settle(replica, permit, call).await?;
                    look_up(&self.budget, replica, permit, query, Freshness::Latest).await
                }
            }
        })
    }

    /// Waits until the state has everything that was acknowledged before the call, and hides what has
    /// expired since the last write.
    async fn settle(&self, replica: &Replica, permit: &Permit, call: &Call) -> Result<(), Error> {
        barrier(replica, call).await?;
        if !has_due(replica, Freshness::Latest)? {
            return Ok(());
        }
        // This moves the clock of the state, so that no later read shows more, whoever leads then.
        let tick = Upkeep::Expire { limit: 0 };
        match self.propose(permit, call, tick.encode(), None).await {
            // Without writes, expired keys stay visible with a TTL of zero.
            Ok(_) | Err(Error::ReadOnly { .. }) => Ok(()),
            // Readers do not care whether it was written.
            Err(Error::OutcomeUnknown { reason }) => Err(Error::NoLeader { reason }),
            Err(error) => Err(error),
        }
    }
}

/// Whether anything has expired since the last write.
pub(super) fn has_due(replica: &Replica, freshness: Freshness) -> Result<bool, Error> {
    let due = state_machine::next_end(&*replica.engine)?;
    Ok(due.is_some_and(|at| at <= freshness.now(replica)))
}

fn plan(query: &Query) -> Plan<'_> {
    of_query(query).plan()
}

/// Whether only the leader can reply, because it has the views.
fn needs_view(query: &Query) -> bool {
    match plan(query) {
        Plan::InView(_) | Plan::OpenView | Plan::CloseView(_) => true,
        Plan::Key(_) | Plan::Keys | Plan::Elements | Plan::Lookup | Plan::Scan | Plan::Revision => {
            false
        }
    }
}

/// Whether [`shows_expired`] can check the reply, so that the query can run without [`Service::settle`].
pub(super) fn shows_ttls(query: &Query) -> bool {
    match plan(query) {
        Plan::Key(_) | Plan::Keys | Plan::Elements => true,
        Plan::Lookup
        | Plan::Scan
        | Plan::InView(_)
        | Plan::Revision
        | Plan::OpenView
        | Plan::CloseView(_) => false,
    }
}

/// Whether an entry has expired since the last write.
pub(super) fn shows_expired(reply: &QueryReply) -> bool {
    let expired = |entry: &Entry| entry.ttl.is_some_and(|ttl| ttl.is_zero());
    match reply {
        QueryReply::Entry(reply) => reply.entry.as_ref().is_some_and(expired),
        QueryReply::Found(reply) => reply.entries.iter().flatten().any(expired),
        QueryReply::Steps(reply) => reply.has_expired,
        QueryReply::Entries(_)
        | QueryReply::Elements(_)
        | QueryReply::LargeHashes(_)
        | QueryReply::Count(_)
        | QueryReply::Namespace(_)
        | QueryReply::Namespaces(_)
        | QueryReply::Leases(_)
        | QueryReply::Lease(_)
        | QueryReply::Revision(_)
        | QueryReply::View(_)
        | QueryReply::Closed(())
        | QueryReply::Schedules(_)
        | QueryReply::Blocks(_)
        | QueryReply::Access(_)
        | QueryReply::Sender(_) => false,
    }
}

/// Runs a query on the state of this member.
pub(super) async fn look_up(
    budget: &Budget,
    replica: &Replica,
    permit: &Permit,
    query: &Query,
    freshness: Freshness,
) -> Result<QueryReply, Error> {
    let state = || (replica.engine.snapshot(), freshness.now(replica));
    let parts = || of_query(query).parts();
    let runs_here = match plan(query) {
        Plan::Key(_) => true,
        Plan::Keys => !replica.engine.may_block() && parts() <= FEW_KEYS,
        Plan::Elements
        | Plan::Lookup
        | Plan::Scan
        | Plan::InView(_)
        | Plan::Revision
        | Plan::OpenView
        | Plan::CloseView(_) => false,
    };
    if runs_here {
        budget.take_turn().await;
        let Plan::Key(get) = plan(query) else {
            // A lookup takes as long as copying about this many bytes.
            budget.spend(parts() * 1024);
            let (view, now) = state();
            return reply(&*view, permit, query, now, freshness.age());
        };
        match get_here(replica, permit, get, freshness) {
            // It may be a large hash, whose value takes long to assemble.
            Err(Error::Rejected(Rejection::NoValue { .. })) => {}
            found => {
                let found = found?;
                budget.spend(found.entry.as_ref().map_or(0, |entry| entry.value.len()));
                return Ok(QueryReply::Entry(found));
            }
        }
    }
    // Boxed, because the future of each request has room for it.
    Box::pin(run(budget, state, permit, query, freshness.age())).await
}

/// Reads a key. This does not block for long even with RocksDB, because most keys are in a cache, and
/// another thread would cost more.
fn get_here(
    replica: &Replica,
    _: &Permit,
    get: &Get,
    freshness: Freshness,
) -> Result<GetReply, Error> {
    // Before the entry: the state must have everything up to the revision in the reply.
    let applied = replica.consensus.applied();
    let entry = state_machine::get_live(&*replica.engine, get, freshness.now(replica))?;
    let revision = entry.as_ref().map_or(0, |entry| entry.revision);
    let revision = revision.max(applied);
    Ok(GetReply {
        entry,
        revision,
        staleness: staleness(revision, freshness.age()),
    })
}

/// Runs a query on a thread that may block. `state` returns the view and the time of the cluster.
async fn run(
    budget: &Budget,
    state: impl FnOnce() -> (View, u64),
    permit: &Permit,
    query: &Query,
    age: Option<Age>,
) -> Result<QueryReply, Error> {
    let reading = budget.threads_for(plan(query)).run(|| {
        let ((view, now), permit, query) = (state(), permit.clone(), query.clone());
        move || reply(&*view, &permit, &query, now, age)
    });
    reading.await?
}

fn reply(
    view: &dyn Reader,
    permit: &Permit,
    query: &Query,
    now: u64,
    age: Option<Age>,
) -> Result<QueryReply, Error> {
    let revision = applied(view)?;
    let staleness = staleness(revision, age);
    Ok(match query {
        Query::Get(get) => QueryReply::Entry(GetReply {
            entry: state_machine::get(view, get, now)?,
            revision,
            staleness,
        }),
        Query::GetMany(many) => {
            let entries = state_machine::get_many(view, &many.keys, PAGE_BYTES as u64, now);
            QueryReply::Found(GetManyReply {
                entries: entries?,
                revision,
                staleness,
            })
        }
        Query::List(list) => {
            let mut page = state_machine::list(view, list, PAGE_BYTES, now)?;
            page.staleness = staleness;
            QueryReply::Entries(page)
        }
        Query::Count(count) => QueryReply::Count(CountReply {
            count: state_machine::count(view, count)?,
            revision,
            staleness,
        }),
        Query::DescribeNamespace(describe) => {
            QueryReply::Namespace(state_machine::describe(view, &describe.name)?)
        }
        Query::ListNamespaces(_) => {
            let mut all = state_machine::namespaces(view)?;
            all.retain(|space| permit.shows(&space.name));
            check_namespaces(&all)?;
            QueryReply::Namespaces(all)
        }
        Query::ListLeases(list) => {
            let page = state_machine::leases(view, permit.author(), list.after, PAGE_LEASES, now);
            QueryReply::Leases(page?)
        }
        Query::DescribeLease(describe) => QueryReply::Lease(state_machine::describe_lease(
            view,
            permit.author(),
            describe.id,
            LEASE_KEYS,
            now,
        )?),
        Query::GetRevision(_) => QueryReply::Revision(revision),
        Query::ListSchedules(_) => {
            let schedules = state_machine::schedules(view)?;
            let now = backup::now();
            let described = schedules.into_iter().map(|it| backup::describe(it, now));
            QueryReply::Schedules(described.collect())
        }
        Query::ReadBlocks(read) => {
            QueryReply::Blocks(state_machine::read_blocks(view, read, PAGE_BYTES)?)
        }
        Query::Steps(steps) => QueryReply::Steps(state_machine::read_steps(
            view,
            &steps.0,
            PAGE_BYTES as u64,
            now,
        )?),
        Query::Elements(read) => {
            QueryReply::Elements(Box::new(state_machine::read_elements(view, read, now)?))
        }
        Query::LargeHashes(it) => {
            QueryReply::LargeHashes(state_machine::has_large_hashes(view, &it.namespace)?)
        }
        Query::ListAccess(_) => {
            let list = state_machine::access_list(view, now)?;
            check_access(&list)?;
            QueryReply::Access(list)
        }
        Query::WhoAmI(_) => QueryReply::Sender(permit.sender()),
        // They change what the member keeps, not what it reads.
        Query::OpenView(_) | Query::CloseView(_) => return Err(Error::ViewNotFound),
    })
}

/// Returns how old the state may be. It must be measured before the read.
pub(super) fn age(replica: &Replica, max_age: Option<Duration>) -> Result<Age, Error> {
    let age = replica.consensus.since_leader();
    match max_age {
        Some(max_age) if age.is_none_or(|age| age > max_age) => {
            Err(Error::TooStale { age, max_age })
        }
        _ => Ok(age),
    }
}

pub(super) fn staleness(applied: u64, age: Option<Age>) -> Option<Staleness> {
    age.map(|age| Staleness { applied, age })
}

pub(super) async fn barrier(replica: &Replica, call: &Call) -> Result<(), Error> {
    confirmed(call, replica.consensus.read_barrier()).await
}

/// Waits until a majority has confirmed this leader.
pub(super) async fn confirmed<T>(
    call: &Call,
    confirming: impl Future<Output = Result<T, ReadError>>,
) -> Result<T, Error> {
    match tokio::time::timeout_at(call.reply_deadline().into(), confirming).await {
        Ok(Ok(result)) => Ok(result),
        Ok(Err(ReadError::NotLeader | ReadError::NoQuorum)) => {
            Err(Error::NotLeader { leader: None })
        }
        Ok(Err(ReadError::Stopped)) => Err(Error::ShuttingDown),
        Err(_) => Err(Error::NoLeader {
            reason: "no majority confirmed the leader".to_owned(),
        }),
    }
}

pub(super) fn applied(reader: &dyn Reader) -> Result<u64, Error> {
    let position = state_machine::applied(reader)?;
    Ok(position.map_or(0, |position| position.index))
}
