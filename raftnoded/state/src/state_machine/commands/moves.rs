//! Commands that give a key another name.
//!
//! A move removes the entry and writes it again. The elements of a collection stay under their id, so it takes constant
//! time, also between namespaces. With [`Feature::Moves`], the history links the two changes, so that an undo can move
//! the key back.

use bytes::Bytes;
use common::{
    Error,
    protocol::MoveKey,
    types::{Condition, PutReply, Rename, RenameReply, is_draft},
};

use super::put;
use crate::state_machine::context::lookup;
use crate::state_machine::derived::history::log::{Link, Stamp};
use crate::state_machine::layout::entry::{self, Found};
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::{keys::Key, namespace};
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;
use crate::state_machine::store::write::{self, Fate};

/// A namespace, and a key in it.
pub(crate) type Name<'a> = (&'a str, &'a Bytes);

pub(crate) fn rename(store: &mut Store<'_>, rename: &Rename) -> Result<RenameReply, StoreError> {
    let Rename {
        namespace,
        from,
        to,
        condition,
    } = rename;
    let space = namespace::require(&store.batch, namespace)?;
    let source = lookup::find_live(store, Key::Entry(space.id, from))?;
    let target = lookup::find_live(store, Key::Entry(space.id, to))?;

    if let Some(source) = &source {
        entry::check(*condition, namespace, to, target.as_ref())?;
        if from != to {
            move_entry(store, (namespace, from), (namespace, to), source)?;
        }
    }
    Ok(RenameReply {
        revision: store.index,
        found: source.is_some(),
    })
}

pub(crate) fn move_key(store: &mut Store<'_>, step: &MoveKey) -> Result<PutReply, StoreError> {
    let MoveKey { from, to } = step;
    let space = namespace::require(&store.batch, &from.namespace)?;
    let source = lookup::find_live(store, Key::Entry(space.id, &from.key))?;
    entry::check(
        Some(Condition::Present),
        &from.namespace,
        &from.key,
        source.as_ref(),
    )?;

    // The lease of an etcd key belongs to its namespace.
    let Some(source) = source.filter(|source| source.head.life.lease().is_none() && from != to)
    else {
        let message = "a move needs another name, and a key without a lease".to_owned();
        return Err(Error::Invalid { message }.into());
    };

    // An etcd namespace may have larger values than others.
    if source.parts_id().is_none() && from.namespace != to.namespace {
        put::check_size(source.size(), 0, store.policy.max_value_bytes)?;
    }
    move_entry(
        store,
        (&from.namespace, &from.key),
        (&to.namespace, &to.key),
        &source,
    )
}

fn move_entry(
    store: &mut Store<'_>,
    from: Name<'_>,
    to: Name<'_>,
    entry: &Found,
) -> Result<PutReply, StoreError> {
    store.atomically(|store| {
        depart(store, from, to, entry, store.index)?;
        arrive(store, from, to, entry)
    })
}

/// Removes the old name of a key. The caller writes the new one, at the revision `arrival`.
pub(crate) fn depart(
    store: &mut Store<'_>,
    from: Name<'_>,
    to: Name<'_>,
    entry: &Found,
    arrival: u64,
) -> Result<(), StoreError> {
    let (namespace, key) = from;
    let (link, recorded) = (
        link(namespace, to, entry, arrival),
        store.recorder.lengths(),
    );
    linked(store, key, link, |store| {
        write::remove_key(store, namespace, key, Fate::Spared)
    })?;

    if store.recorder.lengths() != recorded {
        store.events.note_move(namespace, store.cx.index);
    }
    Ok(())
}

/// Writes the entry of a key under its new name.
pub(crate) fn arrive(
    store: &mut Store<'_>,
    from: Name<'_>,
    to: Name<'_>,
    entry: &Found,
) -> Result<PutReply, StoreError> {
    let (namespace, key) = to;
    let link = Link {
        is_arrival: true,
        ..link(namespace, from, entry, entry.head.revision)
    };
    linked(store, from.1, link, |store| {
        put::moved(store, namespace, key, entry)
    })
}

/// Returns the link from a departure in the namespace `own` to the other name, which has the entry at a revision.
fn link<'a>(own: &str, (namespace, key): Name<'a>, entry: &Found, revision: u64) -> Link<'a> {
    Link {
        is_arrival: false,
        namespace: if namespace == own { "" } else { namespace },
        key,
        entry: Stamp {
            revision,
            parts_id: entry.parts_id(),
        },
    }
}

/// Makes a change, and records it as one side of a move.
fn linked<T>(
    store: &mut Store<'_>,
    old_key: &[u8],
    link: Link<'_>,
    change: impl FnOnce(&mut Store<'_>) -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    let lengths = store.recorder.lengths();
    let result = change(store)?;

    // A draft has only ever had a part of its key, so that key is new, and has no name to go back to.
    let is_published = store.has(Feature::WholeActions) && is_draft(old_key);
    if store.has(Feature::Moves) && !is_published {
        store.recorder.link(lengths, link);
    }
    Ok(result)
}
