//! Splits a collection into parts while it is read, so an import never holds all of it.

use common::{
    protocol::BITMAP_BLOCK_BYTES,
    types::{Collection, CollectionKind, DEFAULT_MAX_VALUE_BYTES, Element, StreamId},
};

use super::{Item, read::Sink};
use crate::output::Failure;

/// The maximum number of elements in a part.
const MAX_ELEMENTS: usize = 1000;

/// The maximum size of a part with several elements.
const MAX_BYTES: u64 = 256 * 1024;

/// Consecutive elements of a collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CollectionPart {
    /// The type, and the number of elements up to the end of this part.
    pub(crate) so_far: Collection,
    pub(crate) last_id: Option<StreamId>,
    pub(crate) elements: Vec<Element>,
    pub(crate) is_first: bool,
    pub(crate) is_last: bool,
}

impl CollectionPart {
    /// Whether it has all elements of its collection.
    pub(crate) fn is_whole(&self) -> bool {
        self.is_first && self.is_last
    }

    /// Whether it is a whole collection that no error in its elements can refuse. So it can share a transaction.
    pub(super) fn can_join(&self) -> bool {
        use CollectionKind::{Hash, List, Set, SortedSet};
        self.is_whole() && matches!(self.so_far.kind, List | Set | SortedSet | Hash)
    }
}

/// A collection that is being read.
pub(crate) struct Parts {
    /// The key, with the line of the latest element.
    item: Item,
    so_far: Collection,
    last_id: Option<StreamId>,
    elements: Vec<Element>,
    bytes: u64,
    /// Whether no part was taken yet.
    is_first: bool,
}

impl Parts {
    pub(crate) fn new(item: Item, kind: CollectionKind, last_id: Option<StreamId>) -> Self {
        Self {
            item,
            so_far: Collection::new(kind, 0),
            last_id,
            elements: Vec::new(),
            bytes: 0,
            is_first: true,
        }
    }

    /// Returns the type, and the number of elements that were added.
    pub(super) fn so_far(&self) -> Collection {
        self.so_far
    }

    /// Adds an element. Passes on the part before it if it does not fit.
    pub(super) fn push(
        &mut self,
        line: u64,
        element: Element,
        sink: &mut Sink,
    ) -> Result<(), Failure> {
        self.add(line, element)
            .map_or(Ok(()), |full| sink.item(full))
    }

    /// Adds an element. Returns the part before it if it does not fit.
    pub(crate) fn add(&mut self, line: u64, element: Element) -> Option<Item> {
        let fits = self.elements.len() < MAX_ELEMENTS && self.bytes + element.size() <= MAX_BYTES;
        let full = (!fits && !self.elements.is_empty()).then(|| self.take(false));
        self.item.line = line;
        self.so_far.length += u64::from(element.of_group().is_none());
        self.bytes += element.size();
        self.elements.push(element);
        full
    }

    /// Passes on the last part.
    pub(super) fn finish(self, sink: &mut Sink) -> Result<(), Failure> {
        self.into_last().map_or(Ok(()), |last| sink.item(last))
    }

    /// Returns the last part. Only a stream exists without elements.
    pub(crate) fn into_last(mut self) -> Option<Item> {
        let exists = self.so_far.length > 0 || self.so_far.kind == CollectionKind::Stream;
        exists.then(|| self.take(true))
    }

    fn take(&mut self, is_last: bool) -> Item {
        self.bytes = 0;
        Item {
            collection: Some(CollectionPart {
                so_far: self.so_far,
                last_id: self.last_id,
                elements: std::mem::take(&mut self.elements),
                is_first: std::mem::take(&mut self.is_first),
                is_last,
            }),
            ..self.item.clone()
        }
    }
}

impl Item {
    /// Whether the value is no text, and exceeds the default limit.
    pub(crate) fn is_long_binary(&self) -> bool {
        let value = &self.value;
        value.len() > DEFAULT_MAX_VALUE_BYTES
            && (value.contains(&0) || str::from_utf8(value).is_err())
    }

    /// Splits the value into the parts of a bitmap.
    pub(crate) fn to_bitmap(&self) -> Vec<Self> {
        let (value, length) = (&self.value, self.value.len());
        let key = Self {
            lifetime: self.lifetime,
            read_at: self.read_at,
            ..Self::new(self.line, self.key.clone(), "")
        };
        let (mut parts, mut all) = (Parts::new(key, CollectionKind::Bitmap, None), Vec::new());
        for start in (0..length).step_by(BITMAP_BLOCK_BYTES as usize) {
            let end = length.min(start + BITMAP_BLOCK_BYTES as usize);
            // The last block gives the bitmap its length.
            if end == length || value[start..end].iter().any(|byte| *byte != 0) {
                all.extend(parts.add(
                    self.line,
                    Element::Field(start.to_string().into(), value.slice(start..end)),
                ));
            }
        }
        all.push(parts.take(true));
        all
    }
}
