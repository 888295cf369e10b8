//! The socket of a connection, with its buffers.
//!
//! Many clients send a whole pipeline before they read a reply. So a link keeps reading while its replies are
//! stuck, and keeps the commands in a backlog. They run when the client reads, or while the replies are smaller
//! than both the backlog and their own commands. So a link holds little more than the client has sent.
//!
//! `ulimit -d` also counts memory that the allocator keeps for reuse, so the pools alone do not protect a full
//! member. A large backlog therefore grows in blocks that go back to the kernel, and only while enough is left.

use std::{
    collections::VecDeque,
    future::poll_fn,
    io,
    mem::{self, MaybeUninit},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use common::transport::Socket;
use futures::future::poll_immediate;
use raftnoded_base::{
    limits::{MAX_BACKLOG, MAX_COMMAND_BYTES},
    process::memory::{self, OVERDRAFT},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt, Interest, ReadBuf},
    time::{Instant, sleep, timeout},
};
use tokio_util::io::poll_read_buf;

use crate::{
    redis::reply::{Reply, Version, head},
    service::budget::{ALLOWANCE, Usage, Use},
};

/// How long a client may pause within a command, and while it receives replies.
const PAUSE: Duration = Duration::from_secs(30);

/// Commands run until the unsent replies have this size.
const MIN_UNSENT: usize = 1 << 20;

/// The same for a large backlog, if the replies are no larger than their commands.
const MAX_UNSENT: usize = 16 << 20;

const _: () = assert!(MAX_BACKLOG + MIN_UNSENT < OVERDRAFT);
const _: () = assert!(MAX_COMMAND_BYTES + MIN_UNSENT < OVERDRAFT);

/// A backlog of this size grows by as much at a time. The allocator maps such a block on its own.
const BLOCK: usize = 8 << 20;

/// The [`memory::mappable`] that a backlog leaves to the other clients.
const LEFT_TO_OTHERS: u64 = 56 << 20;

/// The most bytes to read at once.
const CHUNK: usize = 64 * 1024;

/// The most bytes to read at once while little input is waiting.
const SMALL_READ: usize = CHUNK / 4;

/// The content of a message up to this size is copied to the output.
const SMALL_MESSAGE: usize = ALLOWANCE / 2;

/// A queue of bytes. It grows without copying, and frees what was taken.
#[derive(Default)]
struct Chunks {
    parts: VecDeque<BytesMut>,
    len: usize,
    /// The bytes that were taken from the first part. They stay allocated until that part is dropped.
    taken: usize,
    /// The capacity of the next new part.
    expected: usize,
}

impl Chunks {
    fn append<T>(&mut self, write: impl FnOnce(&mut BytesMut) -> T) -> T {
        let is_begun = self.taken > 0 && self.parts.len() == 1;
        if !is_begun
            && let Some(last) = self.parts.back_mut()
            && last.len() < CHUNK
        {
            let before = last.len();
            let result = write(last);
            self.len += last.len() - before;
            return result;
        }

        let mut part = BytesMut::with_capacity(mem::take(&mut self.expected));
        let result = write(&mut part);
        self.len += part.len();
        if !part.is_empty() {
            self.parts.push_back(part);
        }
        result
    }

    fn pop(&mut self) -> Option<BytesMut> {
        let first = self.parts.pop_front()?;
        (self.len, self.taken) = (self.len - first.len(), 0);
        Some(first)
    }

    /// Drops bytes of the first part.
    fn advance(&mut self, count: usize) {
        if let Some(first) = self.parts.front_mut() {
            first.advance(count);
            (self.len, self.taken) = (self.len - count, self.taken + count);
            if first.is_empty() {
                self.pop();
            }
        }
    }

    /// Moves the next bytes to `input`. Returns their number, or `None` if there is no part.
    fn move_to(&mut self, input: &mut BytesMut) -> Option<usize> {
        let first = self.parts.front()?;
        if self.taken == 0 && first.capacity() < BLOCK {
            let count = first.len();
            input.unsplit(self.pop()?);
            return Some(count);
        }
        // A copy, because a command would keep the whole block in memory.
        let count = first.len().min(CHUNK);
        input.extend_from_slice(&first[..count]);
        self.advance(count);
        Some(count)
    }

    /// Returns whether more bytes need a new block.
    fn needs_block(&self) -> bool {
        let is_full = |last: &BytesMut| last.len() == last.capacity();
        self.len >= BLOCK && self.parts.back().is_some_and(is_full)
    }

