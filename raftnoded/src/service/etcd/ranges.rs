//! Ranges, and transactions that only read.
//!
//! A request does not show its cost: the same fields name one key or a million. So it starts on the runtime, and
//! starts again on a thread if it takes longer. The same holds for its memory. A page is never shortened, because
//! Kubernetes would take it for the last one.

use std::{
    cell::Cell,
    sync::{Arc, Weak},
    time::Instant,
};

use common::{
    Error, Rejection,
    protocol::etcd::{self as protocol, Txn},
    types::Consistency,
};
use raftnoded_base::{
    engine::{EngineError, Reader},
    limits::MAX_ETCD_REPLY,
};
use raftnoded_state::state_machine::{
    StoreError,
    etcd::{self, Counts, Limits},
};

use super::{may_be_behind, revisions::Revisions};
use crate::service::{
    access::permit::Permit,
    budget::{ALLOWANCE, Account, Purpose, Reserved, size},
    context::{call::Call, replica::Replica},
    requests::read::{Read, ReadView, Reading, Reads, is_too_slow},
    rules::{
        AnyQuery, Plan, QueryPayload, QueryRules,
        etcd::{check_parts, label_of, rights_of},
    },
};

/// The size of a reply that a read may build before it has reserved memory.
const UNRESERVED_BYTES: u64 = 4 << 20;

/// A read checks its deadline and its client after this much work.
const CHECK_WORK: u64 = 1 << 20;

/// Where a read runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effort {
    Runtime,
    Lookup,
    Scan,
}

impl Effort {
    /// Returns the work after which the read moves on.
    fn max_work(self) -> u64 {
        match self {
            Self::Runtime => 256 << 10,
            Self::Lookup => 16 << 20,
            Self::Scan => u64::MAX,
        }
    }
}

/// The result of a read, with the memory for the form in which it is sent.
type Reply = (protocol::Reply, Reserved);

#[derive(Clone)]
struct ReadTxn {
    /// The namespace and the transaction.
    request: Arc<(String, Txn)>,
    effort: Effort,
    max_bytes: u64,
    deadline: Instant,
    /// Gone when the client has left. Only a read on a thread needs it.
    caller: Option<Weak<()>>,
    counts: Arc<Counts>,
}

impl QueryPayload for ReadTxn {
    const RULES: QueryRules<Self> = QueryRules {
        limits: |read| check_parts(&read.request.1),
        rights: |read, user| rights_of(&read.request.0, &read.request.1, user),
        parts: |read| read.request.1.parts(),
        plan: |read| match read.effort {
            Effort::Runtime | Effort::Lookup => Plan::Lookup,
            Effort::Scan => Plan::Scan,
        },
        activity: |read| label_of(&read.request.0, &read.request.1),
    };
}

impl Read for ReadTxn {
    type Reply = protocol::Reply;

    fn rules(&self) -> &dyn AnyQuery {
        self
    }

    async fn run(&self, reading: &Reading<'_>) -> Result<Self::Reply, Error> {
        let (budget, engine) = (&reading.resources.budget, &reading.replica.engine);
        // A read of the past may scan a history before it counts that.
        if !self.request.1.reads_past() {
            budget.take_turn().await;
            let view = reading.view_of(engine.quick_snapshot())?;
            let result = view.answer(self, &reading.permit);
            let interrupted = Effort::Runtime.max_work() as usize;
            budget.spend(result.as_ref().map_or(interrupted, |it| it.size() as usize));
            if !is_too_slow(&result) {
                return Ok(result?);
            }
        }
        // Boxed to keep the request's future small.
        Box::pin(async {
            let caller = Arc::new(());
            let with = |effort| Self {
                effort,
                caller: Some(Arc::downgrade(&caller)),
                ..self.clone()
            };
            let lookup = with(Effort::Lookup);
            let result = reading.on_thread(&lookup, || reading.view()).await;
            if !is_too_slow(&result) {
                return Ok(result?);
            }
            let view = || reading.view_of(engine.bulk_snapshot());
            Ok(reading.on_thread(&with(Effort::Scan), view).await?)
        })
        .await
    }

    fn reply(
        &self,
        state: &dyn Reader,
        view: &ReadView,
        permit: &Permit,
    ) -> Result<Self::Reply, StoreError> {
        let (done, began) = (Cell::new(0u64), Instant::now());
        let has_left = || {
            self.caller
                .as_ref()
                .is_some_and(|it| it.strong_count() == 0)
        };
        let spend = |work| {
            let before = done.replace(done.get().saturating_add(work));
            if before > self.effort.max_work() {
                return Err(EngineError::Interrupted.into());
            }
            if before / CHECK_WORK < done.get() / CHECK_WORK
                && (has_left() || Instant::now() > self.deadline)
            {
                let timeout = began.elapsed();
                return Err(Error::DeadlineExceeded { timeout }.into());
            }
            Ok(())
        };
        let limits = Limits {
            spend: &spend,
            max_bytes: self.max_bytes,
            counts: Some(&self.counts),
            viewer: permit.author().user,
        };
        let (revision, (namespace, txn)) = (view.revision, &*self.request);
        let answers = etcd::read(state, (namespace, revision), txn, limits)?;
        Ok(protocol::Reply { revision, answers })
    }
}

/// Reserves the memory of a decoded transaction. The bytes of a large one are counted as an upload.
pub(crate) fn admit(account: &Account, txn: &Txn) -> Result<Reserved, Error> {
    account.reserve_request(size::encoded(txn).min(ALLOWANCE) + txn.parts() * size::PART_BYTES)
}

