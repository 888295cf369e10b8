//! WATCH, EXEC and MSET: commands that are never cut in two.
//!
//! Two checks protect a watched key. The log entry compares its revision. Just before the entry is sent, a
//! [`Guard`] tells about the changes that leave the same revision: a new expiry, and a key that was created and
//! deleted again.
//!
//! # Caveats
//!
//! - A change of that kind is missed if it is committed while the entry is on its way to the log.
//! - Without [`Feature::NetEffects`], a quota can reject each step of a run. So commands that only store values
//!   become a [`Txn`](common::types::Txn). For others with MSET, the quota is then checked before. Concurrent
//!   writes can use it up.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use bytes::Bytes;
use common::{
    Error, Rejection,
    protocol::{Feature, Requeue, Run, RunReply, Step, StepResult, TypedPut},
    types::{
        Comparison, Consistency, DescribeNamespace, Get, MAX_DELETE_BYTES, NamespaceInfo, Operator,
        Quota, Revision, Target,
    },
};
use raftnoded_base::limits::{MAX_COMMAND_BYTES, MAX_REPLY, MAX_WATCHED};
use raftnoded_state::{hub::Guard, state_machine::cost::estimate::largest_reply};

use super::{
    Backend, Failed, Outcome,
    attend::CHECK_EVERY,
    batch::{Batch, Pending},
    commands::{self, Planned},
    connection::Connection,
    existing,
    large_read::may_read_large,
    pipeline::store_if,
    session::Transaction,
};
use crate::{
    redis::{
        commands::{Draft, Results, Steps, results_size},
        reply::Reply,
    },
    service::{Service, budget::Use, returned_values},
};

/// The size of a comparison without its names.
const COMPARISON_BYTES: usize = 64;

/// The memory of a watched key without its names.
const WATCH_BYTES: usize = 512;

/// The number of keys to look up at once. They fit in a request of the pipeline.
const LOOKUPS: usize = 60;

/// The keys that a connection watches, by namespace and name.
#[derive(Default)]
pub(super) struct Watched {
    keys: BTreeMap<(String, Bytes), (Revision, Guard)>,
    /// The size of the comparisons.
    bytes: usize,
}

impl Watched {
    pub(super) fn memory(&self) -> usize {
        // The hub has copies of the names.
        2 * self.bytes + self.keys.len() * WATCH_BYTES
    }

    fn comparisons(&self) -> Vec<Comparison> {
        let keys = self.keys.iter();
        let comparisons = keys.map(|((namespace, key), (revision, _))| Comparison {
            namespace: namespace.clone(),
            key: key.clone(),
            target: Target::Revision(Operator::Equal, *revision),
        });
        comparisons.collect()
    }
}

/// The commands of one log entry.
#[derive(Default)]
struct Unit {
    steps: Steps,
    replies: Vec<Pending>,
    /// The namespaces in which a command must store all its keys or none.
    all_or_none: BTreeSet<String>,
}

