//! Lists that only grow. Each append reads the list, and adds a unique element if the list has not
//! changed.
//!
//! An appended element is in the list exactly once, and every read is a prefix of later reads. Long
//! lists are replaced by new ones.

use std::{
    collections::BTreeSet,
    io::{self, Write},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use checker::{
    models::{List, list::Operation as ListOperation},
    partition, revisions,
};
use common::{
    Error, Rejection,
    types::{Comparison, Get, Lifetime, Operation, Operator, Put, Revision, Target, Txn},
};
use rand::RngExt;

use super::{
    Caller, Checked, Recording, Workload,
    check::{call, linearizable, writes},
};
use crate::harness::history::{History, Outcome, Recorded, Recorder};

/// Number of lists that grow at the same time.
const LISTS: u64 = 3;

/// Length at which a list is replaced.
const LONG: usize = 40;

#[derive(Clone, Debug)]
enum Action {
    Read,
    Append(u64),
}

#[derive(Clone, Debug)]
enum Response {
    Elements(Vec<u64>),
    Appended(Revision),
    /// The list has changed since it was read.
    NotAppended,
}

type Call = Recorded<(u64, Action), Response>;

/// The workload and its history. Actions include the number of the list.
pub(super) struct Appends {
    namespace: String,
    next: AtomicU64,
    /// Number of the first list that still grows.
    first: AtomicU64,
    history: History<(u64, Action), Response>,
}

fn elements(value: &Bytes) -> Vec<u64> {
    let text = std::str::from_utf8(value).expect("list of ours");
    text.split(',')
        .map(|element| element.parse().expect("element of ours"))
        .collect()
}

fn value(elements: &[u64]) -> Bytes {
    let words: Vec<String> = elements.iter().map(u64::to_string).collect();
    words.join(",").into()
}

impl Appends {
    pub(super) fn new(number: usize, recorder: &Arc<Recorder>) -> Self {
        Self {
            namespace: format!("appends-{number}"),
            next: AtomicU64::new(1),
            first: AtomicU64::new(0),
            history: History::new("appends", Arc::clone(recorder)),
        }
    }

    pub(super) fn namespace(&self) -> &str {
        &self.namespace
    }

    fn key(list: u64) -> Bytes {
        format!("list{list}").into()
    }

    async fn read(&self, caller: &mut Caller, list: u64) -> Option<Vec<u64>> {
        let request = Get::new(&self.namespace, Self::key(list));
        let client = caller.id;
        let call = async {
            let entry = match caller.read(request).await {
                // The namespace does not exist before the first append.
                Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => None,
                reply => reply?.entry,
            };
            let found = entry.map(|entry| elements(&entry.value));
            Ok(Response::Elements(found.unwrap_or_default()))
        };
        let action = (list, Action::Read);
        match self.history.record(client, "read", action, call).await? {
            Response::Elements(elements) => Some(elements),
            _ => None,
        }
    }

    async fn append(&self, caller: &mut Caller, list: u64, read: &[u64]) -> Option<Response> {
        let element = self.next.fetch_add(1, Ordering::Relaxed);
        let target = if read.is_empty() {
            Target::Exists(false)
        } else {
            Target::Value(Operator::Equal, value(read))
        };
        let request = Txn {
            compare: vec![Comparison {
                namespace: self.namespace.clone(),
                key: Self::key(list),
                target,
            }],
            then: vec![Operation::Put(Put {
                namespace: self.namespace.clone(),
                key: Self::key(list),
                value: value(&[read, &[element]].concat()),
                lifetime: Lifetime::Default,
                previous: false,
                condition: None,
            })],
            otherwise: Vec::new(),
        };
        let client = caller.id;
        let call = async {
            let reply = caller.write(None, request).await?;
            Ok(if reply.succeeded {
                Response::Appended(reply.revision)
            } else {
                Response::NotAppended
            })
        };
        let action = (list, Action::Append(element));
        self.history.record(client, "append", action, call).await
    }

    /// Reads every list through one member. Returns whether all reads succeeded.
    pub(super) async fn read_back(&self, caller: &mut Caller) -> bool {
        let mut ok = true;
        for list in 0..self.first.load(Ordering::Relaxed) + LISTS {
            ok &= self.read(caller, list).await.is_some();
        }
        ok
    }
}

impl Workload for Appends {
    async fn work(&self, caller: &mut Caller) -> bool {
        let first = self.first.load(Ordering::Relaxed);
        let list = first + caller.rng.random_range(0..LISTS);
        let Some(read) = self.read(caller, list).await else {
            return false;
        };
        if read.len() >= LONG {
            // All lists are replaced when one of them is long.
            let next = list - list % LISTS + LISTS;
            self.first.fetch_max(next, Ordering::Relaxed);
            return true;
        }
        self.append(caller, list, &read).await.is_some()
    }
}

/// Checks one list: all reads are prefixes of the longest read, which has each acknowledged element
/// once and no rejected element.
fn exactly_once(list: u64, calls: &[Call]) -> Vec<String> {
    let mut violations = Vec::new();
    let reads = calls.iter().filter_map(|call| match &call.outcome {
        Some(Outcome::Acknowledged(Response::Elements(elements))) => Some(elements),
        _ => None,
    });
    let Some(longest) = reads.clone().max_by_key(|elements| elements.len()) else {
        return violations;
    };
    for read in reads {
        if !longest.starts_with(read) {
            violations.push(format!(
                "list {list} was read as {read:?} and as {longest:?}"
            ));
        }
    }
    let mut there = BTreeSet::new();
    for element in longest {
        if !there.insert(*element) {
            violations.push(format!("list {list} has {element} twice: {longest:?}"));
        }
    }
    for call in calls {
        let Action::Append(element) = call.action.1 else {
            continue;
        };
        let (must, outcome) = match &call.outcome {
            Some(Outcome::Acknowledged(Response::Appended(_))) => (true, "acknowledged"),
            Some(Outcome::Acknowledged(_)) => (false, "not appended"),
            Some(Outcome::Rejected(_)) => (false, "rejected"),
            _ => continue,
        };
        if there.contains(&element) != must {
            let found = if must { "is missing" } else { "is there" };
            violations.push(format!(
                "list {list}: element {element}, {outcome}, {found}: {longest:?}"
            ));
        }
    }
    violations
}

/// Converts a call for the checker. Returns `None` if the call says nothing about the list.
fn operation(action: &Action, response: Option<&Response>) -> Option<ListOperation<u64>> {
    match (action, response) {
        (Action::Read, Some(Response::Elements(elements))) => Some(ListOperation::Read {
            values: elements.clone(),
        }),
        (Action::Append(value), None | Some(Response::Appended(_))) => {
            Some(ListOperation::Append { value: *value })
        }
        _ => None,
    }
}

impl Recording for Appends {
    fn check(&self) -> Checked {
        let calls = self.history.calls();
        let mut checked = Checked::default();
        let histories = partition(calls.iter().filter_map(|recorded| {
            let call = call(recorded, |(_, action), response| {
                operation(action, response)
            })?;
            Some((recorded.action.0, call))
        }));
        for (list, history) in histories {
            let what = format!("list {list}");
            checked.absorb(linearizable(&what, &List::default(), &history));
            let of_list = calls.iter().filter(|call| call.action.0 == list);
            let of_list: Vec<Call> = of_list.cloned().collect();
            checked.violations.extend(exactly_once(list, &of_list));
        }
        checked
    }

    fn written(&self) -> Vec<revisions::Write<String>> {
        writes(&self.history.calls(), |response| match response {
            Response::Appended(revision) => Some(*revision),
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

    fn call(action: Action, response: Response) -> Call {
        Recorded {
            client: 1,
            action: (0, action),
            start: 0,
            end: Some(1),
            outcome: Some(Outcome::Acknowledged(response)),
        }
    }

    #[test]
    fn missing_duplicated_and_rejected_elements_are_found() {
        let found = |elements: &[u64]| {
            let calls = [
                call(Action::Append(1), Response::Appended(5)),
                call(Action::Append(2), Response::NotAppended),
                call(Action::Read, Response::Elements(vec![1])),
                call(Action::Read, Response::Elements(elements.to_vec())),
            ];
            exactly_once(0, &calls).len()
        };
        assert_eq!(found(&[1, 3]), 0);
        assert_eq!(found(&[1, 1]), 1);
        assert_eq!(found(&[1, 2]), 1);
        // The list does not begin with an earlier read, either.
        assert_eq!(found(&[3, 4]), 2);
    }
}
