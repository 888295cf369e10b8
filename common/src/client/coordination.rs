//! Locks and elections: a queue of contenders for a name.
//!
//! Each contender grants itself a lease and writes a key `NAME/LEASE` that expires with it. The
//! contender whose key was created first holds the name. Each other one watches the key before its
//! own, so a release wakes only the next contender (Hunt et al., "ZooKeeper: Wait-free coordination
//! for Internet-scale systems", 2010, section 2.4, "Simple locks without herd effect").
//!
//! A key can vanish while its contender still works, for example in a flush or an eviction. So the cluster also keeps
//! each place until its lease ends, and the first contender with a key waits for the earlier places without one.
//!
//! # Caveats
//!
//! A process may be paused for longer than its lease lasts. When it resumes, another process may hold
//! the name, and it notices only a moment later. So pass the **fencing token** ([`Contender::token`])
//! to the resource that the lock protects. Each holder has a greater token than all holders before
//! it, and the resource rejects a token lower than the greatest it has seen.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{TryStreamExt, future::BoxFuture};
use tokio::{sync::watch, task::JoinHandle};

use super::{Client, Namespace, Start, Watch, WatchItem, WatchOptions};
use crate::{
    error::Error,
    protocol::{FirstPlace, Place, contender_key, lock_prefix},
    types::{Consistency, Entry, LeaseId, Rejection, Revision, WatchTarget},
};

/// The default TTL of a lock.
const TTL: Duration = Duration::from_secs(10);

/// The shortest timeout for keeping a lease alive.
const MIN_ATTEMPT: Duration = Duration::from_millis(200);

/// The shortest pause before a failed attempt to keep a lease alive is repeated.
const MIN_PAUSE: Duration = Duration::from_millis(50);

/// The longest such pause.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// The longest time between two reads of a key, in case its watch stalls.
const RECHECK: Duration = Duration::from_secs(10);

/// The pause between two reads of a place without a key. No watch tells when it ends.
const POLL: Duration = Duration::from_millis(100);

/// A request for a lock. Await it to wait for the lock.
#[must_use = "a lock is requested when it is awaited"]
pub struct LockRequest {
    namespace: Namespace,
    name: Bytes,
    value: Bytes,
    ttl: Duration,
    renew_every: Option<Duration>,
}

/// A place in the queue for a name. The client keeps its lease alive in the background. Dropping it
/// leaves the place until the lease expires; [`Contender::release`] gives it up at once.
pub struct Contender {
    namespace: Namespace,
    prefix: Bytes,
    key: Bytes,
    lease: LeaseId,
    token: Revision,
    created_namespace: bool,
    ends: watch::Receiver<End>,
    keeper: KeepAliveTask,
}

/// The expiry of a contender's lease.
#[derive(Clone, Copy)]
struct End {
    /// The lease does not expire before this time.
    earliest: Instant,
    /// Whether the cluster has said that the place is gone.
    is_gone: bool,
}

/// The task that keeps a lease alive. It ends when this is dropped.
struct KeepAliveTask(JoinHandle<()>);

impl Drop for KeepAliveTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl LockRequest {
    pub(super) fn new(namespace: &Namespace, name: Bytes) -> Self {
        Self {
            namespace: namespace.clone(),
            name,
            value: Bytes::new(),
            ttl: TTL,
            renew_every: None,
        }
    }

    /// Sets how long the lock lasts after its holder has died: 10 s by default, at least
    /// [`MIN_LEASE_TTL`](crate::types::MIN_LEASE_TTL).
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Sets the pause between two renewals of the lease. The default and the maximum is a third of the TTL.
    pub fn renew_every(mut self, pause: Duration) -> Self {
        self.renew_every = Some(pause);
        self
    }

    /// Sets a value that others can read, such as the name of the holder.
    pub fn value(mut self, value: impl Into<Bytes>) -> Self {
        self.value = value.into();
        self
    }

