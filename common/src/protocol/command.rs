//! All writes and their results. Append new variants at the end.

use serde::{Deserialize, Serialize};

use super::{PurgeHistory, Run, RunReply, SetHistory, SetLargeHashes, Step, Undo, WITH_LEVELS};
use crate::{
    error::Error,
    transport::PROTOCOL_VERSION,
    types::{self, *},
};

/// A write: the variants of [`types::Command`], then newer ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    Put(Put),
    Delete(Delete),
    DeletePrefix(DeletePrefix),
    Touch(Touch),
    Increment(Increment),
    Edit(Edit),
    Rename(Rename),
    Txn(Txn),
    Run(Run),
    CreateNamespace(CreateNamespace),
    SetNamespace(SetNamespace),
    DeleteNamespace(DeleteNamespace),
    GrantLease(GrantLease),
    KeepAliveLease(KeepAliveLease),
    RevokeLease(RevokeLease),
    OpenSession(OpenSession),
    ChangeSchedule(ChangeSchedule),
    AddItems(AddItems),
    LoadFilter(LoadFilter),
    ChangeAccess(ChangeAccess),
    /// Raises the feature level of the cluster. A lower level changes nothing.
    RaiseLevel(FeatureLevel),
    Undo(Undo),
    SetHistory(SetHistory),
    PurgeHistory(PurgeHistory),
    SetLargeHashes(SetLargeHashes),
}

/// The effect of applying a command twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// It may change the state twice, so it needs a [`Tag`].
    NeedsTag,
    /// The second time does no harm, so the client sends no tag.
    Idempotent,
    /// It changes nothing, so the cluster keeps no reply. This is part of `apply`: the answer for a released
    /// command never changes.
    OnlyReads,
}

impl Command {
    /// Returns the first protocol version and the first feature level that have this command.
    pub fn since(&self) -> (u32, FeatureLevel) {
        match self {
            Self::Run(run) if !run.steps.iter().all(Step::is_released) => (WITH_LEVELS, 1),
            Self::Put(_)
            | Self::Delete(_)
            | Self::DeletePrefix(_)
            | Self::Touch(_)
            | Self::Increment(_)
            | Self::Edit(_)
            | Self::Rename(_)
            | Self::Txn(_)
            | Self::Run(_)
            | Self::CreateNamespace(_)
            | Self::SetNamespace(_)
            | Self::DeleteNamespace(_)
            | Self::GrantLease(_)
            | Self::KeepAliveLease(_)
            | Self::RevokeLease(_)
            | Self::OpenSession(_)
            | Self::ChangeSchedule(_)
            | Self::AddItems(_)
            | Self::LoadFilter(_)
            | Self::ChangeAccess(_) => (PROTOCOL_VERSION, 0),
            Self::RaiseLevel(level) => (WITH_LEVELS, (*level).max(1)),
            Self::Undo(_)
            | Self::SetHistory(_)
            | Self::PurgeHistory(_)
            | Self::SetLargeHashes(_) => (WITH_LEVELS, 1),
        }
    }

    /// Returns what a retry of this command does.
    pub fn retry(&self) -> Retry {
        match self {
            Self::Txn(txn) if txn.operations().all(operation_only_reads) => Retry::OnlyReads,
            Self::Run(run) if run.steps.iter().all(Step::only_reads) => Retry::OnlyReads,
            // An unused session expires.
            Self::OpenSession(_) | Self::KeepAliveLease(_) | Self::RaiseLevel(_) => {
                Retry::Idempotent
            }
            Self::Put(_)
            | Self::Delete(_)
            | Self::DeletePrefix(_)
            | Self::Touch(_)
            | Self::Increment(_)
            | Self::Edit(_)
            | Self::Rename(_)
            | Self::Txn(_)
            | Self::Run(_)
            | Self::CreateNamespace(_)
            | Self::SetNamespace(_)
            | Self::DeleteNamespace(_)
            | Self::GrantLease(_)
            | Self::RevokeLease(_)
            | Self::ChangeSchedule(_)
            | Self::AddItems(_)
            | Self::LoadFilter(_)
            | Self::ChangeAccess(_)
            | Self::Undo(_)
            | Self::SetHistory(_)
            | Self::PurgeHistory(_)
            | Self::SetLargeHashes(_) => Retry::NeedsTag,
        }
    }

