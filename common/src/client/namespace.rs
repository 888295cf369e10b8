//! The methods of namespaces, and those of the client for namespaces, leases and transactions.

use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

use bytes::Bytes;

use super::{
    Changes, Client,
    coordination::LockRequest,
    request::{ReadRequest, WriteRequest},
};
use crate::{
    BloomFilter, HyperLogLog, Rejection,
    error::Error,
    types::{
        AddItems, CloseView, Condition, Consistency, Count, CreateNamespace, Delete,
        DeleteNamespace, DeletePrefix, DescribeLease, DescribeNamespace, Edit, Entry, Get,
        GetInView, GetMany, GetManyReply, GetRevision, GrantLease, Increment, KeepAliveLease,
        LeaseId, Lifetime, List, ListLeases, ListNamespaces, MAX_GET_KEYS, NamespaceInfo, OpenView,
        Put, Revision, RevokeLease, SetNamespace, Touch, TouchWhen, Txn, ValueChange, ViewId,
        WatchTarget,
    },
};

/// A namespace of a cluster. It is cheap to clone, and need not exist yet.
#[derive(Clone)]
pub struct Namespace {
    pub(super) client: Client,
    pub(super) name: String,
}

impl Namespace {
    /// Stores a value. The server creates a missing namespace, unless its settings forbid it.
    pub fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> WriteRequest<Put> {
        WriteRequest::new(&self.client, Put::new(&self.name, key, value))
    }

    /// Reads a key. Returns `None` if it does not exist.
    pub fn get(&self, key: impl Into<Bytes>) -> ReadRequest<Get, Option<Entry>> {
        let get = Get::new(&self.name, key);
        ReadRequest::new(&self.client, get, |reply| reply.entry)
    }

    /// Reads several keys, in order, from one state.
    ///
    /// # Errors
    /// [`Error`]
    pub async fn get_many<K>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<Vec<Option<Entry>>, Error>
    where
        K: Into<Bytes>,
    {
        let keys = keys.into_iter().map(|key| Get::new(&self.name, key));
        self.client.get_many(keys.collect()).await
    }

    /// Deletes a key.
    pub fn delete(&self, key: impl Into<Bytes>) -> WriteRequest<Delete> {
        WriteRequest::new(&self.client, Delete::new(&self.name, vec![key.into()]))
    }

    /// Deletes all keys with a prefix. An empty prefix deletes all keys of the namespace.
    pub fn delete_prefix(&self, prefix: impl Into<Bytes>) -> WriteRequest<DeletePrefix> {
        let delete = DeletePrefix {
            namespace: self.name.clone(),
            prefix: prefix.into(),
        };
        WriteRequest::new(&self.client, delete)
    }

    /// Changes when a key expires, and nothing else.
    pub fn touch(&self, key: impl Into<Bytes>, lifetime: Lifetime) -> WriteRequest<Touch> {
        let touch = Touch {
            namespace: self.name.clone(),
            key: key.into(),
            lifetime,
            when: TouchWhen::Always,
        };
        WriteRequest::new(&self.client, touch)
    }

    /// Adds to a number. A missing key counts as 0. An existing key keeps its expiry.
    pub fn increment(&self, key: impl Into<Bytes>, by: i64) -> WriteRequest<Increment> {
        let increment = Increment {
            namespace: self.name.clone(),
            key: key.into(),
            by,
            lifetime: Lifetime::Keep,
        };
        WriteRequest::new(&self.client, increment)
    }

    /// Adds elements to a HyperLogLog, which counts distinct elements. A missing key counts as empty. The
    /// result is 1 if that changed the HyperLogLog or created it, else 0.
    pub fn hll_add<E>(
        &self,
        key: impl Into<Bytes>,
        elements: impl IntoIterator<Item = E>,
    ) -> WriteRequest<Edit>
    where
        E: AsRef<[u8]>,
    {
        // The registers are smaller than many elements, and the same as often as they are added.
        let elements: HyperLogLog = elements.into_iter().collect();
        self.edit(key, ValueChange::Merge(elements.to_bytes().into()))
    }

