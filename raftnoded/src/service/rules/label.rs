//! How statistics, slow requests and the tail of the log show a request. They never show values.

use std::slice;

use bytes::Bytes;
use common::{
    protocol::Step,
    types::{Get, OperationKind, Txn},
};

use super::{of_operation, of_step};

/// The description of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Label<'a> {
    /// The operation, as `raftctl` names it.
    pub(crate) name: &'static str,
    /// The latencies that it counts in.
    pub(crate) kind: OperationKind,
    pub(crate) footprint: Footprint<'a>,
}

/// The namespaces and keys that a request names.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Footprint<'a> {
    /// No single namespace.
    Cluster,
    /// A namespace itself. The request does not count in it.
    Namespace(&'a str),
    /// Keys or a prefix. The request counts once in their namespace.
    Keys(&'a str, &'a [Bytes]),
    /// The keys of a transaction. It counts once in each of their namespaces.
    Txn(&'a Txn),
    /// Steps. Each counts as a separate request.
    Steps(&'a [Step]),
    /// Reads of keys. Each counts as a get.
    Gets(&'a [Get]),
}

impl<'a> Label<'a> {
    /// Returns the label of a request whose latencies are recorded separately.
    pub(super) fn new(name: &'static str, kind: OperationKind, footprint: Footprint<'a>) -> Self {
        Self {
            name,
            kind,
            footprint,
        }
    }

    /// Returns the label of a command that counts as "other write".
    pub(super) fn write(name: &'static str, footprint: Footprint<'a>) -> Self {
        Self::new(name, OperationKind::Write, footprint)
    }

    /// Returns the label of a query. It is named after its kind.
    pub(crate) fn query(kind: OperationKind, footprint: Footprint<'a>) -> Self {
        Self::new(kind.as_str(), kind, footprint)
    }
}

impl<'a> Footprint<'a> {
    /// Returns the footprint of one key or prefix.
    pub(super) fn key(namespace: &'a str, key: &'a Bytes) -> Self {
        Self::Keys(namespace, slice::from_ref(key))
    }

    /// Returns the footprints in a transaction: its operations, then its comparisons.
    pub(crate) fn all_in(txn: &'a Txn) -> impl Iterator<Item = Self> {
        let operations = txn.operations();
        let compared = txn.compare.iter();
        operations
            .map(|operation| of_operation(operation).activity().footprint)
            .chain(compared.map(|it| Self::key(&it.namespace, &it.key)))
    }

    /// Returns the namespace and the key that stand for the request.
    pub(crate) fn first(self) -> (Option<&'a str>, Option<&'a Bytes>) {
        let first = match self {
            Self::Namespace(name) => return (Some(name), None),
            Self::Keys(namespace, keys) => return (Some(namespace), keys.first()),
            Self::Txn(txn) => Self::all_in(txn).next(),
            Self::Steps(steps) => steps.first().map(|step| of_step(step).activity().footprint),
            Self::Cluster | Self::Gets(_) => None,
        };
        first.map_or((None, None), Self::first)
    }
}
