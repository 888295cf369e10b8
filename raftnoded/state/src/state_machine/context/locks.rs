//! Keeps commands and reads away from the keys of large changes.
//!
//! The locks are on the batch through which they read, so no command or query can forget them. They fail with
//! [`EngineError::Locked`]. That is no reply, so it is not kept for retries.

use raftnoded_base::engine::{Batch, EngineError, Reader};

use crate::state_machine::layout::keys::{Key, NamespaceId};
use crate::state_machine::layout::large_change::{LargeChange, large_changes};
use crate::state_machine::layout::record;
use crate::state_machine::range::KeyRange;

/// Runs a read that fails if it meets a locked entry.
pub fn respecting_locks<T, E: From<EngineError>>(
    state: &dyn Reader,
    read: impl FnOnce(&dyn Reader) -> Result<T, E>,
) -> Result<T, E> {
    let locks = Locks::of(state)?;
    if locks.0.is_empty() {
        return read(state);
    }

    // Only a batch can enforce locks, so read through an empty one.
    let mut locked = Batch::new(state);
    locks.enforce(&mut locked);
    read(&locked)
}

/// Fails if keys of a range are locked. A read needs this if it tells about entries without reading them.
pub fn require_unlocked(
    state: &dyn Reader,
    namespace: &str,
    keys: KeyRange<'_>,
) -> Result<(), EngineError> {
    let running = large_changes(state)?;
    let large = running.iter().find(|large| large.locks(namespace, keys));
    large.map_or(Ok(()), |large| Err(large.locked()))
}

/// The running large changes, oldest first. Each holds the lock on its keys.
pub(crate) struct Locks(Vec<LargeChange>);

impl Locks {
    pub fn of(reader: &dyn Reader) -> Result<Self, EngineError> {
        Ok(Self(large_changes(reader)?))
    }

    pub fn holders(&self) -> &[LargeChange] {
        &self.0
    }

    /// Returns the large change that has locked an entry.
    pub fn holder_of(&self, place: &[u8]) -> Option<&LargeChange> {
        // Decode the key inside the loop, because there is usually no large change, and so nothing to decode.
        self.0.iter().find(|large| {
            let decoded = Key::decode(place);
            matches!(decoded, Ok(Key::Entry(id, key)) if large.has_key(id, key))
        })
    }

    /// Fails if a namespace has a large change.
    pub fn require_none(&self, id: NamespaceId) -> Result<(), EngineError> {
        let large = self.0.iter().find(|large| large.id == id);
        large.map_or(Ok(()), |large| Err(large.locked()))
    }

    /// Makes reads of locked entries fail in a batch.
    pub fn enforce(&self, batch: &mut Batch<'_>) {
        batch.set_locks(self.0.iter().map(LargeChange::lock).collect());
    }

    /// Stores a new large change, or the progress of a running one.
    pub fn put(&mut self, batch: &mut Batch<'_>, large: LargeChange) {
        let mut running = self.0.iter_mut();
        match running.find(|known| known.revision == large.revision) {
            Some(known) => *known = large,
            None => self.0.push(large),
        }
        record::put(batch, Key::LargeChanges, &self.0);
    }

    /// Removes a large change that is complete.
    pub fn release(&mut self, batch: &mut Batch<'_>, revision: u64) {
        self.0.retain(|large| large.revision != revision);
        if self.0.is_empty() {
            batch.delete(Key::LargeChanges.encode());
        } else {
            record::put(batch, Key::LargeChanges, &self.0);
        }
    }
}