    /// Enters the queue and returns at once. [`Contender::held`] waits for the lock.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn enqueue(self) -> Result<Contender, Error> {
        self.enter(None).await
    }

    /// Like [`LockRequest::enqueue`], but two clients with tags grant the lease and write the key. With the
    /// same tags, it returns the same place. Only `raftnoded` may use it.
    #[doc(hidden)]
    pub async fn enqueue_once(self, granter: Client, writer: Client) -> Result<Contender, Error> {
        self.enter(Some((granter, writer))).await
    }

    async fn enter(self, tagged: Option<(Client, Client)>) -> Result<Contender, Error> {
        let (space, ttl) = (self.namespace, self.ttl);
        let (granter, writer) = match &tagged {
            Some((granter, writer)) => (granter, writer),
            None => (&space.client, &space.client),
        };

        // Count the TTL from before the request, so that the lease cannot expire before `earliest`.
        let began = Instant::now();
        let lease = granter.grant_lease(ttl).await?.id;
        let (keep, ends) = watch::channel(End {
            earliest: began + ttl,
            is_gone: false,
        });
        // `every` is the pause between two renewals.
        let every = self.renew_every.unwrap_or(ttl).max(MIN_PAUSE).min(ttl / 3);

        let prefix: Bytes = [&self.name[..], b"/"].concat().into();
        let key = contender_key(&prefix, lease);

        // Start the renewals before the write, because a failover may delay it for longer than the lease lasts.
        let keeper = keep_alive(space.clone(), key.clone(), lease, (ttl, every), keep);
        let keeper = KeepAliveTask(crate::task::spawn(keeper));

        // Enter the queue. The revision of this write decides the place, and is the fencing token.
        let put = writer.namespace(&space.name).put(key.clone(), self.value);
        let placed = match put.lease(lease).if_absent().await {
            Ok(placed) => placed,
            // Another attempt with the same tags may use the lease, so do not revoke it.
            Err(error) if tagged.is_some() => return Err(error),
            Err(error) => {
                drop(keeper);
                // The write may have been applied. Revoke the lease, so that no place is left without an owner.
                let _ = space.client.revoke_lease(lease).await;
                return Err(error);
            }
        };

        Ok(Contender {
            namespace: space,
            prefix,
            key,
            lease,
            token: placed.revision,
            created_namespace: placed.namespace_created,
            ends,
            keeper,
        })
    }
}

impl IntoFuture for LockRequest {
    type Output = Result<Contender, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let contender = self.enqueue().await?;
            match contender.held().await {
                Ok(()) => Ok(contender),
                Err(error) => {
                    let _ = contender.release().await;
                    Err(error)
                }
            }
        })
    }
}

impl Namespace {
    /// Waits until a key does not exist. It retries after every error, so it outlasts any outage.
    pub async fn wait_until_missing(&self, key: impl Into<Bytes>) {
        let key = key.into();
        loop {
            let mut watch = self.watch_presence(key.clone());
            loop {
                // The member of the watch may lag, so a read decides.
                match self.get(key.clone()).await {
                    Ok(None) | Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => return,
                    Ok(Some(_)) => {}
                    Err(_) => break,
                }
                if let Ok(Err(_)) = tokio::time::timeout(RECHECK, watch.next()).await {
                    break;
                }
            }
            tokio::time::sleep(MAX_PAUSE).await;
        }
    }

    /// Watches whether a key exists.
    fn watch_presence(&self, key: Bytes) -> Watch {
        self.client.watch(WatchOptions {
            namespace: self.name.clone(),
            target: WatchTarget::Key(key),
            start: Start::Initial,
            previous: false,
            keys_only: true,
            resync: true,
        })
    }

