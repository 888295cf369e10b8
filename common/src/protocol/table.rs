//! The table of all operations.
//!
//! Append new rows at the end of a block, because postcard knows a variant by its position. A row of a request has up
//! to four columns:
//!
//! ```text
//! Variant(Payload) -> ReplyVariant(Content), retry, since;
//! ```
//!
//! - The reply makes the payload a [`Payload`], which [`Client::write`](crate::Client::write) or
//!   [`Client::read`](crate::Client::read) can send. A row names none if it has several replies, or shares its payload
//!   with an earlier row.
//! - The [`Retry`] says what a second attempt does. It is part of `apply`, so it never changes for a released request.
//! - The [`Since`] names the protocol version and the feature level that the request needs. Most rows omit it, and so
//!   have [`Since::BASE`].
//!
//! The last two are expressions, and may use the payload as `it`.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    Actions, AddFloat, Answer, Bookmark, Browse, BrowsePage, Cache, CacheInfos, ChangeKeptLog,
    Configure, Dated, DescribeCaches, DescribeSettings, Description, Effects, Fault, FirstPlace,
    HasLargeHashes, ListCaches, ListKeptLogs, Lookup, Message, MoveKey, Mutation, NoteReads,
    OnCollection, Place, PreviewSettings, PurgeHistory, ReadGroups, ReadSteps, ReportedWrite,
    Requeue, Reread,
    Retry::{Idempotent, NeedsTag, OnlyReads},
    Revert, Script, Scrub, SetEviction, SetEvictionPolicy, SetHistory, SetInventory,
    SetLargeHashes, SetNotifications, SettingsPreview, Since, StepsReply, TypedList, TypedPage,
    TypedPut, Undo, WatchedRun, WholeList, WholePage, WriteReport, etcd,
    generate::{FromPayload, Payload, Request, Retry, mismatch, payload, requests, second, since},
};
use crate::{error::Error, types::*};

