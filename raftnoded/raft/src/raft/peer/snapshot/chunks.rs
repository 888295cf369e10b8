//! The data of a snapshot, from a view to a verified file. A [repair](crate::raft::integrity::repair) uses it, too.

use std::{
    fs::File,
    io::{self, BufReader, Write},
    time::Duration,
};

use bytes::Bytes;
use common::transport::Connection;
use futures::{Sink, SinkExt, StreamExt};
use tempfile::TempPath;
use tokio::time::timeout;

use crate::{
    engine::View,
    raft::{
        peer::{
            patience::on_slow_link,
            protocol::{SnapshotFrame, SnapshotReply},
        },
        storage::machine::files::Incoming,
        types::blocking::run_blocking,
    },
    state_machine::{self, Header, SnapshotWriter, Summary},
};

/// How long the receiver may accept no data, beyond the time of a chunk on a slow link. Other members wait for their
/// turn.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);

/// The disk space is checked after this many bytes.
const CHECK_SPACE_EVERY: u64 = 8 << 20;

/// Sends a view and the last frame. `admit` gets the size of each chunk before it is sent.
pub(crate) async fn send(
    frames: &mut (impl Sink<SnapshotFrame, Error = io::Error> + Unpin),
    view: View,
    cluster_id: u128,
    mut admit: impl FnMut(usize) -> io::Result<()>,
) -> io::Result<()> {
    let writer = run_blocking(move || SnapshotWriter::new(view, cluster_id)).await?;
    let mut next = encode(writer.map_err(io::Error::other)?).await?;
    while let (writer, Some(chunk)) = next {
        admit(chunk.len())?;
        let sending = send_in_time(frames, SnapshotFrame::Chunk(chunk));
        ((), next) = tokio::try_join!(sending, encode(writer))?;
    }
    send_in_time(frames, SnapshotFrame::End).await
}

/// Encodes the next chunk on another thread: reading may block, and encoding keeps a core busy.
async fn encode(mut writer: SnapshotWriter) -> io::Result<(SnapshotWriter, Option<Bytes>)> {
    let encode = move || {
        let chunk = writer.next_chunk().map_err(io::Error::other)?;
        Ok((writer, chunk.map(Bytes::from)))
    };
    run_blocking(encode).await?
}

pub(crate) async fn send_in_time(
    frames: &mut (impl Sink<SnapshotFrame, Error = io::Error> + Unpin),
    frame: SnapshotFrame,
) -> io::Result<()> {
    let bytes = match &frame {
        SnapshotFrame::Chunk(chunk) => chunk.len(),
        _ => 0,
    };
    timeout(SEND_TIMEOUT + on_slow_link(bytes), frames.send(frame)).await?
}

/// Why a snapshot has not arrived.
pub(crate) enum Broken {
    Connection(io::Error),
    File(io::Error),
}

/// Writes chunks to a synced file, each while the next one arrives. No thread waits for the network.
///
/// Each chunk must arrive within `patience`, and `count` gets its size. `has_room` gets the bytes so far. It blocks.
pub(crate) async fn receive(
    connection: &mut Connection<SnapshotFrame, SnapshotReply>,
    mut file: Incoming,
    patience: Duration,
    has_room: impl Fn(u64) -> bool + Clone + Send + 'static,
    mut count: impl FnMut(usize),
) -> Result<TempPath, Broken> {
    let mut next = next_chunk(connection, patience).await?;
    let (mut received, mut check_at) = (0, 0);
    while let Some(chunk) = next {
        let (has_room, is_due) = (has_room.clone(), received >= check_at);
        if is_due {
            check_at = received + CHECK_SPACE_EVERY;
        }
        let bytes = chunk.len();
        count(bytes);
        let writing = on_disk(move || match is_due && !has_room(received) {
            true => Err(io::ErrorKind::StorageFull.into()),
            false => file.write_all(&chunk).map(|()| file),
        });
        (file, next) = tokio::try_join!(writing, next_chunk(connection, patience))?;
        received += bytes as u64;
    }
    on_disk(move || file.finish()).await
}

async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Broken> {
    let done = run_blocking(work).await;
    done.and_then(|it| it).map_err(Broken::File)
}

/// Returns the next chunk, or `None` at the end.
async fn next_chunk(
    connection: &mut Connection<SnapshotFrame, SnapshotReply>,
    patience: Duration,
) -> Result<Option<Bytes>, Broken> {
    Err(Broken::Connection(
        match timeout(patience, connection.next()).await {
            Ok(Some(Ok(SnapshotFrame::Chunk(chunk)))) => return Ok(Some(chunk)),
            Ok(Some(Ok(SnapshotFrame::End))) => return Ok(None),
            Ok(Some(Err(error))) => error,
            Ok(_) => io::ErrorKind::UnexpectedEof.into(),
            Err(elapsed) => elapsed.into(),
        },
    ))
}

/// Checks a file that has arrived. Blocks.
pub(crate) fn verify(file: &TempPath) -> io::Result<(Header, Summary)> {
    state_machine::verify(BufReader::new(File::open(file)?)).map_err(io::Error::other)
}
