//! The services `Lock` and `Election`, which the libraries for Java and Rust call.
//!
//! They follow the recipe of the Go library, so all of them can compete for one lock. Each contender puts the key
//! `NAME/LEASE`, and the oldest key wins. Each other one waits until the key before it is gone.
//!
//! # Retries
//!
//! A client retries with the same lease, often at another member, and keeps its place. So several attempts share one
//! key, and their writes reach the leader in any order. These rules keep a granted lock safe:
//!
//! - Only the attempt that has written the key last may withdraw it.
//! - An attempt deletes a key, or takes over that of a waiter, only if the key is unchanged since the attempt saw it.
//!   So a delayed write cannot remove the key of a retry.
//! - No attempt withdraws a shared key that is the oldest, because another one may have granted the lock.

use std::time::Duration;

use axum::response::Response;
use bytes::Bytes;
use common::{
    Error,
    protocol::etcd::{
        Answer, Branch, Content, Delete, Field, Keys, LeaseId, Operation, Pair, Put, Range, Test,
        Txn,
    },
    types::{Consistency, Operator, Revision},
};
use futures::stream;
use hyper::body::Incoming;
use tokio_util::sync::CancellationToken;

use super::{
    call::{Call, mismatch},
    connection::Charge,
    encoding::keeping,
    keys::test,
    leases,
    messages::*,
    status::{self, Code, Status},
};
use crate::service::{
    budget::Reserved,
    etcd::{Update, WatchOptions, Watches},
};

/// The TTL of the lease for a contender that names none.
const DEFAULT_TTL: Duration = Duration::from_secs(60);

fn contenders(name: &[u8]) -> Keys {
    Keys::with_prefix([name, b"/"].concat())
}

fn put(key: Bytes, value: Bytes, lease: LeaseId) -> Operation {
    Operation::Put(Put {
        key,
        value: Some(value),
        lease: Some(lease),
        previous: false,
    })
}

fn delete(key: Bytes) -> Operation {
    let (keys, previous) = (Keys::one(key), false);
    Operation::Delete(Delete { keys, previous })
}

/// Runs one operation, or a branch with one. Returns the revision, the first answer, and its memory.
async fn run(call: &Call, txn: Txn) -> Result<(Revision, Answer, Reserved), Status> {
    let (reply, memory) = call.run(txn, Consistency::Linearizable).await?;
    let first = reply.answers.into_iter().next().ok_or_else(mismatch)?;
    Ok((reply.revision, first, memory))
}

/// Returns a branch that runs the next `count` operations if a field of a key has a number.
fn only_if((key, field, number): (Bytes, Field, i64), count: u32) -> Operation {
    Operation::Branch(Branch {
        compare: vec![(Keys::one(key), test(field, Operator::Equal, number))],
        then: count,
        otherwise: 0,
    })
}

/// Runs an operation [`only_if`] a condition holds. Returns the revision, and whether it ran.
async fn run_if(
    call: &Call,
    condition: (Bytes, Field, i64),
    operation: Operation,
) -> Result<(Revision, bool), Status> {
    let (revision, answer, _) = run(call, Txn(vec![only_if(condition, 1), operation])).await?;
    Ok((
        revision,
        matches!(answer, Answer::Branch { holds: true, .. }),
    ))
}

/// Returns the query for the oldest contender, or for the newest one that passes a filter.
fn first_of(name: &[u8], newest: Option<Test>) -> Range {
    Range {
        keys: contenders(name),
        limit: 1,
        sort_by: Field::CreateRevision,
        is_descending: newest.is_some(),
        filters: Vec::from_iter(newest),
        ..Range::default()
    }
}

/// Starts to watch keys after a revision.
async fn watch(
    call: &Call,
    keys: Keys,
    after: Revision,
    skips_puts: bool,
) -> Result<Watches, Status> {
    let options = WatchOptions {
        keys,
        start: after + 1,
        skips_puts,
        ..WatchOptions::default()
    };
    let mut watches = call.watches()?;
    watches.add(0, options).await?;
    Ok(watches)
}