requests! {
    /// A write. It is applied completely or not at all.
    Command(it) -> Outcome {
        /// Stores a value.
        Put(Put)                                   -> Put(PutReply),                NeedsTag;
        /// Deletes keys.
        Delete(Delete)                             -> Deleted(DeleteReply),         NeedsTag;
        /// Deletes all keys with a prefix.
        DeletePrefix(DeletePrefix)                 -> Deleted(DeleteReply),         NeedsTag;
        /// Changes when a key expires.
        Touch(Touch)                               -> Touched(TouchReply),          NeedsTag;
        /// Adds to a number.
        Increment(Increment)                       -> Incremented(IncrementReply),  NeedsTag;
        /// Changes a part of a value.
        Edit(Edit)                                 -> Edited(EditReply),            NeedsTag;
        /// Renames a key.
        Rename(Rename)                             -> Renamed(RenameReply),         NeedsTag;
        /// Runs several operations, depending on comparisons.
        Txn(Txn)                                   -> Txn(TxnReply),                retry_of_txn(it);
        /// Runs several commands and reads in order, each with its own result.
        Run(Run)                                   -> Ran(RunReply),                retry_of_run(it), since_steps(&it.steps);
        /// Creates a namespace.
        CreateNamespace(CreateNamespace)           -> Namespace(NamespaceInfo),     NeedsTag;
        /// Changes the settings of a namespace.
        SetNamespace(SetNamespace)                 -> Namespace(NamespaceInfo),     NeedsTag;
        /// Deletes a namespace and all its keys.
        DeleteNamespace(DeleteNamespace)           -> Deleted(DeleteReply),         NeedsTag;
        /// Grants a lease.
        GrantLease(GrantLease)                     -> Lease(LeaseInfo),             NeedsTag;
        /// Extends a lease to its full TTL.
        KeepAliveLease(KeepAliveLease)             -> Lease(LeaseInfo),             Idempotent;
        /// Ends a lease and deletes its keys.
        RevokeLease(RevokeLease)                   -> Deleted(DeleteReply),         NeedsTag;
        /// Opens a session. An unused one expires, so a retry does no harm.
        OpenSession(OpenSession)                   -> Session(SessionId),           Idempotent;
        /// Changes a schedule of backups.
        ChangeSchedule(ChangeSchedule)             -> Schedule(Box<Schedule>),      NeedsTag;
        /// Adds items to a Bloom filter, or creates one.
        AddItems(AddItems)                         -> ItemsAdded(AddItemsReply),    NeedsTag;
        /// Stores a part of an exported Bloom filter.
        LoadFilter(LoadFilter)                     -> Put(PutReply),                NeedsTag;
        /// Changes users, roles and tokens.
        ChangeAccess(ChangeAccess)                 -> Access(Revision),             NeedsTag;
        /// Raises the feature level of the cluster. A lower level changes nothing.
        RaiseLevel(FeatureLevel)                   -> Level(FeatureLevel),          Idempotent, since_level(*it);
        /// Reverts a revision.
        Undo(Undo)                                 -> Undone(Box<UndoReply>),       NeedsTag, it.target.since();
        /// Changes the limits of a history.
        SetHistory(SetHistory)                     -> History(Option<HistoryInfo>), NeedsTag;
        /// Erases past values.
        PurgeHistory(PurgeHistory)                 -> Purged(Revision),             NeedsTag;
        /// Decides whether large hashes become collections.
        SetLargeHashes(SetLargeHashes)             -> Done,                         NeedsTag;
        /// Reverts changes, with more options than `Undo`.
        Revert(Revert)                             -> Undone(Box<UndoReply>),       NeedsTag, it.target.since();
        /// Removes erased values from the files of all members.
        Scrub(Scrub)                               -> Purged(Revision),             Idempotent;
        /// Stores a value with its type.
        PutTyped(TypedPut)                         -> Put(PutReply),                NeedsTag;
        /// Creates a namespace for the clients of etcd.
        CreateEtcdNamespace(etcd::CreateNamespace) -> Namespace(NamespaceInfo),     NeedsTag;
        /// Creates a token for the clients of etcd.
        CreateEtcdToken(etcd::CreateToken)         -> Access(Revision),             NeedsTag;
        /// Returns `Etcd`, or `Deleted` for a delete by prefix.
        Etcd(etcd::Write),                                                          retry_of_etcd(it);
        /// Decides whether a namespace is a cache.
        SetEviction(SetEviction)                   -> Done,                         NeedsTag;
        /// Chooses the keyspace notifications of a namespace.
        SetNotifications(SetNotifications)         -> Done,                         NeedsTag;
        /// Creates a namespace or changes any of its settings.
        Configure(Box<Configure>)                  -> Configured(Box<Description>), NeedsTag;
        /// Makes a namespace a cache with a policy.
        SetEvictionPolicy(SetEvictionPolicy)       -> Done,                         NeedsTag;
        /// Reports the reads that a member has served from a cache.
        NoteReads(Box<NoteReads>)                  -> Done,                         NeedsTag;
        /// Changes a schedule of backups that keeps the log.
        ChangeKeptLog(Box<ChangeKeptLog>)          -> Schedule(Box<Schedule>),      NeedsTag;
        /// Notes what a schedule has put into its storage.
        SetInventory(Box<SetInventory>)            -> Done,                         NeedsTag;
        /// Runs the commands of Redis clients in order, each at its own revision.
        Actions(Actions)                           -> Ran(RunReply),                NeedsTag, Since::RELEASE_7.and(since_steps(&it.run.steps));
        /// Runs a Redis transaction, unless a watched key has changed. The leader replaces it by a `Run`.
        WatchedRun(WatchedRun)                     -> Ran(RunReply),                retry_of_run(&it.run), Since::RELEASE_7.and(since_steps(&it.run.steps));
        /// Changes the grants and the Redis databases of a user.
        SetUser(SetUser)                           -> Access(Revision),             NeedsTag, Since::RELEASE_7;
        /// Changes settings of the cluster.
        SetClusterSettings(SetClusterSettings)     -> Done,                         NeedsTag, Since::RELEASE_7;
        /// Writes, and reports what the write has replaced.
        Reported(Box<ReportedWrite>)               -> Reported(Box<WriteReport>),   retry_of_reported(it), Since::RELEASE_7;
    }
}

