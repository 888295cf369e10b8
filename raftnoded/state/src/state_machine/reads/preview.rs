//! Tells what a delete would remove, and whether the history would keep it.

use std::collections::BTreeSet;

use bytes::Bytes;
use common::{
    protocol::{Feature, PreviewDelete},
    types::{DeletePreview, Irreversible, MAX_UNDO_KEYS},
};

use crate::engine::{Reader, Scan};
use crate::limits::{PIECE_KEYS, RESERVED_HISTORY_BYTES};
use crate::state_machine::derived::history::{self, kept::Kept, limits::Shortage, recorder};
use crate::state_machine::layout::entry::Found;
use crate::state_machine::layout::globals::{clock, level, revision};
use crate::state_machine::layout::keys::{self, Key};
use crate::state_machine::layout::namespace;
use crate::state_machine::layout::record::scan;
use crate::state_machine::refusal::StoreError;

/// Returns what a delete would do, if the leader has this much `room` for histories. `disk_has` tells whether a number of
/// bytes is free.
///
/// # Errors
/// If the namespace does not exist.
pub fn preview_delete(
    view: &dyn Reader,
    request: &PreviewDelete,
    room: u64,
    shortage: Shortage,
    disk_has: impl FnOnce(u64) -> bool,
) -> Result<DeletePreview, StoreError> {
    let (id, records): (_, Scan<'_>) = match request {
        PreviewDelete::Prefix(delete) => {
            let id = namespace::require(view, &delete.namespace)?.id;
            (id, scan(view, keys::entries(id, delete.into()), false))
        }
        PreviewDelete::Keys(delete) => {
            let id = namespace::require(view, &delete.namespace)?.id;
            let records = BTreeSet::from_iter(&delete.keys)
                .into_iter()
                .filter_map(move |key| {
                    let place = Key::Entry(id, key).encode();
                    Some(view.get(&place).transpose()?.map(|stored| (place, stored)))
                });
            (id, Box::new(records))
        }
    };
    let (mut preview, clock) = (DeletePreview::default(), clock(view)?);
    let (mut stored_keys, mut bytes, mut parts_bytes) = (0, 0, 0);
    for record in records {
        let (place, stored) = record?;
        (stored_keys, bytes) = (
            stored_keys + 1,
            bytes + recorder::memory_of(&place, Some(&stored)),
        );
        let (_, key) = namespace::entry_key(&place)?;
        let found = Found::read(view, Key::Entry(id, key), stored)?;
        preview.keys += u64::from(found.is_live(clock));
        if found.is_live(clock) && !found.is_restorable() {
            parts_bytes += Kept::of(&found, 0, false).map_or(0, |it| it.bytes);
            preview.not_kept += 1;
            if preview.not_kept_keys.len() < MAX_UNDO_KEYS {
                preview.not_kept_keys.push(Bytes::copy_from_slice(key));
            }
        }
    }
    let is_kept = match request {
        PreviewDelete::Prefix(_) => {
            recorder::is_small(stored_keys, bytes, PIECE_KEYS)
                || (!recorder::is_short(room) && disk_has(bytes))
        }
        // Only a large change is spared in a shortage.
        PreviewDelete::Keys(_) => recorder::fits(bytes, if shortage.bytes > 0 { 0 } else { room }),
    };
    preview.irreversible = match history::find(view, id)? {
        None => Some(Irreversible::NoHistory),
        Some(_) => (!is_kept).then_some(Irreversible::NoRoom),
    };
    let is_short = shortage.bytes > 0 || recorder::is_short(room);
    if Feature::KeptParts.at_level(level(view)?)
        && preview.irreversible.is_none()
        && (!is_short || parts_bytes <= RESERVED_HISTORY_BYTES)
    {
        (preview.not_kept, preview.not_kept_keys) = (0, Vec::new());
    }
    preview.revision = revision(view)?;
    Ok(preview)
}