/// Waits for the next events, and returns their revisions. Returns none if they are compacted.
async fn next_changes(watches: &mut Watches) -> Result<Vec<Revision>, Status> {
    loop {
        match watches.next().await? {
            Some(Update::Events { events, .. }) => {
                return Ok(events.iter().map(|it| it.revision).collect());
            }
            Some(Update::Ended {
                error: Error::Compacted { .. },
                ..
            }) => return Ok(Vec::new()),
            Some(Update::Ended { error, .. }) => return Err(error.into()),
            Some(Update::Progress { .. }) => {}
            None => watches.wait().await,
        }
    }
}

/// Waits until a contender is the oldest one, and returns a revision at which it is.
async fn await_turn(call: &Call, own: &LeaderKey) -> Result<Revision, Status> {
    loop {
        let up_to_own = test(Field::CreateRevision, Operator::LessOrEqual, own.rev);
        let last_two = Range {
            limit: 2,
            content: Content::Keys,
            ..first_of(&own.name, Some(up_to_own))
        };
        let (revision, found, _) = run(call, Operation::Range(last_two).into()).await?;
        let before = match found.pairs() {
            [last] if last.key == own.key => return Ok(revision),
            [last, before] if last.key == own.key => Keys::one(before.key.clone()),
            _ => return Err(status::SESSION_EXPIRED),
        };
        let mut others = watch(call, before, revision, true).await?;
        let mut itself = watch(call, Keys::one(own.key.clone()), revision, true).await?;
        tokio::select! {
            changed = next_changes(&mut others) => changed?,
            changed = next_changes(&mut itself) => changed?,
        };
    }
}

/// The key of a contender, just after an attempt has written it.
struct Candidacy {
    own: LeaderKey,
    /// The revision at which this attempt wrote the key.
    written: Revision,
    is_first: bool,
}

impl Candidacy {
    /// Returns whether another attempt has created the key.
    fn is_shared(&self) -> bool {
        self.own.rev != self.written.cast_signed()
    }
}

/// Creates the key of a contender, or takes it over from another attempt unless the client `has_left`.
async fn enter(
    call: &Call,
    CampaignRequest { name, lease, value }: CampaignRequest,
    has_left: &CancellationToken,
) -> Result<Candidacy, Status> {
    let key = Bytes::from([&name[..], format!("/{lease:x}").as_bytes()].concat());
    let read = |keys| {
        let content = Content::Keys;
        Operation::Range(Range {
            keys,
            content,
            ..first_of(&name, None)
        })
    };

    // The put runs only if `field` of the key equals `seen`. At first, that requires that the key does not exist.
    let (mut field, mut seen) = (Field::Revision, 0_u64);
    loop {
        // Try the put. The same transaction reads the key and the oldest contender.
        let txn = Txn(vec![
            only_if((key.clone(), field, seen.cast_signed()), 1),
            put(key.clone(), value.clone(), lease),
            read(Keys::one(key.clone())),
            read(contenders(&name)),
        ]);
        let (reply, _) = call.run(txn, Consistency::Linearizable).await?;
        let [Answer::Branch { holds, .. }, .., found, oldest] = &reply.answers[..] else {
            return Err(mismatch());
        };
        let is_first = oldest.pairs().first().is_some_and(|pair| pair.key == key);

        // Return if the put ran. Otherwise retry, with a condition that matches the key as it is now.
        (field, seen) = match found.pairs().first() {
            Some(pair) if *holds => {
                let own = LeaderKey {
                    // Take the name from the key, so that it does not keep the buffer of the request in memory.
                    name: key.slice(..name.len()),
                    key,
                    rev: pair.create_revision.cast_signed(),
                    lease,
                };
                return Ok(Candidacy {
                    own,
                    written: reply.revision,
                    is_first,
                });
            }
            _ if has_left.is_cancelled() => return Err(status::TIMEOUT),
            // No attempt withdraws the shared key of a holder, so any attempt may write it last.
            Some(pair) if is_first => (Field::CreateRevision, pair.create_revision),
            found => (Field::Revision, found.map_or(0, |pair| pair.revision)),
        };
    }
}