/// Runs the transactions of etcd clients that only read.
pub(crate) struct Ranges {
    replica: Arc<Replica>,
    reads: Arc<Reads>,
    revisions: Arc<Revisions>,
    counts: Arc<Counts>,
}

impl Ranges {
    pub(crate) fn new(
        replica: &Arc<Replica>,
        reads: &Arc<Reads>,
        revisions: &Arc<Revisions>,
    ) -> Arc<Self> {
        Arc::new(Self {
            replica: Arc::clone(replica),
            reads: Arc::clone(reads),
            revisions: Arc::clone(revisions),
            counts: Arc::default(),
        })
    }

    /// Runs a transaction that only reads, and reserves `growth` times the size of its reply.
    ///
    /// The deadline of the call limits each wait for a leader. The read itself may take until `deadline`.
    pub(crate) async fn read(
        &self,
        (call, deadline): (&Call, Instant),
        request: (String, Txn),
        consistency: Consistency,
        (account, growth): (&Account, usize),
    ) -> Result<Reply, Error> {
        let request = ReadTxn {
            request: Arc::new(request),
            effort: Effort::Runtime,
            max_bytes: UNRESERVED_BYTES,
            deadline,
            caller: None,
            counts: Arc::clone(&self.counts),
        };
        let read = || self.read_recent(call, consistency, &request);
        let needed = |reply: &protocol::Reply| size::of_etcd(reply) * growth;
        match account.read(deadline.into(), read, needed).await {
            Err(Error::Rejected(Rejection::ReplyTooLarge { size, .. })) => {
                let memory = (account, growth);
                // Boxed to keep the request's future small.
                Box::pin(self.read_large(call, consistency, request, size, memory)).await
            }
            result => result,
        }
    }

    async fn read_recent(
        &self,
        call: &Call,
        consistency: Consistency,
        request: &ReadTxn,
    ) -> Result<protocol::Reply, Error> {
        // An earlier attempt may have waited long for memory.
        let call = &call.renewed(request.deadline);
        if consistency.is_stale() {
            // Boxed to keep the request's future small.
            let stale = Box::pin(async {
                self.revisions.await_announced(call).await?;
                self.reads.read_locally(call, consistency, request).await
            });
            match stale.await {
                Err(error) if may_be_behind(&error) => {}
                result => return result,
            }
        }
        self.reads
            .read_locally(call, Consistency::Linearizable, request)
            .await
    }

    /// Reserves the memory for a reply of about `size` bytes, and then reads. One that exceeds the pool runs alone.
    async fn read_large(
        &self,
        call: &Call,
        consistency: Consistency,
        mut request: ReadTxn,
        mut size: u64,
        (account, growth): (&Account, usize),
    ) -> Result<Reply, Error> {
        let memory = self.replica.consensus.free_space().memory();
        let mut previous_max_bytes = 0;

        loop {
            // A reply may take its pool and half of the free memory. The allocator may keep what the read has taken, so
            // writes and the engine need the other half.
            let limit = (memory.current_pools().replies as u64 + memory.free() / 2) / growth as u64;
            request.max_bytes =
                next_max_bytes(size, previous_max_bytes, limit.min(MAX_ETCD_REPLY))?;

            let needed = (request.max_bytes as usize).saturating_mul(growth);
            let deadline = request.deadline.into();
            let mut reserved = account
                .reserve_until(Purpose::Replies, needed, deadline)
                .await?;
            match self.read_recent(call, consistency, &request).await {
                Err(Error::Rejected(Rejection::ReplyTooLarge { size: larger, .. })) => {
                    size = larger;
                    previous_max_bytes = request.max_bytes;
                }
                result => {
                    let reply = result?;
                    reserved.shrink(size::of_etcd(&reply) * growth);
                    return Ok((reply, reserved));
                }
            }
        }
    }
}

/// Returns the bytes that the next attempt of a large read may take. The previous attempt was allowed
/// `previous_max_bytes`, and has found that `size` is enough for the ranges that it read.
///
/// # Errors
/// [`Error::TooLarge`] if `size` exceeds `limit`.
fn next_max_bytes(size: u64, previous_max_bytes: u64, limit: u64) -> Result<u64, Error> {
    if size > limit {
        return Err(Error::TooLarge {
            what: Error::REPLY.to_owned(),
            size,
            limit,
            setting: "the free memory of the member; read the keys in pages".to_owned(),
        });
    }

    // Leave a margin, because writes may enlarge the reply before the next attempt.
    let with_margin = size.saturating_add(size / 8);

    // A transaction learns the size of only one range at a time. Grow by half, so that few attempts are needed. This is
    // only a guess, so it stops at the limit instead of failing the read.
    let guess = previous_max_bytes.saturating_add(previous_max_bytes / 2);
    Ok(with_margin.max(guess.min(limit)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_known_size_of_a_reply_is_too_large() {
        let limit = 1000;

        // The first range takes 70 % of the limit, and the whole transaction 85 %.
        let first = next_max_bytes(700, 0, limit).unwrap();
        assert_eq!(first, 787);
        assert_eq!(next_max_bytes(850, first, limit).unwrap(), limit);

        let refused = next_max_bytes(1001, first, limit);
        assert!(matches!(refused, Err(Error::TooLarge { size: 1001, .. })));
    }

    #[test]
    fn attempts_below_the_limit_grow_by_half() {
        assert_eq!(next_max_bytes(101, 100, 1000).unwrap(), 150);
    }
}
