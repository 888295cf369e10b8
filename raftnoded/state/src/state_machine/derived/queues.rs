//! The queues of locks and elections.
//!
//! A contender is a key `NAME/LEASE` with that lease. Its *place* in the queue begins with the key, but ends only with
//! the lease. So no delete, overwrite or eviction of the key lets the next contender start while this one still works.
//!
//! A queue is found by a hash of the names of its namespace and its lock. It thus outlasts the namespace, and keeps no
//! name that a user has erased.
//!
//! # Invariants
//!
//! A lease has at most one place, which its first key of that form has created.

use common::protocol::{FirstPlace, Place, lock_prefix};
use raftnoded_base::engine::{EngineError, Reader};
use sha2::{Digest, Sha256};

use crate::state_machine::context::Context;
use crate::state_machine::layout::feature::Feature;
use crate::state_machine::layout::globals::clock;
use crate::state_machine::layout::keys::{self, Key};
use crate::state_machine::layout::record::{self, Life, scan};
use crate::state_machine::layout::{entry::Found, lease, namespace};

/// The record of a [`Key::Place`]: the hash of the lock, and the token.
type PlaceRecord = (u128, u64);

/// Gives a lease a place, if its new key is that of a contender.
pub(crate) fn enter(
    cx: &mut Context<'_>,
    (namespace, key): (&str, &[u8]),
    Place { token, lease }: Place,
) -> Result<(), EngineError> {
    if cx.has(Feature::LockQueues)
        && let Some(prefix) = lock_prefix(key, lease)
        && place_of(&cx.batch, lease)?.is_none()
    {
        let lock = hash(namespace, prefix);
        cx.batch
            .put(Key::Queue(lock, token, lease).encode(), &[][..]);
        record::put(&mut cx.batch, Key::Place(lease), &(lock, token));
    }
    Ok(())
}

/// Gives places to the contenders of a state that has just got [`Feature::LockQueues`]. An election may last for months.
pub(crate) fn enter_all(cx: &mut Context<'_>) -> Result<(), EngineError> {
    let mut contenders = Vec::new();
    for found in scan(&cx.batch, keys::all(keys::LEASED), false) {
        let (encoded, _) = found?;
        if let Key::Leased(lease, id, key) = Key::decode(&encoded)?
            && lock_prefix(key, lease).is_some()
            && let Some((name, _)) = namespace::by_id(&cx.batch, id)?
        {
            // A key that a large change has locked must not hold up the upgrade.
            let entry = match Found::get(&cx.batch, Key::Entry(id, key)) {
                Err(EngineError::Locked { .. }) => None,
                entry => entry?,
            };
            if let Some(entry) = entry.filter(|entry| entry.head.life == Life::Lease(lease)) {
                let token = entry.head.create_revision;
                contenders.push((name, key.to_vec(), Place { token, lease }));
            }
        }
    }

    for (name, key, place) in contenders {
        enter(cx, (&name, &key), place)?;
    }
    Ok(())
}

/// Removes the place of a lease, if it has one.
pub(crate) fn leave(cx: &mut Context<'_>, lease: u64) -> Result<(), EngineError> {
    if let Some((lock, token)) = place_of(&cx.batch, lease)? {
        cx.batch.delete(Key::Queue(lock, token, lease).encode());
        cx.batch.delete(Key::Place(lease).encode());
    }
    Ok(())
}

/// Returns the first place of a queue whose lease has not ended.
pub fn first_place(reader: &dyn Reader, query: &FirstPlace) -> Result<Option<Place>, EngineError> {
    let clock = clock(reader)?;
    let queue = keys::queue(hash(&query.namespace, &query.prefix));

    for found in scan(reader, queue, false) {
        let (encoded, _) = found?;
        let key = Key::decode(&encoded)?;
        let Key::Queue(_, token, lease) = key else {
            return Err(record::corrupt(key, "it is in the queue of a lock"));
        };
        if clock < lease::require(reader, lease)?.ends {
            return Ok(Some(Place { token, lease }));
        }
    }
    Ok(None)
}

fn place_of(reader: &dyn Reader, lease: u64) -> Result<Option<PlaceRecord>, EngineError> {
    record::find(reader, Key::Place(lease))
}

/// Returns the hash of a lock. It is cryptographic, so that no user can block a lock of another namespace.
fn hash(namespace: &str, prefix: &[u8]) -> u128 {
    let digest = Sha256::new()
        .chain_update((namespace.len() as u64).to_be_bytes())
        .chain_update(namespace)
        .chain_update(prefix)
        .finalize();
    u128::from_be_bytes(std::array::from_fn(|at| digest[at]))
}
