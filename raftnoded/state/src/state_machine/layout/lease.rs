//! Finds [leases](crate::state_machine::commands::lease) and their entries.

use common::{
    Error,
    types::{Grant, Rejection},
};
use raftnoded_base::engine::{Batch, EngineError, Reader, Scan};

use super::{
    feature::Feature,
    globals::level,
    keys::{self, Key, NamespaceId},
    record::{self, LeaseRecord, scan},
    user::{self, Author},
};
use crate::state_machine::refusal::StoreError;

pub(crate) fn find(reader: &dyn Reader, id: u64) -> Result<Option<LeaseRecord>, EngineError> {
    record::find(reader, Key::Lease(id))
}

/// Returns a lease that an index refers to.
pub(crate) fn require(reader: &dyn Reader, id: u64) -> Result<LeaseRecord, EngineError> {
    find(reader, id)?.ok_or_else(|| record::missing(Key::Lease(id)))
}

/// Returns a lease that has not expired.
///
/// # Errors
/// [`Rejection::LeaseNotFound`], and see [`is_usable`].
pub(crate) fn live(
    reader: &dyn Reader,
    user: Author,
    id: u64,
    clock: u64,
) -> Result<LeaseRecord, StoreError> {
    match find(reader, id)? {
        Some(lease) if clock < lease.ends && is_usable(reader, user, &lease)? => Ok(lease),
        _ => Err(Rejection::LeaseNotFound { id }.into()),
    }
}

/// Returns whether a user may use a lease. Before [`Feature::Owners`], that of another user counts as missing.
///
/// # Errors
/// [`Error::Forbidden`] from then on, because a client acts on the end of a lease.
pub(crate) fn is_usable(
    reader: &dyn Reader,
    user: Author,
    lease: &LeaseRecord,
) -> Result<bool, StoreError> {
    let is_usable = user.may_use_lease_of(lease.owner);
    if is_usable || !Feature::Owners.at_level(level(reader)?) {
        return Ok(is_usable);
    }
    let name = user::user_names(reader, [user.user])?.remove(&user.user);
    let (user, missing) = (name.unwrap_or_default(), Grant::Admin);
    Err(Error::Forbidden { user, missing }.into())
}

/// Returns the entries of a lease that are left, in the order of their removal.
pub(crate) fn entries(reader: &dyn Reader, id: u64) -> Result<Scan<'_>, EngineError> {
    let last = require(reader, id)?.removed_to;
    let last = last.map(|(space, key)| Key::Leased(id, space, &key).encode());
    Ok(scan(reader, keys::resume(keys::leased(id, 0), last), false))
}

/// Decodes a key in the index of a lease.
pub(crate) fn attached(place: &[u8]) -> Result<(NamespaceId, &[u8]), EngineError> {
    let decoded = Key::decode(place)?;
    let Key::Leased(_, id, key) = decoded else {
        return Err(record::corrupt(
            decoded,
            "it is among the entries of a lease",
        ));
    };
    Ok((id, key))
}

pub(crate) fn store(batch: &mut Batch<'_>, id: u64, lease: &LeaseRecord) {
    record::put(batch, Key::Lease(id), lease);
}