/// The result of a [`Command`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// A value was stored.
    Put(PutReply),
    /// Keys were deleted.
    Deleted(DeleteReply),
    /// The expiry of a key was changed.
    Touched(TouchReply),
    /// A number was changed.
    Incremented(IncrementReply),
    /// A part of a value was changed.
    Edited(EditReply),
    /// A key was renamed.
    Renamed(RenameReply),
    /// A transaction ran.
    Txn(TxnReply),
    /// Several steps ran.
    Ran(RunReply),
    /// A namespace was created or changed.
    Namespace(NamespaceInfo),
    /// A lease was granted or kept alive.
    Lease(LeaseInfo),
    /// A session was opened.
    Session(SessionId),
    /// A schedule of backups was changed.
    Schedule(Box<Schedule>),
    /// Users, roles or tokens were changed.
    Access(Revision),
    /// The cluster finished upkeep.
    Done,
    /// Items were added to a Bloom filter.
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
    /// The command runs in pieces, under this revision. The leader waits for its real outcome, so clients never
    /// see this.
    Started(Revision),
    Etcd(etcd::Reply),
    Configured(Box<Description>),
    Reported(Box<WriteReport>),
}

requests! {
    /// A step of a [`Run`].
    Step(it) -> StepResult {
        /// Reads a key. In a missing namespace, no key exists.
        Get(Get)                            -> Entry(Option<Entry>),        OnlyReads;
        /// See [`Command::Put`].
        Put(Put)                            -> Put(PutReply),               NeedsTag;
        /// See [`Command::Delete`].
        Delete(Delete)                      -> Deleted(DeleteReply),        NeedsTag;
        /// See [`Command::Touch`].
        Touch(Touch)                        -> Touched(TouchReply),         NeedsTag;
        /// See [`Command::Increment`].
        Increment(Increment)                -> Incremented(IncrementReply), NeedsTag;
        /// See [`Command::Edit`].
        Edit(Edit)                          -> Edited(EditReply),           NeedsTag;
        /// See [`Command::Rename`].
        Rename(Rename)                      -> Renamed(RenameReply),        NeedsTag;
        /// See [`Command::AddItems`].
        AddItems(AddItems)                  -> ItemsAdded(AddItemsReply),   NeedsTag;
        /// Reads a collection, and returns `Found`. For a hash, a key with a value returns its `Entry`.
        Lookup(Box<OnCollection<Lookup>>),                                  OnlyReads;
        Mutate(Box<OnCollection<Mutation>>) -> Mutated(Answer),             NeedsTag;
        AddFloat(Box<AddFloat>)             -> Float(Bytes),                NeedsTag;
        /// Like `Touch`, but a key without a value is rejected.
        TouchValue(Touch),                                                  NeedsTag;
        Publish(Message)                    -> Published,                   NeedsTag;
        /// The leader replaces it by its [`Effects`], so it is never in the log.
        Script(Script)                      -> Scripted(Bytes),             NeedsTag, since_script(it);
        /// Only the leader creates it.
        Effects(Effects)                    -> Scripted(Bytes),             NeedsTag;
        Requeue(Requeue)                    -> Requeued,                    NeedsTag;
        /// It has the result of its write.
        Dated(Box<Dated>),                                                  NeedsTag;
        /// Returns the `Date` of a key.
        GetDate(Get),                                                       OnlyReads;
        PutTyped(TypedPut)                  -> Put(PutReply),               NeedsTag;
        /// Returns the `Type` of a key.
        GetType(Get),                                                       OnlyReads;
        Bookmark(Bookmark)                  -> Published,                   Idempotent;
        /// Removes some of the elements that a mutation would remove, if it [can](Mutation::can_shrink). It returns
        /// `Mutated` with `Shrunk`.
        Shrink(Box<OnCollection<Mutation>>),                                NeedsTag;
        Move(Box<MoveKey>)                  -> Put(PutReply),               NeedsTag;
        /// It has the results of a `Lookup`. Only a log entry takes it.
        Reread(Box<Reread>),                                                NeedsTag;
    }
}

