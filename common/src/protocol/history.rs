//! The requests for histories. Append new variants at the end.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    Feature, Payload, Query, QueryReply, Request, Since,
    generate::{payload, second},
    mismatch,
};
use crate::{error::Error, types::*};

/// A read of a history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryQuery {
    /// Runs a [`Get`], [`List`], [`Count`], [`ReadBlocks`] or [`ReadElements`] on a past state.
    At(Moment, Query),
    Changes(ListChanges),
    /// Returns what an undo would do.
    PlanUndo(Undo),
    /// Describes the history of one namespace, or all that the sender may see.
    Describe(Option<String>),
}

/// The reply to a [`HistoryQuery`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryReply {
    At(QueryReply),
    Changes(HistoryPage),
    Plan(UndoReply),
    /// Namespaces without a history are omitted.
    Histories(Vec<HistoryInfo>),
}

impl HistoryQuery {
    /// Returns the first protocol version and the first feature level that have this query.
    pub fn since(&self) -> Since {
        match self {
            Self::At(_, query) => query.since().and(Feature::Histories),
            Self::Changes(_) | Self::PlanUndo(_) | Self::Describe(_) => Feature::Histories.into(),
        }
    }
}

impl Request for HistoryQuery {
    type Replies = HistoryReply;
}

payload!(HistoryQuery::Changes(ListChanges) -> Changes(HistoryPage));
payload!(HistoryQuery::PlanUndo(Undo) -> Plan(UndoReply));
payload!(HistoryQuery::Describe(Option<String>) -> Histories(Vec<HistoryInfo>));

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
    pub target: WatchTarget,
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
    pub target: WatchTarget,
    /// `None` for the latest revision that changed one of the keys.
    pub revision: Option<Revision>,
}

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