    fn may_grow(&self) -> bool {
        !self.needs_block() || memory::mappable() >= BLOCK as u64 + LEFT_TO_OTHERS
    }

    fn memory(&self) -> usize {
        self.len + self.taken
    }
}

/// The condition that a link waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Goal {
    /// More input, or its end.
    Input,
    /// Few enough unsent replies.
    Output,
    /// So few unsent replies that a small message fits in the allowance.
    Message,
    /// Room in the budget.
    Room,
    /// No unsent replies.
    Sent,
    /// The end of the input.
    Closed,
}

struct Stream {
    socket: Socket,
    backlog: Chunks,
    has_ended: bool,
    output: Chunks,
    /// The content of a message, which follows the output. Its memory counts in the inbox.
    shared: Bytes,
    /// TLS buffers the bytes that the socket did not accept.
    needs_flush: bool,
}

impl Stream {
    fn is_sending(&self) -> bool {
        self.output.len > 0 || !self.shared.is_empty() || self.needs_flush
    }

    /// Sends what the socket accepts. Returns the number of bytes, if there was any progress.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let mut progress = Poll::Pending;
        let mut sent = 0;
        while let first = self
            .output
            .parts
            .front()
            .map_or(&self.shared[..], |part| part)
            && !first.is_empty()
            && let Poll::Ready(length) = Pin::new(&mut self.socket).poll_write(cx, first)?
        {
            if length == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            match self.output.len {
                0 => self.shared.advance(length),
                _ => self.output.advance(length),
            }
            self.needs_flush = true;
            sent += length;
            progress = Poll::Ready(Ok(sent));
        }

        if self.needs_flush && Pin::new(&mut self.socket).poll_flush(cx)?.is_ready() {
            self.needs_flush = false;
            progress = Poll::Ready(Ok(sent));
        }
        progress
    }

    fn poll_receive(&mut self, cx: &mut Context<'_>, wanted: usize) -> Poll<io::Result<usize>> {
        let socket = Pin::new(&mut self.socket);
        if self.backlog.needs_block() {
            self.backlog.parts.push_back(BytesMut::with_capacity(BLOCK));
        }

        let read = if self.backlog.len >= BLOCK
            && let Some(last) = self.backlog.parts.back_mut()
        {
            // A large backlog grows in blocks, so read directly into the last one.
            let wanted = wanted.min(last.capacity() - last.len());
            debug_assert!(
                wanted > 0,
                "an empty read would look like the end of the input"
            );
            let count = ready!(poll_read_buf(socket, cx, &mut last.limit(wanted)))?;
            self.backlog.len += count;
            Poll::Ready(Ok(count))
        } else if wanted <= SMALL_READ {
            // Read a small amount through the stack. The stack is in the CPU's cache, and after the copy, a command
            // keeps only its own bytes in memory.
            let mut buffer = [MaybeUninit::uninit(); SMALL_READ];
            let mut buffer = ReadBuf::uninit(&mut buffer);
            ready!(socket.poll_read(cx, &mut buffer))?;
            let bytes = buffer.filled();
            self.backlog.append(|chunk| chunk.extend_from_slice(bytes));
            Poll::Ready(Ok(bytes.len()))
        } else {
            self.backlog.append(|chunk| {
                let wanted = wanted.min(CHUNK - chunk.len());
                chunk.reserve(wanted);
                poll_read_buf(socket, cx, &mut chunk.limit(wanted))
            })
        };

        self.has_ended = matches!(read, Poll::Ready(Ok(0)));
        read
    }

    /// Sends bytes, or else receives up to `wanted`.
    fn poll_transfer(&mut self, cx: &mut Context<'_>, wanted: usize) -> Poll<io::Result<usize>> {
        match self.poll_send(cx) {
            Poll::Pending if wanted > 0 => self.poll_receive(cx, wanted),
            sent => sent,
        }
    }
}

/// The socket of a connection, and the memory that it uses.
pub(super) struct Link {
    stream: Stream,
    pub(super) usage: Usage,
    /// The bytes for the parser.
    pub(super) input: BytesMut,
    /// The length of the input before the parser took commands from it.
    received: usize,
    /// The bytes that the parser got since the output was last empty.
    consumed: usize,
    /// Whether the client may send commands without reading the replies.
    pub(super) reads_ahead: bool,
}

