//! The path of all reads: of the current state ([`query`](super::query)) and of the past
//! ([`history`](super::history)), also for [`etcd`](crate::service::etcd) clients.
//!
//! 1. The member chooses a [`Source`], or forwards the read to the leader.
//! 2. It takes a [`Permit`], which proves that the sender has the right.
//! 3. It makes sure that its state is recent enough for that source.
//! 4. It runs the query on a [`ReadView`].
//! 5. It checks that the permit is still current. If not, it discards the result, even an error, and tries again.
//!
//! For step 3, the leader has a majority confirm that it still leads. A follower asks the leader for the *read index*,
//! an index that covers every acknowledged write, and waits until it has applied that index. A follower takes step 3
//! before step 2, because it may not know the latest rights until it has caught up.
//!
//! A long scan could meet a change of rights in each attempt, and never end. So its result also stands if the sender
//! had the right in the view, and gets a new permit after the scan.
//!
//! # Time
//!
//! The cluster has two times. Its *clock* stops during an outage. The *date* is wall-clock time, and measures the outage.
//! The state knows only the clock of its last log entry. So before a linearizable read hides a key that has expired
//! since, the leader logs a *tick*: an entry that only carries the time. See [`Reading::hide_expired`].
//!
//! # Invariants
//!
//! - A view is taken after step 3, so the reply to a linearizable read has every acknowledged write.
//! - A read that waits for a thread has no view yet, so it keeps no old data in memory.
//! - The member that gives the final result counts the read, even if that result is a refusal.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use common::{
    Client, Error,
    protocol::{ReadIndex, Witness},
    types::{Consistency, KeptLog, Staleness, ViewId},
};

use super::{
    cache_reads::CacheReads,
    erasure::ErasureSurvey,
    large_change::{LargeChanges, POLL_EVERY},
    propose::propose,
};
use crate::service::{
    access::{
        need::Need,
        permit::{Permit, Permits},
    },
    budget::{Budget, pool::Pool},
    context::{call::Call, lifecycle::Lifecycle, replica::Replica},
    routing::{
        catch_up::CatchUp,
        follower::FollowerReads,
        route::{Router, confirmed},
    },
    rules::{AnyQuery, Plan},
    statistics::{Statistics, Work},
};
use raftnoded_base::engine::{EngineError, Reader, View};
#[cfg(feature = "failpoints")]
use raftnoded_base::process::failpoint::{self, Switch};
use raftnoded_raft::{Date, FreeSpace};
use raftnoded_state::state_machine::{self, StoreError, Upkeep};

/// A request that only reads.
pub(crate) trait Read: Clone + Send + Sync + 'static {
    /// The result of the request.
    type Reply: Send + 'static;

    /// Returns its limits, rights and plan.
    fn rules(&self) -> &dyn AnyQuery;

    /// Gets a view of a state that is recent enough, and returns the [`reply`](Self::reply) from it.
    fn run(&self, reading: &Reading<'_>)
    -> impl Future<Output = Result<Self::Reply, Error>> + Send;

    /// Computes the reply from the `state` of a view. This may block.
    fn reply(
        &self,
        state: &dyn Reader,
        view: &ReadView,
        permit: &Permit,
    ) -> Result<Self::Reply, StoreError>;
}

/// A read that can go to another member.
pub(crate) trait Routed: Read {
    /// Returns the members that can answer it.
    fn members(&self) -> Members;

    /// Sends it to the leader.
    fn forward(
        &self,
        leader: Client,
        consistency: Consistency,
    ) -> impl Future<Output = Result<Self::Reply, Error>> + Send;
}

/// The members that can answer a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Members {
    /// A member that has this view if the read is stale, and the leader otherwise.
    Keeper(ViewId),
    /// Any member if the read is stale, and the leader otherwise.
    AnyIfStale,
    /// Any member.
    Any,
}

/// The role in which a member answers a read from its own state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// It leads, and a majority must confirm that.
    Leader,
    /// It has applied the read index. `clock` is the leader's clock when it sent that index, or 0 if that is unknown.
    Follower { clock: u64 },
    /// The client accepts any state, or one up to this age.
    Stale { max_age: Option<Duration> },
}

impl Source {
    /// Returns whether the client gets this result. If not, the leader must run the read.
    fn is_final<T>(self, result: &Result<T, Error>) -> bool {
        match (self, result) {
            (Self::Follower { .. }, Err(error)) => {
                !error.is_retryable() && !matches!(error, Error::Internal { .. })
            }
            (Self::Leader | Self::Follower { .. } | Self::Stale { .. }, _) => true,
        }
    }
}