    /// Returns the entry of the contender that holds a lock or was elected, if there is one.
    ///
    /// A holder whose key was deleted keeps the name until its lease ends. Its entry has version 0 and no value.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn holder(&self, name: &[u8]) -> Result<Option<Entry>, Error> {
        self.holder_below(&[name, b"/"].concat().into()).await
    }

    async fn holder_below(&self, prefix: &Bytes) -> Result<Option<Entry>, Error> {
        let mut place = self.first_place(prefix).await?;
        loop {
            let entry = self.first_contender(prefix).await?;
            let precedes = |place: &Place| {
                let first = entry.as_ref();
                first.is_none_or(|entry| place.token < entry.create_revision)
            };
            let Some(keyless) = place.filter(precedes) else {
                return Ok(entry);
            };

            // The listing also lacks a holder that has just left. So the place must still be there.
            place = self.first_place(prefix).await?;
            if place == Some(keyless) {
                return Ok(Some(keyless_entry(prefix, keyless)));
            }
        }
    }

    /// Returns the first place in a queue, whether or not it has a key.
    async fn first_place(&self, prefix: &Bytes) -> Result<Option<Place>, Error> {
        let query = FirstPlace {
            namespace: self.name.clone(),
            prefix: prefix.clone(),
        };
        match self.client.read(query, Consistency::Linearizable).await {
            // A cluster keeps no places until its upgrade from 0.6 is finished.
            Err(Error::UpgradeRequired { .. }) => Ok(None),
            place => place,
        }
    }

    /// Returns the entry of the first contender that has a key.
    async fn first_contender(&self, prefix: &Bytes) -> Result<Option<Entry>, Error> {
        // A member runs this for HTTP clients, so it must not keep the values of a whole queue.
        let earlier = |first: Option<Entry>, entry: Entry| {
            let contender = is_contender(&entry, prefix).then_some(entry);
            let both = first.into_iter().chain(contender);
            std::future::ready(Ok(both.min_by_key(|entry| entry.create_revision)))
        };
        let entries = self.list(prefix.clone()).unpinned().entries();
        match entries.try_fold(None, earlier).await {
            Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => Ok(None),
            holder => holder,
        }
    }

    /// Returns the contenders that have a key, without their values.
    async fn queue(&self, prefix: Bytes) -> Result<Vec<Entry>, Error> {
        // A later contender cannot pass an earlier one, so the pages need not show one state.
        let entries = self.list(prefix.clone()).keys_only().unpinned().entries();
        let contenders =
            entries.try_filter(|entry| std::future::ready(is_contender(entry, &prefix)));
        match contenders.try_collect().await {
            Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => Ok(Vec::new()),
            queue => queue,
        }
    }
}

/// Whether an entry below `NAME/` is a contender: its key ends in the id of its lease. Other keys may
/// look the same, but do not have that lease.
fn is_contender(entry: &Entry, prefix: &[u8]) -> bool {
    entry.lease.and_then(|lease| lock_prefix(&entry.key, lease)) == Some(prefix)
}

/// Returns the entry that stands for a place without a key.
fn keyless_entry(prefix: &[u8], Place { token, lease }: Place) -> Entry {
    Entry {
        key: contender_key(prefix, lease),
        value: Bytes::new(),
        size: 0,
        create_revision: token,
        revision: token,
        version: 0,
        ttl: None,
        lease: Some(lease),
        bloom: None,
    }
}

impl Contender {
    /// Returns the fencing token: the revision that created the key of this contender. Each holder of
    /// a name has a greater one than all holders before it.
    pub fn token(&self) -> Revision {
        self.token
    }

    /// Whether this contender created the namespace. Its name may be a typo.
    pub fn created_namespace(&self) -> bool {
        self.created_namespace
    }

    /// Returns the key of this contender.
    pub fn key(&self) -> &Bytes {
        &self.key
    }

    /// Returns the lease of this contender.
    pub fn lease(&self) -> LeaseId {
        self.lease
    }

    fn lost_error(&self) -> Error {
        Rejection::LeaseNotFound { id: self.lease }.into()
    }

    /// Returns the entry of the current holder, which may be this contender. See [`Namespace::holder`].
    ///
    /// # Errors
    /// [`Rejection::LeaseNotFound`] if this contender has lost its place.
    pub async fn holder(&self) -> Result<Entry, Error> {
        let holder = self.namespace.holder_below(&self.prefix).await?;
        let holder = holder.ok_or_else(|| self.lost_error())?;

        // Unless the holder's entry is the key of this contender, check that the key still exists.
        if holder.key != self.key || holder.version == 0 {
            self.contenders().await?;
        }
        Ok(holder)
    }

