//! Namespaces: all clients create, fill, delete and list the same few namespaces.
//!
//! The checker sees a namespace with its keys as one object. Keys of a deleted namespace must not
//! appear in a new one with the same name.

use std::{
    collections::BTreeSet,
    io::{self, Write},
    sync::Arc,
};

use bytes::Bytes;
use checker::{Model, partition, revisions};
use common::{
    Error, Rejection,
    types::{CreateNamespace, DeleteNamespace, List, Put, Revision},
};
use rand::RngExt;

use super::{
    Caller, Checked, Recording, Workload,
    check::{call, linearizable, writes},
};
use crate::harness::history::{History, Recorder};

const NAMES: usize = 3;

/// Number of different keys in each namespace.
const KEYS: u8 = 6;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Action {
    Create,
    /// Also creates the namespace if it does not exist.
    Put(u8),
    /// With `if_empty`, the namespace is deleted only if it has no keys.
    Delete {
        if_empty: bool,
    },
    List,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Response {
    Created(Revision),
    Exists,
    /// The revision, and whether the key is new.
    Stored(Revision, bool),
    /// The revision, and the number of deleted keys.
    Deleted(Revision, u64),
    NotFound,
    NotEmpty(u64),
    Keys(BTreeSet<u8>),
}

/// The workload and its history. Actions include the number of the namespace.
pub(super) struct Namespaces {
    prefix: String,
    history: History<(usize, Action), Response>,
}

fn key(number: u8) -> Bytes {
    format!("k{number}").into()
}

fn number(key: &Bytes) -> u8 {
    let digits = key.strip_prefix(b"k").unwrap_or_default();
    let text = std::str::from_utf8(digits).expect("key of ours");
    text.parse().expect("key of ours")
}

impl Namespaces {
    pub(super) fn new(number: usize, recorder: &Arc<Recorder>) -> Self {
        Self {
            prefix: format!("spaces-{number}"),
            history: History::new("namespaces", Arc::clone(recorder)),
        }
    }

    fn name(&self, number: usize) -> String {
        format!("{}-{number}", self.prefix)
    }

    async fn create(&self, caller: &mut Caller, name: usize) -> bool {
        let request = CreateNamespace {
            name: self.name(name),
            ..CreateNamespace::default()
        };
        let client = caller.id;
        let call = async {
            match caller.write(None, request).await {
                Err(Error::Rejected(Rejection::NamespaceExists { .. })) => Ok(Response::Exists),
                reply => reply.map(|info| Response::Created(info.create_revision)),
            }
        };
        let action = (name, Action::Create);
        let response = self.history.record(client, "create", action, call).await;
        response.is_some()
    }

    async fn put(&self, caller: &mut Caller, name: usize, number: u8) -> bool {
        let request = Put::new(self.name(name), key(number), "value");
        let client = caller.id;
        let call = async {
            let reply = caller.write(None, request).await?;
            Ok(Response::Stored(reply.revision, reply.version == 1))
        };
        let action = (name, Action::Put(number));
        let response = self.history.record(client, "put", action, call).await;
        response.is_some()
    }

    async fn delete(&self, caller: &mut Caller, name: usize, if_empty: bool) -> bool {
        let request = DeleteNamespace {
            name: self.name(name),
            only_if_empty: if_empty,
        };
        let client = caller.id;
        let call = async {
            match caller.write(None, request).await {
                Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => Ok(Response::NotFound),
                Err(Error::Rejected(Rejection::NamespaceNotEmpty { keys, .. })) => {
                    Ok(Response::NotEmpty(keys))
                }
                reply => reply.map(|reply| Response::Deleted(reply.revision, reply.deleted)),
            }
        };
        let action = (name, Action::Delete { if_empty });
        let response = self.history.record(client, "delete", action, call).await;
        response.is_some()
    }

    async fn list(&self, caller: &mut Caller, name: usize) -> bool {
        let request = List {
            namespace: self.name(name),
            keys_only: true,
            ..List::default()
        };
        let client = caller.id;
        let call = async {
            match caller.read(request).await {
                Err(Error::Rejected(Rejection::NamespaceNotFound { .. })) => Ok(Response::NotFound),
                reply => reply.map(|reply| {
                    let keys = reply.entries.iter().map(|entry| number(&entry.key));
                    Response::Keys(keys.collect())
                }),
            }
        };
        let action = (name, Action::List);
        let response = self.history.record(client, "list", action, call).await;
        response.is_some()
    }

    /// Lists every namespace through one member. Returns whether all lists succeeded.
    pub(super) async fn read_back(&self, caller: &mut Caller) -> bool {
        let mut ok = true;
        for name in 0..NAMES {
            ok &= self.list(caller, name).await;
        }
        ok
    }

    pub(super) fn names(&self) -> Vec<String> {
        (0..NAMES).map(|name| self.name(name)).collect()
    }
}

impl Workload for Namespaces {
    async fn work(&self, caller: &mut Caller) -> bool {
        let name = caller.rng.random_range(0..NAMES);
        let number = caller.rng.random_range(0..KEYS);
        match caller.rng.random_range(0..100) {
            0..15 => self.create(caller, name).await,
            15..55 => self.put(caller, name, number).await,
            55..65 => self.delete(caller, name, false).await,
            65..75 => self.delete(caller, name, true).await,
            _ => self.list(caller, name).await,
        }
    }
}

/// Model of a namespace: its keys, or `None` if it does not exist.
struct Namespace;

impl Model for Namespace {
    type State = Option<BTreeSet<u8>>;
    type Operation = (Action, Option<Response>);

    fn initial(&self) -> Self::State {
        None
    }

    fn step(
        &self,
        state: &Self::State,
        (action, observed): &Self::Operation,
        _answered: bool,
    ) -> Option<Self::State> {
        let keys = |state: &BTreeSet<u8>| state.len() as u64;
        // The new state, and the response without its revision.
        let (after, response) = match (action, state) {
            (Action::Create, None) => (Some(BTreeSet::new()), Response::Created(0)),
            (Action::Create, Some(_)) => (state.clone(), Response::Exists),
            (Action::Put(key), state) => {
                let mut after = state.clone().unwrap_or_default();
                let new = after.insert(*key);
                (Some(after), Response::Stored(0, new))
            }
            (Action::Delete { .. } | Action::List, None) => (None, Response::NotFound),
            (Action::Delete { if_empty: true }, Some(held)) if !held.is_empty() => {
                (state.clone(), Response::NotEmpty(keys(held)))
            }
            (Action::Delete { .. }, Some(held)) => (None, Response::Deleted(0, keys(held))),
            (Action::List, Some(held)) => (state.clone(), Response::Keys(held.clone())),
        };
        observed
            .as_ref()
            .is_none_or(|observed| *observed == response)
            .then_some(after)
    }

    fn is_read(&self, (_, observed): &Self::Operation) -> bool {
        matches!(
            observed,
            Some(Response::Exists | Response::NotFound | Response::NotEmpty(_) | Response::Keys(_))
        )
    }
}

/// Removes the revision, which the model does not know.
fn without_revision(response: &Response) -> Response {
    match response {
        Response::Created(_) => Response::Created(0),
        Response::Stored(_, new) => Response::Stored(0, *new),
        Response::Deleted(_, keys) => Response::Deleted(0, *keys),
        response => response.clone(),
    }
}

impl Recording for Namespaces {
    fn check(&self) -> Checked {
        let calls = self.history.calls();
        let histories = partition(calls.iter().filter_map(|recorded| {
            let call = call(recorded, |(_, action), response| {
                // A list without a response says nothing.
                let tells = response.is_some() || *action != Action::List;
                tells.then(|| (action.clone(), response.map(without_revision)))
            })?;
            Some((recorded.action.0, call))
        }));
        let mut checked = Checked::default();
        for (name, calls) in histories {
            let what = format!("namespace {name}");
            checked.absorb(linearizable(&what, &Namespace, &calls));
        }
        checked
    }

    fn written(&self) -> Vec<revisions::Write<String>> {
        writes(&self.history.calls(), |response| match response {
            Response::Created(revision)
            | Response::Stored(revision, _)
            | Response::Deleted(revision, _) => Some(*revision),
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

    #[test]
    fn keys_of_a_deleted_namespace_are_found() {
        let put = (Action::Put(1), Some(Response::Stored(0, true)));
        let delete = (
            Action::Delete { if_empty: false },
            Some(Response::Deleted(0, 1)),
        );
        let create = (Action::Create, Some(Response::Created(0)));
        let list = |keys: &[u8]| {
            let keys = keys.iter().copied().collect();
            (Action::List, Some(Response::Keys(keys)))
        };
        let check = |last| {
            let operations = [put.clone(), delete.clone(), create.clone(), last];
            let calls: Vec<_> = (0..)
                .step_by(2)
                .zip(operations)
                .map(|(start, operation)| checker::Call {
                    client: 1,
                    operation,
                    start,
                    end: Some(start + 1),
                })
                .collect();
            linearizable("namespace", &Namespace, &calls)
                .violations
                .len()
        };
        assert_eq!(check(list(&[])), 0);
        assert_eq!(check(list(&[1])), 1);
    }
}
