//! Checks the registers: each is linearizable, and each value has one revision.

use std::{
    collections::{BTreeMap, HashMap},
    io::{self, Write},
};

use bytes::Bytes;
use checker::{
    models::{
        Register,
        register::{Found, Operation},
    },
    partition, revisions,
};
use common::types::Revision;

use super::{Action, Registers, Response, Seen, key};
use crate::harness::{
    history::{Outcome, Recorded},
    workload::{
        Checked, Recording,
        check::{call, linearizable, writes},
    },
};

type Call = Recorded<(usize, Action), Response>;

/// The value that each revision wrote, as far as responses say.
type Values = HashMap<Revision, u64>;

/// A change of a register.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::harness::workload) struct Change {
    pub(in crate::harness::workload) key: Bytes,
    /// The new value. `None` for a delete.
    pub(in crate::harness::workload) value: Option<u64>,
}

/// The changes that watchers receive.
#[derive(Default)]
pub(in crate::harness::workload) struct Changes {
    pub(in crate::harness::workload) acknowledged: BTreeMap<Revision, Change>,
    /// Changes with an unknown outcome or revision.
    pub(in crate::harness::workload) unknown: Vec<Change>,
}

/// Returns the change that a call requests. `None` for a read.
fn change((register, action): &(usize, Action)) -> Option<Change> {
    let value = match action {
        Action::Get => return None,
        Action::Delete => None,
        Action::Put(new) | Action::Swap(_, new) => Some(*new),
    };
    let key = key(*register);
    Some(Change { key, value })
}

/// Returns the revision if the call changed the register. 0 means that the client did not see it.
fn changed(response: &Response) -> Option<Revision> {
    match response {
        Response::Written { revision, .. } => Some(*revision),
        Response::Deleted {
            before: Seen::Absent,
            ..
        } => None,
        Response::Deleted { revision, .. } => Some(*revision),
        Response::Found(_) | Response::NotSwapped { .. } => None,
    }
}

fn found(before: &Seen, values: &Values) -> Found<u64> {
    match before {
        Seen::Absent => Found::Absent,
        Seen::Value(value, _) => Found::Value(*value),
        Seen::Revision(revision) => values
            .get(revision)
            .map_or(Found::Unknown, |value| Found::Value(*value)),
        Seen::Unknown => Found::Unknown,
    }
}

/// Converts a call for the checker.
fn operation(
    action: &Action,
    response: Option<&Response>,
    values: &Values,
) -> Option<Operation<u64>> {
    let before = match response {
        None | Some(Response::Found(_)) => Found::Unknown,
        Some(
            Response::Written { before, .. }
            | Response::Deleted { before, .. }
            | Response::NotSwapped { before },
        ) => found(before, values),
    };
    Some(match (action, response) {
        (Action::Get, None) => return None,
        (Action::Get, Some(response)) => match response {
            Response::Found(Seen::Value(value, _)) => Operation::Get {
                value: Some(*value),
            },
            _ => Operation::Get { value: None },
        },
        (Action::Put(value), _) => Operation::Put {
            value: *value,
            found: before,
        },
        // The namespace did not exist.
        (Action::Delete, Some(Response::Found(_))) => Operation::Get { value: None },
        (Action::Delete, _) => Operation::Delete { found: before },
        (Action::Swap(expected, new), response) => Operation::CompareAndSwap {
            expected: *expected,
            new: Some(*new),
            swapped: matches!(response, Some(Response::Written { .. })),
            found: before,
        },
    })
}

/// Collects the value of each revision, and contradictions between responses.
fn values(calls: &[Call]) -> (Values, Vec<String>) {
    let mut values = Values::new();
    let mut revisions: HashMap<u64, Revision> = HashMap::new();
    let mut violations = Vec::new();
    for call in calls {
        let Some(Outcome::Acknowledged(response)) = &call.outcome else {
            continue;
        };
        let known = match (&call.action.1, response) {
            (_, Response::Found(Seen::Value(value, revision)))
            | (
                Action::Delete,
                Response::Deleted {
                    before: Seen::Value(value, revision),
                    ..
                },
            )
            | (
                _,
                Response::NotSwapped {
                    before: Seen::Value(value, revision),
                },
            ) => Some((*value, *revision)),
            (Action::Put(value) | Action::Swap(_, value), Response::Written { revision, .. }) => {
                Some((*value, *revision))
            }
            _ => None,
        };
        if let Some((value, revision)) = known.filter(|(_, revision)| *revision > 0) {
            values.insert(revision, value);
            let first = *revisions.entry(value).or_insert(revision);
            if first != revision {
                violations.push(format!(
                    "value {value} has revision {first} and revision {revision}"
                ));
            }
        }
    }
    (values, violations)
}

