//! Sends the data of a snapshot. A [repair](crate::integrity::repair) uses it, too.

use std::{io, time::Duration};

use bytes::Bytes;
use futures::{Sink, SinkExt};
use raftnoded_base::engine::View;
use raftnoded_state::state_machine::SnapshotWriter;
use tokio::time::timeout;

use crate::{
    peer::{patience::on_slow_link, protocol::SnapshotFrame},
    types::blocking::run_blocking,
};

/// How long the receiver may accept no data, beyond the time of a chunk on a slow link. There must be a limit,
/// because other members wait for their snapshots.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);

/// Sends a view and the last frame. `admit` gets the size of each chunk before it is sent, and its error ends the
/// transfer.
pub(crate) async fn send(
    frames: &mut (impl Sink<SnapshotFrame, Error = io::Error> + Unpin),
    view: View,
    cluster_id: u128,
    mut admit: impl FnMut(usize) -> io::Result<()>,
) -> io::Result<()> {
    let writer = run_blocking(move || SnapshotWriter::new(view, cluster_id)).await?;
    let writer = writer.map_err(io::Error::other)?;

    // Encode the next chunk while the current one is sent.
    let mut next = encode(writer).await?;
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

/// Sends a frame, and fails if the receiver does not take it in time.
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
