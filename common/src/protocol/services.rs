//! The two services of a member. The [`Hello`](crate::transport::Hello) selects one of them for a connection.
//!
//! Append new methods at the end, because postcard knows a request by its position.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    CheckStorage, Command, Compare, Comparison, HistoryQuery, HistoryReply, ListTopics, Outcome,
    Query, QueryReply, ShipLog, Shipped, StorageCheck,
};
use crate::{
    error::Error,
    token::TokenId,
    transport::{AwaitLeader, Welcome},
    types::*,
};

/// Keys, values, namespaces and leases.
///
/// Every member accepts every request. It forwards to the leader, unless the connection asked for
/// [`Error::NotLeader`] instead; see [`Hello::follow_leader`](crate::transport::Hello::follow_leader).
///
/// A member of a closed cluster that sends a request for a client names its token in `on_behalf_of`. The
/// request then has the rights of that client. The token of a connection of any other client decides
/// alone.
#[tarpc::service]
pub trait Data {
    /// Applies a command, and returns when a majority of the voters has it on disk.
    ///
    /// A retry with the same tag returns the first result. Without a tag, a retry is another write.
    async fn write(
        on_behalf_of: Option<TokenId>,
        tag: Option<Tag>,
        command: Command,
    ) -> Result<Outcome, Error>;

    /// Runs a query.
    async fn read(
        on_behalf_of: Option<TokenId>,
        consistency: Consistency,
        query: Query,
    ) -> Result<QueryReply, Error>;

    /// Waits for changes. The member that receives the request replies, even if it does not lead.
    /// [`Error::Compacted`] means that it no longer has all changes; another member may have them.
    async fn watch(
        on_behalf_of: Option<TokenId>,
        request: WatchRequest,
    ) -> Result<WatchReply, Error>;

    /// Returns the current leader and members, like the handshake. The member that receives the request replies.
    async fn greet(await_leader: Option<AwaitLeader>) -> Result<Welcome, Error>;

    /// Reads a history.
    async fn history(
        on_behalf_of: Option<TokenId>,
        consistency: Consistency,
        query: HistoryQuery,
    ) -> Result<HistoryReply, Error>;

    /// Returns what a follower needs to answer linearizable reads itself.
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

/// The member itself and the cluster. These requests are never forwarded.
#[tarpc::service]
pub trait Control {
    /// Returns the status of the member and the members that it knows, in every state.
    async fn status() -> Result<MemberStatus, Error>;

    /// Adds a member. Only the leader changes the membership; others return [`Error::NotLeader`].
    async fn add_member(request: AddMemberRequest) -> Result<Member, Error>;

    /// Promotes or demotes a member, or changes its addresses.
    async fn set_member(request: SetMemberRequest) -> Result<Member, Error>;

    /// Removes a member. To remove itself, the leader transfers its leadership and returns
    /// [`Error::NotLeader`].
    async fn remove_member(request: RemoveMemberRequest) -> Result<Member, Error>;

    /// Transfers leadership, and returns when the other member leads.
    async fn transfer_leader(request: TransferLeaderRequest) -> Result<Leader, Error>;

    /// Pins the state of the member for a backup, until it is unused for
    /// [`BACKUP_IDLE`]. A member has few open backups at a time and
    /// rejects more with [`Error::Overloaded`].
    async fn open_backup(request: OpenBackupRequest) -> Result<OpenBackupReply, Error>;

    /// Returns the next part of a backup: a stream in the format of [`crate::snapshot`].
    async fn read_backup(request: ReadBackupRequest) -> Result<ReadBackupReply, Error>;

    /// Closes a backup.
    async fn close_backup(request: CloseBackupRequest) -> Result<(), Error>;

    /// Writes a small file below the URL of a schedule, reads it back, and tries to delete it.
    async fn test_storage(url: String) -> Result<(), Error>;

    /// Lists the backups of a schedule in external storage, newest first.
    async fn list_backups(schedule: String) -> Result<Vec<BackupFile>, Error>;

    /// Reads a backup in external storage, and verifies it.
    async fn verify_backup(request: VerifyBackupRequest) -> Result<VerifyBackupReply, Error>;

    /// Takes a snapshot, and removes the log before it as far as `--log-retain` allows.
    async fn trigger_snapshot() -> Result<TriggerSnapshotReply, Error>;

    /// Returns what the member did since its process started, in every state. It is cheap enough to
    /// call several times per second.
    async fn activity(request: ActivityRequest) -> Result<Activity, Error>;

    /// Changes the log level until the process ends.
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

    /// Makes a member without a vote a plain learner, a spare or a replacement. It exists since
    /// [release 0.7](super::Since::RELEASE_7).
    async fn assign_role(request: AssignRoleRequest) -> Result<Member, Error>;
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
        }
    };
}

impl DataResponse {
    /// Returns the response as a connection carries it. Some replies about a history have fields that only
    /// [`HistoryReply::Detailed`] encodes.
    #[must_use]
    pub fn for_wire(self) -> Self {
        if let Self::History(Ok(reply)) = self {
            return Self::History(Ok(reply.split_details()));
        }
        self
    }
}

methods!(DataRequest -> DataResponse: Write, Read, Watch, Greet, History, ReadIndex);
methods!(
    ControlRequest -> ControlResponse: Status, AddMember, SetMember, RemoveMember, TransferLeader,
    OpenBackup, ReadBackup, CloseBackup, TestStorage, ListBackups, VerifyBackup, TriggerSnapshot,
    Activity, SetLogLevel, Details, Clients, Topics, Compare, ListPeriods, CheckStorage, ShipLog,
    AssignRole
);
