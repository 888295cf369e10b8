//! Tags the writes of a client, so that retries are safe.
//!
//! A client that writes rarely gives each write a random id, which costs no extra log entry. A client
//! that writes more often opens a session and numbers its writes.
//!
//! A session allows at most [`SESSION_WINDOW`] concurrent writes. The client opens another session if
//! it needs more. It does not use a session that was idle for long, because that may have expired.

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
    next: u64,
    /// The writes without a reply: bit 0 for the last number, bit 1 for the one before it.
    waiting: u64,
    used: Instant,
}

const _: () = assert!(SESSION_WINDOW <= u64::BITS as u64);

impl Session {
    fn first_unacked(&self) -> u64 {
        self.next - u64::from(u64::BITS - self.waiting.leading_zeros())
    }

    fn has_room(&self) -> bool {
        self.next - self.first_unacked() < SESSION_WINDOW
    }
}

/// The tag of one write, while the client waits for its reply.
pub(super) struct Ticket {
    sessions: Arc<Sessions>,
    pub(super) tag: Tag,
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let Tag::Session { session, seq, .. } = self.tag else {
            return;
        };
        let mut pool = self.sessions.pool.lock();
        if let Some(session) = pool.iter_mut().find(|one| one.id == session) {
            // A restored cluster may have given the id of a discarded session to this one.
            let age = (session.next - 1).checked_sub(seq);
            let age = age.and_then(|it| u32::try_from(it).ok());
            session.waiting &= !age.map_or(0, |age| 1_u64.unbounded_shl(age));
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
        let _one_at_a_time = self.opening.lock().await;
        loop {
            if let Some(ticket) = self.take() {
                return Ok(ticket);
            }
            // The cluster starts the TTL later than this.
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
        let is_fresh = |one: &Session| Some(one.used) > stale_at;
        let mut pool = self.pool.lock();
        pool.retain(|one| one.waiting != 0 || is_fresh(one));
        let session = pool
            .iter_mut()
            .find(|one| one.has_room() && is_fresh(one))?;
        let seq = session.next;
        session.next += 1;
        session.waiting = session.waiting << 1 | 1;
        session.used = now;
        Some(Ticket {
            sessions: Arc::clone(self),
            tag: Tag::Session {
                session: session.id,
                seq,
                first_unacked: session.first_unacked(),
            },
        })
    }

    /// Removes a session that has expired.
    pub(super) fn discard(&self, id: u64) {
        self.pool.lock().retain(|one| one.id != id);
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
