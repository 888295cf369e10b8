//! Namespaces for the clients of etcd.
//!
//! Their keys are ordinary entries, and their revisions are log indexes. So histories, quotas, undo and the other
//! protocols work on them.
//!
//! | file | job |
//! | --- | --- |
//! | [`txn`] | Transactions. A put and a delete are transactions of one operation. |
//! | [`range`] | Reads a range, now or in the past. |
//! | [`counts`] | Saves the pages of a listing from counting the same keys. |
//! | [`lease`] | Leases with ids of their namespace. |
//!
//! # Invariants
//!
//! - A namespace is for etcd from its creation on, or never. It then always has a history.
//! - It has only plain values, which are permanent or have one of its leases. etcd could not describe others.
//! - etcd clients see each stored entry, so a key changes only together with its event.
//! - Only a state with [`Feature::Etcd`](crate::state_machine::layout::feature::Feature::Etcd) has these records.

mod count;
mod counts;
mod lease;
mod range;
mod txn;

use common::{
    Error,
    protocol::{
        Outcome, SetHistory,
        etcd::{Action, CreateNamespace, CreateToken, HISTORY_BYTES, Reply, Write},
    },
    types::{Change, Moment, NamespaceInfo, Revision},
};
use raftnoded_base::engine::{EngineError, Reader};

use super::access;
use crate::state_machine::commands;
use crate::state_machine::derived::history;
use crate::state_machine::layout::keys::{self, Key};
use crate::state_machine::layout::namespace;
use crate::state_machine::layout::record::{self, EtcdRecord, NamespaceRecord};
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;
pub use counts::Counts;
pub use lease::{LeaseState, describe_lease, leases, native_lease};
pub use range::Limits;
pub use txn::read;

/// The first revision of etcd. Its state is empty, and clients name it to start at the beginning.
const FIRST_REVISION: Revision = 1;

/// An etcd namespace in one state.
struct Space<'a> {
    name: &'a str,
    record: NamespaceRecord,
    compacted: Option<Revision>,
}

impl<'a> Space<'a> {
    /// # Errors
    /// [`Rejection::NamespaceNotFound`](common::Rejection::NamespaceNotFound), also for another kind of namespace.
    fn find(reader: &dyn Reader, name: &'a str) -> Result<Self, StoreError> {
        let marked = record::find(reader, Key::Etcd(name))?;
        let EtcdRecord { compacted } = marked.ok_or_else(|| namespace::not_found(name))?;
        Ok(Self {
            name,
            record: namespace::require(reader, name)?,
            compacted,
        })
    }

    /// Returns the oldest state that the history has, and whether that state precedes the namespace.
    fn floor(&self, reader: &dyn Reader) -> Result<(Revision, bool), EngineError> {
        let (key, history) = (Key::History(self.record.id), self.history(reader)?);
        let history = history.ok_or_else(|| record::missing(key))?;
        let is_complete = self.compacted.is_none() && history.floor < self.record.create_revision;
        Ok((history.floor, is_complete))
    }

    fn history(&self, reader: &dyn Reader) -> Result<Option<history::HistoryRecord>, EngineError> {
        history::find(reader, self.record.id)
    }

    /// Returns the error for a revision that is compacted, or is after `newest`.
    fn unavailable(&self, wanted: Revision, newest: Revision) -> StoreError {
        StoreError::from(Error::RevisionUnavailable {
            namespace: self.name.to_owned(),
            wanted: Moment::Revision(wanted),
            is_future: wanted > newest,
            oldest: self.compacted.unwrap_or(0),
            since_ms: 0,
            newest,
        })
    }
}

/// Returns the names of all etcd namespaces, in order.
pub fn namespaces(reader: &dyn Reader) -> Result<Vec<String>, EngineError> {
    let names = record::read_all(reader, keys::all(keys::ETCD), |key, _| {
        let Key::Etcd(name) = key else {
            return Err(record::corrupt(key, "it is among the etcd namespaces"));
        };
        Ok(name.to_owned())
    });
    names.collect()
}

/// The space that an etcd namespace takes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Size {
    /// The size of its keys, its values and its history.
    pub bytes: u64,
    /// Whether its quotas leave no room for another key of its average size.
    pub is_full: bool,
}

/// Returns the size of an etcd namespace, in constant time.
///
/// # Errors
/// If there is no such etcd namespace.
pub fn size(reader: &dyn Reader, name: &str) -> Result<Size, StoreError> {
    let space = Space::find(reader, name)?;
    let history = space.history(reader)?.map_or(0, |it| it.bytes);
    let NamespaceRecord {
        keys,
        bytes,
        settings,
        ..
    } = space.record;
    let reaches = |used, limit: Option<u64>| limit.is_some_and(|limit| used >= limit);
    // Writes fail before the last byte is used. A few large values must not make an emptier namespace look full.
    let usual = (bytes / keys.max(1)).min(settings.max_bytes.unwrap_or(0) / 16);
    let filled = bytes + usual.saturating_sub(1);
    Ok(Size {
        bytes: bytes + history,
        is_full: reaches(keys, settings.max_keys) || reaches(filled, settings.max_bytes),
    })
}

