//! The rules of each request: its limits, rights, cost, audit and activity.
//!
//! The payload of a command implements [`CommandRules`], and that of a query implements [`QueryRules`]. The
//! rest of the service asks these traits, and knows no single command. [`control`] has the rules of the requests
//! to a member itself.
//!
//! No rule has a default, so a new row in the table of operations does not compile until its payload has all rules.
//! A payload has the same rules alone, in a transaction and in a run.
//!
//! # Caveats
//!
//! The rules run before a command enters the log, so they may differ between releases. Whatever decides the
//! result of a log entry belongs in the state machine.

mod access;
mod bloom;
mod collection;
pub(super) mod control;
mod cost;
mod delete;
mod edit;
pub(super) mod etcd;
mod history;
mod kv;
mod label;
mod lease;
mod level;
mod message;
mod namespace;
mod put;
mod run;
mod schedule;
mod script;
mod scrub;
mod session;
#[cfg(test)]
mod tests;
mod txn;

use common::{
    Error,
    protocol::{Command, FromPayload, Query, Step},
    types::{Get, Operation, ViewId},
};

use super::{
    Bounds,
    access::{
        audit::Audit,
        rights::{Checked, Rights},
    },
};
use crate::raft::Claim;

pub(crate) use cost::{Cost, Uses, adds_data, cost_of, returned_values, uses_of};
pub(crate) use history::past_namespace;
pub(crate) use label::{Label, Place};

/// The rules of a command.
pub(crate) trait CommandRules {
    /// Checks names and sizes. Returns the bytes that count against the limit of a transaction or run, or 0 if
    /// the command cannot be in one.
    fn limits(&self, bounds: &Bounds) -> Result<usize, Error>;

    /// Checks that a user may send the command.
    fn rights(&self, user: &Rights<'_>) -> Checked;

    /// Returns the cost that the command itself shows, and passes each use of stored data to `uses`.
    ///
    /// It may run before [`limits`](Self::limits), so it must accept any input.
    fn cost<'a>(&'a self, uses: Uses<'_, 'a>) -> Cost;

    /// Returns the audit line, if the command is for operators. A run gets the line of its first step that has one.
    fn audit(&self) -> Option<Audit>;

    /// Returns how statistics, slow requests and the tail of the log show the command.
    fn activity(&self) -> Label<'_>;
}

/// The rules of a query. A query gets an audit line only if it is forbidden.
pub(crate) trait QueryRules: Sync {
    /// Checks names and sizes.
    fn limits(&self) -> Result<(), Error>;

    /// Checks that a user may send the query.
    fn rights(&self, user: &Rights<'_>) -> Checked;

    /// Returns the number of keys and items that the query names.
    fn parts(&self) -> usize;

    /// Returns how the query runs.
    fn plan(&self) -> Plan<'_>;

    /// Returns how statistics and slow requests show the query.
    fn activity(&self) -> Label<'_>;
}

/// How a query runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Plan<'a> {
    /// Reads one key, on the runtime.
    Key(&'a Get),
    /// Reads keys, on the runtime if they are few.
    Keys,
    /// Reads keys on another thread, because they may have many elements.
    Elements,
    /// Reads on another thread. The request limits the cost.
    Lookup,
    /// Reads on another thread. The cost grows with the stored data.
    Scan,
    /// Like `Lookup`, but reads a view.
    InView(ViewId),
    /// Returns the applied index.
    Revision,
    /// Opens a view.
    OpenView,
    /// Closes a view.
    CloseView(ViewId),
}

impl<P: CommandRules + 'static> FromPayload<P> for dyn CommandRules {
    fn from_payload(payload: &P) -> &Self {
        payload
    }
}

impl<P: QueryRules + 'static> FromPayload<P> for dyn QueryRules {
    fn from_payload(payload: &P) -> &Self {
        payload
    }
}

/// Returns the rules of a command.
pub(super) fn of_command(command: &Command) -> &dyn CommandRules {
    command.payload::<dyn CommandRules>()
}

/// Returns the rules of a step of a run.
pub(super) fn of_step(step: &Step) -> &dyn CommandRules {
    step.payload::<dyn CommandRules>()
}

/// Returns the rules of an operation of a transaction.
pub(super) fn of_operation(operation: &Operation) -> &dyn CommandRules {
    match operation {
        Operation::Put(it) => it,
        Operation::Get(it) => it,
        Operation::Delete(it) => it,
        Operation::DeletePrefix(it) => it,
    }
}

/// Returns the rules of a query.
pub(super) fn of_query(query: &Query) -> &dyn QueryRules {
    query.payload::<dyn QueryRules>()
}