    /// Returns whether this contender holds the name now.
    ///
    /// # Errors
    /// [`Rejection::LeaseNotFound`] if this contender has lost its place.
    pub async fn is_held(&self) -> Result<bool, Error> {
        let queue = self.contenders().await?;
        let is_first = queue.iter().all(|it| it.create_revision >= self.token);
        Ok(is_first && !self.has_earlier_place().await?)
    }

    /// Waits until this contender holds the name. After an error, call it again to keep waiting.
    ///
    /// # Errors
    /// [`Rejection::LeaseNotFound`] if this contender has lost its place.
    pub async fn held(&self) -> Result<(), Error> {
        let mut follows_keyless = false;
        loop {
            let queue = self.contenders().await?;
            let before = queue
                .into_iter()
                .filter(|entry| entry.create_revision < self.token)
                .max_by_key(|entry| entry.create_revision);
            match before {
                Some(entry) => self.gone(entry).await?,
                None if self.has_earlier_place().await? => {
                    follows_keyless = true;
                    tokio::time::sleep(POLL).await;
                }
                None if follows_keyless => return self.announce().await,
                None => return Ok(()),
            }
        }
    }

    /// Returns whether the lease of an earlier contender lives.
    async fn has_earlier_place(&self) -> Result<bool, Error> {
        let first = self.namespace.first_place(&self.prefix).await?;
        Ok(first.is_some_and(|place| place.token < self.token))
    }

