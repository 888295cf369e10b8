//! Verifies and stores the data of a snapshot while it arrives.
//!
//! RocksDB builds its tables straight from the connection, as a [`Draft`] that does not replace the state yet. A file in
//! between would have the values uncompressed, and could take many times the space of the store. The memory store needs
//! that file anyway, for its next start.

use std::{
    io::{self, Read, Write},
    time::Duration,
};

use bytes::Bytes;
use common::transport::Connection;
use futures::StreamExt;
use raftnoded_base::engine::{Draft, EngineError};
use raftnoded_state::state_machine::{self, FormatError, Header, SnapshotError, Summary};
use tokio::{sync::mpsc, time::timeout};

use crate::{
    peer::protocol::{SnapshotFrame, SnapshotReply},
    storage::machine::{SnapshotData, files::SnapshotFiles},
    types::blocking::run_blocking,
};

/// The disk space is checked after this many bytes.
const CHECK_SPACE_EVERY: usize = 1 << 20;

/// The number of chunks that wait for the disk.
const QUEUED_CHUNKS: usize = 2;

/// A verified snapshot on disk.
pub(crate) struct Received {
    pub data: SnapshotData,
    pub header: Header,
    pub size: Summary,
}

/// Why a snapshot has not arrived.
pub(crate) enum Broken {
    Connection(io::Error),
    File(io::Error),
}

/// Stores a snapshot in the `draft` if there is one, and otherwise in one of the `files`.
///
/// Each chunk must arrive within `patience`, and `count` gets its size. `has_room` may block.
pub(crate) async fn receive(
    connection: &mut Connection<SnapshotFrame, SnapshotReply>,
    draft: Option<Box<dyn Draft>>,
    files: SnapshotFiles,
    patience: Duration,
    has_room: impl Fn() -> bool + Send + 'static,
    mut count: impl FnMut(usize),
) -> Result<Received, Broken> {
    let (sender, chunks) = mpsc::channel(QUEUED_CHUNKS);

    // This task passes the chunks on to a thread that stores them. It stops early if that thread has ended.
    let forwarding = async move {
        loop {
            let next = tokio::select! {
                biased;
                () = sender.closed() => None,
                next = next_chunk(connection, patience) => next?,
            };
            let Some(chunk) = next else { return Ok(()) };
            count(chunk.len());

            // Ignore an error. It means that the thread has ended, and the thread returns the reason.
            let _ = sender.send(chunk).await;
        }
    };
    let storing = run_blocking(move || store(chunks, draft, &files, has_room));

    // Wait for the thread even if the connection breaks, so that its space is free before the next transfer begins.
    let (forwarded, stored) = tokio::join!(forwarding, storing);
    forwarded?;

    // The outer error is that of the thread, and the inner one that of `store`.
    stored.map_err(Broken::File)?.map_err(Broken::File)
}

/// Returns the next chunk, or `None` at the end.
async fn next_chunk(
    connection: &mut Connection<SnapshotFrame, SnapshotReply>,
    patience: Duration,
) -> Result<Option<Bytes>, Broken> {
    let error = match timeout(patience, connection.next()).await {
        Ok(Some(Ok(SnapshotFrame::Chunk(chunk)))) => return Ok(Some(chunk)),
        Ok(Some(Ok(SnapshotFrame::End))) => return Ok(None),
        Ok(Some(Err(error))) => error,
        Ok(_) => io::ErrorKind::UnexpectedEof.into(),
        Err(elapsed) => elapsed.into(),
    };
    Err(Broken::Connection(error))
}

/// Verifies the chunks, and writes them to the `draft` or to a new file. Blocks.
fn store(
    mut chunks: mpsc::Receiver<Bytes>,
    draft: Option<Box<dyn Draft>>,
    files: &SnapshotFiles,
    has_room: impl Fn() -> bool,
) -> io::Result<Received> {
    // The offered size is only an estimate, so check the free space now and then. The closed channel gives an empty
    // chunk, which ends the stream.
    let mut unchecked_bytes = 0;
    let mut next = || {
        let chunk = chunks.blocking_recv().unwrap_or_default();
        unchecked_bytes += chunk.len();
        if unchecked_bytes >= CHECK_SPACE_EVERY {
            unchecked_bytes = 0;
            if !has_room() {
                return Err(io::ErrorKind::StorageFull.into());
            }
        }
        Ok(chunk)
    };

    let ((header, size), data) = if let Some(mut draft) = draft {
        let loaded = state_machine::load_draft(Chunks::new(next), &mut *draft);
        (loaded.map_err(to_io)?, SnapshotData::Draft(draft))
    } else {
        // Copy each chunk to the file on its way to the verifier.
        let mut file = files.incoming()?;
        let copied = || next().and_then(|chunk| file.write_all(&chunk).map(|()| chunk));
        let verified = state_machine::verify(Chunks::new(copied));
        (verified.map_err(to_io)?, SnapshotData::File(file.finish()?))
    };
    Ok(Received { data, header, size })
}

/// Converts an error so that its kind tells a full disk.
fn to_io(error: SnapshotError) -> io::Error {
    match error {
        SnapshotError::Format(FormatError::Io { source, .. }) => source,
        SnapshotError::Engine(EngineError::Full { reason }) => {
            io::Error::new(io::ErrorKind::StorageFull, reason)
        }
        error => io::Error::other(error),
    }
}

/// Reads the chunks that a function returns, up to an empty one.
struct Chunks<F> {
    next: F,
    rest: Bytes,
}

impl<F: FnMut() -> io::Result<Bytes>> Chunks<F> {
    fn new(next: F) -> Self {
        Self {
            next,
            rest: Bytes::new(),
        }
    }
}

impl<F: FnMut() -> io::Result<Bytes>> Read for Chunks<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.rest.is_empty() {
            self.rest = (self.next)()?;
        }

        let length = buffer.len().min(self.rest.len());
        buffer[..length].copy_from_slice(&self.rest.split_to(length));
        Ok(length)
    }
}