/// The time since a member last had everything that was committed. It is `None` if the member never had.
type Age = Option<Duration>;

/// A state that does not change.
#[derive(Clone)]
pub(crate) struct ReadView {
    state: View,
    /// The index of the last entry that the state has applied.
    pub(crate) revision: u64,
    /// The time of the cluster, from which TTLs count.
    pub(crate) now: u64,
    pub(crate) date: Date,
    pub(crate) space: Arc<FreeSpace>,
    /// The age of the state, if the read is stale.
    pub(crate) staleness: Option<Staleness>,
}

impl ReadView {
    /// Returns the reply to a read, unless it meets the keys of a large change.
    pub(crate) fn answer<R: Read>(
        &self,
        request: &R,
        permit: &Permit,
    ) -> Result<R::Reply, StoreError> {
        state_machine::respecting_locks(&*self.state, |state| request.reply(state, self, permit))
    }
}

/// Returns whether a read has reached its limit of work. It must then start again on a thread with a higher limit.
pub(crate) fn is_too_slow<T>(result: &Result<T, StoreError>) -> bool {
    matches!(result, Err(StoreError::Engine(EngineError::Interrupted)))
}

/// One attempt of a read on this member. It has a permit, and the state is recent enough.
pub(crate) struct Reading<'a> {
    pub(crate) resources: &'a ReadResources,
    pub(crate) replica: &'a Replica,
    pub(crate) permit: Permit,
    pub(crate) source: Source,
    call: &'a Call,
    /// `None` unless the read is stale, and `Some(None)` if the age is unknown. It is measured before the view is
    /// taken, so the view is never older.
    age: Option<Age>,
    /// Whether its cost grows with the stored data.
    is_scan: bool,
    /// Whether a scan has run on a view with the same rights as the permit. [`Reading::on_thread`] sets it.
    is_permitted_scan: AtomicBool,
}

/// Adds the progress of the running uploads to the description of kept logs. It is a trait, because the uploads are in
/// a higher layer, which this module must not import.
pub(crate) trait UploadProgress: Send + Sync {
    fn add_progress(&self, replica: &Replica, logs: &mut [KeptLog]);
}

/// What a query may use besides the state.
pub(crate) struct ReadResources {
    pub(crate) budget: Arc<Budget>,
    /// The views that clients have opened, to run several reads on the same state.
    pub(crate) views: Pool<ReadView>,
    pub(crate) cache_reads: Arc<CacheReads>,
    pub(crate) large_changes: Arc<LargeChanges>,
    pub(crate) erasure: Arc<ErasureSurvey>,
    pub(crate) uploads: Arc<dyn UploadProgress>,
}

/// Runs reads.
pub(crate) struct Reads {
    lifecycle: Arc<Lifecycle>,
    replica: Arc<Replica>,
    statistics: Arc<Statistics>,
    router: Arc<Router>,
    catch_up: Arc<CatchUp>,
    permits: Arc<Permits>,
    follower_reads: FollowerReads,
    resources: ReadResources,
}