impl Link {
    pub(super) fn new(socket: Socket, usage: Usage) -> Self {
        Self {
            stream: Stream {
                socket,
                backlog: Chunks::default(),
                has_ended: false,
                output: Chunks::default(),
                shared: Bytes::new(),
                needs_flush: false,
            },
            usage,
            input: BytesMut::new(),
            received: 0,
            consumed: 0,
            reads_ahead: false,
        }
    }

    /// Adds bytes to the input. Returns false at its end.
    pub(super) async fn receive(&mut self) -> io::Result<bool> {
        // Copy what the parser has left. Otherwise that rest would keep the whole buffer of a large command.
        if self.input.len() < self.received {
            self.input = BytesMut::from(&self.input[..]);
        }

        self.wait(Goal::Input).await?;
        let Some(count) = self.stream.backlog.move_to(&mut self.input) else {
            return Ok(false);
        };

        if self.stream.output.len == 0 {
            self.consumed = 0;
        }
        self.consumed = self.consumed.saturating_add(count);
        self.received = self.input.len();
        Ok(true)
    }

    /// Announces replies of about this size. A buffer that grows with each of them would be copied again and again.
    pub(super) fn expect(&mut self, bytes: usize) {
        self.stream.output.expected = bytes.min(ALLOWANCE / 2);
    }

    /// Queues a reply. Waits while the client is too far behind, so a large reply is never encoded as a whole.
    pub(super) async fn reply(&mut self, reply: Reply, version: Version) -> io::Result<()> {
        debug_assert!(
            self.stream.shared.is_empty(),
            "a reply would pass the content of a message"
        );

        // Writing a part may leave further parts in `rest`.
        let (mut next, mut rest) = (Some(reply), Vec::new());
        while let Some(part) = next {
            let output = &mut self.stream.output;
            let before = output.len;
            output.append(|chunk| part.write(chunk, version, &mut rest));
            let written = output.len - before;

            if !self.has_reached(Goal::Output) {
                self.wait(Goal::Output).await?;
            }
            self.report_buffers();
            if self.usage.count_work(written) {
                self.usage.pace().await;
            }
            next = rest.pop();
        }
        Ok(())
    }

    /// Queues a message with these items before its content. It takes next to no buffers, however slow the client
    /// is: further messages wait in the inbox, and a large content is sent without a copy.
    ///
    /// The connection must end if this is cancelled.
    pub(super) async fn push(
        &mut self,
        mut items: Vec<Reply>,
        content: &Bytes,
        version: Version,
    ) -> io::Result<()> {
        self.wait(Goal::Message).await?;
        self.usage.account().take_turn(content.len()).await;

        if content.len() <= SMALL_MESSAGE {
            items.push(Reply::Bytes(content.clone()));
            return self.reply(Reply::Push(items), version).await;
        }

        let mut length = BytesMut::new();
        head(&mut length, b'$', content.len());
        items.push(Reply::Encoded(length.freeze()));
        self.reply(Reply::Push(items), version).await?;
        self.stream.shared = content.clone();
        self.wait(Goal::Sent).await?;
        // An empty slice would keep the whole message in memory.
        self.stream.shared = Bytes::new();
        self.stream.output.append(|chunk| chunk.put_slice(b"\r\n"));
        Ok(())
    }

    /// Sends as much as is possible without waiting.
    pub(super) async fn send(&mut self) -> io::Result<()> {
        let sent = poll_immediate(poll_fn(|cx| self.stream.poll_send(cx))).await;
        self.usage.account().count(sent.transpose()?.unwrap_or(0));
        Ok(())
    }

    /// Waits until the connection may take more memory.
    pub(super) async fn room(&mut self) -> io::Result<()> {
        self.wait(Goal::Room).await
    }

    /// Sends replies and keeps further commands until the client closes the connection.
    pub(super) async fn closed(&mut self) -> io::Result<()> {
        self.wait(Goal::Closed).await
    }

    /// Waits until the client closes the connection, and reads nothing. A client that floods would otherwise fill its
    /// backlog during each slow command, and never release that memory.
    pub(super) async fn hung_up(&self, check_every: Duration) -> io::Result<()> {
        let socket = self.stream.socket.tcp();
        // The socket stays ready while it has unread commands.
        while !self.stream.has_ended && !socket.ready(Interest::READABLE).await?.is_read_closed() {
            sleep(check_every).await;
        }
        Ok(())
    }

