//! Folds keys into folders. No folder is stored: a scan finds its first key, and seeks past the others.

use std::ops::Bound::{Excluded, Included, Unbounded};

use bytes::Bytes;
use common::protocol::{Browse, BrowseItem, BrowsePage, Window};
use raftnoded_base::engine::Reader;

use super::kv::live;
use crate::state_machine::context::bits;
use crate::state_machine::layout::{entry::Found, globals::revision, keys::NamespaceId, namespace};
use crate::state_machine::range::KeyRange;
use crate::state_machine::refusal::StoreError;

/// A folder with up to this many keys is counted, which costs about as much as a seek.
const COUNTED: u64 = 8;

/// A folder that starts with a larger value is not counted, because a scan reads the values, too.
const SMALL_BYTES: u64 = 4096;

/// Returns a page of keys and folders. The TTLs are from `now` on.
///
/// # Errors
/// The namespace does not exist.
pub fn browse(reader: &dyn Reader, browse: &Browse, now: u64) -> Result<BrowsePage, StoreError> {
    let mut tree = Tree {
        reader,
        id: namespace::require(reader, &browse.namespace)?.id,
        range: KeyRange::with_prefix(&browse.prefix),
        shared: None,
        now,
    };
    if browse.folds {
        tree.shared = tree.shared_length()?;
    }
    let (before, after) = match &browse.window {
        Window::First => (Side::default(), tree.side(None, false)?),
        Window::Last => (tree.side(None, true)?, Side::default()),
        Window::Around(key) => {
            // A folder must not appear on both sides.
            let from = tree.folder_of(key).unwrap_or_else(|| key.clone());
            (
                tree.side(Some(&from), true)?,
                tree.side(Some(&from), false)?,
            )
        }
        Window::Keys(keys) => (Side::default(), tree.look_up(keys)?),
    };
    Ok(BrowsePage {
        items: before.items.into_iter().rev().chain(after.items).collect(),
        more: (before.has_more, after.has_more),
        revision: revision(reader)?,
    })
}

/// The items in one direction.
#[derive(Default)]
struct Side {
    items: Vec<BrowseItem>,
    has_more: bool,
}

/// The keys with a prefix.
struct Tree<'a> {
    reader: &'a dyn Reader,
    id: NamespaceId,
    range: KeyRange<'a>,
    /// The length of the part that all keys share, if they fold. A folder in that part would be the only row.
    shared: Option<usize>,
    now: u64,
}

impl Tree<'_> {
    fn shared_length(&self) -> Result<Option<usize>, StoreError> {
        let end = |reverse| {
            live(self.reader, self.id, self.range, reverse)?
                .next()
                .transpose()
        };
        Ok(end(false)?.zip(end(true)?).map(|((first, _), (last, _))| {
            first.iter().zip(&last).take_while(|(a, b)| a == b).count()
        }))
    }

    fn item(&self, key: Bytes, found: &Found) -> Result<BrowseItem, StoreError> {
        let Some(head) = bits::start_of(self.reader, found, Browse::HEAD_BYTES as u64)? else {
            let entry = found.entry(key, false, self.now);
            return Ok(BrowseItem::key(entry, found.head.value_type));
        };
        Ok(BrowseItem::Key {
            entry: found.listed(key, self.now),
            head: head.into(),
            value_type: bits::value_type(self.reader, found)?,
        })
    }

    fn folder_of(&self, key: &Bytes) -> Option<Bytes> {
        let end = (self.shared?..key.len()).find(|at| Browse::SEPARATORS.contains(&key[*at]))?;
        Some(key.slice(..=end))
    }

    /// Returns the items from a key on, or with `reverse` those before it.
    fn side(&self, from: Option<&[u8]>, reverse: bool) -> Result<Side, StoreError> {
        let seek = |from: Option<&[u8]>| {
            let range = match from {
                Some(key) if reverse => self.range.within(Unbounded, Excluded(key)),
                Some(key) => self.range.within(Included(key), Unbounded),
                None => self.range,
            };
            live(self.reader, self.id, range, reverse).map(Iterator::peekable)
        };

        let (mut rest, mut items) = (seek(from)?, Vec::new());
        while items.len() < Browse::ITEMS
            && let Some((key, found)) = rest.next().transpose()?
        {
            // Count the keys in the folder of this key, until there are more than `most`.
            let (folder, mut keys) = (self.folder_of(&key), 1);
            let most = if found.size() > SMALL_BYTES {
                1
            } else {
                COUNTED
            };
            while let Some(folder) = folder.as_ref().filter(|_| keys <= most)
                && rest
                    .next_if(|it| matches!(it, Ok((key, _)) if key.starts_with(folder)))
                    .is_some()
            {
                keys += 1;
            }

            // A key that is in no folder, or alone in it, is shown as a key.
            let Some(prefix) = folder.filter(|_| keys > 1) else {
                items.push(self.item(key, &found)?);
                continue;
            };

            // The folder has too many keys to count, so seek past it: forwards to the successor of its prefix, or
            // backwards to the prefix itself.
            if keys > most {
                let mut edge = prefix.to_vec();
                // The last byte is a separator, so adding 1 cannot overflow.
                edge[prefix.len() - 1] += u8::from(!reverse);
                rest = seek(Some(&edge))?;
            }

            let keys = (keys <= most).then_some(keys);
            items.push(BrowseItem::Folder { prefix, keys });
        }

        let has_more = rest.peek().is_some();
        Ok(Side { items, has_more })
    }

    fn look_up(&self, keys: &[Bytes]) -> Result<Side, StoreError> {
        let mut side = Side::default();
        // The rights were checked for the prefix.
        for key in keys.iter().filter(|key| self.range.contains(key)) {
            for found in live(self.reader, self.id, key.into(), false)? {
                let (key, found) = found?;
                side.items.push(self.item(key, &found)?);
            }
        }
        Ok(side)
    }
}