/// Removes a contender, unless another attempt may rely on it. If this fails, the key ends with its lease.
async fn withdraw(call: &Call, candidacy: Candidacy) {
    let own = &candidacy.own;
    let mut operations = vec![delete(own.key.clone())];
    if candidacy.is_shared() {
        let is_not_older = test(Field::CreateRevision, Operator::GreaterOrEqual, own.rev);
        let unless_first = Branch {
            compare: vec![(contenders(&own.name), is_not_older)],
            then: 0,
            otherwise: 1,
        };
        operations.insert(0, Operation::Branch(unless_first));
    }
    let unchanged = (
        own.key.clone(),
        Field::Revision,
        candidacy.written.cast_signed(),
    );
    operations.insert(0, only_if(unchanged, operations.len() as u32));
    let _ = run(call, Txn(operations)).await;
}

/// Enters a contender, and waits until it wins. Withdraws it if that fails, or if the client `has_left`.
async fn contend(
    call: Call,
    mut request: CampaignRequest,
    has_left: CancellationToken,
    upload: Reserved,
) -> Result<(LeaderKey, Revision), Status> {
    // A member that stops lets it withdraw first.
    let (_admitted, _memory) = (
        call.service().lifecycle().begin_request()?,
        call.charge_stream(0)?,
    );
    if request.lease == 0 {
        request.lease = leases::granted(&call, 0, DEFAULT_TTL).await?.ID;
    }
    let candidacy = enter(&call, request, &has_left).await?;
    drop(upload);
    if candidacy.is_first && !has_left.is_cancelled() {
        return Ok((candidacy.own, candidacy.written));
    }
    let failure = match has_left
        .run_until_cancelled(await_turn(&call, &candidacy.own))
        .await
    {
        Some(Ok(revision)) => return Ok((candidacy.own, revision)),
        Some(Err(failure)) => failure,
        None => status::TIMEOUT,
    };
    withdraw(&call, candidacy).await;
    Err(failure)
}

/// Runs [`contend`] in a task, because the call is dropped when its client leaves or is sent away.
async fn win(
    call: &Call,
    request: CampaignRequest,
    upload: Reserved,
) -> Result<(LeaderKey, Revision), Status> {
    let has_left = CancellationToken::new();
    let _guard = has_left.clone().drop_guard();
    let won = common::task::spawn(contend(call.without_deadline(), request, has_left, upload));
    won.await
        .map_err(|error| Status::own(Code::Internal, error))?
}

pub(super) async fn lock(call: Call, body: Incoming) -> Result<Response, Status> {
    let (LockRequest { name, lease }, upload) = call.receive_plain(body).await?;
    let value = Bytes::new();
    let (own, revision) = win(&call, CampaignRequest { name, lease, value }, upload).await?;
    let (header, key) = (call.header(revision), own.key);
    Ok(call.reply(&LockResponse { header, key }))
}

/// Deletes the key of a contender, but no later key with the same name. Returns a revision at which it is gone.
async fn release(call: &Call, key: Bytes) -> Result<Revision, Status> {
    let mut first_created = None;
    loop {
        let read = Range {
            keys: Keys::one(key.clone()),
            content: Content::Keys,
            ..Range::default()
        };
        let (revision, found, _) = run(call, Operation::Range(read).into()).await?;
        let pair = found.pairs().first();
        let (created, seen) = pair.map_or((0, 0), |pair| (pair.create_revision, pair.revision));
        if *first_created.get_or_insert(created) != created {
            return Ok(revision);
        }
        let unchanged = (key.clone(), Field::Revision, seen.cast_signed());
        if let (revision, true) = run_if(call, unchanged, delete(key.clone())).await? {
            return Ok(revision);
        }
    }
}

pub(super) async fn unlock(call: Call, body: Incoming) -> Result<Response, Status> {
    let (UnlockRequest { key }, _upload) = call.receive_plain(body).await?;
    if key.is_empty() {
        return Err(status::EMPTY_KEY);
    }
    Ok(call.done(release(&call, key).await?))
}

pub(super) async fn campaign(call: Call, body: Incoming) -> Result<Response, Status> {
    let (request, upload) = call.receive_plain(body).await?;
    let (own, revision) = win(&call, request, upload).await?;
    let (header, leader) = (call.header(revision), Some(own));
    Ok(call.reply(&CampaignResponse { header, leader }))
}

