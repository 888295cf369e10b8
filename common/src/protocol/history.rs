//! The requests for histories. Append new variants at the end.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    Outcome, Payload, Query, QueryReply, Request, Since,
    generate::{payload, second},
    mismatch,
};
use crate::{error::Error, types::*};

/// A read of a history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryQuery {
    /// Runs a [`Get`], a listing, [`Count`], [`ReadBlocks`] or [`ReadElements`] on a past state.
    At(Moment, Query),
    Changes(ListChanges),
    /// Returns what an undo would do.
    PlanUndo(Undo),
    /// Describes the history of one namespace, or all that the sender may see.
    Describe(Option<String>),
    PreviewUndo(Revert),
    PreviewDelete(PreviewDelete),
    Diff(Diff),
    FindJob(FindJob),
    JobOutcome(JobOutcome),
    /// Returns the progress of each member.
    Scrub(Scrub),
}

/// The reply to a [`HistoryQuery`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryReply {
    At(QueryReply),
    Changes(HistoryPage),
    Plan(UndoReply),
    /// Namespaces without a history are omitted.
    Histories(Vec<HistoryInfo>),
    UndoPreview(UndoPreview),
    DeletePreview(DeletePreview),
    Diff(DiffPage),
    Job(Option<LargeChange>),
    /// `None` while the job runs.
    JobOutcome(Option<Box<Result<Outcome, Error>>>),
    Scrub(Vec<ScrubStatus>),
    /// Only a connection has this form. See [`DataResponse::for_wire`](super::DataResponse::for_wire).
    Detailed(Box<Detailed>),
}

/// A released reply, and then the fields that its type has gained since. The released bytes have no room for those.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Detailed {
    Changes(HistoryPage, Vec<Option<Moved>>),
    Histories(Vec<HistoryInfo>, Vec<Option<UndoReach>>),
    UndoPreview(UndoPreview, Vec<UndoNote>),
}

impl HistoryReply {
    /// Takes the newer fields out of a reply that has any.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "other replies have no newer fields"
    )]
    pub(super) fn split_details(self) -> Self {
        let detailed = match self {
            Self::Changes(mut page) if page.changes.iter().any(|change| change.moved.is_some()) => {
                let moves = page.changes.iter_mut().map(|change| change.moved.take());
                let moves = moves.collect();
                Detailed::Changes(page, moves)
            }
            Self::Histories(mut all) if all.iter().any(|history| history.reach.is_some()) => {
                let reaches = all.iter_mut().map(|history| history.reach.take()).collect();
                Detailed::Histories(all, reaches)
            }
            Self::UndoPreview(mut preview) if !preview.notes.is_empty() => {
                let notes = std::mem::take(&mut preview.notes);
                Detailed::UndoPreview(preview, notes)
            }
            other => return other,
        };
        Self::Detailed(Box::new(detailed))
    }

    /// Puts the newer fields of a received reply back.
    pub(crate) fn join_details(self) -> Self {
        let Self::Detailed(detailed) = self else {
            return self;
        };

        match *detailed {
            Detailed::Changes(mut page, moves) => {
                for (change, moved) in page.changes.iter_mut().zip(moves) {
                    change.moved = moved;
                }
                Self::Changes(page)
            }
            Detailed::Histories(mut all, reaches) => {
                for (history, reach) in all.iter_mut().zip(reaches) {
                    history.reach = reach;
                }
                Self::Histories(all)
            }
            Detailed::UndoPreview(preview, notes) => {
                Self::UndoPreview(UndoPreview { notes, ..preview })
            }
        }
    }
}

impl HistoryQuery {
    /// Returns the first protocol version and the first feature level that have this query.
    pub fn since(&self) -> Since {
        match self {
            Self::At(_, query) => query.since(),
            Self::Changes(ListChanges { target, .. })
            | Self::PlanUndo(Undo { target, .. })
            | Self::PreviewUndo(Revert { target, .. })
            | Self::Diff(Diff { target, .. }) => target.since(),
            Self::Describe(_)
            | Self::PreviewDelete(_)
            | Self::FindJob(_)
            | Self::JobOutcome(_)
            | Self::Scrub(_) => Since::BASE,
        }
    }
}

impl Request for HistoryQuery {
    type Replies = HistoryReply;
}