impl Reads {
    #[expect(
        clippy::too_many_arguments,
        reason = "a part gets each part that it uses"
    )]
    pub(crate) fn new(
        lifecycle: &Arc<Lifecycle>,
        replica: &Arc<Replica>,
        statistics: &Arc<Statistics>,
        router: &Arc<Router>,
        catch_up: &Arc<CatchUp>,
        permits: &Arc<Permits>,
        follower_reads: FollowerReads,
        resources: ReadResources,
    ) -> Arc<Self> {
        Arc::new(Self {
            lifecycle: Arc::clone(lifecycle),
            replica: Arc::clone(replica),
            statistics: Arc::clone(statistics),
            router: Arc::clone(router),
            catch_up: Arc::clone(catch_up),
            permits: Arc::clone(permits),
            follower_reads,
            resources,
        })
    }

    /// Runs a read on this member, or at the leader. See [`Data::read`](common::protocol::Data::read).
    pub(crate) async fn read<R: Routed>(
        &self,
        call: &Call,
        consistency: Consistency,
        request: &R,
    ) -> Result<R::Reply, Error> {
        let _admitted = self.lifecycle.begin_request()?;
        request.rules().limits()?;

        // Answer from the state of this member, if that is possible without leading.
        if let Some(source) = self.local_source(call, consistency, request).await {
            let result = self.read_here(call, request, source).await;
            if source.is_final(&result) {
                self.statistics
                    .count(&self.replica, call, Work::Read(request.rules()));
                return result;
            }
        }

        // Otherwise the leader answers, which may be this member.
        self.router
            .route(
                call,
                Work::Read(request.rules()),
                move || self.read_here(call, request, Source::Leader),
                move |leader| request.forward(leader, consistency),
            )
            .await
    }

    /// Runs a read on this member, and never forwards it. This is for reads that cannot be forwarded, for example
    /// because no frame could hold their reply.
    ///
    /// A follower waits until it has caught up. The read is retried until the deadline, as a client would do.
    pub(crate) async fn read_locally<R: Read>(
        &self,
        call: &Call,
        consistency: Consistency,
        request: &R,
    ) -> Result<R::Reply, Error> {
        let _admitted = self.lifecycle.begin_request()?;
        request.rules().limits()?;

        loop {
            let attempt = async {
                let consensus = &self.replica.consensus;
                let source = match consistency {
                    Consistency::Stale { max_age } => Source::Stale { max_age },
                    _ if consensus.leads() && !consensus.has_lost_quorum() => Source::Leader,
                    Consistency::Linearizable => match self.as_follower(call).await {
                        Some(source) => source,
                        None => {
                            // The read index is not available, or this member lags. Catch up the slow way, which does
                            // not tell the leader's clock. Boxed to keep the request's future small.
                            Box::pin(self.catch_up.wait_until(call.deadline)).await?;
                            Source::Follower { clock: 0 }
                        }
                    },
                };
                self.read_here(call, request, source).await
            };

            match attempt.await {
                // Try again after a pause, unless the time is up or the member stops.
                Err(error)
                    if error.is_retryable()
                        && call.has_time()
                        && self.lifecycle.begin_request().is_ok() => {}
                result => {
                    self.statistics
                        .count(&self.replica, call, Work::Read(request.rules()));
                    return result;
                }
            }

            // Boxed to keep the request's future small.
            Box::pin(tokio::time::sleep(POLL_EVERY)).await;
        }
    }

    /// Returns the read index to a follower. Only the leader can.
    pub(crate) async fn read_index(
        &self,
        call: &Call,
        witness: Witness,
    ) -> Result<ReadIndex, Error> {
        let _admitted = self.lifecycle.begin_request()?;
        self.permits.permit(call.sender, Need::Token).await?;

        let consensus = &self.replica.consensus;
        let index = confirmed(call, consensus.read_index(witness)).await?;
        // The state at that index would show keys that have expired. The follower then passes its reads on.
        if consensus.misses_outage() && state_machine::next_end(&*self.replica.engine)?.is_some() {
            let reason = "the leader has not counted the last outage yet".to_owned();
            return Err(Error::NoLeader { reason });
        }

        let clock = consensus.clock();
        Ok(ReadIndex { index, clock })
    }

    /// Returns how this member can answer a read without being the leader, or `None` if the leader must answer.
    async fn local_source(
        &self,
        call: &Call,
        consistency: Consistency,
        request: &impl Routed,
    ) -> Option<Source> {
        if let Consistency::Stale { max_age } = consistency {
            let can_answer = match request.members() {
                Members::Keeper(view) => self.resources.views.has(view),
                Members::AnyIfStale | Members::Any => true,
            };
            return can_answer.then_some(Source::Stale { max_age });
        }

        // This switch skips the read index on purpose, so that tests can show that they detect a stale reply.
        #[cfg(feature = "failpoints")]
        if failpoint::is_on(Switch::LocalReads) && matches!(request.rules().plan(), Plan::Key(_)) {
            return Some(Source::Follower { clock: 0 });
        }

        // A linearizable read stays on a follower only if both the call and the query allow that.
        if !call.may_read_here
            || self.replica.consensus.leads()
            || request.members() != Members::Any
        {
            return None;
        }
        self.as_follower(call).await
    }

    /// Waits until this follower has applied the read index. Returns `None` if that fails or takes too long.
    ///
    /// This comes before the permit, because a member that lags may not know the latest rights.
    async fn as_follower(&self, call: &Call) -> Option<Source> {
        let waiting = self.follower_reads.wait();
        let waiting = tokio::time::timeout_at(call.reply_deadline().into(), waiting);

        let in_time = waiting.await.ok()?;
        let clock = in_time?;
        Some(Source::Follower { clock })
    }

    /// Runs a read on the state of this member, until the rights of the sender stay the same during an attempt.
    async fn read_here<R: Read>(
        &self,
        call: &Call,
        request: &R,
        source: Source,
    ) -> Result<R::Reply, Error> {
        let replica = &*self.replica;
        loop {
            let permit = self
                .permits
                .permit(call.sender, Need::Read(request.rules()))
                .await?;

            // The leader makes sure that it still leads, and has applied all committed entries. A read of an open view
            // skips that, because the view was recent enough when it was opened.
            if source == Source::Leader
                && !matches!(request.rules().plan(), Plan::InView(_) | Plan::CloseView(_))
            {
                confirmed(call, replica.consensus.read_barrier()).await?;
            }

            // Run the query.
            let reading = Reading {
                resources: &self.resources,
                replica,
                permit,
                source,
                call,
                age: match source {
                    Source::Stale { max_age } => Some(age(replica, max_age)?),
                    Source::Leader | Source::Follower { .. } => None,
                },
                is_scan: matches!(request.rules().plan(), Plan::Scan),
                is_permitted_scan: AtomicBool::new(false),
            };
            let result = request.run(&reading).await;

            // The result stands unless the rights have changed during the read.
            if !reveals_data(&result) || reading.permit.is_current(replica).await {
                return result;
            }

            // A long scan might meet another change in each attempt. So its result stands if the sender had the right
            // in the view, and still has it.
            if reading.is_permitted_scan.load(Relaxed) {
                // Boxed to keep the request's future small.
                Box::pin(
                    self.permits
                        .permit(call.sender, Need::Read(request.rules())),
                )
                .await?;
                return result;
            }

            // No permit is current while a follower loads a snapshot. So leave the next attempt to the leader.
            if let Source::Follower { .. } = source {
                return Err(ASK_LEADER);
            }
        }
    }
}

