//! Splits a collection into parts while it is read, so an import never holds all of it.

use common::types::{Collection, CollectionKind, Element, StreamId};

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
    pub(crate) is_last: bool,
}

/// A collection that is being read.
pub(super) struct Parts {
    /// The key, with the line of the latest element.
    item: Item,
    so_far: Collection,
    last_id: Option<StreamId>,
    elements: Vec<Element>,
    bytes: u64,
}

impl Parts {
    pub(super) fn new(item: Item, kind: CollectionKind, last_id: Option<StreamId>) -> Self {
        Self {
            item,
            so_far: Collection::new(kind, 0),
            last_id,
            elements: Vec::new(),
            bytes: 0,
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
        let fits = self.elements.len() < MAX_ELEMENTS && self.bytes + element.size() <= MAX_BYTES;
        if !fits && !self.elements.is_empty() {
            sink.item(self.take(false))?;
        }
        self.item.line = line;
        self.so_far.length += u64::from(element.of_group().is_none());
        self.bytes += element.size();
        self.elements.push(element);
        Ok(())
    }

    /// Passes on the last part.
    pub(super) fn finish(mut self, sink: &mut Sink) -> Result<(), Failure> {
        // Only a stream exists without elements.
        if self.so_far.length == 0 && self.so_far.kind != CollectionKind::Stream {
            return Ok(());
        }
        sink.item(self.take(true))
    }

    fn take(&mut self, is_last: bool) -> Item {
        self.bytes = 0;
        Item {
            collection: Some(CollectionPart {
                so_far: self.so_far,
                last_id: self.last_id,
                elements: std::mem::take(&mut self.elements),
                is_last,
            }),
            ..self.item.clone()
        }
    }
}
