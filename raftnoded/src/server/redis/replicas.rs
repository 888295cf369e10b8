//! The role of a replica, for clients that ask a Sentinel for one.
//!
//! A Sentinel names another member as the master, so it names its own member as the replica. Many clients then connect,
//! and check that role with INFO or ROLE. But the same port is a master to other clients, and nothing in a new connection
//! tells which role it expects. So each answer of the Sentinel makes one [appointment](Appointments): the next new
//! connection from that address that asks for the role gets the reply `slave`.
//!
//! Another program at the same address can take the appointment, if another Sentinel has named this member as its master.
//! Clients that check with ROLE then pause or fail. So an address that has got the reply `master` to ROLE gets no replica
//! here for a while. Its readers ask the next Sentinel, or use the master.
//!
//! The role changes nothing else: a replica accepts writes, and its reads are linearizable.

use std::{
    collections::VecDeque,
    net::IpAddr,
    num::NonZeroUsize,
    time::{Duration, Instant},
};

use lru::LruCache;
use parking_lot::Mutex;

use super::session::Session;

/// How long a client may take from the answer of the Sentinel to its question for the role.
const VALID_FOR: Duration = Duration::from_secs(2);

/// The most appointments that are kept. Many clients never check the role.
const MAX_APPOINTMENTS: usize = 1024;

/// How long an address that uses this member as a master gets no replica.
const MASTER_FOR: Duration = Duration::from_secs(600);

/// The most such addresses that are kept.
const MAX_WRITERS: NonZeroUsize = NonZeroUsize::new(1024).unwrap();

struct Appointment {
    client: Option<IpAddr>,
    made: Instant,
    /// The host and the port of the master that this client gets.
    master: [String; 2],
}

/// The roles that the clients of this member expect.
pub(super) struct Appointments {
    /// The clients that were sent here for reading, oldest first.
    readers: Mutex<VecDeque<Appointment>>,
    /// When each address has last got the reply `master` to ROLE.
    writers: Mutex<LruCache<Option<IpAddr>, Instant>>,
}

impl Default for Appointments {
    fn default() -> Self {
        Self {
            readers: Mutex::default(),
            writers: Mutex::new(LruCache::new(MAX_WRITERS)),
        }
    }
}

fn address(session: &Session) -> Option<IpAddr> {
    session.origin.client.map(|it| it.ip().to_canonical())
}

impl Appointments {
    /// Returns whether a program at the address of a session expects this member to be a master.
    pub(super) fn has_writer(&self, session: &Session) -> bool {
        let since = self.writers.lock().peek(&address(session)).copied();
        since.is_some_and(|it| it.elapsed() < MASTER_FOR)
    }

    /// Expects a new connection from the client of a session.
    pub(super) fn make(&self, session: &Session, master: [String; 2]) {
        let mut all = self.readers.lock();
        if all.len() == MAX_APPOINTMENTS {
            all.pop_front();
        }
        all.push_back(Appointment {
            client: address(session),
            made: Instant::now(),
            master,
        });
    }

    /// Returns the master, if the connection of a session is expected.
    fn take(&self, session: &Session) -> Option<[String; 2]> {
        let mut all = self.readers.lock();
        all.retain(|it| it.made.elapsed() < VALID_FOR);
        let is_own =
            |it: &Appointment| it.client == address(session) && it.made <= session.origin.opened;
        let at = all.iter().position(is_own)?;
        all.remove(at).map(|it| it.master)
    }
}

impl Session {
    /// Decides whether the connection is one to a replica. The client is about to learn its role.
    pub(super) fn settle_role(&mut self) {
        if self.replica_of.is_none() && !self.role.is_sentinel() {
            self.replica_of = self.sentinel.appointments.take(self);
        }
    }

    /// Notes that the client has got the reply `master` to ROLE.
    pub(super) fn note_writer(&self) {
        let writers = &self.sentinel.appointments.writers;
        writers.lock().put(address(self), Instant::now());
    }
}
