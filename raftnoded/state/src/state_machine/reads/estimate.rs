//! Estimates of what a command will need, before it enters the log. They follow from its [`DataUse`]s of stored data.
//!
//! They are not part of `apply`, so they may change. They miss the effect of writes that are not applied yet.

use bytes::Bytes;
use common::{
    Error,
    types::{DeletePrefix, FeatureLevel},
};
use raftnoded_base::engine::{EngineError, Reader, Slice};
use raftnoded_base::limits::{MAX_DELETION_BYTES, MAX_REPLY, ScriptLimits};

use crate::state_machine::layout::globals::level;
use crate::state_machine::layout::keys::{self, Key};
use crate::state_machine::layout::namespace;
use crate::state_machine::layout::record::{self, scan};

/// The memory that deleting a key takes until the batch is written, without the key itself.
const DELETION_BYTES: u64 = 100;

/// The default maximum size of a value.
const VALUE_BYTES: usize = 1 << 20;

/// The size that the reply of a script reserves. It may be larger only on a member whose pools are larger, too.
const SCRIPT_REPLY: usize = ScriptLimits::SMALL.reply;

/// A use of stored data, whose size a command does not show. Keys come with their namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataUse<'a> {
    /// The reply may have the value of a key.
    Returns(&'a str, &'a Bytes),
    /// The reply may have one value, whose key or revision is not known.
    ReturnsAny,
    /// The reply may have the values of a range of keys.
    ReturnsRange,
    /// The reply includes the result of a script.
    RunsScript,
    /// All keys with a prefix are deleted.
    DeletesPrefix(&'a DeletePrefix),
}

/// The number of each kind of [`DataUse`] in a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UseCounts {
    /// How many values the reply may have.
    pub returned: usize,
    /// Whether [`check_memory`] can reject the command.
    pub deletes_prefix: bool,
}

impl UseCounts {
    pub fn add(&mut self, used: DataUse<'_>) {
        match used {
            DataUse::Returns(..) | DataUse::ReturnsAny => self.returned += 1,
            DataUse::ReturnsRange => self.returned += MAX_REPLY as usize / VALUE_BYTES,
            DataUse::RunsScript => self.returned += SCRIPT_REPLY / VALUE_BYTES,
            DataUse::DeletesPrefix(_) => self.deletes_prefix = true,
        }
    }
}

/// A key in a namespace.
type Name<'a> = (&'a str, &'a Bytes);

fn stored(reader: &dyn Reader, (namespace, key): Name<'_>) -> Result<Option<Slice>, EngineError> {
    match namespace::find(reader, namespace)? {
        Some(space) => reader.get(&Key::Entry(space.id, key).encode()),
        None => Ok(None),
    }
}

/// Returns the size of the value of a key. For a collection, it estimates the largest element.
fn returned_bytes(reader: &dyn Reader, name: Name<'_>) -> Result<u64, EngineError> {
    let Some(stored) = stored(reader, name)? else {
        return Ok(0);
    };
    let (head, value) = record::decode_entry(Key::Entry(0, name.1), &stored)?;
    let element = head.size(value).min(VALUE_BYTES as u64);
    Ok(element.max(stored.len() as u64))
}

/// Returns the maximum size of a number of values in a reply.
pub fn largest_reply(values: usize, max_value_bytes: usize) -> usize {
    // Scripts and collections count their replies in values of the default size.
    let value = max_value_bytes.max(VALUE_BYTES);
    values
        .saturating_mul(value)
        .min(value.max(MAX_REPLY as usize))
}

/// Returns the size of the values in the reply to a command.
pub fn reply_bytes(reader: &dyn Reader, uses: &[DataUse<'_>]) -> Result<usize, EngineError> {
    let mut bytes = 0;
    for used in uses {
        bytes += match *used {
            DataUse::Returns(namespace, key) => returned_bytes(reader, (namespace, key))?,
            DataUse::ReturnsAny => VALUE_BYTES as u64,
            DataUse::ReturnsRange => MAX_REPLY,
            DataUse::RunsScript => SCRIPT_REPLY as u64,
            DataUse::DeletesPrefix(_) => 0,
        };
        if bytes > MAX_REPLY {
            break;
        }
    }
    Ok(bytes as usize)
}

/// Returns the error for a command that would take too much memory on every member. It may read many
/// records.
pub fn check_memory(
    reader: &dyn Reader,
    uses: &[DataUse<'_>],
) -> Result<Option<Error>, EngineError> {
    let size = deletion_bytes(reader, uses, level(reader)?)?;
    Ok((size > MAX_DELETION_BYTES).then(|| Error::TooLarge {
        what: "deletion".to_owned(),
        size,
        limit: MAX_DELETION_BYTES,
        setting: "fixed; about a million keys: delete longer prefixes one by one".to_owned(),
    }))
}

/// Returns the memory of the deletes by prefix, as far as [`MAX_DELETION_BYTES`]. A key counts for each prefix
/// that it has, because each one visits it.
fn deletion_bytes(
    reader: &dyn Reader,
    uses: &[DataUse<'_>],
    level: FeatureLevel,
) -> Result<u64, EngineError> {
    let mut deletes = Vec::new();
    let mut most = 0u64;
    for used in uses {
        if let DataUse::DeletesPrefix(delete) = *used
            && let Some(space) = namespace::find(reader, &delete.namespace)?
            && !namespace::is_replaced_by(level, delete.into(), &space)
        {
            most = most.saturating_add(space.keys * DELETION_BYTES + space.bytes);
            deletes.push(keys::entries(space.id, delete.into()));
        }
    }
    if most <= MAX_DELETION_BYTES {
        return Ok(most);
    }
    let mut bytes = 0;
    for found in deletes.into_iter().flat_map(|it| scan(reader, it, false)) {
        bytes += (found?.0.len() - Key::ENTRY_PREFIX) as u64 + DELETION_BYTES;
        if bytes > MAX_DELETION_BYTES {
            break;
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_low_limit_of_values_leaves_room_for_the_reply_of_a_script() {
        let mut counts = UseCounts::default();
        counts.add(DataUse::RunsScript);
        assert!(largest_reply(counts.returned, 1024) >= SCRIPT_REPLY);
    }
}
