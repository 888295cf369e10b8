use common::types::NamespaceInfo;

use crate::engine::{EngineError, Reader};
use crate::state_machine::derived::quota::{self, Hidden};
use crate::state_machine::layout::globals::clock;
use crate::state_machine::layout::keys::{self, Key};
use crate::state_machine::layout::large_change::{Job, jobs};
use crate::state_machine::layout::namespace;
use crate::state_machine::layout::record::{self, NamespaceRecord, scan};
use crate::state_machine::refusal::StoreError;

/// Describes a namespace. A job counts only when it is complete.
pub(crate) fn info(
    name: &str,
    record: &NamespaceRecord,
    hidden: Hidden,
    jobs: &[Job],
) -> NamespaceInfo {
    let job = jobs.iter().find(|job| job.id == record.id);
    let (keys, bytes) = job.map_or((0, 0), |job| job.growth);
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
/// [`Rejection::NamespaceNotFound`]
pub fn describe(reader: &dyn Reader, name: &str) -> Result<NamespaceInfo, StoreError> {
    let record = namespace::require(reader, name)?;
    let hidden = quota::hidden(reader, record.id, clock(reader)?, usize::MAX)?;
    Ok(info(name, &record, hidden, &jobs(reader)?))
}

/// Returns all namespaces, ordered by name.
pub fn namespaces(reader: &dyn Reader) -> Result<Vec<NamespaceInfo>, EngineError> {
    let hidden = quota::all_hidden(reader, clock(reader)?)?;
    let (mut all, jobs) = (Vec::new(), jobs(reader)?);
    for found in scan(reader, keys::namespaces(), false) {
        let (key, value) = found?;
        let key = Key::decode(&key)?;
        let Key::Namespace(name) = key else {
            return Err(record::corrupt(key, "it is among the namespaces"));
        };
        let record: NamespaceRecord = record::decode(key, &value)?;
        let hidden = hidden.get(&record.id).copied().unwrap_or_default();
        all.push(info(name, &record, hidden, &jobs));
    }
    Ok(all)
}