impl Registers {
    /// Returns all changes, to check the watches.
    pub(in crate::harness::workload) fn changes(&self) -> Changes {
        let mut changes = Changes::default();
        for call in self.history.calls() {
            let Some(change) = change(&call.action) else {
                continue;
            };
            match &call.outcome {
                Some(Outcome::Acknowledged(response)) => match changed(response) {
                    None => {}
                    Some(0) => changes.unknown.push(change),
                    Some(revision) => {
                        changes.acknowledged.insert(revision, change);
                    }
                },
                Some(Outcome::Rejected(_)) => {}
                Some(Outcome::Unknown(_)) | None => changes.unknown.push(change),
            }
        }
        changes
    }
}

fn check(calls: &[Call]) -> Checked {
    let (values, violations) = values(calls);
    let mut checked = Checked {
        violations,
        ..Checked::default()
    };
    let histories = partition(calls.iter().filter_map(|recorded| {
        let call = call(recorded, |(_, action), response| {
            operation(action, response, &values)
        })?;
        Some((recorded.action.0, call))
    }));
    for (register, calls) in histories {
        let what = format!("register {register}");
        checked.absorb(linearizable(&what, &Register::default(), &calls));
    }
    checked
}

impl Recording for Registers {
    fn check(&self) -> Checked {
        check(&self.history.calls())
    }

    fn written(&self) -> Vec<revisions::Write<String>> {
        writes(&self.history.calls(), changed)
    }

    fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        self.history.write(to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::Error;

    /// Creates consecutive calls on one register.
    fn history(calls: &[(Action, Outcome<Response>)]) -> Vec<Call> {
        (0..)
            .zip(calls)
            .map(|(number, (action, outcome))| Recorded {
                client: 1,
                action: (0, action.clone()),
                start: 2 * number,
                end: Some(2 * number + 1),
                outcome: Some(outcome.clone()),
            })
            .collect()
    }

    fn written(revision: Revision) -> Outcome<Response> {
        let before = Seen::Unknown;
        Outcome::Acknowledged(Response::Written { revision, before })
    }

    fn read(seen: Seen) -> (Action, Outcome<Response>) {
        (Action::Get, Outcome::Acknowledged(Response::Found(seen)))
    }

    fn violations(calls: &[(Action, Outcome<Response>)]) -> usize {
        check(&history(calls)).violations.len()
    }

    #[test]
    fn stale_reads_and_lost_writes_are_found() {
        let (one, two) = ((Action::Put(1), written(5)), (Action::Put(2), written(6)));
        let fresh = read(Seen::Value(2, 6));
        assert_eq!(violations(&[one.clone(), two.clone(), fresh]), 0);
        let stale = read(Seen::Value(1, 5));
        assert_eq!(violations(&[one.clone(), two.clone(), stale]), 1);
        assert_eq!(violations(&[one, two, read(Seen::Absent)]), 1);
    }

    #[test]
    fn rejected_writes_must_not_be_visible() {
        let refused = Outcome::Rejected(Error::ShuttingDown);
        let seen = read(Seen::Value(1, 5));
        assert_eq!(violations(&[(Action::Put(1), refused), seen.clone()]), 1);
        let reason = String::new();
        let unknown = Outcome::Unknown(Error::OutcomeUnknown { reason });
        assert_eq!(violations(&[(Action::Put(1), unknown.clone()), seen]), 0);
        assert_eq!(
            violations(&[(Action::Put(1), unknown), read(Seen::Absent)]),
            0
        );
    }

    #[test]
    fn a_swap_that_should_have_failed_is_found() {
        let swap = (Action::Swap(Some(1), 3), written(7));
        let one = (Action::Put(1), written(5));
        assert_eq!(violations(&[one.clone(), swap.clone()]), 0);
        assert_eq!(violations(&[one, (Action::Put(2), written(6)), swap]), 1);
        // A response with a revision implies the value of that revision.
        let before = Seen::Revision(5);
        let refused = Outcome::Acknowledged(Response::NotSwapped { before });
        let again = (Action::Swap(Some(1), 3), refused);
        assert_eq!(violations(&[(Action::Put(1), written(5)), again]), 1);
    }

    #[test]
    fn a_value_with_two_revisions_is_found() {
        let reads = [read(Seen::Value(1, 5)), read(Seen::Value(1, 6))];
        let calls = [vec![(Action::Put(1), written(5))], reads.to_vec()].concat();
        assert_eq!(violations(&calls), 1);
    }
}
