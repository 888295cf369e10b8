//! Locks: a former holder cannot write after its successor.
//!
//! Pinned clients create a lock key with a lease. Half of the roaming clients use the lock API of the
//! client library instead. In both cases the create revision of the key is the fencing token, and a
//! protected write is a transaction that requires the key. The check uses only the revisions of these
//! writes, because a paused holder may wrongly believe that it still has the lock.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use checker::revisions;
use common::{
    Client, Error, Rejection,
    client::Contender,
    types::{
        Comparison, Condition, GrantLease, KeepAliveLease, LeaseId, Lifetime, Operation, Operator,
        Put, Revision, RevokeLease, Target, Txn,
    },
};
use rand::RngExt;

use super::{Caller, Checked, Recording, TIMEOUT, Workload, check::writes};
use crate::harness::history::{History, Outcome, Recorded, Recorder};

/// A lock that clients take with a lease and a key.
const MANUAL: &str = "manual";

/// A lock that clients take with the client library.
const QUEUED: &str = "queued";

/// TTL of the leases.
const TTL: Duration = Duration::from_secs(2);

/// Maximum number of protected writes by one holder.
const WRITES: usize = 4;

#[derive(Clone, Debug)]
#[expect(dead_code, reason = "the lease appears in the written history")]
enum Action {
    Grant,
    Take(LeaseId),
    KeepAlive(LeaseId),
    /// A protected write with this fencing token.
    Write(Revision),
    Release(LeaseId),
    Queue,
}

#[derive(Clone, Debug)]
enum Response {
    Granted(LeaseId),
    Taken(Revision),
    /// Another client holds the lock, or the lease has expired.
    NotHeld,
    Kept,
    Written(Revision),
    Released,
}