    /// Merges other HyperLogLogs of the namespace into one. The result is as for
    /// [`hll_add`](Self::hll_add).
    pub fn hll_merge<K>(
        &self,
        key: impl Into<Bytes>,
        others: impl IntoIterator<Item = K>,
    ) -> WriteRequest<Edit>
    where
        K: Into<Bytes>,
    {
        let others = others.into_iter().map(Into::into);
        self.edit(key, ValueChange::MergeKeys(others.collect()))
    }

    /// Creates a Bloom filter, which tells whether an item was added before. The condition is that the key
    /// does not exist.
    pub fn bloom_create(
        &self,
        key: impl Into<Bytes>,
        filter: BloomFilter,
    ) -> WriteRequest<AddItems> {
        self.add_items(key, Vec::new(), filter, Some(Condition::Absent))
    }

    /// Adds at most [`MAX_ITEMS`](crate::types::MAX_ITEMS) items to a Bloom filter. A missing one is created
    /// as [`BloomFilter::small`].
    pub fn bloom_add<I>(
        &self,
        key: impl Into<Bytes>,
        items: impl IntoIterator<Item = I>,
    ) -> WriteRequest<AddItems>
    where
        I: Into<Bytes>,
    {
        let items = items.into_iter().map(Into::into).collect();
        self.add_items(key, items, BloomFilter::small(), None)
    }

    fn add_items(
        &self,
        key: impl Into<Bytes>,
        items: Vec<Bytes>,
        filter: BloomFilter,
        condition: Option<Condition>,
    ) -> WriteRequest<AddItems> {
        let add = AddItems {
            namespace: self.name.clone(),
            key: key.into(),
            items,
            filter: Box::new(filter),
            condition,
        };
        WriteRequest::new(&self.client, add)
    }

    /// Returns for each item whether a Bloom filter may have it. `false` is certain. A missing filter has
    /// none. Takes at most [`MAX_ITEMS`](crate::types::MAX_ITEMS) items.
    ///
    /// # Errors
    /// [`Rejection::NotABloomFilter`], and others; see [`Error`].
    pub async fn bloom_check<I>(
        &self,
        key: impl Into<Bytes>,
        items: impl IntoIterator<Item = I>,
    ) -> Result<Vec<bool>, Error>
    where
        I: Into<Bytes>,
    {
        let items: Vec<Bytes> = items.into_iter().map(Into::into).collect();
        let count = items.len();
        Ok(match self.bloom(key.into(), items).await? {
            Some(entry) => entry.value.iter().map(|answer| *answer == 1).collect(),
            None => vec![false; count],
        })
    }

    /// Describes a Bloom filter. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// [`Rejection::NotABloomFilter`], and others; see [`Error`].
    pub async fn bloom_info(&self, key: impl Into<Bytes>) -> Result<Option<BloomFilter>, Error> {
        let entry = self.bloom(key.into(), Vec::new()).await?;
        Ok(entry.and_then(|entry| entry.bloom).map(|filter| *filter))
    }

    async fn bloom(&self, key: Bytes, items: Vec<Bytes>) -> Result<Option<Entry>, Error> {
        let get = Get {
            items,
            ..Get::new(&self.name, key.clone())
        };
        let entry = self.client.get_many(vec![get]).await?.pop().flatten();
        match entry {
            Some(entry) if entry.bloom.is_none() => Err(Error::from(Rejection::NotABloomFilter {
                namespace: self.name.clone(),
                key,
            })),
            entry => Ok(entry),
        }
    }

    fn edit(&self, key: impl Into<Bytes>, change: ValueChange) -> WriteRequest<Edit> {
        let edit = Edit {
            namespace: self.name.clone(),
            key: key.into(),
            change,
        };
        WriteRequest::new(&self.client, edit)
    }

