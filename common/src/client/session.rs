//! Tags the writes of a client, so that retries are safe.
//!
//! A client that writes rarely gives each write a random id, which costs no extra log entry. A client
//! that writes more often opens a session and numbers its writes.
//!
//! A session allows at most [`SESSION_WINDOW`] concurrent writes. The client opens another session if
//! it needs more. It does not use a session that was idle for long, because that may have expired.
//!
//! Each tag also tells the cluster which replies it can forget. Suppose that a session has sent the writes 1 to 5, and
//! still waits for 3 and 5:
//!
//! ```text
//! write     1  2  3  4  5
//! waiting   0  0  1  0  1     next = 6, first_unacked = 3
//! ```
//!
//! The tag of write 6 then has `first_unacked: 3`, and the cluster forgets the replies to 1 and 2.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::{
    error::Error,
    types::{MAX_SESSION_TTL, ONCE_RETENTION, SESSION_WINDOW, Tag},
};

/// The TTL of sessions, unless requests may take longer.
const TTL: Duration = Duration::from_secs(60);

/// The sessions of one client.
pub(super) struct Sessions {
    ttl: Duration,
    /// How long a session may be idle and still be used.
    fresh: Duration,
    pool: Mutex<Vec<Session>>,
    /// When a write last got a random id.
    single: Mutex<Option<Instant>>,
    /// Held while a session is opened, so that many waiting writes open only one.
    opening: tokio::sync::Mutex<()>,
}

struct Session {
    id: u64,
    /// The number of the next write. The first is 1.
    next: u64,
    /// The writes without a reply: bit 0 for the last number, bit 1 for the one before it.
    waiting: u64,
    /// When it was opened, or last gave out a tag.
    used: Instant,
}

const _: () = assert!(SESSION_WINDOW <= u64::BITS as u64);

impl Session {
    /// Returns the number of the oldest write without a reply, or `next` if there is none.
    fn first_unacked(&self) -> u64 {
        let writes_since = u64::BITS - self.waiting.leading_zeros();
        self.next - u64::from(writes_since)
    }

    fn has_room(&self) -> bool {
        self.next - self.first_unacked() < SESSION_WINDOW
    }

    /// Numbers a write, and marks it as waiting. The session must have room.
    fn begin_write(&mut self) -> Tag {
        debug_assert!(self.has_room(), "the shift would lose a waiting write");

        let seq = self.next;
        self.next += 1;
        self.waiting = self.waiting << 1 | 1;

        Tag::Session {
            session: self.id,
            seq,
            first_unacked: self.first_unacked(),
        }
    }

    /// Notes that a write no longer waits.
    ///
    /// It ignores a number outside the window. That can happen, because a restored cluster may give the id of a
    /// discarded session to a new one.
    fn end_write(&mut self, seq: u64) {
        let age = (self.next - 1).checked_sub(seq);
        let position = age.and_then(|age| u32::try_from(age).ok());
        let bit = position.map_or(0, |position| 1_u64.unbounded_shl(position));
        self.waiting &= !bit;
    }
}

/// The tag of one write, while the client waits for its reply. Dropping it acknowledges the write.
pub(super) struct Ticket {
    sessions: Arc<Sessions>,
    pub(super) tag: Tag,
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let Tag::Session {
            session: id, seq, ..
        } = self.tag
        else {
            return;
        };

        let mut pool = self.sessions.pool.lock();
        if let Some(session) = pool.iter_mut().find(|session| session.id == id) {
            session.end_write(seq);
        }
    }
}

impl Sessions {
    /// Creates the sessions of a client whose requests take at most `timeout`.
    pub(super) fn new(timeout: Duration) -> Self {
        let ttl = timeout.saturating_mul(2).clamp(TTL, MAX_SESSION_TTL);
        Self {
            ttl,
            fresh: ttl * 2 / 3,
            pool: Mutex::default(),
            single: Mutex::default(),
            opening: tokio::sync::Mutex::default(),
        }
    }

    /// Returns a tag for a write that may take `timeout`. Calls `open` with a TTL if it needs a new session.
    pub(super) async fn ticket<O, F>(
        self: &Arc<Self>,
        timeout: Duration,
        open: O,
    ) -> Result<Ticket, Error>
    where
        O: Fn(Duration) -> F,
        F: Future<Output = Result<u64, Error>>,
    {
        if let Some(ticket) = self.take().or_else(|| self.single(timeout)) {
            return Ok(ticket);
        }

        // Open a session, unless another write has opened one while this one waited for the lock.
        let _one_at_a_time = self.opening.lock().await;
        loop {
            if let Some(ticket) = self.take() {
                return Ok(ticket);
            }

            // Take the time before the request. The cluster starts the TTL later, so the client errs on the safe side.
            let used = Instant::now();
            let id = open(self.ttl).await?;
            self.pool.lock().push(Session {
                id,
                next: 1,
                waiting: 0,
                used,
            });
        }
    }