type Call = Recorded<(&'static str, Action), Response>;

/// The workload and its history. Actions include the name of the lock.
pub(super) struct Locks {
    namespace: String,
    history: History<(&'static str, Action), Response>,
}

/// Converts errors of an expired lease to a response.
fn or_expired(result: Result<Response, Error>) -> Result<Response, Error> {
    match result {
        Err(
            Error::Rejected(Rejection::LeaseNotFound { .. })
            | Error::Rejected(Rejection::ConditionFailed { .. }),
        ) => Ok(Response::NotHeld),
        result => result,
    }
}

impl Locks {
    pub(super) fn new(number: usize, recorder: &Arc<Recorder>) -> Self {
        Self {
            namespace: format!("locks-{number}"),
            history: History::new("locks", Arc::clone(recorder)),
        }
    }

    pub(super) fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Tries to take the manual lock. Returns the lease, and the token if the lock was free.
    async fn take(&self, caller: &mut Caller) -> Option<(LeaseId, Option<Revision>)> {
        let client = caller.id;
        let call = async {
            let request = GrantLease { ttl: TTL };
            Ok(Response::Granted(caller.write(None, request).await?.id))
        };
        let action = (MANUAL, Action::Grant);
        let granted = self.history.record(client, "grant", action, call).await?;
        let Response::Granted(lease) = granted else {
            return None;
        };
        let mut request = Put::new(&self.namespace, MANUAL, client.to_string());
        request.condition = Some(Condition::Absent);
        request.lifetime = Lifetime::Lease(lease);
        let call = async {
            let put = caller.write(None, request).await;
            or_expired(put.map(|reply| Response::Taken(reply.revision)))
        };
        let action = (MANUAL, Action::Take(lease));
        match self.history.record(client, "take", action, call).await? {
            Response::Taken(token) => Some((lease, Some(token))),
            _ => Some((lease, None)),
        }
    }

    /// Writes if the holder still has the lock. Returns whether it did.
    async fn write(
        &self,
        caller: &mut Caller,
        lock: &'static str,
        holder: Bytes,
        token: Revision,
    ) -> bool {
        let request = Txn {
            compare: vec![Comparison {
                namespace: self.namespace.clone(),
                key: holder,
                target: Target::CreateRevision(Operator::Equal, token),
            }],
            then: vec![Operation::Put(Put {
                namespace: self.namespace.clone(),
                key: format!("protected by {lock}").into(),
                value: token.to_string().into(),
                lifetime: Lifetime::Forever,
                previous: false,
                condition: None,
            })],
            otherwise: Vec::new(),
        };
        let client = caller.id;
        let call = async {
            let reply = caller.write(None, request).await?;
            Ok(if reply.succeeded {
                Response::Written(reply.revision)
            } else {
                Response::NotHeld
            })
        };
        let action = (lock, Action::Write(token));
        let response = self.history.record(client, "write", action, call).await;
        matches!(response, Some(Response::Written(_)))
    }

    async fn keep_alive(&self, caller: &mut Caller, id: LeaseId) -> bool {
        let client = caller.id;
        let call = async {
            let kept = caller.write(None, KeepAliveLease { id }).await;
            or_expired(kept.map(|_| Response::Kept))
        };
        let action = (MANUAL, Action::KeepAlive(id));
        let response = self
            .history
            .record(client, "keep alive", action, call)
            .await;
        matches!(response, Some(Response::Kept))
    }

    async fn release(&self, caller: &mut Caller, id: LeaseId) -> bool {
        let client = caller.id;
        let call = async {
            let revoked = caller.write(None, RevokeLease { id }).await;
            or_expired(revoked.map(|_| Response::Released))
        };
        let action = (MANUAL, Action::Release(id));
        let response = self.history.record(client, "release", action, call).await;
        response.is_some()
    }

    async fn use_manual(&self, caller: &mut Caller) -> bool {
        let Some((lease, token)) = self.take(caller).await else {
            return false;
        };
        if let Some(token) = token {
            for number in 0..caller.rng.random_range(1..=WRITES) {
                if number % 2 == 1 && !self.keep_alive(caller, lease).await {
                    break;
                }
                if !self.write(caller, MANUAL, MANUAL.into(), token).await {
                    break;
                }
            }
        }
        self.release(caller, lease).await
    }

    async fn use_queued(&self, caller: &mut Caller, client: Client) -> bool {
        let id = caller.id;
        let mut held = None;
        let call = async {
            let contender = self.contend(client).await?;
            let token = contender.token();
            held = Some(contender);
            Ok(Response::Taken(token))
        };
        let call = async { or_expired(call.await) };
        let action = (QUEUED, Action::Queue);
        let response = self.history.record(id, "queue", action, call).await;
        let (Some(contender), Some(response)) = (held, response) else {
            return false;
        };
        if matches!(response, Response::Taken(_)) {
            for _ in 0..caller.rng.random_range(1..=WRITES) {
                let (key, token) = (contender.key().clone(), contender.token());
                if !self.write(caller, QUEUED, key, token).await {
                    break;
                }
            }
        }
        let lease = contender.lease();
        let call = async { or_expired(contender.release().await.map(|()| Response::Released)) };
        let action = (QUEUED, Action::Release(lease));
        let response = self.history.record(id, "release", action, call).await;
        response.is_some()
    }

    /// Waits for the lock. After a timeout, the place in the queue expires with its lease.
    async fn contend(&self, client: Client) -> Result<Contender, Error> {
        let waiting = async {
            client
                .namespace(&self.namespace)
                .lock(QUEUED)
                .ttl(TTL)
                .await
        };
        tokio::time::timeout(TIMEOUT, waiting)
            .await
            .unwrap_or_else(|_| {
                Err(Error::OutcomeUnknown {
                    reason: "timeout while waiting for the lock".to_owned(),
                })
            })
    }
}

impl Workload for Locks {
    async fn work(&self, caller: &mut Caller) -> bool {
        match caller.client() {
            Some(client) if caller.rng.random_bool(0.5) => self.use_queued(caller, client).await,
            _ => self.use_manual(caller).await,
        }
    }
}

/// Checks the protected writes of one lock. In the order of their revisions, the tokens never decrease,
/// and each token belongs to one client.
fn exclusive(lock: &str, calls: &[Call]) -> Vec<String> {
    let mut writes = BTreeMap::new();
    for call in calls {
        if let (name, Action::Write(token)) = call.action
            && name == lock
            && let Some(Outcome::Acknowledged(Response::Written(revision))) = call.outcome
        {
            writes.insert(revision, (token, call.client));
        }
    }
    let mut violations = Vec::new();
    let mut last: Option<(Revision, u32)> = None;
    for (revision, (token, client)) in writes {
        if let Some((last_token, last_client)) = last
            && (token < last_token || token == last_token && client != last_client)
        {
            violations.push(format!(
                "lock {lock}: client {client} with token {token} wrote at revision {revision}, after \
                 client {last_client} with token {last_token}"
            ));
        }
        last = Some((token, client));
    }
    violations
}

impl Recording for Locks {
    fn check(&self) -> Checked {
        let calls = self.history.calls();
        let locks = [MANUAL, QUEUED];
        Checked {
            keys: locks.len(),
            calls: calls.len(),
            violations: locks
                .iter()
                .flat_map(|lock| exclusive(lock, &calls))
                .collect(),
            ..Checked::default()
        }
    }

    fn written(&self) -> Vec<revisions::Write<String>> {
        writes(&self.history.calls(), |response| match response {
            Response::Written(revision) => Some(*revision),
            _ => None,
        })
    }

    fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        self.history.write(to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write_of(client: u32, token: Revision, revision: Revision) -> Call {
        Recorded {
            client,
            action: (QUEUED, Action::Write(token)),
            start: revision,
            end: Some(revision),
            outcome: Some(Outcome::Acknowledged(Response::Written(revision))),
        }
    }

    #[test]
    fn a_write_of_a_former_holder_is_found() {
        let (one, two) = (write_of(1, 10, 11), write_of(2, 12, 13));
        let valid = [one.clone(), two.clone(), write_of(2, 12, 14)];
        assert_eq!(exclusive(QUEUED, &valid), Vec::<String>::new());
        let late = [one, two, write_of(1, 10, 14)];
        assert_eq!(exclusive(QUEUED, &late).len(), 1);
        let shared = [write_of(1, 10, 11), write_of(2, 10, 12)];
        assert_eq!(exclusive(QUEUED, &shared).len(), 1);
    }
}
