//! Writes a snapshot stream.
//!
//! The caller asks for one chunk at a time: the header, each block of records, and the trailer. Between two calls, the
//! writer keeps its view and the last key, but no open scan. The view never changes, so the stream shows one moment,
//! however long the receiver takes.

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
        // Each step names its successor. So the stream ends after a step that names none, or that fails.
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

    /// Encodes the records after a key until a block is full. Returns that block, or the trailer if no record is left.
    fn block(
        &mut self,
        mut encoder: SnapshotEncoder,
        after: Option<RawKey>,
    ) -> Result<Vec<u8>, SnapshotError> {
        let view = &*self.view;
        let revision = self.header.applied.map_or(0, |position| position.index);

        let rest = keys::resume(keys::data(), after);
        let mut records = scan(view, rest, false);
        while let Some((key, mut value)) = records.next().transpose()? {
            if let Some(filter) = &mut self.filter {
                // A backup has no changes of histories. They may be many, so start a new scan behind them.
                if let Some(behind_chunks) = keys::after_chunks(&key) {
                    let rest = (Bound::Included(behind_chunks), Bound::Unbounded);
                    records = scan(view, rest, false);
                    continue;
                }

                // The filter omits or blanks the other records that may have deleted values.
                let Some(kept) = filter.pass(view, &key, value)? else {
                    continue;
                };
                value = history::for_backup(&key, kept, revision)?;
            }

            if let Some(block) = encoder.push(&key, &value)? {
                self.next = Next::Block(encoder, Some(key));
                return Ok(block);
            }
        }

        // All records are encoded. If some wait in a last, partial block, the trailer needs another call.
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
