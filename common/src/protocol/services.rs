//! All requests. Append new methods at the end.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    CheckStorage, Command, Compare, Comparison, HistoryQuery, HistoryReply, ListTopics, Outcome,
    Query, QueryReply, ShipLog, Shipped, StorageCheck, history::downgrade_effects,
};
use crate::{
    error::Error,
    token::TokenId,
    transport::{AwaitLeader, Welcome},
    types::*,
};

/// The methods of [`api::Data`](crate::api::Data), then newer ones.
#[tarpc::service]
pub trait Data {
    async fn write(
        on_behalf_of: Option<TokenId>,
        tag: Option<Tag>,
        command: Command,
    ) -> Result<Outcome, Error>;
    async fn read(
        on_behalf_of: Option<TokenId>,
        consistency: Consistency,
        query: Query,
    ) -> Result<QueryReply, Error>;
    async fn watch(
        on_behalf_of: Option<TokenId>,
        request: WatchRequest,
    ) -> Result<WatchReply, Error>;
    async fn greet(await_leader: Option<AwaitLeader>) -> Result<Welcome, Error>;
    async fn history(
        on_behalf_of: Option<TokenId>,
        consistency: Consistency,
        query: HistoryQuery,
    ) -> Result<HistoryReply, Error>;
    async fn read_index(witness: Witness) -> Result<ReadIndex, Error>;
}

/// A follower that asks for the read index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witness {
    /// Its cluster. Another one may answer at the address of the leader.
    pub cluster: u128,
    /// The follower.
    pub id: NodeId,
    /// The term of its vote, after the reads began.
    pub term: u64,
}

/// Lets a follower answer the reads that began before it asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadIndex {
    /// The entry that it must apply first.
    pub index: u64,
    /// The time of the cluster, in milliseconds.
    pub clock: u64,
}

/// The methods of [`api::Control`](crate::api::Control), then newer ones.
#[tarpc::service]
pub trait Control {
    async fn status() -> Result<MemberStatus, Error>;
    async fn add_member(request: AddMemberRequest) -> Result<Member, Error>;
    async fn set_member(request: SetMemberRequest) -> Result<Member, Error>;
    async fn remove_member(request: RemoveMemberRequest) -> Result<Member, Error>;
    async fn transfer_leader(request: TransferLeaderRequest) -> Result<Leader, Error>;
    async fn open_backup(request: OpenBackupRequest) -> Result<OpenBackupReply, Error>;
    async fn read_backup(request: ReadBackupRequest) -> Result<ReadBackupReply, Error>;
    async fn close_backup(request: CloseBackupRequest) -> Result<(), Error>;
    async fn test_storage(url: String) -> Result<(), Error>;
    async fn list_backups(schedule: String) -> Result<Vec<BackupFile>, Error>;
    async fn verify_backup(request: VerifyBackupRequest) -> Result<VerifyBackupReply, Error>;
    async fn trigger_snapshot() -> Result<TriggerSnapshotReply, Error>;
    async fn activity(request: ActivityRequest) -> Result<Activity, Error>;
    async fn set_log_level(request: SetLogLevelRequest) -> Result<(), Error>;
    /// Returns [`MemberDetails`] as JSON, so that fields can be added.
    async fn details() -> Result<String, Error>;
    /// Returns a list of [`ConnectedClient`] as JSON.
    async fn clients() -> Result<String, Error>;
    /// Returns the channels or patterns that have subscribers on this member, with their number.
    async fn topics(request: ListTopics) -> Result<Vec<(Bytes, u64)>, Error>;
    /// Returns the progress of this member's comparison of all members.
    async fn compare(request: Compare) -> Result<Comparison, Error>;
    /// Returns what the backups and the log in the storage of a schedule can restore, newest first.
    async fn list_periods(schedule: String) -> Result<Vec<RestorablePeriod>, Error>;
    /// Returns what the storage of a schedule lacks.
    async fn check_storage(request: CheckStorage) -> Result<StorageCheck, Error>;
    /// Lists or continues the stored log of a schedule, for the leader.
    async fn ship_log(request: ShipLog) -> Result<Shipped, Error>;
}

/// Implements what all methods of a service share: each returns a `Result`.
macro_rules! methods {
    ($request:ident -> $response:ident: $($method:ident),*) => {
        impl $request {
            /// Returns the response that rejects this request.
            pub fn reject(&self, error: Error) -> $response {
                match self {
                    $(Self::$method { .. } => $response::$method(Err(error)),)*
                }
            }
        }

        impl $response {
            /// Returns the error, if the request failed.
            pub fn error(&self) -> Option<&Error> {
                match self {
                    $(Self::$method(result) => result.as_ref().err(),)*
                }
            }

            /// Returns the response in a form that a client with this protocol version can decode.
            #[must_use]
            pub fn downgrade(self, protocol: u32) -> Self {
                match self {
                    $(Self::$method(result) => {
                        Self::$method(result.map_err(|error| error.downgrade(protocol)))
                    })*
                }
            }
        }
    };
}

impl DataResponse {
    /// Like [`downgrade`](Self::downgrade), but it also adapts the replies that have grown since their release.
    #[must_use]
    pub fn for_protocol(mut self, protocol: u32) -> Self {
        if self.error().is_some() {
            return self.downgrade(protocol);
        }
        if let Self::History(Ok(reply)) = self {
            return Self::History(Ok(reply.for_protocol(protocol)));
        }
        if let Self::Write(Ok(Outcome::Undone(effects))) = &mut self {
            downgrade_effects(effects, protocol);
        }
        self
    }
}

methods!(DataRequest -> DataResponse: Write, Read, Watch, Greet, History, ReadIndex);
methods!(
    ControlRequest -> ControlResponse: Status, AddMember, SetMember, RemoveMember, TransferLeader,
    OpenBackup, ReadBackup, CloseBackup, TestStorage, ListBackups, VerifyBackup, TriggerSnapshot,
    Activity, SetLogLevel, Details, Clients, Topics, Compare, ListPeriods, CheckStorage, ShipLog
);
