//! Writes a snapshot stream.

use std::ops::Bound;

use common::snapshot::{Header, SnapshotEncoder};
use raftnoded_base::engine::{RawKey, View};

use super::{SnapshotError, backup::Filter, header_of};
use crate::state_machine::derived::history;
use crate::state_machine::layout::{keys, record::scan};

/// Encodes a view as a snapshot stream. It works only as fast as the receiver reads, and needs the
/// memory of one block.
pub struct SnapshotWriter {
    view: View,
    header: Header,
    next: Next,
    /// Only a backup has one.
    filter: Option<Filter>,
}

/// The next chunk.
enum Next {
    Header,
    /// The block after this key.
    Block(SnapshotEncoder, Option<RawKey>),
    Trailer(Vec<u8>),
    Nothing,
}

impl SnapshotWriter {
    /// Creates a stream of the state in `view`.
    ///
    /// # Errors
    /// [`SnapshotError::Engine`] if the view cannot be read.
    pub fn new(view: View, cluster_id: u128) -> Result<Self, SnapshotError> {
        let header = header_of(&*view, cluster_id)?;
        Ok(Self {
            view,
            header,
            next: Next::Header,
            filter: None,
        })
    }

    /// Omits the changes in histories, dropped records and the values in kept replies. So a backup has no value
    /// that was deleted before it.
    pub fn for_backup(self) -> Self {
        Self {
            filter: Some(Filter::default()),
            ..self
        }
    }

    /// Returns the next chunk, or `None` at the end.
    ///
    /// # Errors
    /// [`SnapshotError`]. The stream is then useless.
    pub fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, SnapshotError> {
        match std::mem::replace(&mut self.next, Next::Nothing) {
            Next::Header => {
                let (encoder, chunk) = SnapshotEncoder::new(&self.header)?;
                self.next = Next::Block(encoder, None);
                Ok(Some(chunk))
            }
            Next::Block(encoder, after) => self.block(encoder, after).map(Some),
            Next::Trailer(chunk) => Ok(Some(chunk)),
            Next::Nothing => Ok(None),
        }
    }

    fn block(
        &mut self,
        mut encoder: SnapshotEncoder,
        after: Option<RawKey>,
    ) -> Result<Vec<u8>, SnapshotError> {
        let rest = keys::resume(keys::data(), after);
        let revision = self.header.applied.map_or(0, |position| position.index);
        let mut records = scan(&*self.view, rest, false);
        while let Some((key, mut value)) = records.next().transpose()? {
            if let Some(filter) = &mut self.filter {
                if let Some(after) = keys::after_chunks(&key) {
                    records = scan(
                        &*self.view,
                        (Bound::Included(after), Bound::Unbounded),
                        false,
                    );
                    continue;
                }
                let Some(kept) = filter.pass(&*self.view, &key, value)? else {
                    continue;
                };
                value = history::for_backup(&key, kept, revision)?;
            }
            if let Some(block) = encoder.push(&key, &value)? {
                self.next = Next::Block(encoder, Some(key));
                return Ok(block);
            }
        }
        let ending = encoder.finish()?;
        match ending.block {
            Some(block) => {
                self.next = Next::Trailer(ending.trailer);
                Ok(block)
            }
            None => Ok(ending.trailer),
        }
    }
}