impl Connection<'_> {
    pub(super) async fn watch(&mut self, mut keys: Vec<Bytes>) -> Outcome<Reply> {
        let namespace = self.session.settings.namespace.clone();
        let watched = &self.session.watched;
        keys.retain(|key| !watched.keys.contains_key(&(namespace.clone(), key.clone())));
        let sizes = keys
            .iter()
            .map(|key| COMPARISON_BYTES + namespace.len() + key.len());
        let bytes = watched.bytes + sizes.sum::<usize>();
        let limit = self.session.bounds.max_request_bytes();
        if watched.keys.len() + keys.len() > MAX_WATCHED || bytes > limit {
            return Err(Reply::error(format!(
                "a connection watches at most {MAX_WATCHED} keys with {limit} bytes; use UNWATCH or \
                 EXEC first"
            ))
            .into());
        }
        let service = &self.server.gateway.service;
        // Otherwise a member that lags would take earlier changes for new ones.
        let hub = self.attend(service.current_hub()).await??;
        let mut guarded = Vec::with_capacity(keys.len());
        for key in &keys {
            // The key of a request would keep its whole buffer.
            let key = Bytes::copy_from_slice(key);
            guarded.push((hub.guard(&namespace, key.clone()), key));
            self.link.usage.pace().await;
        }
        let backend = self.backend.clone();
        let found = self.look_up(&backend, &namespace, &keys).await?;
        let watched = &mut self.session.watched;
        for ((guard, key), found) in guarded.into_iter().zip(found) {
            let revision = found.map_or(0, |found| found.revision);
            let name = (namespace.clone(), key);
            watched.keys.insert(name, (revision, guard));
        }
        watched.bytes = bytes;
        self.link.usage.hold(Use::Session, self.session.memory());
        Ok(Reply::OK)
    }

    /// Reads keys, and keeps no value.
    async fn look_up(
        &mut self,
        backend: &Backend,
        namespace: &str,
        keys: &[Bytes],
    ) -> Outcome<Vec<Option<Found>>> {
        let mut found = Vec::with_capacity(keys.len());
        while found.len() < keys.len() {
            let next = keys[found.len()..].iter().take(LOOKUPS);
            let mut steps = Steps::default();
            steps.add(namespace, &self.session.bounds, |steps| {
                steps.extend(next.map(|key| Step::Get(Get::new(namespace, key.clone()))));
                Ok(())
            })?;
            self.link.room().await?;
            let (bytes, limited_by) = (steps.size(0..steps.len()), self.link.usage.limited_by());
            let results = backend.pipeline.run(steps.into_vec(), bytes, limited_by);
            let results = self.attend(results).await??;
            found.extend(results.into_iter().map(|result| match result {
                StepResult::Entry(Some(entry)) => Some(Found {
                    revision: entry.revision,
                    size: entry.size,
                }),
                _ => None,
            }));
        }
        Ok(found)
    }

    pub(super) async fn exec(&mut self, transaction: Transaction) -> Outcome<Reply> {
        let settings = self.session.settings.clone();
        let reply = self.run_queued(transaction).await;
        if let Err(_) | Ok(Reply::NullArray) = reply {
            // A SELECT in the transaction has no effect, either.
            self.session.settings = settings;
        }
        reply
    }

    async fn run_queued(&mut self, transaction: Transaction) -> Outcome<Reply> {
        let mut unit = Unit::default();
        let mut bytes = 0;
        for request in transaction.requests {
            match commands::plan_queued(&mut self.session, request) {
                Planned::Steps(draft) => self.add_to(&mut unit, draft).await?,
                Planned::Reply(reply) => {
                    bytes += reply.size();
                    unit.replies.push(Pending::Ready(reply));
                }
                Planned::Unbatched(_) => {
                    let error = Reply::error("it does not work in MULTI");
                    unit.replies.push(Pending::Ready(error));
                }
            }
            unit.steps.check()?;
            if let Some(Pending::Ready(reply)) = unit
                .replies
                .pop_if(|it| matches!(it, Pending::Ready(reply) if reply.is_limit()))
            {
                return Err(reply.into());
            }
            if bytes > MAX_REPLY as usize {
                return Err(Reply::too_large().into());
            }
            self.link.usage.pace().await;
        }
        let replies = self.run_unit(unit, transaction.watched).await?;
        Ok(replies.map_or(Reply::NullArray, Reply::Array))
    }

    /// Adds a command that stores all its keys or none to a batch. If it is too large for that, runs it and
    /// returns its reply.
    pub(super) async fn add_all_or_none(
        &mut self,
        draft: Draft,
        batch: &mut Batch,
    ) -> Outcome<Option<Pending>> {
        if !batch.has_only_stores() {
            self.finish(batch).await?;
        }
        let mut unit = Unit::default();
        self.add_to(&mut unit, draft).await?;
        let all = 0..unit.steps.len();
        if unit.steps.size(all.clone()) > MAX_DELETE_BYTES {
            self.finish(batch).await?;
            let replies = self.run_unit(unit, Watched::default()).await;
            self.link.usage.resume();
            let reply = replies?.and_then(|mut all| all.pop());
            return Ok(Some(Pending::Ready(reply.unwrap_or(Reply::Null))));
        }
        match unit.replies.pop() {
            Some(Pending::Waiting(call)) => {
                let service = &self.server.gateway.service;
                service.check_steps(self.sender, &unit.steps[all]).await?;
                batch.push_store(self.session.settings.version, call, unit.steps);
                Ok(None)
            }
            refused => Ok(refused),
        }
    }

    async fn add_to(&mut self, unit: &mut Unit, draft: Draft) -> Outcome<()> {
        if draft.is_all_or_none() {
            let namespace = self.session.settings.namespace.clone();
            unit.all_or_none.insert(namespace);
        }
        let pending = self.add(draft, &mut unit.steps).await?;
        unit.replies.push(pending);
        Ok(())
    }

    /// Returns the replies to the commands, or `None` if a watched key has changed.
    async fn run_unit(&mut self, unit: Unit, watched: Watched) -> Outcome<Option<Vec<Reply>>> {
        let Some(results) = self.commit(unit.steps, unit.all_or_none, watched).await? else {
            return Ok(None);
        };
        let mut results = Results(results.into());
        let mut replies = Vec::with_capacity(unit.replies.len());
        let (mut bytes, mut of_values) = (0, 0);
        for pending in unit.replies {
            replies.push(match pending {
                Pending::Ready(reply) => reply,
                Pending::Waiting(call) => {
                    // A short value can make a long reply. Elements are never cut: the transaction may have deleted them.
                    let mut own = results.0.iter().take(call.steps);
                    let is_of_values = !own.any(|it| matches!(it, StepResult::Found(_)));
                    let reply = self.answer(call, &mut results).await?;
                    let size = reply.size();
                    let counted = if is_of_values { size } else { 0 };
                    if counted > size_of::<Reply>() && of_values + counted > MAX_COMMAND_BYTES {
                        Reply::too_large()
                    } else {
                        (bytes, of_values) = (bytes + size, of_values + counted);
                        self.link.usage.hold(Use::Reply, bytes);
                        reply
                    }
                }
            });
            self.link.usage.pace().await;
        }
        Ok(Some(replies))
    }

    /// Runs steps as one log entry. Returns their results, or `None` if a watched key has changed.
    async fn commit(
        &mut self,
        steps: Steps,
        all_or_none: BTreeSet<String>,
        mut watched: Watched,
    ) -> Outcome<Option<Vec<StepResult>>> {
        let all = 0..steps.len();
        if all.is_empty() && watched.keys.is_empty() {
            return Ok(Some(Vec::new()));
        }
        let only_stores = |step: &Step| matches!(step, Step::Put(put) | Step::PutTyped(TypedPut { put, .. }) if put.condition.is_none() && !put.previous);
        let bytes = steps.size(all.clone());
        let is_txn = !all_or_none.is_empty()
            && bytes + watched.bytes <= MAX_DELETE_BYTES
            && steps[all.clone()].iter().all(only_stores);
        let service = &self.server.gateway.service;
        if !all_or_none.is_empty() {
            // A forbidden command must not fail those of other connections, or learn about a quota.
            service.check_steps(self.sender, &steps[all]).await?;
        }
        if is_txn && watched.keys.is_empty() {
            let stored = self
                .backend
                .pipeline_for(&self.session.settings.namespace)
                .store(self.session.origin.id, steps.into_vec(), bytes);
            return Ok(Some(self.attend(stored).await??));
        }
        let needs_guess = !is_txn && !service.has(Feature::NetEffects);
        for namespace in all_or_none.iter().filter(|_| needs_guess) {
            self.check_quota(namespace, &steps).await?;
        }
        let (compare, steps) = (watched.comparisons(), steps.into_vec());
        let reserved = self.expect(self.max_result_bytes(&steps)).await?;
        if self.has_changed(&mut watched).await? {
            return Ok(None);
        }
        if !is_txn {
            let run = Run {
                compare,
                steps,
                all_or_none: true,
            };
            let (count, may_requeue) = (run.steps.len(), self.jobs.may_return_job(&run.steps));
            let mut again = (may_requeue || may_read_large(&run)).then(|| run.clone());
            let sent = self.send_run(run).await?;
            if let Err(Error::Rejected(Rejection::ReplyTooLarge { .. })) = sent
                && let Some(run) = again.take_if(|run| may_read_large(run))
            {
                // A large read waits for the whole pool.
                drop(reserved);
                // Boxed to keep the connection's future small.
                return Box::pin(self.run_with_large_reads(run, watched)).await;
            }
            return match (self.results_of(count, sent), again.filter(|_| may_requeue)) {
                (Err(Failed::Reply(full)), Some(mut run))
                    if full.is_full()
                        && self
                            .jobs
                            .redeem(&self.server.gateway.service, &run.steps, bytes) =>
                {
                    run.steps.push(Step::Requeue(Requeue));
                    self.submit(run).await
                }
                (result, _) => result,
            };
        }
        let backend = self.backend.clone();
        Ok(self
            .attend(store_if(&backend.client, compare, &steps))
            .await??)
    }

    /// Returns whether a guard has noticed an acknowledged change.
    pub(super) async fn has_changed(&mut self, watched: &mut Watched) -> Outcome<bool> {
        if watched.keys.is_empty() {
            return Ok(false);
        }
        self.attend(catch_up(&self.server.gateway.service))
            .await??;
        let mut guards = watched.keys.values_mut();
        Ok(guards.any(|(_, guard)| guard.has_changed()))
    }

    /// Runs steps outside the pipeline.
    pub(super) async fn run_all_or_none(&mut self, run: Run) -> Outcome<Option<Vec<StepResult>>> {
        let _reserved = self.expect(self.max_result_bytes(&run.steps)).await?;
        self.submit(run).await
    }

    /// Like [`run_all_or_none`](Self::run_all_or_none), but reserves no memory for the results.
    pub(super) async fn submit(&mut self, run: Run) -> Outcome<Option<Vec<StepResult>>> {
        let count = run.steps.len();
        let sent = self.send_run(run).await?;
        self.results_of(count, sent)
    }

    async fn send_run(&mut self, run: Run) -> io::Result<Result<RunReply, Error>> {
        let backend = self.backend.clone();
        self.attend(backend.client.request(run)).await
    }

    /// Returns the results of a run with `count` steps, and counts them for the connection.
    fn results_of(
        &mut self,
        count: usize,
        sent: Result<RunReply, Error>,
    ) -> Outcome<Option<Vec<StepResult>>> {
        let results = sent?.results;
        if let Some(results) = results.as_ref().filter(|it| it.len() < count) {
            // The leader has replaced all steps by the reason why it refuses them.
            if let [StepResult::Scripted(error)] = &results[..] {
                return Err(Reply::Encoded(error.clone()).into());
            }
            return Err(Reply::error("the scripts of the transaction are too slow or too large, so it changed nothing; split it").into());
        }
        let bytes = results_size(results.iter().flatten());
        self.link.usage.hold(Use::Results, bytes);
        Ok(results)
    }

    /// Returns the size that the values in the results of steps can have.
    fn max_result_bytes(&self, steps: &[Step]) -> usize {
        let values = steps.iter().map(returned_values).sum();
        largest_reply(values, self.session.bounds.max_value_bytes)
    }

    /// Fails unless the quotas of a namespace have room for what the steps store in it.
    async fn check_quota(&mut self, namespace: &str, steps: &Steps) -> Outcome<()> {
        // A user with rights for some keys may not see the namespace.
        let backend = &self.server.backends.cluster;
        let name = namespace.to_owned();
        let described = backend
            .client
            .read(DescribeNamespace { name }, Consistency::Linearizable);
        let has_quota = |space: &NamespaceInfo| {
            let it = &space.settings;
            it.max_keys
                .or(it.max_bytes)
                .or(it.max_value_bytes)
                .is_some()
        };
        let Some(space) = existing(described.await)?.filter(has_quota) else {
            return Ok(());
        };
        let writes = writes(namespace, steps);
        if check_growth(&space, &writes, &[]).is_ok() {
            return Ok(());
        }
        let keys: Vec<_> = writes.keys().cloned().collect();
        let found = self.look_up(backend, namespace, &keys).await?;
        check_growth(&space, &writes, &found).map_err(|rejection| Reply::from(&rejection).into())
    }

    /// Repeats a step that was refused for lack of room, now with the overdraft. Returns its result.
    pub(super) async fn requeue(&mut self, step: Step) -> Outcome<Option<StepResult>> {
        let run = Run {
            steps: vec![step, Step::Requeue(Requeue)],
            all_or_none: true,
            ..Run::default()
        };
        let results = self.run_all_or_none(run).await?;
        Ok(results.into_iter().flatten().next())
    }
}

