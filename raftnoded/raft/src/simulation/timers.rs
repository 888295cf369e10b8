//! Clients that check the promises about time. Each is the only client of its run, because every
//! write moves the clock.

use std::time::Duration;

use common::{
    protocol::Command,
    types::{Get, GrantLease, KeepAliveLease, Lifetime, Put},
};
use openraft::{Instant as _, async_runtime::WatchReceiver};
use raftnoded_state::state_machine::{self, Author, DEFAULT_NAMESPACE, Outcome, Policy, Reply};
use tokio::{
    sync::oneshot::{self, error::TryRecvError},
    time::Instant,
};

use super::{invariants::Property, plan::Timed, run::Run, world::Event};

// All times are in milliseconds.

/// The time between two steps of a client.
const STEP: u64 = 50;

const KEY_TTL: u64 = 8_000;

/// The documented delay of an expiry for each leader change or outage.
const DELAY: u64 = KEY_TTL / 10 + 1_000;

/// The delay of an expiry without faults: a write, and the steps of the leader and the client.
const SLACK: u64 = 300;

const LEASE_TTL: u64 = 4_000;

/// How long a client waits for a reply.
const PATIENCE: u64 = 300;

/// The cluster is unavailable if a majority or a commit is overdue for this long.
const OVERDUE: u64 = 250;

/// A key whose put was acknowledged.
struct Key {
    name: String,
    revision: u64,
    sent: u64,
    /// The time since the reply in which the cluster was available.
    available: u64,
    /// The leader changes and outages since the put.
    interruptions: u64,
}

/// A write that waits for its reply.
struct Call {
    sent: u64,
    reply: oneshot::Receiver<Reply>,
}

#[derive(Default)]
pub(super) struct Timer {
    call: Option<Call>,
    key: Option<Key>,
    lease: Option<u64>,
    renew_at: u64,
    /// The term of the leader, if the cluster was available at the last step.
    term: Option<u64>,
    /// An index that the leader has not applied yet, and since when.
    pending: Option<(u64, u64)>,
    /// The number of keys that expired, or of renewals.
    pub(super) done: u64,
}

impl Timer {
    /// Takes a step, and schedules the next one.
    pub(super) fn step(&mut self, run: &Run, timed: Timed) {
        run.world.with(|inner| inner.schedule(STEP, Event::Timer));
        let reply = self.reply(run);
        match timed {
            Timed::Keys => self.follow_key(run, reply),
            Timed::Lease => self.renew_lease(run, reply),
        }
    }

    /// Writes one key after another, and checks when each one expires.
    fn follow_key(&mut self, run: &Run, reply: Option<(u64, Reply)>) {
        let (now, term) = (run.now(), self.available_term(run));
        let before = std::mem::replace(&mut self.term, term);
        let name = |sent: u64| format!("ticket-{sent}");
        if let Some((sent, Ok(Outcome::Put(put)))) = reply {
            self.key = Some(Key {
                name: name(sent),
                revision: put.revision,
                sent,
                available: 0,
                interruptions: u64::from(before.is_none()),
            });
        }
        let Some(key) = &mut self.key else {
            let put = Put {
                lifetime: Lifetime::Ttl(Duration::from_millis(KEY_TTL)),
                ..Put::new(DEFAULT_NAMESPACE, name(now), "v")
            };
            return self.send(run, put);
        };
        key.available += if term.is_some() { STEP } else { 0 };
        key.interruptions += u64::from(before.is_some() && before != term);
        let get = Get::new(DEFAULT_NAMESPACE, key.name.clone());
        let has_expired = run.running().any(|(_, member)| {
            *member.progress.applied.borrow() >= key.revision
                && matches!(state_machine::get(&*member.engine, &get, 0), Ok(None))
        });
        let (age, available, interruptions) = (now - key.sent, key.available, key.interruptions);
        if has_expired {
            (self.key, self.done) = (None, self.done + 1);
            if age < KEY_TTL {
                let detail = format!("a key of {KEY_TTL} ms expires after {age} ms");
                violated(run, Property::NeverEarly, detail);
            }
        } else if available > KEY_TTL + SLACK + interruptions * DELAY {
            let detail = format!(
                "a key of {KEY_TTL} ms is live after {available} ms of service and {interruptions} \
                 interruptions"
            );
            violated(run, Property::ExpiresInTime, detail);
        }
    }

    /// Renews a lease as the client crate does: after a third of its TTL, until it succeeds.
    fn renew_lease(&mut self, run: &Run, reply: Option<(u64, Reply)>) {
        match reply {
            Some((sent, Ok(Outcome::Lease(lease)))) => {
                (self.lease, self.renew_at) = (Some(lease.id), sent + LEASE_TTL / 3);
                self.done += 1;
            }
            Some((_, other)) => {
                let detail = format!("a renewal of lease {:?} gets {other:?}", self.lease);
                violated(run, Property::LeaseSurvives, detail);
            }
            None => {}
        }
        let ttl = Duration::from_millis(LEASE_TTL);
        match self.lease {
            None => self.send(run, GrantLease { ttl }),
            Some(id) if run.now() >= self.renew_at => self.send(run, KeepAliveLease { id }),
            Some(_) => {}
        }
    }

    /// Returns the term of the leader if it can commit a write.
    fn available_term(&mut self, run: &Run) -> Option<u64> {
        let (leader, _) = run.running_member(run.leader()?)?;
        let (metrics, now) = (leader.metrics.borrow_watched(), run.now());
        let applied = *leader.progress.applied.borrow();
        let last = metrics.last_log_index.filter(|last| *last > applied);
        let pending = self.pending.filter(|(index, _)| *index > applied);
        self.pending = last.map(|last| pending.unwrap_or((last, now)));
        let commits = self.pending.is_none_or(|(_, since)| now - since < OVERDUE);
        let has_majority = metrics.last_quorum_acked?.elapsed() < Duration::from_millis(OVERDUE);
        (commits && has_majority).then_some(metrics.current_term)
    }

    /// Sends a write to the leader, unless one is in progress.
    fn send(&mut self, run: &Run, command: impl Into<Command>) {
        let leader = run.leader().and_then(|id| run.running_member(id));
        let (None, Some((member, process))) = (&self.call, leader) else {
            return;
        };
        let policy = Policy {
            max_value_bytes: 1 << 20,
            ..Policy::default()
        };
        let entry = state_machine::encode(&command.into(), None, policy, Author::default());
        let until = (Instant::now() + Duration::from_millis(PATIENCE)).into_std();
        let (batcher, (sender, reply)) = (member.batcher.clone(), oneshot::channel());
        process.spawn(async move {
            if let Ok(reply) = batcher.propose(entry, None, until).await {
                let _ = sender.send(reply);
            }
        });
        let sent = run.now();
        self.call = Some(Call { sent, reply });
    }

    /// Returns the reply to the write in progress, and when that was sent.
    fn reply(&mut self, run: &Run) -> Option<(u64, Reply)> {
        let mut call = self.call.take()?;
        match call.reply.try_recv() {
            Ok(reply) => return Some((call.sent, reply)),
            Err(TryRecvError::Empty) if run.now() < call.sent + PATIENCE => self.call = Some(call),
            Err(_) => {}
        }
        None
    }
}

fn violated(run: &Run, property: Property, detail: String) {
    run.world
        .with(|inner| inner.invariants.violated(property, detail));
}
