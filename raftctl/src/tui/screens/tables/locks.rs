//! `:locks` lists the locks and elections, with their holders.
//!
//! The cluster has no list of locks. Each contender has a lease and a key `NAME/LEASE`, so the keys of the
//! leases lead to them.

use std::collections::BTreeSet;

use common::{
    Error, Rejection,
    protocol::lock_prefix,
    types::{DescribeLease, Entry, LeaseId, ListLeases},
};
use futures::{StreamExt, TryStreamExt, stream};

use super::{Field, INTERVAL, Item, Kind, Listing, Need, Source};
use crate::{
    output::Failure,
    tui::{
        Dashboard,
        bindings::{Run, keys},
        dialogs::row::{Confirmation, confirm, details},
        text::{self, counted, grouped},
        widgets::table::Column,
    },
};

/// The number of leases whose keys are read. Each takes a request.
const MAX_LEASES: usize = 1000;

/// The number of requests at a time.
const PARALLEL: usize = 16;

/// The part of a holder's value that is shown.
const HOLDER_BYTES: usize = 200;

pub(crate) static VIEW: Kind = Kind {
    title: "Locks",
    need: Need::Token,
    columns: &[
        Column::name("lock", 14).grows(),
        Column::name("namespace", 12).spare(2).sorts(),
        Column::name("holder", 22).spare(1).sorts(),
        Column::number("waiters", 9).sorts(),
        Column::number("time left", 11).sorts(),
        Column::number("fencing token", 15).spare(3).sorts(),
    ],
    keys: keys! {
        "Enter"  "details" ""             "show the whole row"            Run::View(details);
        "Ctrl-d" "release" "release lock" "take the lock from its holder" Run::Change(release);
    },
    empty: ("Nobody holds a lock.", "`raftctl lock NS NAME` takes one."),
    interval: INTERVAL,
    load: |source| Box::pin(load(source)),
};

/// The namespace and the name of a lock.
type Name = (String, Vec<u8>);

#[derive(Clone)]
struct Lock {
    name: String,
    lease: LeaseId,
    waiters: u64,
}

async fn load(source: Source) -> Result<Listing, Failure> {
    let page = source.read(ListLeases { after: None }).await?;
    let used = page.leases.iter().filter(|lease| lease.keys > 0);
    let mut ids: Vec<LeaseId> = used.map(|lease| lease.id).collect();
    let is_partial = page.next.is_some() || ids.len() > MAX_LEASES;
    ids.truncate(MAX_LEASES);
    let note = is_partial.then(|| format!("only those of {} leases", grouped(ids.len() as u64)));
    let names = stream::iter(ids).map(|id| names(&source, id));
    let names: Vec<Name> = names.buffered(PARALLEL).try_concat().await?;
    let locks = stream::iter(BTreeSet::from_iter(names)).map(|name| lock(&source, name));
    let locks: Vec<Option<Item>> = locks.buffered(PARALLEL).try_collect().await?;
    let items = locks.into_iter().flatten().collect();
    Ok(Listing { items, note })
}

/// Returns the name of the lock, if this is the key of a contender with this lease.
fn name_in(key: &[u8], lease: LeaseId) -> Option<&[u8]> {
    lock_prefix(key, lease)?.strip_suffix(b"/")
}

/// Returns the locks that a lease holds or waits for.
async fn names(source: &Source, id: LeaseId) -> Result<Vec<Name>, Error> {
    let keys = match source.read(DescribeLease { id }).await {
        Err(Error::Rejected(Rejection::LeaseNotFound { .. })) => Vec::new(),
        reply => reply?.keys,
    };
    let keys = keys.into_iter();
    let names = keys.filter_map(|(namespace, key)| Some((namespace, name_in(&key, id)?.to_vec())));
    Ok(names.collect())
}

/// Reads the queue of a lock. The leases alone may lack the holder: a user sees only its own.
async fn lock(source: &Source, (namespace, name): Name) -> Result<Option<Item>, Error> {
    let prefix = [&name[..], b"/"].concat();
    if source.rights.cannot_read(&namespace, &prefix) {
        return Ok(None);
    }
    let space = source.client.namespace(&namespace);
    let Some(holder) = space.holder(&name).await? else {
        return Ok(None);
    };

    let mut entries = Box::pin(space.list(prefix).keys_only().unpinned().entries());
    let mut waiters = 0;
    while let Some(entry) = entries.try_next().await? {
        let contends = entry.lease.and_then(|id| name_in(&entry.key, id)) == Some(&name[..]);
        waiters += u64::from(contends && entry.key != holder.key);
    }
    Ok(item(&namespace, &name, &holder, waiters))
}

pub(crate) fn item(namespace: &str, name: &[u8], holder: &Entry, waiters: u64) -> Option<Item> {
    let lease = holder.lease?;
    let fields = vec![
        Field::text(name),
        Field::text(namespace),
        match &holder.value[..holder.value.len().min(HOLDER_BYTES)] {
            [] => Field::text(format!("lease {lease}")),
            value => Field::text(value),
        },
        Field::count(waiters),
        holder.ttl.map_or_else(Field::none, Field::duration),
        Field::id(holder.create_revision),
    ];
    let lock = Lock {
        name: text::key(name, 40),
        lease,
        waiters,
    };
    let name = [namespace.as_bytes(), b"/", name].concat();
    Some(Item::new(name, lock, fields))
}

/// Revokes the lease of the holder that is shown, so a later holder keeps the lock.
fn release(it: &mut Dashboard) {
    let Some(lock) = it.subject::<Lock>() else {
        return;
    };
    let (name, lease) = (lock.name, lock.lease);
    let next = match lock.waiters {
        0 => "Nobody waits for the lock.".to_owned(),
        1 => "The waiter gets the lock.".to_owned(),
        waiters => format!("The first of {} gets it.", counted(waiters, "waiter")),
    };
    let texts = Confirmation {
        title: format!("Release lock {name}"),
        button: "Release",
        effect: format!("Revokes lease {lease} of the holder, with all its keys.\n{next}"),
        warning: "The holder continues its work until it notices.",
        name: None,
    };
    confirm(it, texts, move |client| {
        let done = format!("released lock {name}");
        async move { client.revoke_lease(lease).await.map(|_| done) }
    });
}
