//! Tells what a delete would remove, and whether the history would keep it.

use std::collections::BTreeSet;

use bytes::Bytes;
use common::{
    protocol::PreviewDelete,
    types::{DeletePreview, Irreversible, MAX_UNDO_KEYS},
};
use raftnoded_base::engine::{Reader, Scan};
use raftnoded_base::limits::PIECE_KEYS;

use crate::state_machine::derived::history::{
    self,
    kept::Kept,
    recorder,
    retention::{self, Item, Shortage, Space, Verdict},
};
use crate::state_machine::layout::entry::Found;
use crate::state_machine::layout::feature::Feature;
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
    preview.revision = revision(view)?;

    let Some(history) = history::find(view, id)? else {
        preview.irreversible = Some(Irreversible::NoHistory);
        return Ok(preview);
    };
    let keeps =
        |item| retention::decide(&history, item, Space { room, shortage }) != Verdict::Dropped;

    // Ask what the recorder will ask. The leader also stops recording a large delete that would make the disk low.
    let is_piece = matches!(request, PreviewDelete::Prefix(_))
        && !retention::is_small(stored_keys, bytes, PIECE_KEYS);
    let keeps_values = match is_piece {
        true => keeps(Item::LargeDelete) && disk_has(bytes),
        false => keeps(Item::NewChanges { bytes }),
    };
    let collections = Item::NewCollections {
        bytes: parts_bytes,
        is_piece,
    };

    if !keeps_values {
        preview.irreversible = Some(Irreversible::NoRoom);
    } else if Feature::KeptParts.at_level(level(view)?) && keeps(collections) {
        (preview.not_kept, preview.not_kept_keys) = (0, Vec::new());
    }
    Ok(preview)
}
