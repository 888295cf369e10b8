//! The two services of a member. The handshake selects one of them for a connection; see
//! [`Hello`](crate::transport::Hello).
//!
//! They are version [`PROTOCOL_VERSION`](crate::transport::PROTOCOL_VERSION) of the protocol, which every
//! release serves. Newer operations are methods of [`Client`](crate::Client).

use crate::{
    error::Error,
    token::TokenId,
    transport::{AwaitLeader, Welcome},
    types::{
        Activity, ActivityRequest, AddMemberRequest, BackupFile, CloseBackupRequest, Command,
        Consistency, Leader, Member, MemberStatus, OpenBackupReply, OpenBackupRequest, Outcome,
        Query, QueryReply, ReadBackupReply, ReadBackupRequest, RemoveMemberRequest,
        SetLogLevelRequest, SetMemberRequest, Tag, TransferLeaderRequest, TriggerSnapshotReply,
        VerifyBackupReply, VerifyBackupRequest, WatchReply, WatchRequest,
    },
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
    /// [`BACKUP_IDLE`](crate::types::BACKUP_IDLE). A member has few open backups at a time and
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
}
