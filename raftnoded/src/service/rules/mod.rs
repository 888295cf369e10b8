//! The rules of each request: its limits, rights, cost, admission, audit and activity.
//!
//! The payload of a command has [`CommandRules`], and that of a query has [`QueryRules`]. The rest of the service asks
//! them through [`of_command`] and [`of_query`], and needs to know no single request. [`control`] has the rules of the
//! requests to a member itself.
//!
//! Each rule is a function, so a request pays only for the rules that are asked. No rule has a default, so a new row
//! in the table of operations does not compile until its payload has all rules.
//! A payload has the same rules alone, in a transaction and in a run.
//!
//! # Caveats
//!
//! The rules run before a command enters the log, so they may differ between releases. Whatever decides the
//! result of a log entry belongs in the state machine.

mod access;
mod any;
mod audit;
mod bloom;
mod cache;
mod cluster;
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
mod report;
pub(super) mod rights;
mod run;
mod schedule;
mod script;
mod scrub;
mod session;
mod settings;
mod shape;
#[cfg(test)]
mod tests;
mod txn;

use common::{
    Error,
    protocol::{Command, Query, Step},
    types::{Get, Operation, OperationKind, ViewId},
};
use raftnoded_state::state_machine::Class;

use super::limits::Bounds;
use rights::{Checked, Rights};

pub(crate) use any::{AnyCommand, AnyQuery};
pub(crate) use audit::Audit;
pub(crate) use cost::{Cost, Uses, adds_data, cost_of, returned_values, uses_of};
pub(crate) use history::past_namespace;
pub(crate) use label::{Footprint, Label};
pub(crate) use shape::{Prerequisite, RevokedLease, Shape};

/// The rules of a command with the payload `P`.
pub(crate) struct CommandRules<P> {
    /// Checks names and sizes. Returns the bytes that count against the limit of a transaction or run, or 0 if
    /// the command cannot be in one.
    pub(crate) limits: fn(&P, &Bounds) -> Result<usize, Error>,
    /// Checks that a user may send the command.
    pub(crate) rights: fn(&P, &Rights<'_>) -> Checked,
    /// Returns the cost that the command itself shows, and reports each use of stored data.
    ///
    /// It may run before `limits`, so it must accept any input.
    pub(crate) cost: for<'a> fn(&'a P, Uses<'_, 'a>) -> Cost,
    /// Returns how the leader admits the command. A step or an operation is admitted with its run or transaction.
    pub(crate) shape: fn(&P) -> Shape,
    /// Returns what must happen before the command enters the log. A step or an operation is not asked.
    pub(crate) prerequisite: fn(&P) -> Option<Prerequisite<'_>>,
    /// Returns the audit line, if the command is for operators. A run gets the line of its first step that has one.
    pub(crate) audit: fn(&P) -> Option<Audit>,
    /// Returns how statistics, slow requests and the tail of the log show the command.
    pub(crate) activity: fn(&P) -> Label<'_>,
}

/// The rules of a query with the payload `P`. A query gets an audit line only if it is forbidden.
pub(crate) struct QueryRules<P> {
    /// Checks names and sizes.
    pub(crate) limits: fn(&P) -> Result<(), Error>,
    /// Checks that a user may send the query.
    pub(crate) rights: fn(&P, &Rights<'_>) -> Checked,
    /// Returns the number of keys and items that the query names.
    pub(crate) parts: fn(&P) -> usize,
    /// Returns how the query runs.
    pub(crate) plan: fn(&P) -> Plan<'_>,
    /// Returns how statistics and slow requests show the query.
    pub(crate) activity: fn(&P) -> Label<'_>,
}

impl<P> QueryRules<P> {
    /// Returns the rules of a query that names no namespace or key. So it has no limits, and counts for the cluster.
    const fn of_cluster(rights: fn(&P, &Rights<'_>) -> Checked, plan: fn(&P) -> Plan<'_>) -> Self {
        Self {
            limits: |_| Ok(()),
            rights,
            parts: |_| 0,
            plan,
            activity: |_| Label::query(OperationKind::Read, Footprint::Cluster),
        }
    }
}

/// The payload of a command, a step or an operation.
pub(crate) trait CommandPayload: Sized {
    const RULES: CommandRules<Self>;
}

/// The payload of a query.
pub(crate) trait QueryPayload: Sized + Sync {
    const RULES: QueryRules<Self>;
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

/// Returns the rules of a command.
pub(super) fn of_command(command: &Command) -> &dyn AnyCommand {
    command.payload::<dyn AnyCommand>()
}

/// Returns the rules of a step of a run.
pub(super) fn of_step(step: &Step) -> &dyn AnyCommand {
    step.payload::<dyn AnyCommand>()
}

/// Checks that a user may send all of these steps.
pub(super) fn may_run(steps: &[Step], user: &Rights<'_>) -> Checked {
    steps.iter().try_for_each(|step| of_step(step).rights(user))
}

/// Returns the rules of an operation of a transaction.
pub(super) fn of_operation(operation: &Operation) -> &dyn AnyCommand {
    match operation {
        Operation::Put(it) => it,
        Operation::Get(it) => it,
        Operation::Delete(it) => it,
        Operation::DeletePrefix(it) => it,
    }
}

/// Returns the rules of a query.
pub(super) fn of_query(query: &Query) -> &dyn AnyQuery {
    query.payload::<dyn AnyQuery>()
}