    /// Sends all replies, and closes the connection.
    pub(super) async fn close(&mut self) -> io::Result<()> {
        self.wait(Goal::Sent).await?;
        timeout(PAUSE, self.stream.socket.shutdown()).await?
    }

    fn unparsed(&self) -> usize {
        self.input.len() + self.stream.backlog.len
    }

    fn report_buffers(&mut self) {
        let bytes = self.input.len() + self.stream.backlog.memory() + self.stream.output.memory();
        self.usage.hold(Use::Buffers, bytes);
    }

    fn has_reached(&self, goal: Goal) -> bool {
        let (backlog, unsent) = (self.stream.backlog.len, self.stream.output.len);
        match goal {
            Goal::Input => backlog > 0 || self.stream.has_ended,
            Goal::Output if !self.reads_ahead || !self.usage.has_room() => unsent <= ALLOWANCE,
            Goal::Output => unsent <= backlog.min(self.consumed).clamp(MIN_UNSENT, MAX_UNSENT),
            Goal::Message => unsent <= SMALL_MESSAGE,
            Goal::Room => self.usage.has_room(),
            Goal::Sent => !self.stream.is_sending(),
            Goal::Closed => self.stream.has_ended,
        }
    }

    /// Transfers bytes in both directions until a goal is reached. Fails if the client is too slow.
    async fn wait(&mut self, goal: Goal) -> io::Result<()> {
        loop {
            self.report_buffers();
            if self.has_reached(goal) {
                return Ok(());
            }

            let unparsed = self.unparsed();
            let is_sending = self.stream.is_sending();

            // Decide whether to read ahead. Replies beyond `MIN_UNSENT` have taken the place of their commands, so they
            // count against the backlog, unless other connections leave enough of the pool.
            let buffered = unparsed + self.stream.output.len.saturating_sub(MIN_UNSENT);
            let reads_ahead = self.reads_ahead
                && (is_sending || goal == Goal::Closed)
                && unparsed < MAX_BACKLOG
                && (buffered < MAX_BACKLOG || self.usage.fits(MIN_UNSENT))
                && self.stream.backlog.may_grow();

            // Input beyond the allowance needs room in the budget.
            let wants_input = !self.stream.has_ended && (goal == Goal::Input || reads_ahead);
            let reads = wants_input && (unparsed <= ALLOWANCE || self.usage.has_room());
            let is_throttled = wants_input && !reads;

            // The client has a time limit only within a command, or while replies wait for it.
            let waits_for_client = !is_throttled && (is_sending || goal == Goal::Input);
            let has_limit = waits_for_client && (is_sending || unparsed > 0);

            // An idle connection or a blocked command may wait forever, but not with memory that others need.
            let is_evictable =
                self.usage.is_charged() && (waits_for_client || goal == Goal::Closed);
            let _transfer = is_evictable.then(|| self.usage.account().transfer());

            let wanted = if reads {
                unparsed.clamp(SMALL_READ, CHUNK)
            } else {
                0
            };
            let began = Instant::now();
            let transferred = tokio::select! {
                biased;
                bytes = poll_fn(|cx| self.stream.poll_transfer(cx, wanted)) => bytes?,
                () = self.usage.room(), if is_throttled || goal == Goal::Room => match goal {
                    // Another turn of the loop could return the overdraft before it is used.
                    Goal::Room => return Ok(()),
                    _ => 0,
                },
                // Lazy, because most waits need no timer.
                () = async { sleep(PAUSE).await }, if has_limit => {
                    let reason = "the client does not finish its command, or does not read its replies";
                    return Err(io::Error::new(io::ErrorKind::TimedOut, reason));
                }
            };
            self.usage.account().count(transferred);

            // A transfer that needs no waiting belongs to the current time slice.
            if began.elapsed() > Duration::from_millis(1) {
                self.usage.resume();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_takes_its_memory_until_its_end() {
        let mut chunks = Chunks::default();
        chunks.append(|chunk| chunk.put_bytes(0, 1000));
        chunks.advance(999);
        chunks.append(|chunk| chunk.put_bytes(0, 10));
        assert_eq!((chunks.len, chunks.memory()), (11, 1010));
        chunks.advance(1);
        assert_eq!((chunks.len, chunks.memory()), (10, 10));
    }
}