    /// Returns whether this command is [`Retry::OnlyReads`].
    pub fn only_reads(&self) -> bool {
        self.retry() == Retry::OnlyReads
    }
}

fn operation_only_reads(operation: &Operation) -> bool {
    match operation {
        Operation::Get(_) => true,
        Operation::Put(_) | Operation::Delete(_) | Operation::DeletePrefix(_) => false,
    }
}

impl<C: Into<types::Command>> From<C> for Command {
    fn from(command: C) -> Self {
        match command.into() {
            types::Command::Put(it) => Self::Put(it),
            types::Command::Delete(it) => Self::Delete(it),
            types::Command::DeletePrefix(it) => Self::DeletePrefix(it),
            types::Command::Touch(it) => Self::Touch(it),
            types::Command::Increment(it) => Self::Increment(it),
            types::Command::Edit(it) => Self::Edit(it),
            types::Command::Rename(it) => Self::Rename(it),
            types::Command::Txn(it) => Self::Txn(it),
            types::Command::Run(it) => Self::Run(it.into()),
            types::Command::CreateNamespace(it) => Self::CreateNamespace(it),
            types::Command::SetNamespace(it) => Self::SetNamespace(it),
            types::Command::DeleteNamespace(it) => Self::DeleteNamespace(it),
            types::Command::GrantLease(it) => Self::GrantLease(it),
            types::Command::KeepAliveLease(it) => Self::KeepAliveLease(it),
            types::Command::RevokeLease(it) => Self::RevokeLease(it),
            types::Command::OpenSession(it) => Self::OpenSession(it),
            types::Command::ChangeSchedule(it) => Self::ChangeSchedule(it),
            types::Command::AddItems(it) => Self::AddItems(it),
            types::Command::LoadFilter(it) => Self::LoadFilter(it),
            types::Command::ChangeAccess(it) => Self::ChangeAccess(it),
        }
    }
}

/// The result of a [`Command`]: the variants of [`types::Outcome`], then newer ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Put(PutReply),
    Deleted(DeleteReply),
    Touched(TouchReply),
    Incremented(IncrementReply),
    Edited(EditReply),
    Renamed(RenameReply),
    Txn(TxnReply),
    Ran(RunReply),
    Namespace(NamespaceInfo),
    Lease(LeaseInfo),
    Session(SessionId),
    Schedule(Box<Schedule>),
    Access(Revision),
    Done,
    ItemsAdded(AddItemsReply),
    /// The feature level of the cluster after the command.
    Level(FeatureLevel),
    /// The command changed nothing, for a reason that [`Rejection`] lacks. The member sends it as an error.
    Refused(Box<Error>),
    Undone(Box<UndoReply>),
    History(Option<HistoryInfo>),
    Purged(Revision),
    /// The effects of scripts reached the log at another index than the leader expected, and changed nothing. The
    /// leader runs the scripts again, so clients never see this.
    Misplaced,
}

impl Outcome {
    /// Converts the result of a [`types::Command`]. Returns `None` for that of a newer command.
    pub fn into_public(self) -> Option<types::Outcome> {
        Some(match self {
            Self::Put(it) => types::Outcome::Put(it),
            Self::Deleted(it) => types::Outcome::Deleted(it),
            Self::Touched(it) => types::Outcome::Touched(it),
            Self::Incremented(it) => types::Outcome::Incremented(it),
            Self::Edited(it) => types::Outcome::Edited(it),
            Self::Renamed(it) => types::Outcome::Renamed(it),
            Self::Txn(it) => types::Outcome::Txn(it),
            Self::Ran(it) => types::Outcome::Ran(it.into_public()?),
            Self::Namespace(it) => types::Outcome::Namespace(it),
            Self::Lease(it) => types::Outcome::Lease(it),
            Self::Session(it) => types::Outcome::Session(it),
            Self::Schedule(it) => types::Outcome::Schedule(it),
            Self::Access(it) => types::Outcome::Access(it),
            Self::Done => types::Outcome::Done,
            Self::ItemsAdded(it) => types::Outcome::ItemsAdded(it),
            Self::Level(_)
            | Self::Refused(_)
            | Self::Undone(_)
            | Self::History(_)
            | Self::Purged(_)
            | Self::Misplaced => return None,
        })
    }
}
