//! Describes namespaces, with the counts that users see.

use common::types::NamespaceInfo;
use raftnoded_base::engine::{EngineError, Reader};

use crate::state_machine::derived::quota::{self, Hidden};
use crate::state_machine::layout::globals::clock;
use crate::state_machine::layout::keys::{self, Key};
use crate::state_machine::layout::large_change::{LargeChange, large_changes};
use crate::state_machine::layout::namespace;
use crate::state_machine::layout::record::{self, NamespaceRecord};
use crate::state_machine::refusal::StoreError;

/// Describes a namespace. A large change counts only when it is complete.
pub(crate) fn info(
    name: &str,
    record: &NamespaceRecord,
    hidden: Hidden,
    running: &[LargeChange],
) -> NamespaceInfo {
    let large = running.iter().find(|large| large.id == record.id);
    let (keys, bytes) = large.map_or((0, 0), |large| large.growth);
    let before = |count: u64, growth: i64| count.saturating_add_signed(growth.saturating_neg());
    NamespaceInfo {
        name: name.to_owned(),
        id: record.id,
        create_revision: record.create_revision,
        keys: before(record.keys, keys).saturating_sub(hidden.keys),
        bytes: before(record.bytes, bytes).saturating_sub(hidden.bytes),
        settings: record.settings,
    }
}

/// Returns a namespace.
///
/// # Errors
/// [`Rejection::NamespaceNotFound`](common::types::Rejection::NamespaceNotFound)
pub fn describe(reader: &dyn Reader, name: &str) -> Result<NamespaceInfo, StoreError> {
    let record = namespace::require(reader, name)?;
    let hidden = quota::hidden(reader, record.id, clock(reader)?, usize::MAX)?;
    Ok(info(name, &record, hidden, &large_changes(reader)?))
}

/// Returns all namespaces, ordered by name.
pub fn namespaces(reader: &dyn Reader) -> Result<Vec<NamespaceInfo>, EngineError> {
    let hidden = quota::all_hidden(reader, clock(reader)?)?;
    let running = large_changes(reader)?;
    let all = record::read_all(reader, keys::namespaces(), |key, stored| {
        let Key::Namespace(name) = key else {
            return Err(record::corrupt(key, "it is among the namespaces"));
        };
        let record: NamespaceRecord = record::decode(key, stored)?;
        let hidden = hidden.get(&record.id).copied().unwrap_or_default();
        Ok(info(name, &record, hidden, &running))
    });
    all.collect()
}