/// The result of a [`Step`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepResult {
    /// The entry that was read, if it exists.
    Entry(Option<Entry>),
    /// A value was stored.
    Put(PutReply),
    /// Keys were deleted.
    Deleted(DeleteReply),
    /// The expiry of a key was changed.
    Touched(TouchReply),
    /// A number was changed.
    Incremented(IncrementReply),
    /// A part of a value was changed.
    Edited(EditReply),
    /// A key was renamed.
    Renamed(RenameReply),
    /// The step changed nothing.
    Rejected(Rejection),
    /// The step read a key in an earlier attempt, and the value was too large to be kept.
    Forgotten,
    /// Items were added to a Bloom filter.
    ItemsAdded(AddItemsReply),
    Found(Answer),
    Mutated(Answer),
    /// The sum as text.
    Float(Bytes),
    Published,
    /// See [`Effects::reply`].
    Scripted(Bytes),
    /// The step changed nothing.
    Failed(Fault),
    Requeued,
    /// The date of a key, if a [`Dated`] write has set its expiry.
    Date(Option<u64>),
    /// The type of a value, if the key exists and has one.
    Type(Option<ValueType>),
}

requests! {
    /// A read.
    Query(it) -> QueryReply {
        /// Reads one key.
        Get(Get)                             -> Entry(GetReply),                       OnlyReads;
        /// Reads several keys from one state.
        GetMany(GetMany)                     -> Found(GetManyReply),                   OnlyReads;
        /// Lists keys in order, a page at a time.
        List(List)                           -> Entries(ListReply),                    OnlyReads;
        /// Counts keys.
        Count(Count)                         -> Count(CountReply),                     OnlyReads;
        /// Describes a namespace.
        DescribeNamespace(DescribeNamespace) -> Namespace(NamespaceInfo),              OnlyReads;
        /// Lists all namespaces, ordered by name. The reply has at most 32 MiB, which is enough for
        /// about 300,000 namespaces.
        ListNamespaces(ListNamespaces)       -> Namespaces(Vec<NamespaceInfo>),        OnlyReads;
        /// Lists leases, ordered by id, a page at a time.
        ListLeases(ListLeases)               -> Leases(ListLeasesReply),               OnlyReads;
        /// Describes a lease and its keys.
        DescribeLease(DescribeLease)         -> Lease(DescribeLeaseReply),             OnlyReads;
        /// Returns the current revision.
        GetRevision(GetRevision)             -> Revision(Revision),                    OnlyReads;
        /// Pins the current state, so that all pages of a listing show one revision. The leader keeps
        /// the view while it leads, until it is unused for [`VIEW_IDLE`]. Any member keeps that of a stale read.
        OpenView(OpenView)                   -> View(OpenViewReply),                   OnlyReads;
        /// Closes a view.
        CloseView(CloseView)                 -> Closed(()),                            OnlyReads;
        /// Lists the schedules of backups.
        ListSchedules(ListSchedules)         -> Schedules(Vec<ScheduleInfo>),          OnlyReads;
        /// Reads the bits of a Bloom filter, to export it.
        ReadBlocks(ReadBlocks)               -> Blocks(Vec<BloomBlock>),               OnlyReads;
        /// Lists all users, roles and tokens. The reply has at most 32 MiB.
        ListAccess(ListAccess)               -> Access(AccessList),                    OnlyReads;
        /// Returns the sender of the request.
        WhoAmI(WhoAmI)                       -> Sender(Sender),                        OnlyReads;
        Steps(ReadSteps)                     -> Steps(StepsReply),                     OnlyReads, since_steps(&it.0);
        Elements(ReadElements)               -> Elements(Box<ElementPage>),            OnlyReads;
        LargeHashes(HasLargeHashes)          -> LargeHashes(bool),                     OnlyReads;
        Browse(Browse)                       -> Browsed(BrowsePage),                   OnlyReads;
        ListTyped(TypedList)                 -> Typed(TypedPage),                      OnlyReads;
        EtcdTenants(etcd::ListTenants)       -> EtcdTenants(etcd::Tenants),            OnlyReads;
        Groups(ReadGroups)                   -> Elements(Box<ElementPage>),            OnlyReads;
        Caches(ListCaches)                   -> Caches(Vec<Cache>),                    OnlyReads;
        Settings(DescribeSettings)           -> Settings(Box<Description>),            OnlyReads;
        PreviewSettings(PreviewSettings)     -> SettingsPreview(Box<SettingsPreview>), OnlyReads;
        DescribeCaches(DescribeCaches)       -> CacheInfos(CacheInfos),                OnlyReads;
        KeptLogs(ListKeptLogs)               -> KeptLogs(Vec<KeptLog>),                OnlyReads;
        ListWhole(WholeList)                 -> Whole(WholePage),                      OnlyReads;
        FirstPlace(FirstPlace)               -> Place(Option<Place>),                  OnlyReads, Since::RELEASE_7;
        /// Lists the Redis databases of all users.
        UserDatabases(ListUserDatabases)     -> UserDatabases(UserDatabases),          OnlyReads, Since::RELEASE_7;
        /// Returns the settings of the cluster.
        ClusterSettings(GetClusterSettings)  -> ClusterSettings(ClusterSettings),      OnlyReads, Since::RELEASE_7;
        /// Reads several keys from a view.
        GetInView(GetInView)                 -> Found(GetManyReply),                   OnlyReads, Since::RELEASE_7;
    }
}