/// The error with which a follower leaves a read to the leader.
///
/// [`Reads::read`] then forwards the read. [`Reads::read_locally`] cannot, so it retries, and returns this error if the
/// time is up or the member stops.
pub(crate) const ASK_LEADER: Error = Error::NotLeader { leader: None };

/// Returns whether a result may tell something about the data. An error can, for example, name a key and its type.
///
/// An error that asks for a retry only describes the member. The client gets it at once, and can try another one.
fn reveals_data<T>(result: &Result<T, Error>) -> bool {
    !result.as_ref().is_err_and(Error::is_retryable)
}

impl Reading<'_> {
    /// Returns whether the client accepts a stale reply.
    pub(crate) fn is_stale(&self) -> bool {
        debug_assert_eq!(
            self.age.is_some(),
            matches!(self.source, Source::Stale { .. }),
            "exactly the stale reads have an age"
        );
        self.age.is_some()
    }

    /// Returns the clock of the cluster. A follower's own clock may be late, because it learns the time from log
    /// entries. So it takes the leader's if that is later.
    pub(crate) fn now(&self) -> u64 {
        let own = self.replica.consensus.clock();
        match self.source {
            Source::Follower { clock } => own.max(clock),
            Source::Leader | Source::Stale { .. } => own,
        }
    }

    /// Returns the staleness of the state at a revision, if the read is stale.
    pub(crate) fn staleness(&self, applied: u64) -> Option<Staleness> {
        self.age.map(|age| Staleness { applied, age })
    }

    /// Returns a view of the current state. That of a scan leaves the caches of the engine to other readers.
    pub(crate) fn view(&self) -> Result<ReadView, Error> {
        self.view_of(match self.is_scan {
            true => self.replica.engine.bulk_snapshot(),
            false => self.replica.engine.snapshot(),
        })
    }

    /// Returns a view of a state that was just taken from the engine.
    pub(crate) fn view_of(&self, state: View) -> Result<ReadView, Error> {
        let revision = state_machine::revision(&*state)?;
        Ok(ReadView {
            state,
            revision,
            now: self.now(),
            date: self.replica.consensus.date().clone(),
            space: Arc::clone(self.replica.consensus.free_space()),
            staleness: self.staleness(revision),
        })
    }

    /// Waits for a thread that may block, and computes the reply there. It calls `view` when it has the thread.
    pub(crate) async fn on_thread<R: Read>(
        &self,
        request: &R,
        view: impl FnOnce() -> Result<ReadView, Error>,
    ) -> Result<R::Reply, StoreError> {
        let threads = self.resources.budget.threads_for(request.rules().plan());
        let replying = threads.run(|| {
            let view = view();
            let (permit, request) = (self.permit.clone(), request.clone());

            // Note whether the view has the rights of the permit. A scan then need not start again if they change.
            if let (Plan::Scan, Ok(view)) = (request.rules().plan(), &view) {
                let access = state_machine::access_revision(&*view.state);
                let is_same = access.is_ok_and(|revision| revision == permit.author().access);
                self.is_permitted_scan.store(is_same, Relaxed);
            }

            move || view?.answer(&request, &permit)
        });
        replying.await?
    }

    /// Returns whether the state may be wrong about a key that expires. It derives TTLs and dates from the clock,
    /// which falls behind during an outage, until a log entry corrects the difference.
    pub(crate) fn is_date_outdated(&self) -> Result<bool, Error> {
        let (state, date) = (&*self.replica.engine, self.replica.consensus.date());
        let misses_outage = self.source == Source::Leader && self.replica.consensus.misses_outage();
        Ok(!date.is_known()
            || misses_outage
            || state_machine::is_date_outdated(state, self.now(), date.millis())?)
    }

    /// Asks for a retry if the date has jumped, and the log does not say so yet. A read that names a past state by its
    /// time would find the wrong revision until then.
    pub(crate) fn check_date(&self) -> Result<(), Error> {
        match self.replica.consensus.has_new_jump() {
            true => Err(Error::Overloaded {
                reason: "the date of the cluster has just jumped".to_owned(),
                retry_after: Duration::from_millis(100),
            }),
            false => Ok(()),
        }
    }

    /// Returns whether any key may have expired since the last write.
    pub(crate) fn is_tick_due(&self) -> Result<bool, Error> {
        match state_machine::next_end(&*self.replica.engine)? {
            Some(end) => Ok(end <= self.now() || self.is_date_outdated()?),
            None => Ok(false),
        }
    }

    /// Hides what has expired since the last write, unless the read is stale. The caller must take its view afterwards.
    ///
    /// Only a log entry can move the clock of the state. So no later read shows these keys again, whoever leads then.
    pub(crate) async fn hide_expired(&self) -> Result<(), Error> {
        if self.is_stale() {
            return Ok(());
        }

        // Keys may expire at a date, so a new leader first waits until it knows the date of the cluster.
        if self.source == Source::Leader {
            self.replica.consensus.date().known().await;
        }
        if !self.is_tick_due()? {
            return Ok(());
        }

        // Only the leader can log the tick.
        if self.source != Source::Leader {
            return Err(ASK_LEADER);
        }

        // This entry removes no key. It only carries the time.
        let tick = Upkeep::Expire { limit: 0 }.encode();
        match propose(self.replica, &self.permit, self.call, tick, None, drop).await {
            // A cluster that accepts no writes must still answer reads. Expired keys then show a TTL of zero.
            Ok(_) | Err(Error::ReadOnly { .. }) => Ok(()),
            // A reader does not care whether the entry was written, so it may simply retry.
            Err(Error::OutcomeUnknown { reason }) => Err(Error::NoLeader { reason }),
            Err(error) => Err(error),
        }
    }
}