    /// Returns the approximate number of distinct elements in one or more HyperLogLogs. The standard
    /// error is 0.81 %. Up to 80 keys are read from one state.
    ///
    /// # Errors
    /// [`Rejection::NotAHyperLogLog`], and others; see [`Error`].
    pub async fn hll_count<K>(&self, keys: impl IntoIterator<Item = K>) -> Result<u64, Error>
    where
        K: Into<Bytes>,
    {
        let keys: BTreeSet<Bytes> = keys.into_iter().map(Into::into).collect();
        let keys: Vec<_> = keys
            .into_iter()
            .map(|key| Get::new(&self.name, key))
            .collect();
        let (mut all, mut left) = (HyperLogLog::new(), &keys[..]);
        while !left.is_empty() {
            let reply = self.client.get_first(&mut left, None).await?;
            for entry in reply.entries.into_iter().flatten() {
                let one = HyperLogLog::parse(&entry.value);
                all.merge(&one.ok_or_else(|| Rejection::NotAHyperLogLog {
                    namespace: self.name.clone(),
                    key: entry.key,
                })?);
                // A short value is as much work as a long one.
                tokio::task::coop::consume_budget().await;
            }
        }
        Ok(all.count())
    }

    /// Lists the keys with a prefix in order. Await it for one page, or call
    /// [`entries`](ReadRequest::entries) for a stream over all pages. All pages show the revision of the first one.
    pub fn list(&self, prefix: impl Into<Bytes>) -> ReadRequest<List> {
        let list = List {
            namespace: self.name.clone(),
            prefix: prefix.into(),
            ..List::default()
        };
        ReadRequest::new(&self.client, list, |reply| reply).pinned()
    }

    /// Counts the keys with a prefix. With an empty prefix, the cost is constant.
    pub fn count(&self, prefix: impl Into<Bytes>) -> ReadRequest<Count, u64> {
        let count = Count {
            namespace: self.name.clone(),
            prefix: prefix.into(),
        };
        ReadRequest::new(&self.client, count, |reply| reply.count)
    }

    /// Watches the keys with a prefix, from now on.
    pub fn watch(&self, prefix: impl Into<Bytes>) -> Changes {
        Changes::new(self, WatchTarget::Prefix(prefix.into()))
    }

    /// Watches one key, from now on.
    pub fn watch_key(&self, key: impl Into<Bytes>) -> Changes {
        Changes::new(self, WatchTarget::Key(key.into()))
    }

    /// Waits for a lock. See [`Contender`](super::Contender).
    pub fn lock(&self, name: impl Into<Bytes>) -> LockRequest {
        LockRequest::new(self, name.into())
    }

    /// Runs for leader, and waits until it is elected. Others can read the value with
    /// [`holder`](Self::holder). An election is a lock with a value.
    pub fn elect(&self, name: impl Into<Bytes>, value: impl Into<Bytes>) -> LockRequest {
        self.lock(name).value(value)
    }
}

impl Client {
    /// Returns a handle for a namespace. No request is sent.
    pub fn namespace(&self, name: impl Into<String>) -> Namespace {
        Namespace {
            client: self.clone(),
            name: name.into(),
        }
    }

    /// Starts a transaction.
    pub fn txn(&self) -> WriteRequest<Txn> {
        WriteRequest::new(self, Txn::default())
    }

    /// Creates a namespace.
    pub fn create_namespace(&self, name: impl Into<String>) -> WriteRequest<CreateNamespace> {
        let create = CreateNamespace {
            name: name.into(),
            ..CreateNamespace::default()
        };
        WriteRequest::new(self, create)
    }

    /// Changes the settings of a namespace.
    pub fn set_namespace(&self, name: impl Into<String>) -> WriteRequest<SetNamespace> {
        let set = SetNamespace {
            name: name.into(),
            ..SetNamespace::default()
        };
        WriteRequest::new(self, set)
    }

    /// Deletes a namespace and all its keys.
    pub fn delete_namespace(&self, name: impl Into<String>) -> WriteRequest<DeleteNamespace> {
        let delete = DeleteNamespace {
            name: name.into(),
            only_if_empty: false,
        };
        WriteRequest::new(self, delete)
    }

    /// Describes a namespace.
    pub fn describe_namespace(&self, name: impl Into<String>) -> ReadRequest<DescribeNamespace> {
        let describe = DescribeNamespace { name: name.into() };
        ReadRequest::new(self, describe, |info| info)
    }

