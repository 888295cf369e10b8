//! Writes that report what they have replaced, and whose puts keep the type of their key.
//!
//! A [`ReportedWrite`] exists only from level 6 on, so nothing here asks for a feature.

use std::time::Duration;

use common::{
    Error,
    protocol::{Loss, MAX_LOSSES, Outcome, ReportedWrite, WriteReport},
    types::{CollectionKind, Entry, KeyName, Lifetime, Put, PutReply, ValueType},
};

use super::{delete, txn};
use crate::state_machine::context::bits;
use crate::state_machine::layout::entry::{self, Found};
use crate::state_machine::layout::keys::Key;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::Store;
use crate::state_machine::store::write::{self, Content};

pub(super) fn run(store: &mut Store<'_>, write: &ReportedWrite) -> Result<Outcome, StoreError> {
    let mut losses = Vec::new();
    let outcome = match write {
        ReportedWrite::Put {
            typed,
            is_yaml_scalar,
        } => {
            let typing = match typed.value_type {
                Some(named) => Typing::Named(named),
                None => Typing::Kept {
                    is_yaml_scalar: *is_yaml_scalar,
                },
            };
            Outcome::Put(put(store, &typed.put, typing, &mut losses)?)
        }
        ReportedWrite::Delete(keys) => Outcome::Deleted(delete::delete(store, keys)?),
        ReportedWrite::DeletePrefix(prefix) => delete::start_prefix(store, prefix)?,
        ReportedWrite::Txn(transaction) => {
            let typing = Typing::Kept {
                is_yaml_scalar: false,
            };
            Outcome::Txn(txn::run_with(store, transaction, &mut |store, one| {
                put(store, one, typing, &mut losses)
            })?)
        }
    };

    // A large change has no result yet. The leader makes its report when it ends.
    if matches!(outcome, Outcome::Started(_)) {
        return Ok(outcome);
    }

    losses.truncate(MAX_LOSSES);
    Ok(Outcome::Reported(Box::new(WriteReport {
        losses,
        ..WriteReport::try_from(outcome)?
    })))
}

/// The source of the type of a new value.
#[derive(Clone, Copy)]
enum Typing {
    Named(ValueType),
    Kept { is_yaml_scalar: bool },
}

/// Stores a value, and adds what the key has lost by that to `losses`.
fn put(
    store: &mut Store<'_>,
    put: &Put,
    typing: Typing,
    losses: &mut Vec<(KeyName, Loss)>,
) -> Result<PutReply, StoreError> {
    // Find the old entry. The write counts the work of reading it.
    let space = store.namespace(&put.namespace)?;
    let old = match &space {
        Some(space) => Found::get(&store.batch, Key::Entry(space.id, &put.key))?,
        None => None,
    };
    let old = old.filter(|old| old.is_live(store.clock));

    // The condition comes before the type, because a program expects it to fail.
    entry::check(put.condition, &put.namespace, &put.key, old.as_ref())?;
    let value_type = match (typing, &old) {
        (Typing::Named(named), _) => Some(named),
        (Typing::Kept { is_yaml_scalar }, Some(old)) => kept_type(store, old, put, is_yaml_scalar)?,
        (Typing::Kept { .. }, None) => None,
    };
    let reply = write::put(store, put, Content::Value(value_type), None)?;

    if let Some((old, space)) = old.zip(space) {
        let collection = kind_of_parts(&old).map(|kind| Loss::Collection(kind.to_owned()));
        let entry = old.entry(put.key.clone(), true, store.clock);
        let lifetime = lost_lifetime(&entry, put, space.settings.default_ttl);

        for loss in collection.into_iter().chain(lifetime) {
            losses.push((KeyName::new(&put.namespace, put.key.clone()), loss));
        }
    }
    Ok(reply)
}

/// Returns the type of the `old` entry, if the value of a put fits it. No value fits a collection, except a hash.
fn kept_type(
    store: &Store<'_>,
    old: &Found,
    put: &Put,
    is_yaml_scalar: bool,
) -> Result<Option<ValueType>, StoreError> {
    let mismatch = |stored: &str| Error::TypeMismatch {
        namespace: put.namespace.clone(),
        key: put.key.clone(),
        stored: stored.to_owned(),
    };

    let is_large_hash = old
        .collection()
        .is_some_and(|collection| collection.kind == CollectionKind::Hash);
    let stored = match kind_of_parts(old) {
        Some(_) if is_large_hash => Some(ValueType::Hash),
        Some(kind) => return Err(mismatch(kind).into()),
        None => bits::value_type(&store.batch, old)?,
    };
    let Some(stored) = stored else {
        return Ok(ValueType::of_changed_string(old.stored_value(), &put.value));
    };

    // An import stores `yes` or a date with the type `json`, although it is no JSON.
    let stays_yaml =
        || is_yaml_scalar && stored == ValueType::Json && !stored.admits(old.stored_value());
    match stored.admits(&put.value) || stays_yaml() {
        true => Ok(Some(stored)),
        false => Err(mismatch(stored.as_str()).into()),
    }
}

/// Names the kind of a collection or a Bloom filter. Returns `None` for a value, and so for a short bitmap.
fn kind_of_parts(found: &Found) -> Option<&'static str> {
    match found.collection() {
        _ if found.is_restorable() => None,
        Some(collection) => Some(collection.kind.as_str()),
        None => Some("bloom"),
    }
}

/// Returns the lifetime that the `old` entry loses through a put that names none.
fn lost_lifetime(old: &Entry, put: &Put, default_ttl: Option<Duration>) -> Option<Loss> {
    if put.lifetime != Lifetime::Default {
        return None;
    }

    let before = match (old.lease, old.ttl) {
        (Some(lease), _) => Lifetime::Lease(lease),
        (None, Some(ttl)) if default_ttl.is_some_and(|default| ttl <= default) => return None,
        (None, Some(ttl)) => Lifetime::Ttl(ttl),
        (None, None) => Lifetime::Forever,
    };
    let after = default_ttl.map_or(Lifetime::Forever, Lifetime::Ttl);
    (before != after).then_some(Loss::Lifetime { before, after })
}