/// Returns how old the state may be, unless that exceeds `max_age`.
fn age(replica: &Replica, max_age: Option<Duration>) -> Result<Age, Error> {
    let age = replica.raft.contact().state_age();
    match max_age {
        Some(max_age) if age.is_none_or(|age| age > max_age) => {
            Err(Error::TooStale { age, max_age })
        }
        _ => Ok(age),
    }
}

#[cfg(test)]
mod tests {
    use common::types::Rejection;

    use super::*;
    use crate::service::context::internal;

    fn missing_namespace() -> Result<(), Error> {
        let namespace = "secret".to_owned();
        Err(Rejection::NamespaceNotFound { namespace }.into())
    }

    fn loading_snapshot() -> Result<(), Error> {
        Err(EngineError::Released.into())
    }

    /// No permit is current while the member loads a snapshot. A second check would wait for the whole snapshot.
    #[test]
    fn only_an_error_about_the_member_skips_the_second_check_of_rights() {
        assert!(reveals_data(&Ok(())) && reveals_data(&missing_namespace()));
        assert!(!reveals_data(&loading_snapshot()));
    }

    #[test]
    fn a_follower_leaves_its_own_failures_to_the_leader() {
        let (follower, stale) = (
            Source::Follower { clock: 0 },
            Source::Stale { max_age: None },
        );
        assert!(follower.is_final(&Ok(())) && follower.is_final(&missing_namespace()));
        for failure in [
            loading_snapshot(),
            Err(internal("damaged")),
            Err(ASK_LEADER),
        ] {
            assert!(!follower.is_final(&failure), "{failure:?}");
            assert!(stale.is_final(&failure), "{failure:?}");
        }
    }
}