payload!(HistoryQuery::Changes(ListChanges) -> Changes(HistoryPage));
payload!(HistoryQuery::PlanUndo(Undo) -> Plan(UndoReply));
payload!(HistoryQuery::Describe(Option<String>) -> Histories(Vec<HistoryInfo>));
payload!(HistoryQuery::PreviewUndo(Revert) -> UndoPreview(UndoPreview));
payload!(HistoryQuery::PreviewDelete(PreviewDelete) -> DeletePreview(DeletePreview));
payload!(HistoryQuery::Diff(Diff) -> Diff(DiffPage));
payload!(HistoryQuery::FindJob(FindJob) -> Job(Option<LargeChange>));
payload!(HistoryQuery::JobOutcome(JobOutcome) -> JobOutcome(Option<Box<Result<Outcome, Error>>>));
payload!(HistoryQuery::Scrub(Scrub) -> Scrub(Vec<ScrubStatus>));

impl Payload<HistoryQuery> for (Moment, Query) {
    type Reply = QueryReply;

    fn into_request(self) -> HistoryQuery {
        HistoryQuery::At(self.0, self.1)
    }

    fn reply(reply: HistoryReply) -> Result<QueryReply, Error> {
        let HistoryReply::At(reply) = reply else {
            return Err(mismatch());
        };
        Ok(reply)
    }
}

/// Lists changes, newest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListChanges {
    pub namespace: String,
    pub target: ChangeSelection,
    /// List only the changes of this revision.
    pub revision: Option<Revision>,
    /// List only deletes and expiries of keys that do not exist now.
    pub only_deleted: bool,
    pub with_values: bool,
    /// The maximum number of changes in the page; 0 for as many as fit.
    pub limit: u32,
    pub page: Option<Bytes>,
}

/// Reverts what a revision did to some keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undo {
    pub namespace: String,
    pub target: ChangeSelection,
    /// `None` for the latest revision that changed one of the keys.
    pub revision: Option<Revision>,
}

/// An [`Undo`] with further options.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revert {
    pub namespace: String,
    pub target: ChangeSelection,
    pub changes: Reverted,
    /// Fail if one of the keys was written or deleted after this revision.
    pub unchanged_since: Option<Revision>,
}

/// The changes that an undo reverts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reverted {
    /// The revisions that the selection names, or else the latest one with a selected change.
    Latest,
    Revision(Revision),
    After(Moment),
    /// Like `Revision`, but a key with a later change is no conflict.
    RevisionBeside(Revision, Newer),
    /// Like `After`, but it discards nothing: a key that exists now counts as newer.
    AfterBeside(Moment, Newer),
}

/// The policy of an undo for keys that have changed again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Newer {
    Keep,
    /// A collection also gets the elements of the one that the undo would restore. Other keys stay as they are.
    Merge,
}

impl Reverted {
    /// Returns the same changes, with a rule for newer keys. The latest change has none.
    #[must_use]
    pub fn beside(self, newer: Newer) -> Self {
        match self {
            Self::Latest => Self::Latest,
            Self::Revision(it) | Self::RevisionBeside(it, _) => Self::RevisionBeside(it, newer),
            Self::After(it) | Self::AfterBeside(it, _) => Self::AfterBeside(it, newer),
        }
    }

    /// Returns the rule for newer keys, if there is one.
    pub fn newer(self) -> Option<Newer> {
        match self {
            Self::RevisionBeside(_, newer) | Self::AfterBeside(_, newer) => Some(newer),
            Self::Latest | Self::Revision(_) | Self::After(_) => None,
        }
    }
}

impl From<Undo> for Revert {
    fn from(undo: Undo) -> Self {
        Self {
            namespace: undo.namespace,
            target: undo.target,
            changes: undo.revision.map_or(Reverted::Latest, Reverted::Revision),
            unchanged_since: None,
        }
    }
}

/// Returns what a delete would do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PreviewDelete {
    Keys(Delete),
    Prefix(DeletePrefix),
}

/// Lists the differences between two states, ordered by key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Diff {
    pub namespace: String,
    pub target: ChangeSelection,
    pub from: Moment,
    /// `None` for the current state.
    pub to: Option<Moment>,
    pub with_values: bool,
    /// The maximum number of differences in the page; 0 for as many as fit.
    pub limit: u32,
    pub page: Option<Bytes>,
}

/// Returns the large change that has locked keys with a prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindJob {
    pub namespace: String,
    pub prefix: Bytes,
}

/// Returns the outcome of the large change that the sender has started at a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobOutcome(pub Revision);

/// Changes the limits of a history. Each change except [`Change::Clear`] of the age turns it on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetHistory {
    pub namespace: String,
    /// Clearing it turns the history off, and erases it.
    pub max_age: Change<Duration>,
    /// Clearing it restores the default.
    pub max_bytes: Change<u64>,
}

/// Erases the past values of one key, or a whole history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PurgeHistory {
    pub namespace: String,
    pub key: Option<Bytes>,
}

/// Makes all members remove the values that were erased so far from their files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scrub {
    /// A namespace that the sender may manage. It need not exist.
    pub namespace: String,
}