/// The reply to a [`Query`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueryReply {
    Entry(GetReply),
    Found(GetManyReply),
    Entries(ListReply),
    Count(CountReply),
    Namespace(NamespaceInfo),
    Namespaces(Vec<NamespaceInfo>),
    Leases(ListLeasesReply),
    Lease(DescribeLeaseReply),
    Revision(Revision),
    View(OpenViewReply),
    Closed(()),
    Schedules(Vec<ScheduleInfo>),
    Blocks(Vec<BloomBlock>),
    Access(AccessList),
    Sender(Sender),
    Steps(StepsReply),
    Elements(Box<ElementPage>),
    LargeHashes(bool),
    Browsed(BrowsePage),
    Typed(TypedPage),
    EtcdTenants(etcd::Tenants),
    Caches(Vec<Cache>),
    Settings(Box<Description>),
    SettingsPreview(Box<SettingsPreview>),
    CacheInfos(CacheInfos),
    KeptLogs(Vec<KeptLog>),
    Whole(WholePage),
    Place(Option<Place>),
    UserDatabases(UserDatabases),
    ClusterSettings(ClusterSettings),
}

impl<P: Payload<Self>> From<P> for Command {
    fn from(payload: P) -> Self {
        payload.into_request()
    }
}

impl<P: Payload<Self>> From<P> for Query {
    fn from(payload: P) -> Self {
        payload.into_request()
    }
}

/// Returns the first version and level that have all of the steps.
fn since_steps(steps: &[Step]) -> Since {
    steps.iter().map(Step::since).fold(Since::BASE, Since::and)
}

/// A leader takes a procedure that it does not know for a script in Lua.
fn since_script(script: &Script) -> Since {
    match script.procedure() {
        Some("msetnx" | "scan") => Since::RELEASE_7,
        _ => Since::BASE,
    }
}

/// The entry that raises the level needs the new level, so that a member without it cannot apply the entry.
fn since_level(level: FeatureLevel) -> Since {
    Since {
        level: level.max(Since::BASE.level),
        ..Since::BASE
    }
}

fn retry_of_txn(txn: &Txn) -> Retry {
    let only_reads = |operation: &Operation| match operation {
        Operation::Get(_) => true,
        Operation::Put(_) | Operation::Delete(_) | Operation::DeletePrefix(_) => false,
    };
    match txn.operations().all(only_reads) {
        true => OnlyReads,
        false => NeedsTag,
    }
}

fn retry_of_reported(write: &ReportedWrite) -> Retry {
    match write {
        ReportedWrite::Txn(txn) => retry_of_txn(txn),
        ReportedWrite::Put { .. } | ReportedWrite::Delete(_) | ReportedWrite::DeletePrefix(_) => {
            NeedsTag
        }
    }
}

fn retry_of_run(run: &Run) -> Retry {
    let all = |retry| run.steps.iter().all(|step| step.retry() == retry);
    let shared = [OnlyReads, Idempotent].into_iter().find(|it| all(*it));
    shared.unwrap_or(NeedsTag)
}

fn retry_of_etcd(write: &etcd::Write) -> Retry {
    match matches!(write.action, etcd::Action::KeepAlive(_)) {
        true => Idempotent,
        false => NeedsTag,
    }
}