    /// Lists all namespaces, ordered by name.
    pub fn namespaces(&self) -> ReadRequest<ListNamespaces, Vec<NamespaceInfo>> {
        ReadRequest::new(self, ListNamespaces, |all| all)
    }

    /// Grants a lease.
    pub fn grant_lease(&self, ttl: Duration) -> WriteRequest<GrantLease> {
        WriteRequest::new(self, GrantLease { ttl })
    }

    /// Extends a lease to its full TTL.
    pub fn keep_alive_lease(&self, id: LeaseId) -> WriteRequest<KeepAliveLease> {
        WriteRequest::new(self, KeepAliveLease { id })
    }

    /// Ends a lease and deletes its keys.
    pub fn revoke_lease(&self, id: LeaseId) -> WriteRequest<RevokeLease> {
        WriteRequest::new(self, RevokeLease { id })
    }

    /// Describes a lease and its keys.
    pub fn describe_lease(&self, id: LeaseId) -> ReadRequest<DescribeLease> {
        ReadRequest::new(self, DescribeLease { id }, |lease| lease)
    }

    /// Lists leases after an id, a page at a time.
    pub fn leases(&self, after: Option<LeaseId>) -> ReadRequest<ListLeases> {
        ReadRequest::new(self, ListLeases { after }, |page| page)
    }

    /// Reads several keys of any namespaces, in order. See [`Namespace::get_many`].
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn get_many(&self, keys: Vec<Get>) -> Result<Vec<Option<Entry>>, Error> {
        // A key that is named again is read once, and its entries share the value.
        let (mut distinct, mut places) = (Vec::new(), Vec::with_capacity(keys.len()));
        let mut seen = HashMap::new();
        for get in &keys {
            let place = seen.entry((&get.namespace, &get.key, &get.items));
            places.push(*place.or_insert_with(|| {
                distinct.push(get.clone());
                distinct.len() - 1
            }));
        }

        // Most reads fit in one reply, or meet no write. So only the others pay for a view.
        let entries = match self.get_all(&distinct, None).await? {
            Some(entries) => entries,
            None => {
                let view = self.read(OpenView, Consistency::Linearizable).await?.view;
                let pinned = self.get_all(&distinct, Some(view)).await;

                // If this fails, the view closes when it is idle.
                let _ = self
                    .read(CloseView { view }, Consistency::Linearizable)
                    .await;
                pinned?.ok_or(Error::ViewNotFound)?
            }
        };

        let entry = |place: usize| entries.get(place).cloned().flatten();
        Ok(places.into_iter().map(entry).collect())
    }

    /// Returns the entries of all keys, or `None` if the replies show different states.
    async fn get_all(
        &self,
        mut keys: &[Get],
        view: Option<ViewId>,
    ) -> Result<Option<Vec<Option<Entry>>>, Error> {
        let (mut entries, mut first_revision) = (Vec::with_capacity(keys.len()), None);
        while !keys.is_empty() {
            let reply = self.get_first(&mut keys, view).await?;
            if *first_revision.get_or_insert(reply.revision) != reply.revision {
                return Ok(None);
            }
            entries.extend(reply.entries);
        }
        Ok(Some(entries))
    }

    /// Reads as many keys as fit in one reply, and removes them from `keys`.
    async fn get_first(
        &self,
        keys: &mut &[Get],
        view: Option<ViewId>,
    ) -> Result<GetManyReply, Error> {
        let first = keys[..keys.len().min(MAX_GET_KEYS)].to_vec();
        let (many, consistency) = (GetMany { keys: first }, Consistency::Linearizable);
        let reply = match view {
            None => self.read(many, consistency).await?,
            Some(view) => self.read(GetInView { many, view }, consistency).await?,
        };

        *keys = &keys[reply.entries.len().clamp(1, keys.len())..];
        Ok(reply)
    }

    /// Returns the current revision: at least that of every acknowledged write.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn revision(&self) -> Result<Revision, Error> {
        self.read(GetRevision, Consistency::Linearizable).await
    }
}