pub(super) async fn proclaim(call: Call, body: Incoming) -> Result<Response, Status> {
    let (ProclaimRequest { leader, value }, _upload) = call.receive_plain(body).await?;
    let own = leader.ok_or(status::NO_LEADER_KEY)?;
    let is_own = (own.key.clone(), Field::CreateRevision, own.rev);
    // A key that does not exist has the revision 0.
    let ran = match own.rev {
        0 => None,
        _ => Some(run_if(&call, is_own, put(own.key, value, own.lease)).await?),
    };
    let (revision, _) = ran
        .filter(|(_, has_run)| *has_run)
        .ok_or(status::NOT_ELECTED)?;
    Ok(call.done(revision))
}

pub(super) async fn resign(call: Call, body: Incoming) -> Result<Response, Status> {
    let (ResignRequest { leader }, _upload) = call.receive_plain(body).await?;
    let own = leader.ok_or(status::NO_LEADER_KEY)?;
    let is_own = (own.key.clone(), Field::CreateRevision, own.rev);
    let (revision, _) = run_if(&call, is_own, delete(own.key)).await?;
    Ok(call.done(revision))
}

/// Returns the winner at a revision, or now for 0. Also returns that revision, and the memory to send the winner.
async fn winner(
    call: &Call,
    name: &[u8],
    revision: Revision,
) -> Result<(Revision, Option<Pair>, Reserved), Status> {
    let oldest = Range {
        revision,
        ..first_of(name, None)
    };
    let (newest, found, memory) = run(call, Operation::Range(oldest).into()).await?;
    let revision = if revision == 0 { newest } else { revision };
    Ok((revision, found.pairs().first().cloned(), memory))
}

pub(super) async fn leader(call: Call, body: Incoming) -> Result<Response, Status> {
    let (LeaderRequest { name }, _upload) = call.receive_plain(body).await?;
    let (revision, found, memory) = winner(&call, &name, 0).await?;
    let kv = Some(found.ok_or(status::NOBODY_ELECTED)?.into());
    let header = call.header(revision);
    call.send(LeaderResponse { header, kv }, memory).await
}

/// Sends each winner of an election, and each value that it proclaims.
struct Observer {
    call: Call,
    name: Bytes,
    watches: Option<Watches>,
    /// The revisions to look at, latest first. 0 stands for the current one.
    changes: Vec<Revision>,
    /// The key and the revision of the last winner that was sent.
    last: Option<(Bytes, Revision)>,
    _memory: Charge,
}

impl Observer {
    async fn next(&mut self) -> Result<Bytes, Status> {
        loop {
            // Wait for the next changes of the contenders. A transaction may have several with one revision.
            if self.changes.is_empty()
                && let Some(watches) = &mut self.watches
            {
                self.changes = next_changes(watches).await?;
                self.changes.dedup();
                self.changes.reverse();
            }

            // Read the winner at the oldest of those revisions. At the start and after a compaction, read the current
            // winner instead, and watch from there.
            let wanted = self.changes.pop().unwrap_or(0);
            let (revision, found, memory) = match winner(&self.call, &self.name, wanted).await {
                Err(status) if status == status::COMPACTED => {
                    (self.changes, self.watches) = (Vec::new(), None);
                    continue;
                }
                found => found?,
            };
            if wanted == 0 {
                self.watches =
                    Some(watch(&self.call, contenders(&self.name), revision, false).await?);
            }

            // Most changes concern only the waiters, so send the winner only if it has changed.
            let is_new = |it: &Pair| self.last != Some((it.key.clone(), it.revision));
            if let Some(pair) = found.filter(is_new) {
                self.last = Some((pair.key.clone(), pair.revision));
                let (header, kv) = (self.call.header(revision), Some(pair.into()));
                let encoded = self
                    .call
                    .encoding
                    .encode(&LeaderResponse { header, kv }, true);
                return Ok(keeping(encoded, memory));
            }
        }
    }
}

pub(super) async fn observe(call: Call, body: Incoming) -> Result<Response, Status> {
    let (LeaderRequest { name }, _upload) = call.receive_plain(body).await?;
    let (waiting, encoding) = (call.waiting.clone(), call.encoding);
    let observer = Box::new(Observer {
        _memory: call.charge_stream(2 * name.len())?,
        name: Bytes::copy_from_slice(&name),
        watches: None,
        changes: Vec::new(),
        last: None,
        call,
    });
    Ok(waiting.stream(
        encoding,
        None,
        stream::try_unfold(observer, |mut observer| async {
            Ok(Some((observer.next().await?, observer)))
        }),
    ))
}