/// Returns the revision of the last compaction by a client, if there was one.
///
/// # Errors
/// If there is no such etcd namespace.
pub fn compacted(reader: &dyn Reader, name: &str) -> Result<Option<Revision>, StoreError> {
    Ok(Space::find(reader, name)?.compacted)
}

/// Returns the revision at which a watch starts that asks for this one.
///
/// # Errors
/// [`Error::Compacted`], or there is no such etcd namespace.
pub fn start_of_watch(
    reader: &dyn Reader,
    name: &str,
    wanted: Revision,
) -> Result<Revision, StoreError> {
    let space = Space::find(reader, name)?;
    let (floor, is_complete) = space.floor(reader)?;
    let trimmed_after = space
        .history(reader)?
        .and_then(|it| it.dropped.trimmed_after);
    match space.compacted.unwrap_or(0).max(floor + 1) {
        oldest if wanted >= oldest => Ok(wanted),
        // It may have missed nothing. Reading its events tells that.
        _ if Some(wanted) >= space.compacted && trimmed_after.is_some_and(|it| it < wanted) => {
            Ok(wanted)
        }
        oldest if wanted == FIRST_REVISION && is_complete => Ok(oldest),
        oldest => Err(Error::Compacted { oldest }.into()),
    }
}

pub(crate) fn create(
    store: &mut Store<'_>,
    CreateNamespace(create): &CreateNamespace,
) -> Result<NamespaceInfo, StoreError> {
    let info = commands::namespace::create(store, create)?;
    let mark = EtcdRecord::default();
    record::put(&mut store.batch, Key::Etcd(&create.name), &mark);
    let limits = SetHistory {
        namespace: create.name.clone(),
        max_age: Change::Keep,
        max_bytes: Change::Set(HISTORY_BYTES),
    };
    commands::history::set(store, &limits)?;
    Ok(info)
}

pub(crate) fn create_token(
    store: &mut Store<'_>,
    create: &CreateToken,
) -> Result<Revision, StoreError> {
    if Space::find(&store.batch, &create.namespace).is_err_and(|it| it.is_refusal()) {
        let name = &create.namespace;
        let message = format!(
            "{name:?} is not an etcd namespace; `raftctl ns create NAME --etcd` creates one"
        );
        return Err(Error::Invalid { message }.into());
    }
    access::create_token(store, &create.token, Some(create.namespace.clone()))?;
    Ok(access::note_change(store))
}

/// Returns whether a write reads a history, or may start a large change.
pub(crate) fn needs_history(write: &Write) -> bool {
    matches!(&write.action, Action::Txn(txn) if txn.reads_past() || txn.only_delete().is_some())
}

pub(crate) fn run(store: &mut Store<'_>, write: &Write) -> Result<Outcome, StoreError> {
    let name = &*write.namespace;
    let space = match store.namespace(name)? {
        Some(space) if store.is_etcd(name, space.id)? => space,
        _ => return Err(namespace::not_found(name)),
    };
    let answers = match write.action {
        Action::Txn(ref txn) => match txn::delete_prefix(store, name, txn)? {
            Some(outcome) => return Ok(outcome),
            None => txn::run(store, name, &space, txn)?,
        },
        Action::Compact(revision) => compact(store, name, revision).map(|()| Vec::new())?,
        Action::Grant { id, ttl } => vec![lease::grant(store, &space, id, ttl)?],
        Action::KeepAlive(id) => vec![lease::keep_alive(store, &space, id)?],
        Action::Revoke(id) => vec![lease::revoke(store, &space, id)?],
    };
    let revision = store.index;
    Ok(Outcome::Etcd(Reply { revision, answers }))
}

/// Raises the mark. The history keeps its age, so the compactions of Kubernetes do not prevent an undo.
fn compact(store: &mut Store<'_>, name: &str, revision: i64) -> Result<(), StoreError> {
    let (space, newest) = (Space::find(&store.batch, name)?, store.index - 1);
    let compacted = u64::try_from(revision).ok();
    if compacted <= space.compacted || compacted > Some(newest) {
        return Err(space.unavailable(compacted.unwrap_or(0), newest));
    }
    record::put(&mut store.batch, Key::Etcd(name), &EtcdRecord { compacted });
    Ok(())
}
