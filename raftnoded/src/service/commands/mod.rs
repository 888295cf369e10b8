//! The rules of each request: its limits, rights, cost, audit and activity.
//!
//! The payload of a command implements [`CommandRules`], and that of a query implements [`QueryRules`]. The
//! rest of the service asks these traits, and knows no single command. [`control`] has the rules of the requests
//! to a member itself.
//!
//! No rule has a default, and no match has a wildcard. So a command does not compile until it has all rules.
//!
//! # Adding a command
//!
//! 1. Append a variant to [`Command`], and to its methods `since` and `retry`.
//! 2. Implement [`CommandRules`] for its payload in this folder, and name it in [`of_command`].
//! 3. Write its effect in a file of `state_machine/commands`, and name it in `run` there.
//! 4. Add a method to the client.
//!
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
mod session;
#[cfg(test)]
mod tests;
mod txn;

use common::{
    Error,
    protocol::{Command, Query, Step},
    types::{Get, Operation, ViewId},
};

use super::{
    Bounds,
    access::{
        audit::Audit,
        rights::{Checked, Rights},
    },
};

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

    /// Returns the audit line, if the command is for operators. Only whole commands get a line, so such a
    /// payload must not be a step or an operation.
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

/// Returns the rules of a command.
pub(super) fn of_command(command: &Command) -> &dyn CommandRules {
    match command {
        Command::Put(it) => it,
        Command::Delete(it) => it,
        Command::DeletePrefix(it) => it,
        Command::Touch(it) => it,
        Command::Increment(it) => it,
        Command::Edit(it) => it,
        Command::Rename(it) => it,
        Command::Txn(it) => it,
        Command::Run(it) => it,
        Command::CreateNamespace(it) => it,
        Command::SetNamespace(it) => it,
        Command::DeleteNamespace(it) => it,
        Command::GrantLease(it) => it,
        Command::KeepAliveLease(it) => it,
        Command::RevokeLease(it) => it,
        Command::OpenSession(it) => it,
        Command::ChangeSchedule(it) => it,
        Command::AddItems(it) => it,
        Command::LoadFilter(it) => it,
        Command::ChangeAccess(it) => it,
        Command::RaiseLevel(it) => it,
        Command::Undo(it) => it,
        Command::SetHistory(it) => it,
        Command::PurgeHistory(it) => it,
        Command::SetLargeHashes(it) => it,
    }
}

/// Returns the rules of a step of a run.
pub(super) fn of_step(step: &Step) -> &dyn CommandRules {
    match step {
        Step::Get(it) => it,
        Step::Put(it) => it,
        Step::Delete(it) => it,
        Step::Touch(it) | Step::TouchValue(it) => it,
        Step::Increment(it) => it,
        Step::Edit(it) => it,
        Step::Rename(it) => it,
        Step::AddItems(it) => it,
        Step::Lookup(it) => &**it,
        Step::Mutate(it) => &**it,
        Step::AddFloat(it) => &**it,
        Step::Publish(it) => it,
        Step::Script(it) => it,
        Step::Effects(it) => it,
    }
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
    match query {
        Query::Get(it) => it,
        Query::GetMany(it) => it,
        Query::List(it) => it,
        Query::Count(it) => it,
        Query::DescribeNamespace(it) => it,
        Query::ListNamespaces(it) => it,
        Query::ListLeases(it) => it,
        Query::DescribeLease(it) => it,
        Query::GetRevision(it) => it,
        Query::OpenView(it) => it,
        Query::CloseView(it) => it,
        Query::ListSchedules(it) => it,
        Query::ReadBlocks(it) => it,
        Query::ListAccess(it) => it,
        Query::WhoAmI(it) => it,
        Query::Steps(it) => it,
        Query::Elements(it) => it,
        Query::LargeHashes(it) => it,
    }
}