    /// Writes the key of this contender again. The end of a place without a key has no event, so this tells the
    /// watchers of an election that it has a new leader.
    async fn announce(&self) -> Result<(), Error> {
        let entry = self.namespace.get(self.key.clone()).await?;
        let entry = entry.ok_or_else(|| self.lost_error())?;

        let put = self.namespace.put(entry.key, entry.value);
        match put.lease(self.lease).if_present().await {
            Err(Error::Rejected(Rejection::ConditionFailed { .. })) => Err(self.lost_error()),
            // This contender holds the name, even if there is no room for the write.
            Ok(_)
            | Err(Error::ReadOnly { .. } | Error::Rejected(Rejection::QuotaExceeded { .. })) => {
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Returns all contenders that have a key, including this one.
    async fn contenders(&self) -> Result<Vec<Entry>, Error> {
        let queue = self.namespace.queue(self.prefix.clone()).await?;
        match queue.iter().any(|entry| entry.key == self.key) {
            true => Ok(queue),
            false => Err(self.lost_error()),
        }
    }

    /// Waits until the key of another contender has changed, or this one has lost its place.
    async fn gone(&self, other: Entry) -> Result<(), Error> {
        let mut watch = self.namespace.watch_presence(other.key.clone());
        let mut there = false;
        let lost = self.lease_lost();
        // A new TTL takes the key from its lease without an event.
        let detached = async {
            loop {
                tokio::time::sleep(RECHECK).await;
                if let Ok(entry) = self.namespace.get(other.key.clone()).await
                    && entry.and_then(|entry| entry.lease) != other.lease
                {
                    break;
                }
            }
        };
        tokio::pin!(lost, detached);
        loop {
            let item = tokio::select! {
                () = &mut lost => return Err(self.lost_error()),
                () = &mut detached => return Ok(()),
                item = watch.next() => item?,
            };
            match item {
                WatchItem::Entry(entry) => there = entry.lease == other.lease,
                WatchItem::Resync => there = false,
                WatchItem::Ready if !there => return Ok(()),
                WatchItem::Event(_) => return Ok(()),
                WatchItem::Ready => {}
            }
        }
    }

    /// Waits until the place is lost, or may be: the lease has expired, or was not kept alive for its
    /// TTL, or the key was deleted, or the cluster was restored from a backup without this place.
    ///
    /// After the deletion of the key, the next contender waits for [`Contender::release`], or for the end of the lease.
    pub async fn lost(&self) {
        tokio::select! {
            () = self.lease_lost() => {}
            () = self.namespace.wait_until_missing(self.key.clone()) => {}
        }
    }

    /// Waits until the lease may expire within `margin`, because it was not renewed.
    ///
    /// Work that needs time to stop must begin to stop then, so that it has ended before the next holder starts. A
    /// shorter [pause between renewals](LockRequest::renew_every) leaves more time for an outage before that.
    pub async fn expires_within(&self, margin: Duration) {
        loop {
            let earliest = self.ends.borrow().earliest;
            let left = earliest.saturating_duration_since(Instant::now());
            if left <= margin {
                return;
            }
            tokio::time::sleep(left - margin).await;
        }
    }

    async fn lease_lost(&self) {
        let mut ends = self.ends.clone();
        tokio::select! {
            () = self.expires_within(Duration::ZERO) => {}
            true = async { ends.wait_for(|end| end.is_gone).await.is_ok() } => {}
        }
    }

    /// Leaves the queue, so that the next contender gets the name.
    ///
    /// # Errors
    /// See [`Error`]. The lease then expires after its TTL.
    pub async fn release(self) -> Result<(), Error> {
        drop(self.keeper);
        match self.namespace.client.revoke_lease(self.lease).await {
            Ok(_) | Err(Error::Rejected(Rejection::LeaseNotFound { .. })) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

/// Keeps a lease alive until it has expired, or a restore has removed its key.
async fn keep_alive(
    space: Namespace,
    key: Bytes,
    id: LeaseId,
    (ttl, every): (Duration, Duration),
    ends: watch::Sender<End>,
) {
    // `every` is the pause after a renewal, and `again` is the pause after a failed attempt.
    let again = (ttl / 20).clamp(MIN_PAUSE, MAX_PAUSE);
    let client = space.client.with_timeout((ttl / 3).max(MIN_ATTEMPT));
    let space = client.namespace(space.name);
    let mut restored_at = client.router.restored_at();
    let mut pause = every;

    loop {
        // Wait for the next renewal. A lost connection ends the pause early, because a restored cluster may give the
        // name to another contender at once.
        let due = Instant::now() + pause;
        loop {
            tokio::time::sleep_until(due.min(Instant::now() + MAX_PAUSE).into()).await;
            if Instant::now() >= due || !client.router.is_connected_to(restored_at) {
                break;
            }
        }

        let began = Instant::now();
        let has_place = async {
            client.keep_alive_lease(id).await?;

            // A backup may have the lease, but not yet its key. So check the key after each restore.
            let current = client.router.restored_at();
            let has_key = current == restored_at || space.get(key.clone()).await?.is_some();
            restored_at = current;
            Ok(has_key)
        };

        pause = match has_place.await {
            Ok(true) => {
                ends.send_modify(|end| end.earliest = began + ttl);
                every
            }
            Ok(false)
            | Err(Error::Rejected(
                Rejection::LeaseNotFound { .. } | Rejection::NamespaceNotFound { .. },
            )) => {
                ends.send_modify(|end| end.is_gone = true);
                return;
            }
            // Retry, because the next attempt may succeed. `Contender::lost` notices if the TTL passes first.
            Err(error) => {
                tracing::debug!(%error, lease = id, "a lease was not kept alive");
                again
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ordinary_key_is_no_contender() {
        let contends = |key: &'static str, lease| {
            let entry = Entry {
                key: key.into(),
                value: Bytes::new(),
                size: 0,
                create_revision: 9,
                revision: 9,
                version: 1,
                ttl: None,
                lease,
                bloom: None,
            };
            is_contender(&entry, b"app/")
        };
        assert!(contends("app/0000000000000010", Some(16)));
        for (key, lease) in [
            ("app/0000000000000010", None),
            ("app/0000000000000010", Some(17)),
            ("app/config", Some(16)),
            ("app/9f86d081884c7d65", None),
            ("app/20261217T160000Z", None),
            // The contender of the lock "app/b".
            ("app/b/0000000000000010", Some(16)),
        ] {
            assert!(!contends(key, lease), "{key} {lease:?}");
        }
    }
}