/// Waits until the guards on this member know all acknowledged changes. Like a write, it outlasts an outage.
async fn catch_up(service: &Service) -> Result<(), Error> {
    loop {
        match service.current_hub().await {
            Err(error) if error.is_retryable() && error != Error::ShuttingDown => {
                tokio::time::sleep(CHECK_EVERY).await;
            }
            result => return result.map(drop),
        }
    }
}

/// A key that exists.
#[derive(Clone, Copy)]
struct Found {
    revision: Revision,
    size: u64,
}

/// The effect of the steps on one key.
#[derive(Default)]
struct Write {
    /// The size of the largest value.
    stored: u64,
    /// The size of the steps that change a part of the value.
    added: u64,
}

fn writes(namespace: &str, steps: &Steps) -> BTreeMap<Bytes, Write> {
    let mut writes: BTreeMap<Bytes, Write> = BTreeMap::new();
    for (at, step) in steps[0..steps.len()].iter().enumerate() {
        let size = steps.size(at..at + 1);
        let (name, key, stored, added) = match step {
            Step::Put(put) | Step::PutTyped(TypedPut { put, .. }) => {
                (&put.namespace, &put.key, put.value.len(), 0)
            }
            Step::Increment(increment) => (&increment.namespace, &increment.key, 0, size),
            Step::Edit(edit) => (&edit.namespace, &edit.key, 0, size),
            Step::AddItems(add) => (&add.namespace, &add.key, 0, size),
            Step::Mutate(change) => (&change.namespace, &change.key, 0, size),
            Step::AddFloat(add) => (&add.namespace, &add.key, 0, size),
            Step::Get(_)
            | Step::Delete(_)
            | Step::Touch(_)
            | Step::TouchValue(_)
            | Step::Rename(_)
            | Step::Move(_)
            | Step::Lookup(_)
            | Step::Reread(_)
            | Step::Publish(_)
            | Step::Bookmark(_)
            | Step::Shrink(_)
            | Step::Requeue(_)
            | Step::Dated(_)
            | Step::GetDate(_)
            | Step::GetType(_)
            | Step::Script(_)
            | Step::Effects(_) => continue,
        };
        if name == namespace {
            let write = writes.entry(key.clone()).or_default();
            write.stored = write.stored.max(stored as u64);
            write.added += added as u64;
        }
    }
    writes
}

/// Checks writes against the quotas. `found` has the keys in their order; the others count as missing.
fn check_growth(
    space: &NamespaceInfo,
    writes: &BTreeMap<Bytes, Write>,
    found: &[Option<Found>],
) -> Result<(), Rejection> {
    let (mut keys, mut bytes, mut largest) = (0, 0, 0);
    for (at, (key, write)) in writes.iter().enumerate() {
        let found = found.get(at).copied().flatten();
        keys += u64::from(found.is_none());
        bytes += write.added
            + match found {
                Some(found) => write.stored.saturating_sub(found.size),
                None => key.len() as u64 + write.stored,
            };
        largest = largest.max(write.stored);
    }
    let settings = &space.settings;
    for (quota, used, more, limit) in [
        (Quota::Value, 0, largest, settings.max_value_bytes),
        (Quota::Keys, space.keys, keys, settings.max_keys),
        (Quota::Bytes, space.bytes, bytes, settings.max_bytes),
    ] {
        if let Some(limit) = limit.filter(|limit| more > 0 && used + more > *limit) {
            return Err(Rejection::QuotaExceeded {
                namespace: space.name.clone(),
                quota,
                wanted: used + more,
                limit,
            });
        }
    }
    Ok(())
}