    /// Returns a random id for a write. Returns `None` if the client got one recently, or if retries may
    /// take longer than the cluster stores the reply.
    fn single(self: &Arc<Self>, timeout: Duration) -> Option<Ticket> {
        let now = Instant::now();
        let mut last = self.single.lock();

        if self.ttl.max(timeout.saturating_mul(2)) > ONCE_RETENTION
            || last.is_some_and(|at| now - at < self.ttl)
        {
            return None;
        }

        *last = Some(now);
        Some(Ticket {
            sessions: Arc::clone(self),
            tag: Tag::Once(rand::random()),
        })
    }

    /// Returns a tag from an open session that has room.
    pub(super) fn take(self: &Arc<Self>) -> Option<Ticket> {
        let now = Instant::now();
        let stale_at = now.checked_sub(self.fresh);
        let is_fresh = |session: &Session| Some(session.used) > stale_at;

        // Forget the sessions that may have expired, once their last write has ended.
        let mut pool = self.pool.lock();
        pool.retain(|session| session.waiting != 0 || is_fresh(session));

        let session = pool
            .iter_mut()
            .find(|session| session.has_room() && is_fresh(session))?;
        session.used = now;

        Some(Ticket {
            sessions: Arc::clone(self),
            tag: session.begin_write(),
        })
    }

    /// Removes a session that has expired.
    pub(super) fn discard(&self, id: u64) {
        self.pool.lock().retain(|session| session.id != id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn ticket(sessions: &Arc<Sessions>, opened: &Mutex<u64>) -> Ticket {
        let open = |_| async {
            let mut opened = opened.lock();
            *opened += 100;
            Ok(*opened)
        };
        sessions.ticket(Duration::ZERO, open).await.unwrap()
    }

    /// Session and number of a write.
    fn place(tag: Tag) -> (u64, u64) {
        match tag {
            Tag::Session { session, seq, .. } => (session, seq),
            Tag::Once(id) => panic!("a single write {id}"),
        }
    }

    /// Sessions of a client that has just written once.
    async fn busy(opened: &Mutex<u64>) -> Arc<Sessions> {
        let sessions = Arc::new(Sessions::new(TTL));
        let first = ticket(&sessions, opened).await;
        assert!(matches!(first.tag, Tag::Once(_)), "{:?}", first.tag);
        assert_eq!(*opened.lock(), 0, "a single write needs no session");
        sessions
    }

    #[tokio::test]
    async fn numbers_count_up_and_the_lowest_unanswered_one_follows() {
        let opened = Mutex::new(0);
        let sessions = busy(&opened).await;
        let first = ticket(&sessions, &opened).await;
        let second = ticket(&sessions, &opened).await;
        let tag = |session, seq, first_unacked| Tag::Session {
            session,
            seq,
            first_unacked,
        };
        assert_eq!(first.tag, tag(100, 1, 1));
        assert_eq!(second.tag, tag(100, 2, 1));
        drop(first);
        assert_eq!(ticket(&sessions, &opened).await.tag, tag(100, 3, 2));
        drop(second);
        assert_eq!(ticket(&sessions, &opened).await.tag, tag(100, 4, 4));
        sessions.discard(100);
        assert_eq!(ticket(&sessions, &opened).await.tag, tag(200, 1, 1));
    }

    #[tokio::test]
    async fn a_hanging_write_fills_its_window_and_no_more() {
        let opened = Mutex::new(0);
        let sessions = busy(&opened).await;
        let hanging = ticket(&sessions, &opened).await;
        for seq in 2..=SESSION_WINDOW {
            let next = ticket(&sessions, &opened).await;
            assert_eq!(place(next.tag), (100, seq));
        }
        assert_eq!(place(ticket(&sessions, &opened).await.tag).0, 200);
        drop(hanging);
        assert_eq!(place(ticket(&sessions, &opened).await.tag).0, 100);
    }

    #[tokio::test]
    async fn a_session_that_cannot_be_opened_is_tried_again_by_the_next_write() {
        let sessions = busy(&Mutex::new(0)).await;
        let failed = sessions
            .ticket(Duration::ZERO, |_| async { Err(Error::ShuttingDown) })
            .await;
        assert_eq!(failed.err(), Some(Error::ShuttingDown));
        assert_eq!(place(ticket(&sessions, &Mutex::new(0)).await.tag).0, 100);
    }

    #[tokio::test]
    async fn long_retries_need_a_session() {
        let sessions = Arc::new(Sessions::new(ONCE_RETENTION));
        assert_eq!(place(ticket(&sessions, &Mutex::new(0)).await.tag), (100, 1));
        // A client can raise its timeout after it was created.
        let sessions = Arc::new(Sessions::new(TTL));
        let long = sessions.ticket(ONCE_RETENTION, |_| async { Ok(7) }).await;
        assert_eq!(place(long.unwrap().tag), (7, 1));
    }
}
